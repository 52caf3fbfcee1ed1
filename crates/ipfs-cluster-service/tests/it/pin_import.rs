//! `pin import`, from the Pinning Service API of another cluster.

use crate::peer::{CtlRun, Peer, ctl, service};
use crate::{embedded, pinsvc};
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::FakeKubo;
use serde_json::{Value, json};
use std::io::Read;
use std::process::Stdio;

fn cid(number: u16) -> String {
    let bytes = [&[1, 0x55, 0x12, 32][..], &number.to_be_bytes(), &[7; 30]].concat();
    cluster_types::Cid::from_bytes(&bytes).expect("a CID").to_string()
}

#[track_caller]
fn ok(peer: &Peer, args: &[&str]) -> String {
    let run = peer.ctl(args);
    assert_eq!(run.code, 0, "{args:?}: {run:?}");
    run.stdout
}

/// The name, metadata and copies of a pin.
fn options(peer: &Peer, number: u16) -> Value {
    let pin: Value = ok(peer, &["--enc", "json", "pin", "ls", &cid(number)]).parse().expect("JSON");
    json!([pin["name"], pin["metadata"], pin["replication_factor_max"]])
}

#[test]
fn proc_an_import_copies_all_pages_keeps_existing_pins_and_lists_missing_content() {
    let [old_home, new_home] = [(); 2].map(|()| tempfile::tempdir().expect("home"));
    let (old, kubo) = (Peer::with(old_home.path(), &FakeKubo::start()), FakeKubo::start());
    let new = Peer::with(new_home.path(), &kubo);
    let line = |number| json!({"cid": cid(number), "name": format!("pin {number}"), "meta": {"Key": "ä"}}).to_string();
    let list = old_home.path().join("list");
    std::fs::write(&list, (0..1_100).map(line).collect::<Vec<_>>().join("\n")).expect("written");
    ok(&old, &["pin", "add", "--file", list.to_str().expect("a path")]);
    ok(&old, &["user", "add", "ada", "--role", "admin", "--password", "pw"]);
    let token = ok(&old, &["--force-http", "--basic-auth", "ada:pw", "token", "create", "import"]);
    ok(&new, &["pin", "add", "--no-status", "--name", "mine", "--metadata", "own=yes", &cid(1)]);
    kubo.world().missing.insert(cid(2));
    let url = format!("http://127.0.0.1:{}/pins/", pinsvc::port(old_home.path()));
    let import = |token: &str, flags: &[&str]| {
        let args = ["--host", &new.api, "pin", "import", "--service", &url];
        CtlRun::of(ctl().env("PINNING_SERVICE_TOKEN", token).args(args).args(flags))
    };

    let refused = import("wr0ng", &[]);
    assert!(refused.code == 1 && refused.stderr.contains("401") && !refused.stderr.contains("wr0ng"), "{refused:?}");

    let first = import(&token, &["--replication", "1", "--no-wait"]);
    let summary = "1100 pins listed: 1099 added, 1 already in the cluster\n";
    assert!(first.code == 0 && first.stdout.is_empty() && first.stderr.ends_with(summary), "{first:?}");

    let again = import(&token, &["--stall-timeout", "5s"]);
    assert!(again.code == 1 && again.stderr.contains("0 added, 1100 already in the cluster"), "{again:?}");
    assert_eq!(again.stdout, format!("{} | pin 2 | pinning\n", cid(2)));
    assert_eq!(options(&new, 0), json!(["pin 0", {"Key": "ä"}, 1]));
    assert_eq!(options(&new, 1), json!(["mine", {"own": "yes"}, -1]));
}

#[test]
fn proc_an_import_leaves_the_pins_that_a_client_makes_meanwhile() {
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("home"));
    let kubos = [(); 2].map(|()| FakeKubo::start());
    let [old, new] = [0, 1].map(|at| Peer::with(homes[at].path(), &kubos[at]));
    let add = |peer, numbers: &[u16], flag| {
        let list = homes[0].path().join("list");
        std::fs::write(&list, Vec::from_iter(numbers.iter().copied().map(cid)).join("\n")).expect("written");
        ok(peer, &["pin", "add", flag, "--file", list.to_str().expect("a path")]);
    };
    let (late, expiring): (Vec<u16>, Vec<u16>) = (0..990).partition(|number| number % 10 == 0);
    add(&old, &Vec::from_iter(0..990), "--name=old");
    // The warnings about these fill the pipe, so the import waits between its lookups and its list.
    add(&new, &expiring, "--expire-in=8h30m");
    let url = format!("http://127.0.0.1:{}", pinsvc::port(homes[0].path()));
    let args = ["--host", &new.api, "pin", "import", "--no-wait", "--expire-in=9h", "--service", &url];
    let mut import =
        ctl().env("PINNING_SERVICE_TOKEN", "any").args(args).stderr(Stdio::piped()).spawn().expect("started");
    import.stderr.as_mut().expect("a pipe").read_exact(&mut [0; 10_000]).expect("warnings");

    add(&new, &late, "--name=release");

    assert!(import.wait_with_output().expect("ended").status.success());
    assert_eq!(ok(&new, &["pin", "ls", "--name", "release", "--count"]), "99\n");
}

#[test]
fn proc_an_existing_pin_that_does_not_keep_the_content_has_not_arrived() {
    let [old_home, new_home] = [(); 2].map(|()| tempfile::tempdir().expect("home"));
    let old = Peer::with(old_home.path(), &FakeKubo::start());
    embedded::init(new_home.path());
    let new = Peer::start(new_home.path());
    let file = old_home.path().join("file");
    std::fs::write(&file, "content").expect("written");
    let root = embedded::add(&new, &["--shard", "--replication=1", file.to_str().expect("a path")]);
    ok(&old, &["pin", "add", "--no-status", &root]);
    let url = format!("http://127.0.0.1:{}", pinsvc::port(old_home.path()));
    let import = || new.ctl(&["pin", "import", "--stall-timeout", "3s", "--service", &url]);
    assert_eq!(import().code, 0);

    drop(new);
    let absent = cluster_types::PeerId::random().to_string();
    for args in [&["export", "-f"][..], &["import", "--force", "--allocations", &absent]] {
        let mut command = service();
        command.arg("--config").arg(new_home.path()).arg("state").args(args).arg(&file);
        assert!(command.output_in_time().expect("it ends").status.success());
    }
    let new = Peer::start(new_home.path());
    ok(&old, &["pin", "add", "--no-status", "bafkqaaa"]);
    ok(&new, &["pin", "add", "--no-status", "--expire-in", "1h", "bafkqaaa"]);
    let run = new.ctl(&["pin", "import", "--stall-timeout", "0s", "--service", &url]);

    assert!(run.code == 1 && run.stdout.contains(&root) && run.stdout.contains("pin expires at"), "{run:?}");
}

#[test]
fn proc_an_import_that_expires_can_be_repeated_but_takes_no_pin_that_ends_much_sooner() {
    let [old_home, new_home] = [(); 2].map(|()| tempfile::tempdir().expect("home"));
    let old = Peer::with(old_home.path(), &FakeKubo::start());
    let new = Peer::with(new_home.path(), &FakeKubo::start());
    ok(&old, &["pin", "add", "--no-status", &cid(1)]);
    let url = format!("http://127.0.0.1:{}", pinsvc::port(old_home.path()));

    let codes =
        ["10h", "10h", "12h"].map(|life| new.ctl(&["pin", "import", "--service", &url, "--expire-in", life]).code);

    assert_eq!(codes, [0, 0, 1]);
}
