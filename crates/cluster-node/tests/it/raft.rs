//! Complete raft peers that join and leave, in one process.

use cluster_component::config::Strings;
use cluster_node::choice::ConnectorChoice;
use cluster_node::config::{Configuration, EmbeddedConfig, RaftConfig};
use cluster_node::folder::Folder;
use cluster_node::free_ports::FreePorts;
use cluster_node::identity::Identity;
use cluster_node::node::Node;
use cluster_node::state::{Offline, Overrides};
use cluster_types::GoDuration;
use std::time::Duration;

/// More than a start takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

const PIN: &str = r#"{"cid": "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN", "name": "some name"}"#;

struct Place {
    folder: tempfile::TempDir,
    identity: Identity,
    configuration: Configuration,
}

impl Place {
    /// A new peer. If `other` is given, it belongs to the same cluster.
    fn new(ports: &mut FreePorts, other: Option<&Self>) -> Self {
        let mut configuration = Configuration::new();
        if let Some(other) = other {
            configuration.cluster.secret = other.configuration.cluster.secret.clone();
        }
        configuration.cluster.listen_multiaddress = Strings(vec!["/ip4/127.0.0.1/tcp/9096".into()]);
        configuration.cluster.mdns_interval = GoDuration(0);
        configuration.raft = Some(RaftConfig::default());
        let node = EmbeddedConfig { gateway_multiaddress: String::new(), ..EmbeddedConfig::default() };
        configuration.connector = ConnectorChoice::Embedded(node);
        (configuration.restapi, configuration.ipfsproxy, configuration.pinsvcapi) = (None, None, None);
        configuration.randomize_ports(ports).expect("free ports");
        let (folder, identity) = (tempfile::tempdir().expect("a folder"), Identity::generate().expect("a name"));
        Self { folder, identity, configuration }
    }

    fn folder(&self) -> Folder {
        Folder::new(self.folder.path())
    }

    fn address(&self) -> String {
        format!("{}/p2p/{}", self.configuration.cluster.listen_multiaddress.0[0], self.identity.id())
    }

    /// Starts the peer, and waits until it is ready.
    async fn start(&self) -> Node {
        let node =
            Node::start(self.configuration.clone(), self.identity.clone(), self.folder()).await.expect("started");
        node.join().await.expect("joined");
        let ready = async {
            tokio::select! {
                () = node.ready() => {}
                ended = node.ended() => panic!("{ended:?}"),
            }
        };
        tokio::time::timeout(DEADLINE, ready).await.expect("in time");
        node
    }
}

/// Its old log lists it as a member, but no running peer does, so with that log it would never find a leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_leaves_when_it_stops_keeps_its_pinset_as_a_backup_and_starts_again_only_to_join() {
    let mut ports = FreePorts::default();
    let first = Place::new(&mut ports, None);
    let mut second = Place::new(&mut ports, Some(&first));
    second.configuration.cluster.leave_on_shutdown = true;
    let mut state = Offline::open(&first.configuration, &first.folder()).expect("opened");
    let members = [first.identity.id()].into();
    state.import(&mut PIN.as_bytes(), &Overrides::default(), &members, &mut |_, _| {}).expect("imported");
    drop(state);
    let member = first.start().await;
    let bootstrap = vec![first.address().parse().expect("an address")];
    let mut alone = second.configuration.clone();
    // The port of a refused start is not free at once, unless the process ends.
    alone.cluster.listen_multiaddress = Strings(vec!["/ip4/127.0.0.1/tcp/0".into()]);
    second.configuration.join(bootstrap, false);
    let leaves = second.start().await;

    leaves.stop().await;

    let kept = std::fs::read_to_string(second.folder.path().join("raft.old.0.json")).expect("a backup");
    assert!(kept.contains("some name"), "{kept}");
    let Err(refusal) = Node::start(alone, second.identity.clone(), second.folder()).await else {
        panic!("it has founded a cluster");
    };
    assert!(refusal.to_string().contains("--join ADDRESS"), "{refusal}");
    second.start().await.stop().await;
    member.stop().await;
}
