//! `init`: creates a configuration and an identity.

use super::secret::{self, OF_VARIABLES};
use crate::cli::Init;
use crate::failure::{Doing, Failure};
use crate::prompt;
use cluster_component::config::{Document, Environment};
use cluster_node::config::{Configuration, RaftConfig, Secret, VariableFiles, peer_id_of};
use cluster_node::folder::Folder;
use cluster_node::free_ports::FreePorts;
use cluster_node::identity::Identity;
use cluster_types::{Multiaddr, PeerId};

/// The reference's datastores, and ours.
const STORES: [&str; 5] = ["leveldb", "badger", "badger3", "pebble", "fjall"];

pub(crate) fn run(folder: &Folder, args: &Init, force: bool) -> Result<(), Failure> {
    let raft = match args.consensus.as_str() {
        "crdt" => None,
        "raft" => Some(RaftConfig::default()),
        _ => return Err(Failure::new("choosing consensus", "flag value must be set to 'raft' or 'crdt'")),
    };
    if !STORES.contains(&args.datastore.as_str()) {
        let text = "flag value must be set to 'leveldb', 'badger', 'badger3' or 'pebble'";
        return Err(Failure::new("choosing datastore", text));
    }
    let environment = secret::with_flags(Environment::of_process().doing(OF_VARIABLES)?, &args.secret)?;
    let source = args.source.as_deref().filter(|source| !source.is_empty());
    if source.is_none() && !args.custom_secret {
        secret::refuse_empty(&environment, &args.secret)?;
    }
    let exists = folder.service_json().exists() || folder.identity_json().exists();
    let _lock = exists.then(|| folder.lock()).transpose().doing("obtaining execution lock")?;
    let question = "The configuration file will be overwritten. Continue? [y/n]: ";
    if folder.service_json().exists() && (args.keep_config || !args.force && !force && !prompt::confirm(question)) {
        return complete(folder);
    }
    let kind = if args.embedded { Configuration::new_embedded() } else { Configuration::new() };
    let mut configuration = Configuration { raft, ..kind };
    if args.randomports {
        configuration.randomize_ports(&mut FreePorts::default()).doing("randomizing ports")?;
    }
    configuration.apply(&environment).doing(OF_VARIABLES)?;
    if args.custom_secret && source.is_none() {
        let text = prompt::line("Enter cluster secret (32-byte hex string): ").unwrap_or_default();
        configuration.cluster.secret = Secret::parse(&text).doing("parsing user-provided secret")?;
    }
    let peers = peers(args.peers.as_deref().unwrap_or(""))?;
    let names: Vec<PeerId> = peers.iter().filter_map(peer_id_of).collect();
    configuration.trust_only(&names);
    let had_identity = folder.identity_json().exists();
    let old_secret = Configuration::saved_secret(folder).filter(|old| *old != configuration.cluster.secret);
    match source {
        Some(url) => write_files(folder, &Document::pointing_to(url).to_text())?,
        None => write(folder, &configuration)?,
    }
    eprintln!("configuration written to {}.", folder.service_json().display());
    if !had_identity {
        report_identity(folder);
    }
    if old_secret.is_some() && source.is_none() {
        tracing::warn!("the secret has changed: to connect to your other peers again, start this one with --join");
    }
    write_peerstore(folder, &configuration.cluster.peerstore_file, &peers)
}

/// Creates the identity that a configuration from elsewhere still needs. An old configuration contains its own.
fn complete(folder: &Folder) -> Result<(), Failure> {
    let text = cluster_component::text::read_text_file(folder.service_json()).unwrap_or_default();
    match Identity::of_old_configuration(&text) {
        Ok(None) if let Some(identity) = missing_identity(folder)? => {
            write_identity(folder, &identity).map(|()| report_identity(folder))
        }
        _ => Ok(()),
    }
}

/// Reads a list of addresses. Each must contain a peer ID.
fn peers(list: &str) -> Result<Vec<Multiaddr>, Failure> {
    let texts = list.split(',').map(str::trim).filter(|text| !text.is_empty());
    let parse = |text: &str| {
        let doing = || format!("parsing peer multiaddress: {text}");
        let address = cluster_types::address::parse(text).map_err(|e| Failure::of(doing(), e))?;
        let nameless = || Failure::of(doing(), "missing peer ID: append /p2p/ and the ID of the peer");
        peer_id_of(&address).map(|_| address).ok_or_else(nameless)
    };
    texts.map(parse).collect()
}

fn write_peerstore(folder: &Folder, file: &str, peers: &[Multiaddr]) -> Result<(), Failure> {
    let path = folder.write_peers(file, peers).doing("saving peers to peerstore")?;
    match peers.len() {
        0 => eprintln!("new empty peerstore written to {}.", path.display()),
        count => eprintln!("peerstore written to {} with {count} entries.", path.display()),
    }
    Ok(())
}

/// Writes both files. An existing identity is kept.
pub(super) fn write(folder: &Folder, configuration: &Configuration) -> Result<(), Failure> {
    write_with(folder, configuration, &VariableFiles::new())
}

/// As [`write()`], for a configuration that leaves some values in their files.
pub(super) fn write_with(folder: &Folder, configuration: &Configuration, files: &VariableFiles) -> Result<(), Failure> {
    configuration.validate().doing("generating default configuration")?;
    write_files(folder, &configuration.to_text_with(files))
}

fn write_files(folder: &Folder, text: &str) -> Result<(), Failure> {
    // This can fail, so it comes first: a container that finds a configuration does not run `init` again, and without
    // an identity no peer starts.
    let identity = missing_identity(folder)?;
    folder.create().doing("saving default configuration")?;
    folder.write_private(&folder.service_json(), text).doing("saving default configuration")?;
    identity.map_or(Ok(()), |identity| write_identity(folder, &identity))
}

/// Gives the peer an identity, unless it has one.
pub(super) fn ensure_identity(folder: &Folder) -> Result<(), Failure> {
    missing_identity(folder)?.map_or(Ok(()), |identity| write_identity(folder, &identity))
}

/// If the peer has no identity, creates one, or reads the one in the environment variables.
fn missing_identity(folder: &Folder) -> Result<Option<Identity>, Failure> {
    if folder.identity_json().exists() {
        return Ok(None);
    }
    let doing = "applying environment variables to the identity";
    let environment = Environment::of_process().doing(doing)?;
    Identity::given_or_new(&environment).map(Some).doing(doing)
}

fn write_identity(folder: &Folder, identity: &Identity) -> Result<(), Failure> {
    folder.write_private(&folder.identity_json(), &identity.to_text()).doing("saving identity.json")
}

fn report_identity(folder: &Folder) {
    eprintln!("new identity written to {}", folder.identity_json().display());
}
