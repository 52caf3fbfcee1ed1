//! Errors explain what to do, and nothing is lost.

use crate::peer::{Peer, init, service};
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::FakeKubo;
use std::net::TcpListener;
use std::path::Path;

/// Runs the daemon, which must end with an error, and returns its output.
fn refused(folder: &Path, variables: &[(&str, &str)]) -> String {
    let mut command = service();
    command.arg("--config").arg(folder).arg("daemon").envs(variables.iter().copied());
    let output = command.output_in_time().expect("the program runs");
    assert_eq!(output.status.code(), Some(1), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!text.contains("panicked"), "{text}");
    text
}

#[test]
fn proc_a_folder_without_a_configuration_is_named() {
    let home = tempfile::tempdir().expect("home");
    let text = refused(home.path(), &[]);
    assert!(text.contains("error loading configurations: ") && text.contains("service.json"), "{text}");
    assert!(text.contains("ipfs-cluster-service --config") && text.contains(" init)"), "{text}");
}

#[test]
fn proc_a_configuration_with_invalid_json_is_rejected_with_the_position() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    std::fs::write(home.path().join("service.json"), "{\n\"cluster\": }").expect("written");
    let text = refused(home.path(), &[]);
    assert!(text.contains("line 2"), "{text}");
}

#[test]
fn proc_a_mismatched_identity_is_rejected() {
    let (home, other) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("other"));
    init(home.path(), &FakeKubo::start());
    init(other.path(), &FakeKubo::start());
    let read = |folder: &Path| std::fs::read_to_string(folder.join("identity.json")).expect("identity");
    let (mine, theirs) = (read(home.path()), read(other.path()));
    let id = |text: &str| text.split('"').nth(3).expect("an id").to_owned();
    std::fs::write(home.path().join("identity.json"), mine.replace(&id(&mine), &id(&theirs))).expect("written");

    let text = refused(home.path(), &[]);
    assert!(text.contains("identity ID does not match the private_key"), "{text}");
}

/// Another program can provide the configuration alone. The error must then name the missing identity.
#[test]
fn proc_a_missing_identity_can_be_created_without_a_new_configuration() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let (identity, configuration) = (home.path().join("identity.json"), home.path().join("service.json"));
    std::fs::remove_file(&identity).expect("it was there");
    let before = std::fs::read(&configuration).expect("read");

    let text = refused(home.path(), &[]);
    assert!(text.contains("identity.json is missing") && text.contains(" init, and answer n"), "{text}");
    let mut command = service();
    command.arg("--config").arg(home.path()).arg("init").stdin(std::process::Stdio::null());
    assert!(command.output_in_time().expect("the program runs").status.success());

    assert!(identity.exists());
    assert_eq!(std::fs::read(&configuration).expect("read"), before);
}

#[test]
fn proc_a_misspelled_key_is_named_in_the_log() {
    let home = tempfile::tempdir().expect("home");
    let kubo = FakeKubo::start();
    init(home.path(), &kubo);
    let file = home.path().join("service.json");
    let text = std::fs::read_to_string(&file).expect("there").replace("\"peername\"", "\"peernam\"");
    std::fs::write(&file, text).expect("written");

    let peer = Peer::start(home.path());

    let said = peer.last_said(|line| line.contains("cluster.peernam: ")).expect("it is named");
    assert!(said.contains("service.json, line ") && said.contains("did you mean \"peername\"?"), "{said}");
}

#[test]
fn proc_an_identity_in_variables_needs_no_file() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let path = home.path().join("identity.json");
    let identity = std::fs::read_to_string(&path).expect("there");
    std::fs::remove_file(&path).expect("it was there");
    let [id, private_key] = [3, 7].map(|at| identity.split('"').nth(at).expect("a text"));

    let mut command = service();
    command.arg("--config").arg(home.path()).args(["state", "export"]).current_dir(home.path());
    let output = command
        .env("CLUSTER_ID", id)
        .env("CLUSTER_PRIVATEKEY", private_key)
        .output_in_time()
        .expect("the program runs");

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// If the configuration were written, a container would not run `init` again, and would never start.
#[test]
fn proc_an_invalid_identity_leaves_no_files_behind() {
    let home = tempfile::tempdir().expect("home");
    let mut command = service();
    command.arg("--config").arg(home.path()).arg("init").env("CLUSTER_ID", "nobody");

    assert_eq!(command.output_in_time().expect("the program runs").status.code(), Some(1));
    assert_eq!(std::fs::read_dir(home.path()).expect("home").count(), 0);
}

#[test]
fn proc_a_port_in_use_is_named() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("address").port();
    let address = format!("/ip4/127.0.0.1/tcp/{port}");

    let text = refused(home.path(), &[("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", &address)]);
    assert!(text.contains(&format!("127.0.0.1:{port}")) && text.contains("address already in use"), "{text}");
}

#[test]
fn proc_a_second_peer_cannot_use_the_same_folder() {
    let home = tempfile::tempdir().expect("home");
    let mut peer = Peer::with(home.path(), &FakeKubo::start());
    let text = refused(home.path(), &[]);
    assert!(text.contains("error obtaining execution lock: "), "{text}");
    assert!(peer.stop().success());
}
