//! `daemon`: runs the peer until it is stopped.

use super::secret;
use crate::cli::Daemon;
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_component::errors::StartError;
use cluster_node::config::{Configuration, is_dnsaddr, members_at, peer_id_of};
use cluster_node::folder::Folder;
use cluster_node::identity::Identity;
use cluster_node::node::Node;
use cluster_node::run::{self, Signals, Trouble};
use cluster_node::state::Offline;
use cluster_types::Multiaddr;
use tokio::runtime::Runtime;

/// The operation that fails if the cluster can never accept this peer.
pub(super) const JOINING: &str = "joining the cluster";

pub(crate) fn run(folder: &Folder, args: &Daemon, force: bool) -> Result<(), Failure> {
    let members =
        if args.join.is_some() { Joining::with_flag(args.join.as_ref()) } else { Joining::through(&args.bootstrap) };
    let joining = Joining { distrust: args.no_trust, leave: args.leave, ..members? };
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let doing = "loading configurations";
    let environment = secret::with_flags(Environment::of_process().doing(doing)?, &args.secret)?;
    if let Some(member) = joining.member().filter(|_| args.join.is_some()) {
        secret::refuse_empty(&environment, &args.secret)?;
        super::join::as_existing_peer(folder, member, &environment, force)?;
    }
    let mut configuration = Configuration::load_to_start(folder, &environment).doing(doing)?;
    configuration.metrics.enable_stats |= args.stats;
    configuration.tracing.enable_tracing |= args.tracing;
    run_then(folder, configuration, &joining, async |_| {})
}

/// How this run joins and leaves its cluster.
#[derive(Debug, Default)]
pub(super) struct Joining {
    addresses: Vec<Multiaddr>,
    distrust: bool,
    /// Whether this run leaves the cluster when it stops.
    leave: bool,
}

impl Joining {
    /// Reads the addresses of members.
    fn through(texts: &[String]) -> Result<Self, Failure> {
        let mut addresses = Vec::new();
        for text in texts.iter().map(|text| text.trim()).filter(|text| !text.is_empty()) {
            // As in the reference, whose message contains "error" twice.
            let doing = || format!("error parsing bootstrap multiaddress ({text})");
            let address = cluster_types::address::parse(text).map_err(|e| Failure::of(doing(), e))?;
            if peer_id_of(&address).is_none() && !is_dnsaddr(&address) {
                return Err(Failure::of(doing(), "it does not end with /p2p/ and a peer ID"));
            }
            addresses.push(address);
        }
        Ok(Self { addresses, ..Self::default() })
    }

    /// Reads the value of `--join`.
    pub(super) fn with_flag(text: Option<&String>) -> Result<Self, Failure> {
        let expected = "use the address that `up` prints on a member, such as /ip4/192.168.1.10/tcp/9096/p2p/12D3KooW…";
        let invalid = |_| {
            Failure::new(
                "reading --join",
                format!("invalid address, or one without /p2p/ and the peer ID ({expected})"),
            )
        };
        Self::through(text.map(std::slice::from_ref).unwrap_or_default()).map_err(invalid)
    }

    /// The first of the members.
    pub(super) fn member(&self) -> Option<&Multiaddr> {
        self.addresses.first()
    }
}

/// Runs the peer, whose folder must be locked. `started` is called when it is ready to serve.
pub(super) fn run_then(
    folder: &Folder,
    mut configuration: Configuration,
    joining: &Joining,
    started: impl AsyncFnOnce(&Node),
) -> Result<(), Failure> {
    let rejoins = configuration.cluster.leave_on_shutdown;
    configuration.cluster.leave_on_shutdown |= joining.leave;
    let identity = load_identity(folder)?;
    let runtime = cluster_node::ports::runtime().doing("starting cluster")?;
    if !joining.addresses.is_empty() {
        join(&mut configuration, joining, &identity, folder, &runtime)?;
    } else if rejoins && configuration.raft.is_some() {
        join_again(&mut configuration, &identity, folder)?;
    }
    runtime.block_on(async {
        let mut signals = Signals::new().doing("starting cluster")?;
        let node = run::start(configuration, identity, folder.clone(), &mut signals).await.map_err(not_started)?;
        started(&node).await;
        run::until_it_ends(node, &mut signals).await.map_err(|ended| match ended {
            Trouble::NotAdmitted(reason) => Failure::new(JOINING, reason),
            Trouble::Unusable(reason) => Failure::new("waiting for the pinset", reason),
            Trouble::Panicked(reason) => Failure::new("running the peer", reason),
            Trouble::ForcedStop => Failure::new("shutting down cluster", "exiting cluster NOW"),
        })
    })
}

/// Makes this peer join the `--bootstrap` members.
///
/// A raft peer does that only if it is in no cluster, or alone in one without pins. Otherwise it stays in its cluster,
/// because many start their peers with the same command each time. Meanwhile the member in that command may have left
/// or died, or have founded another cluster; and this peer may be one of the last with the pinset.
fn join(
    configuration: &mut Configuration,
    joining: &Joining,
    identity: &Identity,
    folder: &Folder,
    runtime: &Runtime,
) -> Result<(), Failure> {
    if configuration.raft.is_some() {
        let state = Offline::open(configuration, folder).doing("cleaning raft state")?;
        if let Some(members) = state.raft_home(&identity.id()).doing("cleaning raft state")? {
            let is_member = |address| peer_id_of(address).is_some_and(|peer| members.contains(&peer));
            if joining.addresses.iter().any(is_member) {
                tracing::info!("--bootstrap is ignored: this peer is already a member of the cluster");
            } else {
                tracing::warn!(
                    "--bootstrap is ignored: this peer stays in its current cluster and keeps its pinset. To \
                     join another one, run state cleanup first, which keeps a backup"
                );
            }
            return Ok(());
        }
    }
    let knows_others = !folder.peers_in(&configuration.cluster.peerstore_file).is_empty();
    // Otherwise it would not trust the members that it does not find, and miss their changes until its next start.
    let trusts_without = joining.distrust || configuration.crdt.trusted_peers.iter().any(|peer| peer == "*");
    let goes_on = configuration.raft.is_none() && knows_others && trusts_without;
    let mut members = look_up(&joining.addresses, goes_on, |address| runtime.block_on(members_at(address)))?;
    // Often all peers get the same list. A peer cannot join itself. But another peer may run there with the same
    // identity, which the host then notices.
    let own = members.extract_if(.., |address| peer_id_of(address) == Some(identity.id()));
    configuration.cluster.peer_addresses.extend(own.map(|address| address.to_string()));
    if members.is_empty() {
        return Ok(());
    }
    configuration.join(members, joining.distrust);
    if configuration.raft.is_some() {
        let state = Offline::open(configuration, folder).doing("cleaning raft state")?;
        state.make_room(&identity.id()).doing("cleaning raft state")?;
    }
    Ok(())
}

/// Makes a raft peer join the members that it knows, if it left its cluster when it was stopped. Otherwise it would
/// begin a cluster of its own, and acknowledge pins that no other peer gets.
fn join_again(configuration: &mut Configuration, identity: &Identity, folder: &Folder) -> Result<(), Failure> {
    let doing = "rejoining the cluster";
    let state = Offline::open(configuration, folder).doing(doing)?;
    if !state.has_left(&identity.id()).doing(doing)? {
        return Ok(());
    }
    let mut members = folder.addresses_in(&configuration.cluster.peerstore_file);
    members.retain(|address| peer_id_of(address).is_some_and(|peer| peer != identity.id()));
    if members.is_empty() {
        let text = "this peer left the cluster at shutdown and knows no member's address: start it with --bootstrap, \
                    or run state cleanup first to start a new cluster";
        return Err(Failure::new(doing, text));
    }
    tracing::info!("this peer left its cluster at shutdown: rejoining through the known members");
    configuration.join(members, false);
    Ok(())
}

/// Returns the addresses of the members to join. If a DNS lookup fails, an address with a peer ID is kept unchanged,
/// because it is resolved again on connect. Any other is skipped if this peer `goes_on` without it.
fn look_up(
    addresses: &[Multiaddr],
    goes_on: bool,
    members_at: impl Fn(&Multiaddr) -> Result<Vec<Multiaddr>, String>,
) -> Result<Vec<Multiaddr>, Failure> {
    let mut members = Vec::new();
    for address in addresses {
        match members_at(address) {
            Ok(found) => members.extend(found),
            Err(_) if peer_id_of(address).is_some() => members.push(address.clone()),
            Err(error) if goes_on => tracing::error!("bootstrap to {address} failed: {error}"),
            Err(error) => return Err(Failure::of(format!("looking up the bootstrap address {address}"), error)),
        }
    }
    Ok(members)
}

/// Describes the failed operation in the reference's words.
fn not_started(error: StartError) -> Failure {
    let doing = match error.component {
        "restapi" => "creating REST API component",
        "pinsvcapi" => "creating Pinning Service API component",
        "ipfsproxy" => "creating IPFS Proxy component",
        "ipfshttp" => "creating IPFS Connector component",
        "libp2p host" => "creating libp2p host",
        "datastore" => "creating datastore",
        "metrics" => "setting up Metrics",
        "tracing" => "setting up Tracing",
        "cluster" => "starting cluster",
        _ => return Failure::new("starting cluster", error),
    };
    Failure::new(doing, error.reason)
}

pub(super) fn load(folder: &Folder) -> Result<Configuration, Failure> {
    let doing = "loading configurations";
    Configuration::load(folder, &Environment::of_process().doing(doing)?).doing(doing)
}

pub(super) fn load_identity(folder: &Folder) -> Result<Identity, Failure> {
    let doing = "loading configurations";
    let path = folder.identity_json();
    let environment = Environment::of_process().doing(doing)?;
    if !path.exists() && !Identity::is_given(&environment) {
        let text = cluster_component::text::read_text_file(folder.service_json()).doing(doing)?;
        let found = Identity::of_old_configuration(&text);
        let found = found.map_err(|e| format!("error loading identity: {e}")).doing(doing)?;
        let missing = || {
            format!(
                "{} is missing (to create one, run: ipfs-cluster-service --config {} init, and answer n to keep the \
                 configuration; or set both CLUSTER_ID and CLUSTER_PRIVATEKEY)",
                path.display(),
                folder.path().display()
            )
        };
        let found = found.ok_or_else(missing).doing(doing)?;
        folder.write_private(&path, &found.to_text()).doing(doing)?;
        let service = folder.service_json();
        let (from, to) = (service.display(), path.display());
        eprintln!("\nNOTICE: identity information extracted from {from} and saved as {to}.\n");
    }
    Identity::load(&path, &environment).doing(doing)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An existing member must be able to start during a DNS outage.
    #[test]
    fn a_failed_lookup_aborts_only_a_start_that_needs_it() {
        let parse = |text: &str| text.parse::<Multiaddr>().expect("an address");
        let named = parse("/dnsaddr/a.example/p2p/12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp");
        let addresses = [parse("/dnsaddr/b.example"), named.clone()];
        let look_up = |addresses, goes_on| look_up(addresses, goes_on, |_| Err("no DNS".into()));

        assert_eq!(look_up(&addresses, true).ok(), Some(vec![named.clone()]));
        assert!(look_up(&addresses, false).is_err());
        assert_eq!(look_up(&addresses[1..], false).ok(), Some(vec![named]));
    }
}
