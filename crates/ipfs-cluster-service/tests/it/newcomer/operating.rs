//! The commands of the page on running a cluster, as an operator types them.

use super::{Host, Terminal};
use crate::machines::Machines;
use crate::peer::{ctl, service};
use std::process::Command;

/// A peer with this much space, which notices the others quickly.
fn peer(storage_max: &str) -> Command {
    let mut program = service();
    program.env("CLUSTER_EMBEDDED_STORAGEMAX", storage_max).env("CLUSTER_DISK_METRICTTL", "4s");
    program.env("CLUSTER_MONITORPINGINTERVAL", "2s").env("CLUSTER_PUBSUBMON_CHECKINTERVAL", "1s");
    program
}

fn join(host: &Host, member: (&Host, &Terminal), storage_max: &str) -> Terminal {
    host.start(peer(storage_max), &["up", "--join", &member.1.invitation()[2]], &member.0.secret()).until_up()
}

#[test]
fn proc_a_rebalance_uses_a_new_machine_and_its_loss_is_critical_until_the_content_is_back() {
    let Some(machines) = Machines::new() else { return };
    let (old, new) = (Host::new(&machines, 1), Host::new(&machines, 2));
    let mut quick = peer("20MB");
    quick.env("CLUSTER_EMBEDDED_PINTIMEOUT", "2s");
    let up = old.start(quick, &["up"], "").until_up();
    for seed in 1..=4 {
        let file = old.home.path().join("file");
        std::fs::write(&file, crate::tree::bytes(seed, 1_000_000)).unwrap();
        assert_eq!(old.run(ctl(), &["add", "--replication", "1", "--wait", file.to_str().unwrap()]).code, 0);
    }
    let joined = join(&new, (&old, &up), "100MB");

    old.until(&["peers", "rebalance", "--dry-run"], "Copies to move: 4, 4.0 MB", 1);
    new.until(&["status", "--local"], ": REMOTE", 4);
    let moved = old.run(ctl(), &["peers", "rebalance"]);
    assert!(moved.code == 0 && moved.stdout.contains("Moved: 4, 4.0 MB"), "{moved:?}");
    new.until(&["status", "--local"], ": PINNED", 4);
    old.until(&["status", "--local"], "kept for now", 0);
    super::eventually(|| {
        let (_, health) = (old.run(ctl(), &["ipfs", "gc"]), old.run(ctl(), &["health"]));
        if health.stdout.contains("m1 | present | 20 MB free") { Ok(()) } else { Err(format!("{health:?}")) }
    });
    assert!(!up.text().contains("failed"), "{}", up.text());

    drop(joined);
    old.until(&["health"], "4 pins have no copy at any present peer", 1);
    let removed = old.run(ctl(), &["peers", "rm", "m2"]);
    assert!(removed.code == 0 && removed.stderr.contains("4 pins would have no copy left"), "{removed:?}");
    old.until(&["health"], "4 pins have no copy at any present peer", 1);
    assert_eq!(old.run(ctl(), &["health"]).code, 2);

    let _back = join(&new, (&old, &up), "100MB");
    old.until(&["status", "--local"], ": PINNED", 4);
    old.until(&["health"], "ok\n", 1);
}

#[test]
fn proc_the_backup_command_takes_the_login_of_ctl() {
    let Some(machines) = Machines::new() else { return };
    let host = Host::new(&machines, 1);
    let mut program = service();
    program.env("CLUSTER_RESTAPI_USERS", r#"{"ada": {"role": "read", "password": "secret"}}"#);
    let _up = host.start(program, &["up"], "").until_up();
    let export = |login| {
        let mut program = service();
        program.env("CLUSTER_CREDENTIALS", login);
        host.run(program, &["state", "export", "--running"])
    };

    assert!(export("").stderr.contains("set CLUSTER_CREDENTIALS"));
    assert_eq!(export("ada:secret").code, 0);
}
