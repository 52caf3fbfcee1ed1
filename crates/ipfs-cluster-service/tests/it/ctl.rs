//! The command-line tool against a peer.

use crate::follower::serve;
use crate::peer::{Peer, free_port};
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::FakeKubo;

#[test]
fn proc_the_common_commands_work_end_to_end() {
    let (home, source) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("source"));
    tree::write(source.path());
    let kubo = FakeKubo::start();
    let peer = Peer::with(home.path(), &kubo);
    let file = source.path().join("tree/a.txt");
    let folder = source.path().join("tree");
    let (file, folder) = (file.to_str().expect("a path"), folder.to_str().expect("a path"));

    let id = peer.ctl(&["id"]);
    assert_eq!(id.code, 0, "{id:?}");
    assert!(id.stdout.contains("| Sees 0 other peers"), "{id:?}");
    assert_eq!(peer.ctl(&["version"]).stdout, "1.1.6\n");

    // Kubo has the same CIDs for these bytes.
    let added = peer.ctl(&["add", file]);
    assert_eq!(added.stdout, "added QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN a.txt\n", "{added:?}");
    // The error is the only output: no empty list precedes it.
    let refused = peer.ctl(&["--enc=json", "add", "--no-stream", "--chunker", "bad", file]);
    assert!(refused.code == 2 && refused.stdout.starts_with('{'), "{refused:?}");
    let root = peer.ctl(&["add", "-r", "-Q", "--wait", folder]);
    assert_eq!(root.code, 0, "{root:?}");
    let root = root.stdout.trim().to_owned();

    let status = peer.ctl(&["status", &root]);
    assert!(status.stdout.contains(" : PINNED | "), "{status:?}");
    // More CIDs than a peer accepts in one request.
    let many = peer.ctl(&[vec!["status"], vec![root.as_str(); 200]].concat());
    assert_eq!(many.stdout.matches(" : PINNED | ").count(), 200, "{many:?}");
    let pinned = peer.ctl(&["pin", "add", "--wait", "--name", "again", "--metadata", "k=v", &root]);
    assert!(pinned.stdout.starts_with(&format!("{root} | again:")), "{pinned:?}");
    let listed = peer.ctl(&["pin", "ls", &root]);
    assert!(listed.stdout.contains("| again | PIN | Repl. Factor: -1 | Allocations: [everywhere]"), "{listed:?}");
    assert!(listed.stdout.contains("| Metadata: yes |"), "{listed:?}");

    let named = |args: &[&str]| peer.ctl(&[&["pin", "ls", "--name"], args].concat()).stdout.lines().count();
    assert_eq!([named(&["again"]), named(&["AGA", "--match=ipartial"]), named(&["aga"])], [1, 1, 0]);

    let json = peer.ctl(&["--enc=json", "pin", "ls"]);
    assert_eq!(json.stdout.matches("\"cid\": ").count(), 2, "{json:?}");
    let removed = peer.ctl(&["pin", "rm", "--wait", &root]);
    assert!(removed.stdout.contains(" : UNPINNED | "), "{removed:?}");
    let gone = peer.ctl(&["pin", "ls", &root]);
    let expected = "An error occurred:\n  Code: 404\n  Message: pin is not part of the pinset\n";
    assert_eq!((gone.code, gone.stdout.as_str()), (2, expected));

    peer.ctl(&["pin", "rm", "--wait", "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN"]);
    let collected = peer.ctl(&["ipfs", "gc"]);
    assert!(collected.stdout.contains(&format!("    - {root}\n")), "{collected:?}");
    let metrics = peer.ctl(&["health", "metrics", "freespace"]);
    assert!(metrics.stdout.contains("| freespace: "), "{metrics:?}");
}

#[test]
fn proc_an_unreachable_peer_is_a_transport_error_in_json() {
    let run =
        crate::peer::CtlRun::of(crate::peer::ctl().args(["--enc", "json", "--host", "/ip4/127.0.0.1/tcp/1", "id"]));
    let message = "Get \"http://127.0.0.1:1/id\": dial tcp 127.0.0.1:1: connect: connection refused";
    let error: serde_json::Value = serde_json::from_str(&run.stdout).expect("JSON");
    assert_eq!((run.code, error), (1, serde_json::json!({"code": 0, "message": message})));
}

/// A command such as `… | head` must not end with a panic and a stack trace.
#[test]
fn proc_the_programs_exit_quietly_on_a_broken_pipe() {
    for mut program in [crate::peer::ctl(), crate::peer::service()] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);

        let run = program.args(["completions", "bash"]).stdout(writer).output_in_time().expect("the program runs");

        assert_eq!((run.status.code(), String::from_utf8_lossy(&run.stderr).as_ref()), (Some(141), ""));
    }
}

#[test]
fn proc_completions_and_manual_pages_are_generated_from_the_definitions() {
    let folder = tempfile::tempdir().expect("a folder");
    for (mut completions, mut manual, name, page) in [
        (crate::peer::ctl(), crate::peer::ctl(), "ipfs-cluster-ctl", "ipfs-cluster-ctl-pin-add.1"),
        (crate::peer::service(), crate::peer::service(), "ipfs-cluster-service", "ipfs-cluster-service-state-import.1"),
    ] {
        let made = completions.args(["completions", "zsh"]).output_in_time().expect("the program runs");
        let wrote = manual.arg("man").arg(folder.path()).output_in_time().expect("the program runs");

        assert!(String::from_utf8_lossy(&made.stdout).starts_with(&format!("#compdef {name}")), "{made:?}");
        assert!(wrote.status.success(), "{wrote:?}");
        let page = std::fs::read_to_string(folder.path().join(page)).expect("the page is there");
        assert!(page.contains("replication\\-min"), "{page}");
    }
}

#[test]
fn proc_a_url_is_fetched_by_the_tool_and_added_under_the_last_part_of_its_path() {
    let home = tempfile::tempdir().expect("home");
    let peer = Peer::with(home.path(), &FakeKubo::start());
    let url = serve("hello world".into());

    let added = peer.ctl(&["add", "--cid-version", "1", &url]);
    let cid = "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";
    assert_eq!(added.stdout, format!("added {cid} template.json\n"), "{added:?}");

    let refused = peer.ctl(&["add", &format!("http://127.0.0.1:{}/x", free_port())]);
    // The error comes from the failed download, or from the peer's answer if that is faster.
    let told = format!("{}{}", refused.stdout, refused.stderr);
    assert!(refused.code == 1 && told.contains("/x\": dial tcp 127.0.0.1:"), "{refused:?}");
    // In their common directory, the second would replace the first.
    let of_one_name = peer.ctl(&["add", &url, &url]);
    assert!(of_one_name.code == 1 && of_one_name.stderr.contains("are called template.json"), "{of_one_name:?}");
    let in_place = peer.ctl(&["add", "--nocopy", &url]);
    assert!(in_place.code != 0 && in_place.stdout.contains("add without nocopy=true"), "{in_place:?}");
    let file = home.path().join("service.json");
    let in_place = peer.ctl(&["add", "--nocopy", file.to_str().expect("a path")]);
    assert_eq!((in_place.code, in_place.stderr.as_str()), (1, "error : nocopy option is only valid for URLs\n"));
}

#[test]
fn proc_requests_and_responses_are_logged_on_demand() {
    let home = tempfile::tempdir().expect("home");
    let peer = Peer::with(home.path(), &FakeKubo::start());

    let quiet = peer.ctl(&["version"]);
    assert_eq!((quiet.stdout.as_str(), quiet.stderr.as_str()), ("1.1.6\n", ""));
    let told = peer.ctl(&["--debug", "version"]);
    assert_eq!(told.stdout, "1.1.6\n");
    assert!(told.stderr.contains("GET http://127.0.0.1:") && told.stderr.contains("1.1.6"), "{told:?}");
    let commands = peer.ctl(&["commands"]);
    assert!(
        commands.stdout.contains("ipfs-cluster-ctl pin add\n") && !commands.stdout.contains(" man"),
        "{commands:?}"
    );
}
