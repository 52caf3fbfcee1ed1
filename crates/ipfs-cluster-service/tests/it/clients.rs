//! Third-party clients must keep working with our peer.
//!
//! `cargo xtask clients` installs them, and `IPFS_CLUSTER_TEST_CLIENTS` names their folder. Without this variable, the
//! tests say that they were skipped.

use crate::embedded;
use crate::peer::Peer;
use crate::tenants::Member;
use cluster_testkit::OutputInTime as _;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const CLIENTS: &str = "IPFS_CLUSTER_TEST_CLIENTS";

/// Names the OpenAPI document of the Pinning Service API 1.0.0, with which the compliance suite compares answers.
const SPECIFICATION: &str = "IPFS_CLUSTER_TEST_PINNING_SPEC";

/// The path of a client's file. `None` if the clients, or this one, are not installed.
pub(crate) fn installed(path: &str) -> Option<PathBuf> {
    let Some(folder) = std::env::var_os(CLIENTS) else {
        cluster_testkit::skip(format!("{CLIENTS} does not name the folder of `cargo xtask clients`"));
        return None;
    };
    let path = Path::new(&folder).join(path);
    if !path.exists() {
        cluster_testkit::skip(format!("{} is not installed", path.display()));
        return None;
    }
    Some(path)
}

fn said(output: &Output) -> String {
    format!("{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Starts a peer with an embedded node. Returns it with the URL of its REST API.
fn peer(folder: &Path) -> (Peer, String) {
    embedded::init(folder);
    let peer = Peer::start(folder);
    let url = format!("http://127.0.0.1:{}", peer.api.rsplit('/').next().expect("a port"));
    (peer, url)
}

#[test]
fn proc_the_javascript_client_adds_pins_queries_and_unpins() {
    let Some(client) = installed("js/node_modules/@nftstorage/ipfs-cluster") else { return };
    let home = tempfile::tempdir().expect("home");
    let (_peer, url) = peer(home.path());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/clients/nftstorage.mjs");

    let output = node().arg(script).arg(client).arg(url).output_in_time().expect("node runs");

    assert!(output.status.success() && said(&output).contains("all is well"), "{}", said(&output));
}

/// Sends valid and invalid requests that are generated from our own description of the API.
#[test]
fn proc_no_request_that_our_openapi_document_allows_or_forbids_breaks_the_server() {
    // The checks of bodies are left out: lists are sent as JSON lines, like the reference's, and a schema for a single
    // document cannot describe that.
    const CHECKS: &str = "not_a_server_error,status_code_conformance";
    let Some(schemathesis) = installed("python/bin/schemathesis") else { return };
    let home = tempfile::tempdir().expect("home");
    let (_peer, url) = peer(home.path());

    let mut command = Command::new(schemathesis);
    // Without this header, an add that fails after its first line ends with a broken connection, which would count as a
    // crash.
    let header = ["--header", "TE: trailers"];
    command.args(["run", &format!("{url}/openapi.json"), "--url", &url, "--checks", CHECKS]).args(header);
    command.args(["--phases", "coverage,fuzzing", "--max-examples", "30", "--seed", "1", "--continue-on-failure"]);
    // The change feed has no end, and after the first user all other requests would only get 401.
    command.args(["--exclude-path", "/changes", "--exclude-operation-id", "UserAdd"]);
    let hooks = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/clients/schemathesis_hooks.py");
    command.env("SCHEMATHESIS_HOOKS", hooks);
    // It stores what it has learned in its working directory.
    let output = command.current_dir(home.path()).output_in_time().expect("schemathesis runs");

    let said = said(&output);
    assert!(output.status.success(), "{said}");
    assert!(said.contains("passed"), "nothing was asked: {said}");
}

/// Runs the nine checks of the suite, which expects to see no pins of others. Some of them need the specification.
#[test]
fn proc_the_pinning_service_is_compliant_for_a_tenant() {
    let Some(suite) = installed("js/node_modules/@ipfs-shipyard/pinning-service-compliance") else { return };
    let Some(specification) = std::env::var_os(SPECIFICATION) else {
        return cluster_testkit::skip(format!(
            "{SPECIFICATION} does not name the OpenAPI document of the Pinning Service API"
        ));
    };
    let home = tempfile::tempdir().expect("home");
    let member = Member::start(&[], &[], |_| {});
    let [_, token, other] = member.add_team();
    let (port, foreign) = (member.service, member.upload(&other, "", b"of another tenant"));

    // The suite reads the specification from the network, and has no option for another place. So a copy of it is
    // changed.
    let copy = home.path().join("suite");
    let modules = suite.parent().and_then(Path::parent).expect("a folder of modules");
    let copied = Command::new("cp").arg("-r").arg(&suite).arg(&copy).status().expect("cp runs");
    assert!(copied.success());
    std::os::unix::fs::symlink(modules, home.path().join("node_modules")).expect("linked");
    let constants = copy.join("dist/src/utils/constants.js");
    let text = std::fs::read_to_string(&constants).expect("read");
    let start = text.find("const specLocation = ").expect("it is there");
    let end = start + text[start..].find(';').expect("a statement");
    let told = format!("const specLocation = {:?}", Path::new(&specification).display().to_string());
    std::fs::write(&constants, [&text[..start], &told, &text[end..]].concat()).expect("written");

    let endpoint = format!("http://127.0.0.1:{port}");
    let mut command = node();
    command
        .arg(copy.join("dist/src/index.js"))
        .args(["-s", &endpoint, token.trim_start_matches("Bearer ")])
        .current_dir(&copy);
    let output = command.output_in_time().expect("node runs");

    let report = copy.join("dist/docs/127.0.0.1.json");
    let report = std::fs::read(&report).unwrap_or_else(|error| panic!("no report: {error}\n{}", said(&output)));
    let report: Value = serde_json::from_slice(&report).expect("JSON");
    assert_eq!((&report["passed"], &report["total"]), (&9.into(), &9.into()), "{report}\n{}", said(&output));
    assert_eq!(member.cids(&other), [foreign]);
}

/// At its exit, Node.js can wait for ever for a compiler thread that waits for a garbage collection. So it gets none.
pub(crate) fn node() -> Command {
    let mut command = Command::new("node");
    command.arg("--single-threaded").env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}
