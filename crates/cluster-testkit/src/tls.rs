//! A web server with a certificate that a client trusts only if `SSL_CERT_FILE` lists the authority that signed it.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;

/// The environment variable with the address of the server. It is set in the process that trusts this server.
const SERVER: &str = "CLUSTER_TEST_TLS_SERVER";

/// The response to every request.
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 19\r\n\r\n{\"version\":\"1.1.6\"}";

/// Calls `ask` with the address of a server that answers `{"version":"1.1.6"}` over TLS. This happens in a process of
/// its own, since environment variables apply to the whole process. `test` is the full name of the test that calls
/// this. That test must do nothing else.
///
/// # Panics
/// When that process fails.
pub fn with_trusted_server(test: &str, ask: impl FnOnce(SocketAddr)) {
    if let Ok(address) = std::env::var(SERVER) {
        return ask(address.parse().expect("an address"));
    }
    let (config, authority) = vouched_for();
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("authority.pem");
    std::fs::write(&file, authority).expect("written");

    let mut program = Command::new(std::env::current_exe().expect("this program"));
    program.args(["--exact", test, "--nocapture"]).env(SERVER, serve(config).to_string());
    let ended = program.env("SSL_CERT_FILE", &file).env_remove("SSL_CERT_DIR").output().expect("it runs");

    let (out, err) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success() && out.contains("1 passed"), "{out}{err}");
}

/// Returns the configuration of a server at 127.0.0.1, and the certificate of the authority that signed the server's
/// one.
fn vouched_for() -> (ServerConfig, String) {
    let [signing, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "an authority of tests");
    let authority = CertifiedIssuer::self_signed(authority, signing).expect("a certificate");
    let server = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    let server = server.signed_by(&key, &authority).expect("a certificate");
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports them")
        .with_no_client_auth()
        .with_single_cert(vec![server.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
        .expect("they belong together");
    (config, authority.pem())
}

fn serve(config: ServerConfig) -> SocketAddr {
    let (config, listener) = (Arc::new(config), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let connection = ServerConnection::new(Arc::clone(&config)).expect("configured");
            let mut stream = StreamOwned::new(connection, stream);
            let asked = stream.read(&mut [0; 4_096]);
            let _who_does_not_trust_it_hangs_up = asked.and_then(|_| stream.write_all(ANSWER));
        }
    });
    address
}
