//! Embedded nodes behind routers, in a network whose addresses look public. Each is a cluster of its own.

use crate::crdt_cluster::until;
use crate::embedded::add;
use crate::machines::Machines;
use crate::peer::Peer;
use crate::place::Place;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::real_kubo::RealKubo;
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

/// More than a relay passes on.
const FILE_BYTES: usize = 2 << 20;

/// The variable with the path of a miniupnpd for nftables.
const MINIUPNPD: &str = "IPFS_CLUSTER_TEST_MINIUPNPD";

/// The chains in which miniupnpd puts its rules. Only connections that they translate may pass the router.
const UPNP_CHAINS: &str = "
    ip netns exec $1 nft -f - <<'END'
        insert rule ip closed passing ct status dnat accept
        table inet upnp {
            chain allowed {}
            chain inward {}
            chain outward {}
            chain arriving {
                type nat hook prerouting priority -100
                jump inward
            }
        }
END";

const UPNP_SETTINGS: &str = "
    ext_ifname=eth
    listening_ip=lan
    ipv6_disable=yes
    secure_mode=yes
    upnp_table_name=upnp
    upnp_nat_table_name=upnp
    upnp_forward_chain=allowed
    upnp_nat_chain=inward
    upnp_nat_postrouting_chain=outward
    uuid=00000000-0000-0000-0000-000000000001
";

/// Only the machine with this name asks its router to forward a port.
const WITH_UPNP: &str = "upnp";

fn start(machines: &Arc<Machines>, name: &str, ip: &str, listen: &str, bootstrap: &[String]) -> (Place, Peer) {
    let place = Place::new(&[], ip).on(machines, name);
    place.configure(&[], |file| {
        // The first node is reachable because its operator says so; nobody has tried it yet.
        let announced: Vec<String> = bootstrap.is_empty().then(|| format!("/ip4/{ip}/{listen}")).into_iter().collect();
        let swarm = json!({
            "enabled": true, "listen_multiaddresses": [format!("/ip4/0.0.0.0/{listen}")],
            "announce_multiaddresses": announced, "bootstrap": bootstrap, "upnp": name == WITH_UPNP,
        });
        file["ipfs_connector"] = json!({ "embedded": { "swarm": swarm } });
    });
    let peer = place.start();
    (place, peer)
}

fn address_of_first(first: &Peer, listen: &str) -> String {
    let id: serde_json::Value = serde_json::from_str(&first.ctl(&["--enc", "json", "id"]).stdout).expect("JSON");
    format!("/ip4/5.5.5.1/{listen}/p2p/{}", id["ipfs"]["id"].as_str().expect("an ID"))
}

/// A node behind a router that has a file, and the relay through which others find it.
struct Offer {
    machines: Arc<Machines>,
    bootstrap: [String; 1],
    cid: String,
    giver: Peer,
    _relay: Peer,
    _places: [Place; 2],
}

impl Offer {
    fn new(listen: &str) -> Option<Self> {
        let machines = Arc::new(Machines::new()?);
        machines.add("relay", "5.5.5.1");
        machines.add_behind_router("giver", "5.5.5.2", None);
        let (of_relay, relay) = start(&machines, "relay", "5.5.5.1", listen, &[]);
        let bootstrap = [address_of_first(&relay, listen)];
        let (place, giver) = start(&machines, "giver", "192.168.0.2", listen, &bootstrap);
        let file = place.path().join("file");
        std::fs::write(&file, crate::tree::bytes(1, FILE_BYTES)).expect("written");
        until(&giver, &["id"], |answer| answer.contains("p2p-circuit"));
        let cid = add(&giver, &["--wait", file.to_str().expect("text")]);
        Some(Self { machines, bootstrap, cid, giver, _relay: relay, _places: [of_relay, place] })
    }
}

fn content_passes_two_routers(listen: &str) {
    let Some(offer) = Offer::new(listen) else { return };
    offer.machines.add_behind_router("taker", "5.5.5.3", None);
    let (_place, taker) = start(&offer.machines, "taker", "192.168.0.2", listen, &offer.bootstrap);

    let pinned = taker.ctl(&["pin", "add", "--wait", "--wait-timeout", "100s", &offer.cid]);

    assert_eq!(pinned.code, 0, "{pinned:?}");
    offer.giver.hear("cannot be reached directly");
}

fn kubo_fetches_through_a_router(listen: &str, punches_holes: bool) {
    let Some(offer) = RealKubo::program().and_then(|_| Offer::new(listen)) else { return };
    // After a search without a result, Kubo waits for a minute.
    until(&offer.giver, &["explain", &offer.cid], |text| text.contains("Announced in the DHT at 20"));
    offer.machines.add("kubo", "5.5.5.3");
    let (own, bootstrap) = (json!([format!("/ip4/5.5.5.3/{listen}")]).to_string(), json!(offer.bootstrap).to_string());
    let launcher = offer.machines.on("kubo", &Command::new("env"));
    let settings = [
        ("Addresses.Swarm", &own[..]),
        ("Bootstrap", &bootstrap[..]),
        ("Swarm.EnableHolePunching", &punches_holes.to_string()),
    ];
    let kubo = RealKubo::start_by(Some(&launcher), "dht", &settings).expect("there is a program");

    let read = kubo.command(&["--timeout", "100s", "cat", &offer.cid]).output_in_time().expect("ipfs runs");

    assert!(read.stdout == crate::tree::bytes(1, FILE_BYTES), "{}", String::from_utf8_lossy(&read.stderr));
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_tcp() {
    content_passes_two_routers("tcp/4001");
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_quic() {
    content_passes_two_routers("udp/4001/quic-v1");
}

#[test]
fn proc_a_kubo_finds_and_fetches_content_behind_a_router_by_tcp() {
    kubo_fetches_through_a_router("tcp/4001", true);
}

#[test]
fn proc_a_public_kubo_is_dialed_back_if_no_hole_is_punched() {
    kubo_fetches_through_a_router("tcp/4001", false);
}

#[test]
fn proc_a_kubo_finds_and_fetches_content_behind_a_router_by_quic() {
    kubo_fetches_through_a_router("udp/4001/quic-v1", true);
}

/// AutoNAT v1 confirms only one address. A Kubo tests none in IPv6 before it has made many such connections.
#[test]
fn proc_a_kubo_confirms_each_address_of_a_node_and_reads_its_announcements() {
    let Some(machines) = RealKubo::program().and_then(|_| Machines::new()).map(Arc::new) else { return };
    for (number, name) in [("1", "kubo"), ("2", "node")] {
        machines.add(name, &format!("5.5.5.{number}"));
        machines.run("ip -n $1 address add 2a00:5::$2/64 dev eth nodad", &[name, number]);
    }
    let own = [("Addresses.Swarm", r#"["/ip4/5.5.5.1/tcp/4001", "/ip6/2a00:5::1/tcp/4001"]"#)];
    let kubo =
        RealKubo::start_by(Some(&machines.on("kubo", &Command::new("env"))), "dhtserver", &own).expect("it runs");
    let place = Place::new(&[], "5.5.5.2").on(&machines, "node");
    place.configure(&[], |file| {
        let bootstrap = format!("/ip6/2a00:5::1/tcp/4001/p2p/{}", kubo.ask(&["id", "-f", "<id>"]).trim());
        let listen = ["/ip4/0.0.0.0/tcp/4001", "/ip4/0.0.0.0/tcp/4002", "/ip6/::/tcp/4001"];
        let swarm =
            json!({"enabled": true, "listen_multiaddresses": listen, "bootstrap": [bootstrap], "dht": "client"});
        file["ipfs_connector"] = json!({ "embedded": { "swarm": swarm } });
    });
    let node = place.start();

    let lines = [(); 2].map(|()| node.hear("a peer has reached the embedded IPFS node")).concat();
    let cid = add(&node, &["--wait", place.path().join("service.json").to_str().expect("text")]);

    assert!(lines.contains("/ip4/5.5.5.2/tcp/4001") && lines.contains("/ip4/5.5.5.2/tcp/4002"), "{lines}");
    until(&node, &["explain", &cid], |text| text.contains("Announced in the DHT at 20"));
    let provider = kubo.ask(&["routing", "findprovs", "-n", "1", &cid]);
    assert!(kubo.ask(&["routing", "findpeer", provider.trim()]).contains("/ip6/2a00:5::2/tcp/4001"));
}

/// A program that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _already_gone = self.0.kill();
        let _already_gone = self.0.wait();
    }
}

#[test]
fn proc_a_real_router_forwards_the_port_that_a_node_requests_by_upnp() {
    let Some(program) = std::env::var_os(MINIUPNPD) else {
        return cluster_testkit::skip(format!("{MINIUPNPD} does not name a `miniupnpd` program"));
    };
    let Some(machines) = Machines::new().map(Arc::new) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    machines.add("first", "5.5.5.1");
    machines.add_behind_router(WITH_UPNP, "5.5.5.2", None);
    let router = format!("r{WITH_UPNP}");
    machines.run(UPNP_CHAINS, &[&router]);
    std::fs::write(folder.path().join("settings"), UPNP_SETTINGS).expect("written");
    let mut command = Command::new(program);
    command.args(["-d", "-P"]).arg(folder.path().join("pid")).arg("-f").arg(folder.path().join("settings"));
    let mut router = Running(machines.on(&router, &command).stderr(Stdio::piped()).spawn().expect("it starts"));
    let mut log = BufReader::new(router.0.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(log.any(|line| line.contains("HTTP listening")), "miniupnpd has ended");
    std::thread::spawn(move || log.count());
    let (_first_place, first) = start(&machines, "first", "5.5.5.1", "tcp/4001", &[]);

    let (_place, node) =
        start(&machines, WITH_UPNP, "192.168.0.2", "tcp/4001", &[address_of_first(&first, "tcp/4001")]);

    let line = node.hear("can be reached directly");
    assert!(line.contains("/ip4/5.5.5.2/tcp/4001"), "{line}");
}
