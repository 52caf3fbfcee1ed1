//! Creates the swarm from the options, and makes it listen.

use super::command::Command;
use super::driver::Driver;
use super::inbound::Served;
use super::{Shared, bandwidth::Rates, lock};
use crate::addresses::{Lasting, Peerstore, SharedBook, is_supported, is_unnamed, split};
use crate::behaviour::Behaviour;
use crate::duplicates::{self, Duplicates};
use crate::options::{Options, Protocols, Serve};
use crate::pubsub::Topics;
use cluster_transport::Meter;
use cluster_types::Multiaddr;
use libp2p::swarm::StreamProtocol;
use libp2p::{Swarm, relay};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::mpsc;

/// How many new streams of one connection can negotiate their protocol at the same time. More of them wait in the
/// multiplexer.
const NEGOTIATING_MAX: usize = 256;

/// Creates the swarm and starts to listen. Returns also the driver, which is not running yet.
pub(super) async fn bind(
    options: &Options,
    mut protocols: Protocols,
    commands: mpsc::Receiver<Command>,
) -> Result<(Shared, Driver), String> {
    let book = SharedBook::default();
    let me = options.key.public().to_peer_id();
    let (same_id, others): (Vec<_>, Vec<_>) = options.peers.iter().partition(|address| split(address).1 == Some(me));
    note_peers(&book, &others);
    let peerstore = Arc::new(Peerstore::open(options.peerstore.clone(), Arc::clone(&book)));
    let announced: Arc<Mutex<Vec<Multiaddr>>> = Arc::default();
    let duplicates = Arc::new(Duplicates::new(options.key.clone(), options.secret, options.duplicates_every));
    protocols.insert(duplicates::PROTOCOL, show_signs_of_life(Arc::clone(&duplicates), Arc::clone(&announced)));
    let meter = Meter::default();
    let mut swarm = swarm(options, &protocols, Arc::clone(&book), meter.clone())?;
    let shared = Shared {
        me,
        book,
        peerstore,
        topics: Topics::default(),
        announced,
        duplicates,
        silent: Arc::default(),
        arrivals: Arc::default(),
        protected: Arc::default(),
        rates: Arc::new(Rates::new(meter, Instant::now())),
    };
    same_id.into_iter().for_each(|address| shared.duplicates.note_place(address));
    cluster_transport::listen(&mut swarm, &options.listen, "cluster.listen_multiaddress").await?;
    let driver =
        Driver::new(swarm, commands, shared.clone(), Served::new(protocols, Arc::clone(&shared.protected)), options);
    Ok((shared, driver))
}

fn show_signs_of_life(duplicates: Arc<Duplicates>, announced: Arc<Mutex<Vec<Multiaddr>>>) -> Serve {
    Arc::new(move |peer, stream| {
        let (duplicates, addresses) = (Arc::clone(&duplicates), lock(&announced).clone());
        Box::pin(async move { duplicates.serve(peer, stream, addresses).await })
    })
}

/// Adds the peers of the configuration to the address book.
fn note_peers(book: &SharedBook, peers: &[&Multiaddr]) {
    let (mut book, now) = (lock(book), Instant::now());
    for address in peers {
        match split(address) {
            (rest, Some(peer)) if is_supported(&rest) => {
                book.add(peer, rest, Lasting::Always, now);
                book.set_priority(peer, 0);
            }
            _ if is_unnamed(address) => {}
            _ => {
                tracing::warn!(%address, "skipping an entry of cluster.peer_addresses: not TCP, or no /p2p/<id>")
            }
        }
    }
}

fn swarm(options: &Options, protocols: &Protocols, book: SharedBook, meter: Meter) -> Result<Swarm<Behaviour>, String> {
    let with = cluster_transport::Options {
        secret: options.secret,
        security: options.security,
        meter,
        reception: options.reception.clone(),
    };
    let me = options.key.public().to_peer_id();
    let (relayed, relay_client) = relay::client::new(me);
    let transport = cluster_transport::build(&options.key, &with, Some(relayed)).map_err(|error| error.to_string())?;
    let protocols = protocols.keys().map(|protocol| StreamProtocol::new(protocol)).collect();
    let behaviour = Behaviour::new(options, book, protocols, relay_client)?;
    let config = cluster_transport::swarm_config().with_max_negotiating_inbound_streams(NEGOTIATING_MAX);
    Ok(Swarm::new(transport, behaviour, me, config))
}
