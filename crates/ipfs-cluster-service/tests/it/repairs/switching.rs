//! docs/start/kubo.md: a peer switches from the embedded node to a real Kubo, and back.

use super::Cluster;
use super::manual::Procedure;
use crate::crdt_cluster::until;
use crate::place::port_of;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::real_kubo::RealKubo;
use serde_json::Value;

/// Replaces the section of the connector by that in a step.
fn use_section(cluster: &Cluster, section: &str) {
    let new: Value = serde_json::from_str(&format!("{{{section}}}")).expect("JSON");
    cluster.edit(0, |file| file["ipfs_connector"] = new["ipfs_connector"].clone());
}

fn to_kubo(cluster: &mut Cluster, kubo: &RealKubo) {
    let switch = Procedure::of("start/kubo.md", "From the embedded node to Kubo", 7);
    let special = cluster.attempt(0, &switch.script(2, &[]));
    assert_eq!((special.code, special.stdout.as_str()), (0, ""), "{special:?}");

    let program = RealKubo::program().expect("it runs");
    let ipfs = format!("IPFS_PATH='{}' '{}' ", kubo.folder().display(), program.display());
    let (import, at_proxy) = (format!("{ipfs}dag import"), format!("{ipfs}--api"));
    let (gateway, proxy) =
        (cluster.peer(0).gateway.clone().expect("a gateway"), cluster.proxy(0).replace(':', "/tcp/"));
    let here = [
        ("ipfs dag import", import.as_str()),
        ("ipfs --api", &at_proxy),
        ("127.0.0.1/tcp/9095", &proxy),
        ("http://127.0.0.1:8080", &gateway),
    ];
    let copied = cluster.attempt(0, &switch.script(3, &here));
    assert!(copied.code == 0 && !copied.stdout.contains("FAILED"), "{copied:?}");

    cluster.stop(0);
    use_section(cluster, &switch.block(4).replace("/ip4/127.0.0.1/tcp/5001", &kubo.api()));
    cluster.restart(0);
    cluster.run(0, &switch.step(5, "ipfs-cluster-ctl recover"));

    cluster.export(0);
    cluster.stop(0);
    for folder in ["embedded", "fjall"] {
        std::fs::remove_dir_all(cluster.folder(0).join(folder)).expect("removed");
    }
    cluster.run(0, &switch.step(7, "ipfs-cluster-service state import pins.json"));
    cluster.restart(0);
}

fn to_embedded(cluster: &mut Cluster, kubo: RealKubo) {
    let switch = Procedure::of("start/kubo.md", "From Kubo to the embedded node", 5);
    cluster.stop(0);
    use_section(cluster, switch.block(2));
    cluster.edit(0, |file| file["api"]["gateway"]["listen_multiaddress"] = "/ip4/127.0.0.1/tcp/0".into());
    cluster.run(0, &switch.script(3, &[("5001", &port_of(&kubo.api()).to_string())]));
    drop(kubo);
    cluster.restart(0);
    cluster.run(0, &switch.step(5, "ipfs-cluster-ctl recover"));
}

#[test]
fn proc_content_survives_a_switch_to_kubo_and_back() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let mut cluster = Cluster::filled("crdt", 1, 1);

    to_kubo(&mut cluster, &kubo);
    cluster.wait_until_pinned();
    until(cluster.peer(0), &["health"], |health| health.contains("ok"));
    cluster.ctl(0, &["ipfs", "gc"]);
    for file in &cluster.files {
        let read = kubo.command(&["cat", "--offline", &file.cid]).output_in_time().expect("ipfs runs");
        assert!(read.stdout == file.content, "{}", file.cid);
    }

    to_embedded(&mut cluster, kubo);
    cluster.read_everything();
}
