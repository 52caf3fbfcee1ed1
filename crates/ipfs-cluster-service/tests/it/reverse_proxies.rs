//! Uploads through reverse proxies, which damage a request or stop forwarding it if the response begins first.

use crate::embedded::init;
use crate::peer::{CtlRun, DEADLINE, Peer, ctl, free_port};
use crate::tree;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A peer, and a folder of files to upload.
struct Site {
    peer: Peer,
    home: tempfile::TempDir,
    /// The ports of the REST API and of the IPFS proxy.
    ports: [u16; 2],
}

impl Site {
    fn new(files: u64) -> Self {
        let home = tempfile::tempdir().expect("home");
        let folder = home.path().join("peer");
        init(&folder);
        std::fs::create_dir(home.path().join("files")).expect("a folder");
        for number in 0..files {
            std::fs::write(home.path().join(format!("files/{number}")), tree::bytes(number + 1, 100_000))
                .expect("a file");
        }
        let config = crate::place::read(folder.join("service.json"));
        let peer = Peer::start(&folder);
        let port = |address: &str| address.rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
        let ports = [port(&peer.api), port(config["api"]["ipfsproxy"]["listen_multiaddress"].as_str().expect("text"))];
        Self { peer, home, ports }
    }

    fn add(&self, port: u16, flags: &[&str]) -> CtlRun {
        let (host, timeout) = (format!("/ip4/127.0.0.1/tcp/{port}"), DEADLINE.as_secs().to_string());
        CtlRun::of(
            ctl().args(["--host", &host, "--timeout", &timeout, "add", "-r", "-Q"]).args(flags).arg(self.path("files")),
        )
    }

    /// Checks that uploads to these ports give the CIDs of direct ones.
    fn check_uploads(&self, ports: [u16; 2]) {
        let (direct, proxied) = (self.add(self.ports[0], &["--no-pin"]), self.add(ports[0], &[]));
        assert_eq!((proxied.code, &proxied.stdout), (0, &direct.stdout), "{proxied:?}");
        let content = tree::bytes(7, 3_000_000);
        for command in ["add?progress=true", "block/put?pin=true"] {
            let parts: Vec<u8> = content.chunks(1_000_000).flat_map(part).chain(*b"--b--\r\n").collect();
            let cids = |port| {
                let mut stream = begin(port, &format!("/api/v0/{command}"), &parts);
                stream.write_all(b"0\r\n\r\n").expect("sent");
                let mut answer = String::new();
                stream.read_to_string(&mut answer).expect("a whole response");
                let is_cid = |text: &&str| text.parse::<cluster_types::Cid>().is_ok();
                answer.split('"').filter(is_cid).map(str::to_owned).collect::<Vec<_>>()
            };
            let (proxied, direct) = (cids(ports[1]), cids(self.ports[1]));
            assert!(direct.len() >= 3 && proxied == direct, "{command}: {proxied:?}, but directly {direct:?}");
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }
}

fn part(content: &[u8]) -> Vec<u8> {
    [b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n", content, b"\r\n"].concat()
}

/// Begins a request with one chunk.
fn begin(port: u16, target: &str, chunk: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    stream.set_write_timeout(Some(DEADLINE)).expect("set");
    let head = format!(
        "POST {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\
         Content-Type: multipart/form-data; boundary=b\r\n\r\n{:x}\r\n",
        chunk.len()
    );
    stream.write_all(&[head.as_bytes(), chunk, b"\r\n"].concat()).expect("sent");
    stream
}

/// Makes the headers about the body, and the body, that a mock proxy sends for the body of a client.
type Forward = fn(Vec<u8>) -> (String, Vec<u8>);

fn in_chunks(body: Vec<u8>) -> (String, Vec<u8>) {
    let chunks = [format!("{:x}\r\n", body.len()).as_bytes(), &body, b"\r\n0\r\n\r\n"].concat();
    ("X-Forwarded-For: 192.0.2.1\r\nTransfer-Encoding: chunked".into(), chunks)
}

fn with_length(body: Vec<u8>) -> (String, Vec<u8>) {
    (format!("Content-Length: {}", body.len()), body)
}

/// Starts a proxy that drops trailers, and pauses before the end of each request. If the response begins by then, it
/// sends no more. Returns its port.
fn mock(to: u16, forward: Forward) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let relay = move |mut client: TcpStream| -> std::io::Result<()> {
        let (head, body) = request(&mut client)?;
        let (headers, body) = forward(body);
        let (first, last) = body.split_at(body.len() - 1_000);
        let mut peer = TcpStream::connect(("127.0.0.1", to))?;
        peer.write_all(&[format!("{head}Connection: close\r\n{headers}\r\n\r\n").as_bytes(), first].concat())?;
        peer.set_read_timeout(Some(Duration::from_millis(700)))?;
        if peer.peek(&mut [0]).is_err() {
            peer.write_all(last)?;
            peer.set_read_timeout(None)?;
            std::io::copy(&mut peer, &mut client)?;
        }
        client.shutdown(Shutdown::Both)
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(relay(client))));
    port
}

/// Reads a chunked request. Returns its head without the headers about the connection, and its body.
fn request(client: &mut TcpStream) -> std::io::Result<(String, Vec<u8>)> {
    use std::io::BufRead;
    let (mut reader, mut head, mut body) = (std::io::BufReader::new(client), String::new(), Vec::new());
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        if !["te:", "connection:", "transfer-encoding:"].iter().any(|name| line.to_lowercase().starts_with(name)) {
            head += &format!("{line}\r\n");
        }
    }
    loop {
        let mut size = String::new();
        reader.read_line(&mut size)?;
        let size = u64::from_str_radix(size.trim(), 16).map_err(std::io::Error::other)?;
        reader.by_ref().take(size).read_to_end(&mut body)?;
        reader.read_exact(&mut [0; 2])?;
        if size == 0 {
            return Ok((head, body));
        }
    }
}

#[test]
fn proc_behind_a_proxy_no_response_begins_before_the_upload_has_ended() {
    let site = Site::new(10);
    for forward in [in_chunks, with_length] {
        site.check_uploads(site.ports.map(|port| mock(port, forward)));
    }
}

#[test]
fn proc_an_upload_that_loses_bytes_on_its_way_pins_nothing() {
    let site = Site::new(10);
    let losing: Forward = |body| in_chunks([&body[..200_000], &body[200_000 + (256 << 10)..]].concat());

    let added = site.add(mock(site.ports[0], losing), &[]);

    assert!(added.code != 0 && added.stdout.contains("does not match its digest"), "{added:?}");
    assert_eq!(site.peer.ctl(&["pin", "ls"]).stdout, "");
}

#[test]
fn proc_a_direct_client_gets_progress_while_it_uploads() {
    let site = Site::new(0);
    for (port, target) in site.ports.into_iter().zip(["/add?progress=true", "/api/v0/add?progress=true"]) {
        let mut stream = begin(port, target, &[part(b"first"), part(b"second")].concat());
        let mut answer = Vec::new();
        while !answer.contains(&b'}') {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a line before the end of the request");
            answer.extend(byte);
        }
        assert!(answer.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&answer));
    }
}

/// A real proxy. It is killed when it is dropped.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _gone = self.0.wait();
    }
}

/// The file of a program. Without one, this reports that the test is skipped.
pub(crate) fn installed(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let file = std::env::split_paths(&path)
        .chain(["/usr/sbin".into()])
        .map(|folder| folder.join(program))
        .find(|file| file.is_file());
    if file.is_none() {
        cluster_testkit::skip(format!("{program} is not in PATH"));
    }
    file
}

pub(crate) fn set_up_nginx(command: &mut Command, folder: &Path, servers: &str) {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    // Without the user, an nginx that root starts could not use its own folders. Others ignore it.
    let main = "daemon off; master_process off; user root; pid nginx.pid; events {}";
    std::fs::write(folder.join("nginx.conf"), format!("{main} http {{ access_log off; {paths} {servers} }}"))
        .expect("written");
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
}

/// Uploads through a real proxy. `set_up` gets the command, a folder, and for each API the port to listen on and its
/// own.
fn check_real(program: &str, set_up: impl Fn(&mut Command, &Path, [(u16, u16); 2])) {
    let Some(file) = installed(program) else { return };
    let (site, ports, mut command) = (Site::new(80), [free_port(), free_port()], Command::new(file));
    let folder = site.home.path();
    set_up(&mut command, folder, [0, 1].map(|api| (ports[api], site.ports[api])));
    command.current_dir(folder).env("HOME", folder).env_remove("XDG_CONFIG_HOME").env_remove("XDG_DATA_HOME");
    let _running = Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs"));
    let (begun, host) = (Instant::now(), format!("/ip4/127.0.0.1/tcp/{}", ports[0]));
    while CtlRun::of(ctl().args(["--host", &host, "version"])).code != 0 {
        assert!(begun.elapsed() < DEADLINE, "{program} does not answer");
        std::thread::sleep(Duration::from_millis(100));
    }
    site.check_uploads(ports);
}

#[test]
fn proc_uploads_arrive_whole_through_caddy() {
    check_real("caddy", |command, folder, ports| {
        let sites =
            ports.map(|(port, to)| format!("http://:{port} {{\nbind 127.0.0.1\nreverse_proxy 127.0.0.1:{to}\n}}\n"));
        let config = format!("{{\nadmin off\nauto_https off\n}}\n{}", sites.concat());
        std::fs::write(folder.join("Caddyfile"), config).expect("written");
        command.args(["run", "--config", "Caddyfile"]);
    });
}

#[test]
fn proc_uploads_arrive_whole_through_traefik() {
    check_real("traefik", |command, folder, ports| {
        let routes = ports.map(|(port, to)| {
            command.arg(format!("--entrypoints.p{port}.address=127.0.0.1:{port}"));
            format!(
                "[http.routers.p{port}]\nentryPoints = ['p{port}']\nrule = 'PathPrefix(`/`)'\nservice = 'p{port}'\n\
                 [[http.services.p{port}.loadBalancer.servers]]\nurl = 'http://127.0.0.1:{to}'\n"
            )
        });
        std::fs::write(folder.join("routes.toml"), routes.concat()).expect("written");
        command.args(["--providers.file.filename=routes.toml", "--global.checknewversion=false"]);
    });
}

#[test]
fn proc_uploads_arrive_whole_through_nginx_by_default_and_as_in_the_manual() {
    let manual =
        include_str!("../../../../docs/operations/production.md").split("```nginx").nth(1).expect("an example");
    let default = "location / { proxy_pass http://127.0.0.1:9094; client_max_body_size 0; }";
    for location in [default, manual.split("```").next().expect("its end")] {
        check_real("nginx", |command, folder, ports| {
            let server = |(port, to): (u16, u16)| {
                format!("server {{ listen 127.0.0.1:{port}; {} }}", location.replace("9094", &to.to_string()))
            };
            set_up_nginx(command, folder, &ports.map(server).concat());
        });
    }
}
