//! `--join`: gets the secret of a cluster, checks it with a member, and saves both. Nothing is saved unless the member
//! answers.

use super::daemon::{self, JOINING};
use super::secret;
use crate::failure::{Doing, Failure};
use crate::prompt;
use cluster_component::config::Environment;
use cluster_node::config::{Configuration, Secret, peer_id_of};
use cluster_node::folder::Folder;
use cluster_node::invitation::{Membership, NotAdmitted};
use cluster_node::probe::{self, NoMember};
use cluster_node::state::Offline;
use cluster_types::{Multiaddr, PeerId};
use std::collections::BTreeSet;

/// A member that has answered, and its secret.
pub(super) struct Contact {
    pub(super) member: Multiaddr,
    pub(super) secret: Secret,
}

/// Checks the member with the given secret, or else with the configured one, or else asks for it.
pub(super) fn check(
    address: &Multiaddr,
    environment: &Environment,
    configured: Option<&Secret>,
) -> Result<Contact, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().doing(JOINING)?;
    let call =
        |secret: Secret| runtime.block_on(probe::member(address, &secret)).map(|member| Contact { member, secret });
    let checked = match secret::given(environment).transpose()? {
        Some(secret) => call(secret),
        None => match configured.cloned().map(call) {
            None | Some(Err(NoMember::OtherSecret)) => call(ask()?),
            Some(checked) => checked,
        },
    };
    checked.map_err(|error| Failure::of(format!("joining {address}"), error))
}

/// Uses an invitation for the peer in this folder, which must be locked. `None`: it was not taken, and the member is among
/// those that are `known`. A service is started with the same command each time.
pub(super) fn claim(
    folder: &Folder,
    member: &Multiaddr,
    code: &str,
    known: &[PeerId],
    removed: &BTreeSet<PeerId>,
) -> Result<Option<Membership>, Failure> {
    let me = daemon::load_identity(folder)?.id();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().doing(JOINING)?;
    match runtime.block_on(Membership::claim(member, code, me, removed)) {
        Err(NotAdmitted::Unanswered(_)) if peer_id_of(member).is_some_and(|peer| known.contains(&peer)) => Ok(None),
        claimed => claimed.map(Some).map_err(|error| Failure::of(format!("joining {member}"), error)),
    }
}

/// The removals that a peer would bring into a cluster.
pub(super) fn removed_peers(folder: &Folder, configuration: &Configuration) -> Result<BTreeSet<PeerId>, Failure> {
    if configuration.raft.is_some() {
        return Ok(BTreeSet::new());
    }
    let mut removed = folder.removed_in(&configuration.cluster.peerstore_file);
    if cluster_node::datastore::exists(configuration, folder) {
        removed.extend(Offline::open(configuration, folder).and_then(|state| state.removed_peers()).doing(JOINING)?);
    }
    Ok(removed)
}

/// Call this before a peer joins another cluster. The settings of a trial would replace those there, and its admins get in.
pub(super) fn refuse_own_policy(folder: &Folder, configuration: &Configuration) -> Result<(), Failure> {
    let has_policy = || Offline::open(configuration, folder).and_then(|state| state.has_policy()).doing(JOINING);
    if configuration.raft.is_some() || !has_policy()? {
        return Ok(());
    }
    let text = "this peer has users, settings or invitations of its own, which would count in the whole cluster (to bring only its \
                pins, run `state export -f pins.json`, `state cleanup` and `state import pins.json`, delete any embedded/denylist.json, \
                and then join; or pass --force before the command to merge all)";
    Err(Failure::new(JOINING, text))
}

/// Call this before a peer joins through a member that it does not know.
pub(super) fn refuse_own_raft(
    folder: &Folder,
    configuration: &Configuration,
    member: &Multiaddr,
) -> Result<(), Failure> {
    if configuration.raft.is_none() {
        return Ok(());
    }
    let me = daemon::load_identity(folder)?.id();
    let home = Offline::open(configuration, folder).and_then(|state| state.raft_home(&me)).doing(JOINING)?;
    if home.is_some_and(|members| !peer_id_of(member).is_some_and(|peer| members.contains(&peer))) {
        let text = "this raft peer has pins or members of its own (set up a new peer with --config FOLDER; or, if that cluster uses \
                    raft too, run `state cleanup` first, which keeps a backup)";
        return Err(Failure::new(JOINING, text));
    }
    Ok(())
}

fn ask() -> Result<Secret, Failure> {
    let question = "Cluster secret (`ipfs-cluster-service config secret` prints it on the other machine): ";
    let missing = "the cluster secret is missing (type it at the prompt, or pass --secret-file or CLUSTER_SECRET)";
    secret::parse(&prompt::hidden(question).ok_or(missing).doing(JOINING)?)
}

/// Prepares a peer that has a configuration. One that knows the member needs no check, so it starts while that is down. But without
/// its datastore, only a member can tell it that the cluster has users.
pub(super) fn as_existing_peer(
    folder: &Folder,
    address: &Multiaddr,
    environment: &Environment,
    force: bool,
) -> Result<(), Failure> {
    let in_effect = Configuration::load(folder, environment).doing("loading configurations")?;
    let saved = Configuration::saved_secret(folder).unwrap_or_else(|| in_effect.cluster.secret.clone());
    let (me, known) = (daemon::load_identity(folder)?.id(), folder.peers_in(&in_effect.cluster.peerstore_file));
    let is_known = peer_id_of(address).map_or(!known.is_empty(), |peer| peer == me || known.contains(&peer));
    let has_state = cluster_node::datastore::exists(&in_effect, folder) || peer_id_of(address) == Some(me);
    if is_known && has_state && in_effect.cluster.secret == saved {
        return Ok(());
    }
    let contact = check(address, environment, Some(&saved))?;
    if !is_known {
        refuse_own_raft(folder, &in_effect, &contact.member)?;
    }
    if contact.secret == saved {
        return remember(folder, &in_effect, contact.member);
    }
    if !is_known && !force {
        refuse_own_policy(folder, &in_effect)?;
    }
    let question = "This peer belongs to a cluster with another secret, and its pins will be merged into the new one. \
                    Continue? [y/n]: ";
    if !is_known && !known.is_empty() {
        if !force && !prompt::confirm(question) {
            return Err(Failure::new(
                JOINING,
                "nothing was changed (pass --force before the command to skip the question)",
            ));
        }
        folder.write_peers(&in_effect.cluster.peerstore_file, &[]).doing(JOINING)?;
    }
    cluster_node::edit::set_secret(folder, &contact.secret).doing(JOINING)?;
    remember(folder, &in_effect, contact.member)
}

/// Adds the member to the peers that this one connects to at each start.
pub(super) fn remember(folder: &Folder, configuration: &Configuration, member: Multiaddr) -> Result<(), Failure> {
    folder.add_peer(&configuration.cluster.peerstore_file, &member).doing("saving peers to peerstore")
}
