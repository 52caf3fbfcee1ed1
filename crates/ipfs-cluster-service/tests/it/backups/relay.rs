//! A relay in front of the S3 server, which makes it fail.

use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// So many requests get the status 503.
    Unavailable(u32),
    /// So many uploads of packs break off after their first bytes.
    Cut(u32),
    /// The upload of a backup's second pack never arrives.
    Stalled,
}

pub(super) struct Relay {
    pub(super) port: u16,
    pub(super) fault: Arc<Mutex<Fault>>,
}

impl Relay {
    pub(super) fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let relay =
            Self { port: listener.local_addr().expect("an address").port(), fault: Arc::new(Fault::None.into()) };
        let fault = Arc::clone(&relay.fault);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let fault = Arc::clone(&fault);
                std::thread::spawn(move || pass(client, server, &fault));
            }
        });
        relay
    }
}

/// The client waits for each answer, so a request begins with a read.
fn pass(mut client: TcpStream, server: u16, fault: &Mutex<Fault>) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server))?;
    let (mut answers, mut back) = (server.try_clone()?, client.try_clone()?);
    [&server, &client].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    std::thread::spawn(move || io::copy(&mut answers, &mut back));
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = client.read(&mut bytes) {
        let line = String::from_utf8_lossy(&bytes[..count.min(200)]).lines().next().unwrap_or_default().to_owned();
        let is_upload = |of: &str| line.starts_with("PUT /") && line.contains(of);
        let mut fault = fault.lock();
        match *fault {
            Fault::Unavailable(left @ 1..) if line.ends_with("HTTP/1.1") => {
                *fault = Fault::Unavailable(left - 1);
                client.write_all(b"HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
                break;
            }
            Fault::Cut(left @ 1..) if is_upload(".car") => {
                *fault = Fault::Cut(left - 1);
                server.write_all(&bytes[..count])?;
                break;
            }
            Fault::Stalled if is_upload("-000002.car") => {
                drop(fault);
                io::copy(&mut client, &mut io::sink())?;
                break;
            }
            _ => drop(fault),
        }
        server.write_all(&bytes[..count])?;
    }
    server.shutdown(Shutdown::Both).and(client.shutdown(Shutdown::Both))
}
