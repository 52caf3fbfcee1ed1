//! The second machine: `up --join`, and the secret.

use super::{Host, Terminal};
use crate::machines::Machines;
use crate::peer::{CtlRun, ctl, service};
use crate::place::{SECRET, read};

fn words(invitation: &[String]) -> Vec<&str> {
    invitation.iter().map(String::as_str).collect()
}

/// Adds a file, and returns its CID.
fn add(host: &Host, content: &str) -> String {
    let file = host.home.path().join("file");
    std::fs::write(&file, content).expect("written");
    let added = host.run(ctl(), &["add", "-Q", file.to_str().expect("a path")]);
    assert_eq!(added.code, 0, "{added:?}");
    added.stdout.trim().to_owned()
}

#[test]
fn proc_the_printed_command_adds_a_machine_that_stores_content() {
    let Some(machines) = Machines::new() else { return };
    for (number, consensus) in [(1, "crdt"), (3, "raft")] {
        let (first, second) = (Host::new(&machines, number), Host::new(&machines, number + 1));
        let up = first.up(&["up", "--consensus", consensus], "");
        assert!(up.text().lines().count() < 25 && !up.text().contains('\t'), "no log: {}", up.text());
        first.until(&["health"], "ok\n", 1);
        let (cid, invitation) = (add(&first, "hello"), up.invitation());
        assert!(invitation[2].starts_with(&format!("/ip4/10.0.0.{number}/tcp/9096/p2p/")), "{invitation:?}");

        let joined = second.up(&words(&invitation), &first.secret());
        first.until(&["status", &cid], ": PINNED", 2);

        drop(joined);
        let _again = second.up(&["up"], "");
        second.until(&["peers", "ls"], "Sees 1 other peers", 2);
    }
}

#[test]
fn proc_a_failed_join_saves_nothing_and_can_be_repeated() {
    let Some(machines) = Machines::new() else { return };
    let (first, second) = (Host::new(&machines, 1), Host::new(&machines, 2));
    let up = first.up(&["up", "--consensus", "raft"], "");
    let (invitation, secret) = (up.invitation(), first.secret());
    let (right, closed) = (words(&invitation), invitation[2].replace("9096", "9999"));

    for (args, input, expected) in [
        (&right[..], SECRET, "has a different secret"),
        (&right[..], "", "the cluster secret is missing"),
        (&right[..], "1234", "64 hexadecimal digits"),
        (&["up", "--join", &closed], &secret, "check that the peer runs"),
        (&["up", "--join", "10.0.0.1"], &secret, "invalid address"),
        (&right[..3], &secret, "Repeat the command with --consensus raft"),
    ] {
        let text = second.start(service(), args, input).failure();
        assert!(text.contains(expected) && !second.service_json().exists(), "{args:?}: {text}");
    }

    let _joined = second.up(&right, &secret);
    first.until(&["peers", "ls"], "Sees 1 other peers", 2);
}

#[test]
fn proc_a_peer_that_ran_alone_joins_with_its_pins_and_starts_while_the_member_is_down() {
    let Some(machines) = Machines::new() else { return };
    let (first, second, third) = (Host::new(&machines, 1), Host::new(&machines, 2), Host::new(&machines, 3));
    let (up, alone, other) = (first.up(&["up"], ""), second.up(&["up"], ""), third.up(&["up"], ""));
    let (cid, invitation) = (add(&second, "mine"), up.invitation());
    drop(alone);

    let file = second.home.path().join("secret");
    std::fs::write(&file, first.secret()).unwrap();
    let joined =
        second.start(service(), &["daemon", "--join", &invitation[2], "--secret-file", file.to_str().unwrap()], "");
    first.until(&["status", &cid], ": PINNED", 2);
    assert_eq!(second.secret(), first.secret());
    drop((up, joined));
    drop(second.up(&words(&invitation), ""));

    let refused = second.start(service(), &words(&other.invitation()), &third.secret()).failure();
    assert!(refused.contains("nothing was changed"), "{refused}");
    assert_eq!(second.secret(), first.secret());
}

/// The machine has no route to the public network.
#[test]
fn proc_a_lone_peer_names_the_missing_network_and_public_enables_it() {
    let Some(machines) = Machines::new() else { return };
    let (host, mut program) = (Host::new(&machines, 1), service());
    program.env("CLUSTER_EMBEDDED_PINTIMEOUT", "1s");
    let up: Terminal = host.start(program, &["up"], "").until_up();
    let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
    host.until(&["pin", "add", "--no-status", cid], cid, 1);
    host.until(&["explain", cid], "this peer is not connected to the IPFS network", 1);
    drop(up);

    assert!(host.up(&["up", "--public"], "").text().contains("embedded node, in the public IPFS network"));
    let swarm = &read(host.service_json())["ipfs_connector"]["embedded"]["swarm"];
    assert_eq!((&swarm["enabled"], swarm["bootstrap"].as_array().map(Vec::len)), (&true.into(), Some(7)));
}

#[test]
fn proc_an_empty_secret_needs_a_flag_and_is_reported() {
    let home = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| CtlRun::of(service().env("CLUSTER_SECRET", "").arg("-c").arg(home.path()).args(args));
    for command in ["init", "up"] {
        let refused = run(&[command]);
        assert!(refused.code == 1 && refused.stderr.contains("--no-secret"), "{refused:?}");
        assert!(!home.path().join("service.json").exists());
    }

    assert_eq!(run(&["init", "--no-secret"]).code, 0);
    let checked = run(&["config", "check"]);
    assert!(checked.code == 0 && checked.stdout.contains("cluster.secret: there is no secret"), "{checked:?}");
}

#[test]
fn proc_the_service_without_a_command_prints_its_help_and_fails() {
    let run = CtlRun::of(&mut service());
    assert!(run.code == 1 && run.stdout.contains("Usage:"), "{run:?}");
    let version = format!("ipfs-cluster-service version 1.1.6\nrelease {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(CtlRun::of(service().arg("--version")).stdout, version);
}
