//! `up`: the command for new users. It creates a peer if there is none, runs it, and prints the next steps.

use super::daemon::{self, Joining};
use super::secret::{self, OF_VARIABLES};
use super::welcome::Welcome;
use super::{init, join};
use crate::cli::Up;
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_node::config::{Configuration, RaftConfig, VariableFiles, peer_id_of, variable_files_of_process};
use cluster_node::folder::{Folder, FolderLock};
use cluster_types::Multiaddr;

const TRUSTED_PEERS: &str = "CLUSTER_CRDT_TRUSTEDPEERS";

pub(crate) fn run(folder: &Folder, args: &Up, force: bool) -> Result<(), Failure> {
    let mut environment = secret::with_flags(Environment::of_process().doing(OF_VARIABLES)?, &args.secret)?;
    secret::refuse_empty(&environment, &args.secret)?;
    let joining = Joining::with_flag(args.join.as_ref())?;
    if !force && !folder.service_json().exists() {
        refuse_unmounted_disk(folder)?;
    }
    if let Some((member, code)) = joining.member().zip(args.invitation.as_deref()) {
        use_invitation(folder, args, member, code, &mut environment, force)?;
    }
    let new = (!folder.service_json().exists())
        .then(|| new_configuration(args, joining.member(), &environment))
        .transpose()?;
    let _lock = lock(folder)?;
    // Another process can have set up the peer while this one asked for the secret.
    let is_new = !folder.service_json().exists();
    if let Some((configuration, files, member)) = new.filter(|_| is_new) {
        member.map_or(Ok(()), |member| join::remember(folder, &configuration, member))?;
        init::write_with(folder, &configuration, &files)?;
    } else {
        refuse_other_consensus(folder, args, &environment)?;
        if let Some(member) = joining.member() {
            join::as_existing_peer(folder, member, &environment, force)?;
        }
    }
    if args.public {
        cluster_node::edit::join_public_network(folder).doing("connecting to the IPFS network")?;
    }
    let configuration = Configuration::load_to_start(folder, &environment).doing("loading configurations")?;
    let welcome = Welcome::new(folder, &configuration, joining.member());
    let ended =
        daemon::run_then(folder, configuration, &joining, async |node| println!("{}", welcome.text(node).await));
    if is_new && ended.as_ref().is_err_and(|failure| failure.is_of(daemon::JOINING)) {
        // The cluster has the other consensus. Without this file, the command can be repeated with that.
        std::fs::remove_file(folder.service_json()).doing("removing the new configuration")?;
        eprintln!("Repeat the command with --consensus {}.", if wants_raft(args) { "crdt" } else { "raft" });
    }
    ended
}

/// Sets up a new peer. An existing one gets trust, and the secret in `environment`.
fn use_invitation(
    folder: &Folder,
    args: &Up,
    member: &Multiaddr,
    code: &str,
    environment: &mut Environment,
    force: bool,
) -> Result<(), Failure> {
    let _lock = lock(folder)?;
    if environment.get(secret::VARIABLE).is_some() {
        return Err(Failure::new(
            daemon::JOINING,
            "the invitation brings the secret (unset CLUSTER_SECRET, and its file)",
        ));
    }
    if environment.get(TRUSTED_PEERS).is_some() {
        let text = format!("the invitation brings the list of trusted peers (unset {TRUSTED_PEERS}, and its file)");
        return Err(Failure::new(daemon::JOINING, text));
    }
    if folder.service_json().exists() {
        let configuration = daemon::load(folder)?;
        let known = folder.peers_in(&configuration.cluster.peerstore_file);
        if !peer_id_of(member).is_some_and(|peer| known.contains(&peer)) {
            join::refuse_own_raft(folder, &configuration, member)?;
            if !force {
                join::refuse_own_policy(folder, &configuration)?;
            }
        }
        let removed = join::removed_peers(folder, &configuration)?;
        if let Some(membership) = join::claim(folder, member, code, &Vec::from_iter(known), &removed)? {
            membership.check_consensus(&configuration).doing(daemon::JOINING)?;
            membership.close_ports(folder).doing(daemon::JOINING)?;
            membership.share_trust(folder, &configuration).doing(daemon::JOINING)?;
            environment.set(secret::VARIABLE, membership.secret.to_text());
        }
        return Ok(());
    }
    // What can fail comes first, because the invitation works once.
    let (mut configuration, files, _) = new_configuration(args, None, environment)?;
    configuration.validate().doing("generating default configuration")?;
    init::ensure_identity(folder)?;
    let removed = folder.removed_in(&configuration.cluster.peerstore_file);
    if let Some(membership) = join::claim(folder, member, code, &[], &removed)? {
        membership.close_ports(folder).doing(daemon::JOINING)?;
        membership.apply(&mut configuration);
    }
    join::remember(folder, &configuration, member.clone())?;
    init::write_with(folder, &configuration, &files)
}

fn wants_raft(args: &Up) -> bool {
    args.consensus.as_deref() == Some("raft")
}

/// The peer may exist already, on the disk that is missing.
fn refuse_unmounted_disk(folder: &Folder) -> Result<(), Failure> {
    let Some(disk) = cluster_node::mounts::unmounted_disk(folder) else { return Ok(()) };
    let text = format!(
        "{} has no peer, and /etc/fstab lists a disk for {} that is not mounted (mount it, or pass --force before the command to \
         set up a new peer without it)",
        folder.path().display(),
        disk.display()
    );
    Err(Failure::new("starting the peer", text))
}

fn lock(folder: &Folder) -> Result<FolderLock, Failure> {
    folder.lock().map_err(|error| match error.is_running() {
        true => {
            let text = format!(
                "a peer is already running in {} (stop it first, or use another --config)",
                folder.path().display()
            );
            Failure::new("starting the peer", text)
        }
        false => Failure::new("obtaining execution lock", error),
    })
}

/// Returns the configuration of a new peer, the files that it refers to, and the member that has accepted its secret.
/// This writes nothing.
fn new_configuration(
    args: &Up,
    member: Option<&Multiaddr>,
    environment: &Environment,
) -> Result<(Configuration, VariableFiles, Option<Multiaddr>), Failure> {
    let mut configuration =
        Configuration { raft: wants_raft(args).then(RaftConfig::default), ..with_ipfs_node(environment)? };
    configuration.guard_all_ports();
    let mut files = variable_files_of_process();
    if args.secret.no_secret || args.secret.secret_file.is_some() {
        files.remove(secret::VARIABLE);
    }
    let files = configuration.apply_except(environment, files).doing(OF_VARIABLES)?;
    if environment.get("CLUSTER_IPFSPROXY_NODEMULTIADDRESS").is_none_or(str::is_empty) {
        configuration.proxy_the_connectors_daemon();
    }
    let Some(member) = member else { return Ok((configuration, files, None)) };
    let contact = join::check(member, environment, None)?;
    if !files.contains_key(secret::VARIABLE) {
        configuration.cluster.secret = contact.secret;
    }
    Ok((configuration, files, Some(contact.member)))
}

/// A configuration for a Kubo, if one answers on its default port or the user names one. Otherwise one with an embedded
/// node.
fn with_ipfs_node(environment: &Environment) -> Result<Configuration, Failure> {
    let named = environment.get("CLUSTER_IPFSHTTP_NODEMULTIADDRESS").is_some_and(|address| !address.is_empty());
    if named || cluster_node::probe::kubo_answers().doing("looking for a Kubo")? {
        return Ok(Configuration::new());
    }
    let mut configuration = Configuration::new_embedded();
    configuration.yield_gateway_port().doing("finding a port for the gateway")?;
    Ok(configuration)
}

fn refuse_other_consensus(folder: &Folder, args: &Up, environment: &Environment) -> Result<(), Failure> {
    if args.consensus.is_none() {
        return Ok(());
    }
    let uses_raft = Configuration::load(folder, environment).doing("loading configurations")?.raft.is_some();
    if uses_raft == wants_raft(args) {
        return Ok(());
    }
    let (path, consensus) = (folder.path().display(), if uses_raft { "raft" } else { "crdt" });
    let text =
        format!("the peer in {path} uses {consensus} (omit --consensus, or set up another peer with --config FOLDER)");
    Err(Failure::new("choosing consensus", text))
}
