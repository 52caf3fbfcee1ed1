//! `up --peers N`: runs a cluster of several peers in one process, to try things out. Each peer has its own folder,
//! IPFS node and ports. Commands on standard input stop and start single peers.

use super::init;
use super::welcome::{columns, ctl_command, url};
use crate::failure::{Doing, Failure};
use cluster_component::config::{Environment, Strings};
use cluster_node::config::{Configuration, Secret};
use cluster_node::folder::{Folder, FolderLock};
use cluster_node::free_ports::FreePorts;
use cluster_node::identity::Identity;
use cluster_node::node::{Ended, Node};
use cluster_node::run::{self, Signals};
use cluster_types::GoDuration;
use futures::FutureExt;
use futures::future::select_all;
use std::io::BufRead;
use std::time::Duration;
use tokio::sync::mpsc;

/// The maximum number of peers. More would not show anything new.
pub(crate) const PEERS_MAX: u16 = 16;

/// The maximum number of queued lines of standard input.
const LINES_MAX: usize = 16;

/// How long a restarted peer can take to join the others, which are in the same process.
const JOIN_MAX: Duration = Duration::from_secs(10);

/// One of the peers.
struct Member {
    number: u16,
    folder: Folder,
    /// The configuration, including the addresses of the other peers, which can change at each start.
    configuration: Configuration,
    node: Option<Node>,
    _lock: FolderLock,
}

/// Runs this many peers until a signal arrives.
pub(crate) fn run(folder: &Folder, count: u16, randomports: bool) -> Result<(), Failure> {
    let (mut members, mut ports) = (Vec::new(), FreePorts::default());
    for number in 1..=count {
        // All peers have the secret of the first one.
        let secret = members.first().map(|first: &Member| first.configuration.cluster.secret.clone());
        let new = || new_configuration(number, secret, (number > 1 || randomports).then_some(&mut ports));
        members.push(member(folder, number, new)?);
    }
    introduce(&mut members)?;
    let runtime = cluster_node::ports::runtime().doing("starting cluster")?;
    runtime.block_on(async {
        let mut signals = Signals::new().doing("starting cluster")?;
        for member in &mut members {
            start(member, &mut signals).await?;
        }
        println!("{}", welcome(folder, &members));
        attend(&mut members, &mut signals).await?;
        tracing::info!("shutting down");
        for node in members.iter_mut().filter_map(|member| member.node.take()) {
            node.stop().await;
        }
        Ok(())
    })
}

/// Loads a peer from its folder, which is created if it does not exist.
fn member(
    folder: &Folder,
    number: u16,
    new: impl FnOnce() -> std::io::Result<Configuration>,
) -> Result<Member, Failure> {
    let folder = Folder::new(folder.path().join("peers").join(number.to_string()));
    if !folder.service_json().exists() {
        let configuration = new().doing("finding free ports")?;
        init::write(&folder, &configuration)?;
    }
    let lock = folder.lock().doing("obtaining execution lock")?;
    let configuration = Configuration::load(&folder, &Environment::default()).doing("loading configurations")?;
    Ok(Member { number, folder, configuration, node: None, _lock: lock })
}

/// Creates the configuration of a peer, with the default ports, or with free ports if it is given `ports`. A peer that
/// stops is noticed within seconds and its pins are allocated to others, so that users can watch this.
fn new_configuration(
    number: u16,
    secret: Option<Secret>,
    ports: Option<&mut FreePorts>,
) -> std::io::Result<Configuration> {
    let mut configuration = Configuration::new_embedded();
    configuration.guard_all_ports();
    let cluster = &mut configuration.cluster;
    cluster.listen_multiaddress = Strings(vec!["/ip4/127.0.0.1/tcp/9096".into()]);
    cluster.peername = format!("peer{number}");
    cluster.secret = secret.unwrap_or_else(|| cluster.secret.clone());
    cluster.mdns_interval = GoDuration(0);
    cluster.disable_repinning = false;
    cluster.repinning_delay = GoDuration(0);
    cluster.monitor_ping_interval = GoDuration::from_secs(2);
    cluster.state_sync_interval = GoDuration::from_secs(10);
    cluster.pubsub.heartbeat_interval = GoDuration::from_secs(1);
    configuration.monitor.check_interval = GoDuration::from_secs(2);
    configuration.crdt.rebroadcast_interval = GoDuration::from_secs(3);
    match ports {
        Some(ports) => configuration.randomize_ports(ports)?,
        None => configuration.yield_gateway_port()?,
    }
    Ok(configuration)
}

/// Gives each peer the addresses of the others.
fn introduce(members: &mut [Member]) -> Result<(), Failure> {
    let mut addresses = Vec::new();
    for member in members.iter() {
        let id = identity(member)?.id();
        let listens = &member.configuration.cluster.listen_multiaddress.0;
        addresses.push(listens.iter().map(|address| format!("{address}/p2p/{id}")).collect::<Vec<String>>());
    }
    for (place, member) in members.iter_mut().enumerate() {
        let others = addresses.iter().enumerate().filter(|(other, _)| *other != place);
        member.configuration.cluster.peer_addresses = others.flat_map(|(_, addresses)| addresses.clone()).collect();
    }
    Ok(())
}

fn identity(member: &Member) -> Result<Identity, Failure> {
    Identity::load(&member.folder.identity_json(), &Environment::default()).doing("loading configurations")
}

async fn start(member: &mut Member, signals: &mut Signals) -> Result<(), Failure> {
    let (configuration, identity) = (member.configuration.clone(), identity(member)?);
    let node = run::start(configuration, identity, member.folder.clone(), signals).await;
    member.node = Some(node.doing("starting cluster")?);
    Ok(())
}

/// Carries out commands from standard input until a signal arrives.
async fn attend(members: &mut [Member], signals: &mut Signals) -> Result<(), Failure> {
    let mut lines = lines();
    loop {
        // Order: signals first, then commands, then peers that end by themselves.
        tokio::select! {
            biased;
            () = signals.next() => return Ok(()),
            Some(line) = lines.recv() => obey(&line, members, signals).await?,
            (place, ended) = first_ended(members) => {
                let member = &mut members[place];
                let Some(node) = member.node.take() else { continue };
                match &ended {
                    Ended::Removed => println!("peer {} was removed from the cluster and is stopping", member.number),
                    Ended::Failed(reason) | Ended::Panicked(reason) => println!("peer {} is stopping: {reason}", member.number),
                }
                if matches!(ended, Ended::Panicked(_)) { node.abort().await } else { node.stop().await }
            }
        }
    }
}

/// Returns the index of the first peer that must stop, and the reason.
async fn first_ended(members: &[Member]) -> (usize, Ended) {
    let running = members.iter().enumerate().filter_map(|(place, member)| {
        let node = member.node.as_ref()?;
        Some(node.ended().map(move |ended| (place, ended)).boxed_local())
    });
    let running: Vec<_> = running.collect();
    if running.is_empty() {
        return std::future::pending().await;
    }
    select_all(running).await.0
}

/// The lines of standard input. They are read by a thread that ends with the process, because a read cannot be
/// interrupted.
fn lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(LINES_MAX);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

async fn obey(line: &str, members: &mut [Member], signals: &mut Signals) -> Result<(), Failure> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let ([verb @ ("stop" | "start"), number], true) = (words.as_slice(), words.len() == 2) else {
        if !words.is_empty() {
            println!("type `stop N` or `start N`, where N is the number of a peer");
        }
        return Ok(());
    };
    let running = members.iter().find_map(|member| member.node.as_ref());
    let other = running.and_then(|node| node.addresses().into_iter().next()?.with_p2p(node.id()).ok());
    let Some(member) = members.iter_mut().find(|member| member.number.to_string() == number.trim_start_matches("peer"))
    else {
        println!("there is no peer {number}");
        return Ok(());
    };
    match (*verb, member.node.take()) {
        ("stop", Some(node)) => {
            node.stop().await;
            println!("peer {number} is down");
        }
        ("start", None) => {
            // A peer that was removed must ask a member to add it again.
            member.configuration.bootstrap = other.into_iter().collect();
            start(member, signals).await?;
            if let Some(node) = &member.node {
                let _failures_are_logged = tokio::time::timeout(JOIN_MAX, node.join()).await;
            }
            println!("peer {number} is up");
        }
        (_, node) => {
            println!("peer {number} is already {}", if node.is_some() { "up" } else { "down" });
            member.node = node;
        }
    }
    Ok(())
}

/// The message for the user when all peers are ready.
fn welcome(folder: &Folder, members: &[Member]) -> String {
    let api = |member: &Member| member.node.as_ref()?.api_addresses().into_iter().next();
    let row = |member: &Member| {
        let gateway = member.node.as_ref()?.gateway_address().map(|address| url("http", address)).unwrap_or_default();
        Some((format!("peer{}", member.number), format!("REST API {}   gateway {gateway}", api(member)?)))
    };
    let first = members.first().and_then(api);
    let mut rows = vec![("folder".to_owned(), folder.path().join("peers").display().to_string())];
    rows.extend(first.as_ref().map(|api| ("dashboard".to_owned(), url("http", api))));
    rows.extend(members.iter().filter_map(row));
    let ctl = first.as_ref().map(ctl_command).unwrap_or_default();
    let next = [
        (format!("{ctl} add -r --replication 2 FOLDER"), "add a folder and pin it at two peers"),
        (format!("{ctl} status"), "show where it is pinned"),
    ];
    format!(
        "Your cluster of {} peers is up, all in this process.\n\n{}\nIn another terminal:\n\n{}\n\
         In this terminal: `stop 2` stops peer 2, and its pins move to other peers; \
         `start 2` restarts it. Ctrl-C stops all peers.\n",
        members.len(),
        columns(&rows),
        columns(&next),
    )
}
