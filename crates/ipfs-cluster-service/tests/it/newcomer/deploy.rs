//! The scripts of the container image and of the Helm chart, with real peers.

use super::package::shell;
use super::{Host, Terminal, eventually, repository};
use crate::machines::Machines;
use crate::peer::{CtlRun, ctl, service, sibling_program};
use crate::place::SECRET;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const KUBO: &str = "/ip4/10.0.0.9/tcp/5001";

pub(super) fn shell_with_programs() -> Command {
    shell(sibling_program("ipfs-cluster-ctl").parent().expect("a folder"))
}

/// The entry point, for the default folder of this host. The namespace has only one user, so it must not change to another.
fn entry_point(host: &Host) -> Command {
    let script = std::fs::read_to_string(repository("deploy/entrypoint.sh")).expect("read").replace("$(id -u)", "1000");
    let mut command = shell_with_programs();
    command
        .args(["-c", &script, "entrypoint.sh"])
        .env("IPFS_CLUSTER_PATH", host.service_json().parent().expect("a folder"));
    command
}

fn saved(host: &Host) -> Value {
    eventually(|| {
        let text = std::fs::read_to_string(host.service_json()).map_err(|error| error.to_string())?;
        serde_json::from_str(&text).map_err(|error| error.to_string())
    })
}

#[test]
fn proc_only_up_and_daemon_set_up_the_volume_of_a_container() {
    let Some(machines) = Machines::new() else { return };
    let host = Host::new(&machines, 1);
    for args in [&["--version"][..], &["daemon", "--help"], &["-l", "daemon", "config", "check"]] {
        let run = host.run(entry_point(&host), args);
        assert!(!host.service_json().exists(), "{args:?}: {run:?}");
    }

    let _running = host.start(entry_point(&host), &["--loglevel", "error", "up"], "").until_up();

    let saved = saved(&host);
    assert!(saved["ipfs_connector"]["embedded"].is_object(), "{saved}");
    assert_eq!(saved["api"]["restapi"]["http_listen_multiaddress"], "/ip4/0.0.0.0/tcp/9094");
}

#[test]
fn proc_the_proxy_of_a_new_container_uses_the_connectors_kubo() {
    let Some(machines) = Machines::new() else { return };
    for (number, command) in [(1, "up"), (2, "daemon")] {
        let host = Host::new(&machines, number);
        let mut entry = entry_point(&host);
        entry.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", KUBO);

        let _running = host.start(entry, &[command], "");

        assert_eq!(saved(&host)["api"]["ipfsproxy"]["node_multiaddress"], KUBO, "{command}");
    }
}

/// Some charts for the reference set these variables.
#[test]
fn proc_an_api_that_is_given_the_port_of_the_cluster_is_served_over_http() {
    let Some(machines) = Machines::new() else { return };
    let (host, other) = (Host::new(&machines, 1), tempfile::tempdir().unwrap());
    assert_eq!(CtlRun::of(service().arg("--config").arg(other.path()).arg("init")).code, 0);
    let identity: Value = serde_json::from_slice(&std::fs::read(other.path().join("identity.json")).unwrap()).unwrap();
    let mut program = service();
    program.env("CLUSTER_RESTAPI_LIBP2PLISTENMULTIADDRESS", "/ip4/0.0.0.0/tcp/9096");
    program.env("CLUSTER_RESTAPI_ID", identity["id"].as_str().unwrap());
    program.env("CLUSTER_RESTAPI_PRIVATEKEY", identity["private_key"].as_str().unwrap());

    let running = host.start(program, &["up"], "").until_up();

    host.until(&["health"], "ok\n", 1);
    eventually(|| if running.text().contains("/tcp/9096 is ignored") { Ok(()) } else { Err(running.text()) });
}

#[test]
fn proc_find_needs_the_secret_but_no_login() {
    let Some(machines) = Machines::new() else { return };
    let (member, outside) = (Host::new(&machines, 1), Host::new(&machines, 2));
    let mut program = service();
    program.env("CLUSTER_SECRET", SECRET).env("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "ada:lovelace");
    let running = member.start(program, &["up"], "").until_up();
    let find = |secret: &str| {
        let mut program = service();
        program.env("CLUSTER_SECRET", secret);
        let run = outside.run(program, &["find", "/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/9096"]);
        (run.code, run.stdout)
    };

    assert_eq!(find(SECRET), (0, format!("{}\n", running.invitation()[2])));
    assert_eq!(find(&"5a".repeat(32)), (1, String::new()));
}

/// Starts the container of the pod `set-<number>`. `tmp` lasts as long as the pod.
fn start_container(host: &Host, number: u8, tmp: &Path) -> Terminal {
    let mut command = shell_with_programs();
    std::fs::write(host.home.path().join("secret"), SECRET).expect("written");
    command.env("CLUSTER_SECRET_FILE", host.home.path().join("secret")).env("DOMAIN", "set.test").env("TMPDIR", tmp);
    command.env("IPFS_CLUSTER_PATH", host.service_json().parent().expect("a folder"));
    command.env("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", "/ip4/0.0.0.0/tcp/9094");
    let start = format!("export CLUSTER_PEERNAME=set-{number}; exec sh \"$0\"");
    host.start(command, &["-c", &start, repository("deploy/helm/scripts/start.sh").to_str().expect("a path")], "")
}

#[test]
fn proc_the_chart_drains_a_peer_which_joins_again_only_in_a_new_pod() {
    let Some(machines) = Machines::new() else { return };
    let (first, second) = (Host::new(&machines, 1), Host::new(&machines, 2));
    let names =
        "10.0.0.1 set-0.set.test\n10.0.0.2 set-1.set.test\n127.0.0.1 set-2.set.test set-3.set.test set-4.set.test";
    machines.run("echo \"$1\" >/run/hosts; mount --bind /run/hosts /etc/hosts", &[names]);
    let pods = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (mut leaving, _staying) =
        (start_container(&second, 1, pods[1].path()), start_container(&first, 0, pods[0].path()));
    first.until(&["health"], "| present |", 2);
    assert_eq!(saved(&second)["variable_files"], json!({"CLUSTER_SECRET": second.home.path().join("secret")}));
    let file = repository("LICENSE-MIT");
    let cid = eventually(|| {
        let added = second
            .run(ctl(), &["add", "-Q", "--wait", "--replication=1", "--allocations=set-1", file.to_str().unwrap()]);
        if added.code == 0 { Ok(added.stdout.trim().to_owned()) } else { Err(format!("{added:?}")) }
    });

    let mut job = shell_with_programs();
    job.env("CLUSTER_HOST", "http://set-0.set.test:9094").env("DENYLISTS", "http://127.0.0.1:9/a");
    let script = repository("deploy/helm/scripts/settings.sh");
    let applied = first.run(job, &[script.to_str().unwrap(), "scrub_interval", "168h"]);
    assert_eq!(applied.code, 0, "{applied:?}");
    second.until(&["config", "get", "scrub_interval"], "168h", 1);
    second.until(&["deny", "ls"], "127.0.0.1:9/a", 1);

    let mut job = shell_with_programs();
    job.env("DOMAIN", "set.test").env("REPLICAS", "1");
    let drained = first.run(job, &[repository("deploy/helm/scripts/drain.sh").to_str().unwrap()]);

    assert!(drained.stdout.ends_with("removed peers: 1\n"), "{drained:?}");
    let until_ended =
        |container: &mut Terminal| eventually(|| container.child.try_wait().unwrap().ok_or_else(|| container.text()));
    until_ended(&mut leaving);
    assert_eq!(first.run(ctl(), &["cat", &cid]).stdout, std::fs::read_to_string(file).unwrap());
    until_ended(&mut start_container(&second, 1, pods[1].path()));
    first.until(&["health"], "| set-", 1);
    let _in_a_new_pod = start_container(&second, 1, pods[2].path());
    first.until(&["health"], "| present |", 2);
}
