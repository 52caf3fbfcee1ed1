//! docs/operations/jobs.md: work that runs at one real peer is shown and ended at another.

use crate::crdt_cluster::until;
use crate::peer::{Peer, ctl, service};
use crate::transfers::{add_at, cluster};
use crate::tree;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

/// Waits for a job whose line has this text, and returns its ID.
fn id_of(peer: &Peer, text: &str) -> String {
    until(peer, &["jobs"], |jobs| jobs.contains(text));
    peer.ctl(&["jobs"]).stdout.lines().find(|line| line.contains(text)).expect("listed")[..12].to_owned()
}

/// Runs a command with `--detach` at the first peer. Returns the exit code of a wait at the second, and the job.
fn detached(peers: &[Peer], command: &[&str]) -> (i32, Value) {
    let id = peers[0].ctl(&[command, &["--detach"]].concat());
    let run = peers[1].ctl(&["--enc", "json", "jobs", "wait", id.stdout.trim()]);
    (run.code, serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{id:?} {run:?}")))
}

#[test]
fn proc_an_upload_that_is_cancelled_at_another_peer_fails_and_pins_nothing() {
    let (_places, peers) = cluster(&[&service, &service], |_| {});
    let mut command = ctl();
    command.args(["--host", &peers[0].api, "add", "--name", "slow", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut upload = command.spawn().expect("it starts");
    upload.stdin.as_mut().expect("piped").write_all(&tree::bytes(1, 2_000_000)).expect("written");
    until(&peers[1], &["jobs"], |jobs| jobs.contains(" MB, ") && jobs.ends_with("| slow\n"));

    let run = peers[1].ctl(&["jobs", "cancel", &id_of(&peers[1], "upload | running")]);

    assert!(run.code == 0 && run.stdout.contains("upload | cancelled"), "{run:?}");
    let ended = upload.wait_with_output().expect("it ends");
    assert!(!ended.status.success() && format!("{ended:?}").contains("has cancelled"), "{ended:?}");
    assert_eq!(peers[0].ctl(&["pin", "ls"]).stdout, "");
}

#[test]
fn proc_detached_jobs_do_their_work_and_fail_with_one_problem() {
    let (places, mut peers) = cluster(&[&service, &service, &service], |_| {});
    let location = tempfile::tempdir().expect("a folder");
    peers[0].stop();
    places[0].configure(&[places[1].address.clone()], |file| {
        file["maintenance"] = json!({"backup": {"location": location.path()}})
    });
    peers[0] = peers[0].again();
    until(&peers[0], &["health"], |health| health.matches("| present |").count() == 3);
    let cid = add_at(&peers[0], &places, b"content");
    assert_eq!(peers[0].ctl(&["backup", "verify", "--detach"]).code, 2, "an invalid order fails at once");

    let (code, job) = detached(&peers, &["verify", "--all"]);
    assert_eq!((code, &job["pins"], &job["pins_total"]), (0, &json!(3), &json!(3)));
    assert_eq!(detached(&peers, &["backup", "create"]).0, 0);
    assert_eq!(peers[0].ctl(&["deny", "purge", &cid]).code, 0);
    assert_eq!(detached(&peers, &["backup", "restore"]).0, 0);
    assert_eq!(peers[1].ctl(&["cat", &cid]).stdout, "content");

    peers[2].stop();
    let (code, job) = detached(&peers, &["verify", &cid]);
    assert_eq!((code, &job["state"], &job["problem_count"]), (3, &json!("failed"), &json!(1)));
    assert!(peers[1].ctl(&["jobs"]).stderr.contains("does not answer"));
}

#[test]
fn proc_a_drain_is_a_job_too() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    add_at(&peers[0], &places, b"it needs both peers");
    peers[0].ctl(&["peers", "drain", "--detach", &places[0].id]);

    assert_eq!(peers[1].ctl(&["jobs", "cancel", &id_of(&peers[1], "drain | running")]).code, 0);

    until(&peers[1], &["health"], |health| health.matches("| present |").count() == 2);
    assert_eq!(peers[1].ctl(&["jobs", "--all"]).stdout.matches("worker cluster-settings").count(), 2);
}

#[test]
fn proc_the_drain_of_a_peer_that_is_removed_by_force_has_failed() {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    add_at(&peers[0], &places, b"it needs both peers");
    peers[0].ctl(&["peers", "drain", "--detach", &places[0].id]);
    until(&peers[1], &["health"], |health| health.contains("| draining |"));
    let mut command = ctl();
    command.args(["--host", &peers[1].api, "--debug", "jobs", "wait", &id_of(&peers[1], "drain | running")]);
    let mut waiting = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut log = BufReader::new(waiting.stderr.take().expect("piped")).lines().map_while(Result::ok);
    log.by_ref().filter(|line| line.contains("GET") && line.ends_with("/jobs")).nth(1).expect("it has seen the job");

    peers[0].kill();
    until(&peers[1], &["health"], |health| health.contains("| missing since"));
    let removal = peers[1].ctl(&["peers", "rm", "--force", &places[0].id]);

    let rest = Vec::from_iter(log);
    let ended = waiting.wait_with_output().expect("it ends");
    assert_eq!(ended.status.code(), Some(3), "{removal:?} {ended:?} {rest:?}");
    assert!(String::from_utf8_lossy(&ended.stdout).contains("keep its data"), "{ended:?}");
}
