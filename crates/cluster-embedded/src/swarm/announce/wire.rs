//! Sends provider records to a server of the DHT. libp2p-kad needs a lookup for each record, and does not report
//! whether it was sent.

use super::sweep::{Requests, Root};
use crate::frames::{frames, next_frame};
use crate::swarm::dht::{MESSAGE_MAX, Table};
use crate::swarm::gate::NamedBy;
use crate::swarm::{CONNECT_MAX, Command, Orders, Shared, lock};
use async_trait::async_trait;
use cluster_types::PeerId;
use futures::io::{AsyncReadExt, AsyncWriteExt};
use libp2p::kad::PeerInfo;
use libp2p::swarm::Stream;
use prost::Message;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// After so many records, about 200 kB, the server must confirm them.
const RECORDS_AT_ONCE: usize = 1_024;

/// The timeout for these.
const WRITE_MAX: Duration = Duration::from_secs(30);

const ADD_PROVIDER: i32 = 2;
const FIND_NODE: i32 = 4;

/// The fields of a message of the DHT that are needed here.
#[derive(Message)]
struct Request {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(bytes, tag = "2")]
    key: Vec<u8>,
    #[prost(message, repeated, tag = "9")]
    providers: Vec<Provider>,
}

#[derive(Clone, Message)]
struct Provider {
    #[prost(bytes, tag = "1")]
    id: Vec<u8>,
    #[prost(bytes, repeated, tag = "2")]
    addresses: Vec<Vec<u8>>,
}

/// The DHTs, as the swarm reaches them.
pub(in crate::swarm) struct Wire {
    pub(in crate::swarm) me: PeerId,
    pub(in crate::swarm) orders: Orders,
    pub(in crate::swarm) shared: Arc<Shared>,
}

#[async_trait]
impl Requests for Wire {
    async fn closest(&self, table: Table, key: Vec<u8>) -> Result<Vec<PeerInfo>, String> {
        self.orders.ask(|reply| Command::Closest { table, key, reply }).await.map_err(|error| error.to_string())?
    }

    async fn write(&self, table: Table, server: &PeerInfo, roots: &[&Root]) -> usize {
        let (peer, mut written) = (server.peer_id, 0);
        let addresses = lock(&self.shared.announced).iter().map(|address| address.to_vec()).collect();
        let me = Provider { id: self.me.to_bytes(), addresses };
        let writing = async {
            let (reader, mut stream) = timeout(CONNECT_MAX, self.open(table, server)).await??.split();
            let mut answers = frames(reader, MESSAGE_MAX);
            for roots in roots.chunks(RECORDS_AT_ONCE) {
                self.shared.uses.note(peer);
                timeout(WRITE_MAX, stream.write_all(&messages(&me, roots))).await??;
                timeout(WRITE_MAX, stream.flush()).await??;
                timeout(WRITE_MAX, next_frame(&mut answers)).await??;
                written += roots.len();
            }
            timeout(WRITE_MAX, stream.close()).await?
        };
        if let Err(error) = writing.await {
            tracing::debug!(%peer, %error, "cannot send records to a server of the DHT");
        }
        written
    }
}

impl Wire {
    async fn open(&self, table: Table, server: &PeerInfo) -> io::Result<Stream> {
        let (peer, addresses, protocols) = (server.peer_id, server.addrs.clone(), vec![table.protocol()]);
        let connecting = self.orders.ask(|reply| Command::Connect { peer, addresses, by: NamedBy::Stranger, reply });
        connecting.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        let opened = self.orders.ask(|reply| Command::Open { peer, protocols, reply }).await;
        Ok(opened.map_err(io::Error::other)?.map_err(io::Error::other)?.0)
    }
}

/// Servers do not answer a record. But they handle the messages of a stream in order, so the answer to a question at the
/// end shows that they have read all.
fn messages(me: &Provider, roots: &[&Root]) -> Vec<u8> {
    let records = roots.iter().map(|root| Request { kind: ADD_PROVIDER, key: root.key(), providers: vec![me.clone()] });
    let question = Request { kind: FIND_NODE, key: me.id.clone(), providers: Vec::new() };
    records.chain([question]).flat_map(|request| request.encode_length_delimited_to_vec()).collect()
}
