//! Notifies the service manager about the state of this process. It uses the protocol of systemd, which sends one
//! datagram for each message. Units with `Type=notify` wait for `READY=1`.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The socket of the service manager, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager(Option<OsString>);

impl Manager {
    /// Returns the service manager that started this process.
    #[must_use]
    pub fn of_process() -> Self {
        Self(std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()))
    }

    /// Sends it a state, such as `READY=1`. A failure is only logged.
    pub fn tell(&self, state: &str) {
        let Some(name) = &self.0 else { return };
        if let Err(error) = send(name, state.as_bytes()) {
            tracing::warn!(%error, socket = %name.display(), "cannot send {state} to the service manager");
        }
    }
}

fn send(name: &OsStr, state: &[u8]) -> io::Result<()> {
    // A name that begins with `@` is an abstract address, and not a path in the file system.
    let address = match name.as_bytes() {
        [b'@', rest @ ..] => abstract_address(rest)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    // If the manager does not read its socket, the peer must not wait for it.
    socket.set_nonblocking(true)?;
    socket.send_to_addr(state, &address).map(drop)
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)
}

/// Only Linux has abstract addresses, and only there such a service manager exists.
#[cfg(not(target_os = "linux"))]
fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn received(name: &OsStr, listener: &UnixDatagram) -> String {
        Manager(Some(name.to_owned())).tell("READY=1");
        let mut bytes = [0; 64];
        listener.set_nonblocking(true).expect("set");
        let length = listener.recv(&mut bytes).expect("a notification");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[test]
    fn the_manager_is_notified_at_a_path_and_at_an_abstract_name() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let abstract_name = format!("cluster-notify-{}", std::process::id());
        let address = abstract_address(abstract_name.as_bytes()).expect("a name");

        assert_eq!(received(path.as_os_str(), &UnixDatagram::bind(&path).expect("bound")), "READY=1");
        let listener = UnixDatagram::bind_addr(&address).expect("bound");
        assert_eq!(received(OsStr::new(&format!("@{abstract_name}")), &listener), "READY=1");
    }

    #[test]
    fn a_missing_manager_is_not_an_error() {
        Manager(None).tell("READY=1");
        Manager(Some("/nowhere/at/all".into())).tell("READY=1");
    }
}
