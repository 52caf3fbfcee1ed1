//! What an IPFS node in this process offers in addition to its [content](crate::content): keys and names, a mutable
//! file system, and its place in the IPFS network. All of it belongs to this one peer, and is not replicated.

use crate::content::{ContentBytes, NameTarget};
use crate::errors::ConnectorError;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Cid, IpfsPath, Multiaddr, PeerId, Timestamp};
use futures::stream::BoxStream;
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the node's own key.
pub const OWN_KEY: &str = "self";

/// All of these interfaces.
#[async_trait]
pub trait IpfsNode: Keys + Files + IpfsNetwork {
    /// Removes blocks, unless something needs them. Returns the result for each.
    ///
    /// # Errors
    /// When it cannot be determined what is needed.
    async fn remove_blocks(&self, cids: Vec<Cid>) -> Result<Vec<Removal>, ConnectorError>;

    /// Walks over the blocks of a DAG, and fetches none. In a large DAG, a block can come more than once.
    fn survey(&self, root: Cid) -> BoxStream<'static, Result<Surveyed, ConnectorError>>;

    /// Its keys and the root of its mutable file system, for a backup.
    async fn export(&self) -> Result<NodeExport, ConnectorError>;

    /// Its settings, under the keys of Kubo's configuration.
    fn settings(&self) -> serde_json::Value;
}

/// Some blocks of a DAG.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Surveyed {
    /// Those that the node has.
    pub stored: Vec<Cid>,
    /// Those that it does not have. The blocks below them are not known.
    pub missing: Vec<Cid>,
}

/// What has happened to a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// It is gone. The next garbage collection frees its space.
    Removed,
    /// It was not stored.
    Missing,
    /// It is pinned, in the mutable file system, or being added.
    Needed,
}

/// Keys, and the IPNS names that they stand for. The error of each method says what to do.
#[async_trait]
pub trait Keys: Send + Sync + 'static {
    /// The names of all keys with their IPNS names, [`OWN_KEY`] first.
    async fn keys(&self) -> Result<Vec<(String, PeerId)>, ConnectorError>;

    /// Stores a key under a name that is not in use.
    async fn add_key(&self, name: String, key: NewKey) -> Result<PeerId, ConnectorError>;

    /// Removes a key. Its name is not published any more.
    async fn remove_key(&self, name: String) -> Result<PeerId, ConnectorError>;

    /// Renames a key. Returns also whether it has replaced another one, which needs `force`.
    async fn rename_key(&self, from: String, to: String, force: bool) -> Result<(PeerId, bool), ConnectorError>;

    /// Adds a key unless the node has it, and publishes its name again, never with an older record than is known. Returns the name
    /// of the key, which differs if another key has the exported one.
    async fn restore_key(&self, key: ExportedKey) -> Result<String, ConnectorError>;

    /// Signs a message with the key that has this name or IPNS name. The signature is valid for nothing else in IPFS.
    async fn sign(&self, key: String, message: Bytes) -> Result<(PeerId, Vec<u8>), ConnectorError>;

    /// Checks such a signature. The key can also be that of a stranger, if its IPNS name contains it.
    async fn verify(&self, key: String, message: Bytes, signature: Vec<u8>) -> Result<(PeerId, bool), ConnectorError>;

    /// Lets the name of a key point to a path. The record is durable when this returns, and is renewed until the key is
    /// removed.
    async fn publish(&self, publication: Publication) -> Result<PeerId, ConnectorError>;

    /// Makes the next lookup of a name ignore the cache.
    fn expire(&self, name: &str);

    /// As [`Content::lookup`](crate::content::Content::lookup), with these limits for a search in the DHT.
    async fn lookup_within(&self, name: String, search: NameSearch) -> Result<NameTarget, ConnectorError>;
}

/// What only one node has.
#[allow(missing_debug_implementations)] // It has secrets.
pub struct NodeExport {
    /// The root of the mutable file system, if that was ever changed.
    pub files: Option<Cid>,
    /// The IDs of this export and of earlier ones, the latest first. The current root has come from theirs. The node forgets the ID
    /// of an export together with the changes that led to it.
    pub exports: Vec<String>,
    /// The node's own key is among them only if it has published with that.
    pub keys: Vec<ExportedKey>,
    /// Why other keys cannot be read.
    pub error: Option<ConnectorError>,
}

/// A key, with what another node needs to continue its IPNS name.
#[derive(Clone)]
#[allow(missing_debug_implementations)] // It is a secret.
pub struct ExportedKey {
    /// Its name at the node.
    pub name: String,
    /// As in a file of `ipfs key export`.
    pub key: Bytes,
    /// Its IPNS name.
    pub id: PeerId,
    /// The last record that the node has signed with it, after its sequence number.
    pub record: Option<(u64, Bytes)>,
}

/// When a search for the records of a name ends, at the latest. The best record so far is then used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NameSearch {
    /// After this many valid records. `None`: the default of the node.
    pub records: Option<u64>,
    /// After this time. `None`: the node's default.
    pub time: Option<Duration>,
}

/// Where a new key comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewKey {
    /// It is generated.
    Generated {
        /// Its type: `ed25519`, `rsa`, `secp256k1` or `ecdsa`.
        kind: String,
        /// The size of an RSA key. Default 2048.
        bits: Option<u64>,
    },
    /// A file of `ipfs key export`.
    Imported(Bytes),
}

/// A new value for an IPNS name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    /// The name of the key, or its IPNS name.
    pub key: String,
    /// What the name points to.
    pub path: IpfsPath,
    /// How long the record is valid.
    pub lifetime: Duration,
    /// How long others can cache it.
    pub ttl: Duration,
    /// Its sequence number. `None`: the next one.
    pub sequence: Option<u64>,
    /// Whether the record has the fields of version 1 too, which old resolvers need.
    pub with_version_1: bool,
}

/// The mutable file system (MFS): a directory that can be changed, and that garbage collection keeps.
#[async_trait]
pub trait Files: Send + Sync + 'static {
    /// The CID of the directory `/`.
    async fn root(&self) -> Result<Cid, ConnectorError>;

    /// Brings back an earlier root, whose block must be stored. It becomes `/` if that is empty, and otherwise a directory in it.
    /// Returns its path.
    async fn restore_root(&self, root: Cid) -> Result<String, ConnectorError>;

    /// Changes a path, completely or not at all. The change is durable when this returns.
    async fn edit(&self, path: Vec<String>, edit: Edit) -> Result<(), ConnectorError>;

    /// Writes into a file, in the same way.
    async fn write(&self, path: Vec<String>, write: FileWrite, data: ContentBytes) -> Result<(), ConnectorError>;
}

/// The error for a path that the mutable file system does not have. Clients look for these words.
#[must_use]
pub fn no_such_file() -> ConnectorError {
    ConnectorError::NotFound("file does not exist".into())
}

/// A change of one path. `parents`: missing directories on the way are created.
#[allow(missing_docs)] // The fields are Kubo's options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Create a directory. With `parents`, it can exist already.
    MakeDirectory { parents: bool, form: CidForm, attributes: FileAttributes },
    /// Link content. With `force`, it replaces a file.
    Link { cid: Cid, parents: bool, force: bool },
    /// Move it to this path, or into it if that is a directory.
    Move { to: Vec<String> },
    /// Remove it. A directory needs `recursive`.
    Remove { recursive: bool },
    /// Set those attributes that are given.
    SetAttributes(FileAttributes),
    /// Give a directory another form of CID.
    SetForm(CidForm),
}

/// How a file is written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FileWrite {
    /// Where the data begins. Bytes between the end of the file and this offset are zeros.
    pub offset: u64,
    /// Whether the file is created if it does not exist.
    pub create: bool,
    /// Whether missing directories on the way are created.
    pub parents: bool,
    /// Whether the file is emptied first.
    pub truncate: bool,
    /// Whether leaves are raw blocks. `None`: if the CIDs have version 1.
    pub raw_leaves: Option<bool>,
    /// The form of the CIDs.
    pub form: CidForm,
    /// The attributes to set.
    pub attributes: FileAttributes,
}

/// The form of new CIDs. What is not given is inherited from the directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CidForm {
    /// Whether they have version 1.
    pub version_1: Option<bool>,
    /// The name of the hash function.
    pub hash: Option<String>,
}

/// The attributes of a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileAttributes {
    /// Its Unix permissions.
    pub mode: Option<u32>,
    /// Its modification time.
    pub mtime: Option<Timestamp>,
}

/// The node in the IPFS network. The methods fail if it [is not in it](Self::is_online).
#[async_trait]
pub trait IpfsNetwork: Send + Sync + 'static {
    /// Whether the node takes part in the IPFS network.
    fn is_online(&self) -> bool;

    /// Its public key, as protobuf.
    fn public_key(&self) -> Vec<u8>;

    /// The connected peers; none if it is not online.
    async fn connections(&self) -> Result<Vec<Connection>, ConnectorError>;

    /// Connects to an address that ends with a peer ID.
    async fn connect(&self, address: Multiaddr) -> Result<(), ConnectorError>;

    /// Closes the connections to a peer. Returns whether there were any.
    async fn disconnect(&self, peer: PeerId) -> Result<bool, ConnectorError>;

    /// Searches for the addresses of a peer.
    async fn find_peer(&self, peer: PeerId) -> Result<Vec<Multiaddr>, ConnectorError>;

    /// Searches for peers that have announced a block. A peer can come several times.
    async fn find_providers(&self, cid: Cid) -> Result<BoxStream<'static, PeerId>, ConnectorError>;

    /// Announces a block now.
    async fn provide(&self, cid: Cid) -> Result<(), ConnectorError>;

    /// What it has exchanged since its start; zeros if it is not online.
    fn traffic(&self) -> Traffic;
}

/// A connected peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    /// Its ID.
    pub peer: PeerId,
    /// The address of the connection, without the ID.
    pub address: Multiaddr,
    /// Whether this node has dialed it.
    pub is_outbound: bool,
    /// The addresses at which it listens.
    pub listens: Vec<Multiaddr>,
    /// The round-trip time of the latest ping that it has answered.
    pub latency: Option<Duration>,
    /// What it has said about itself, if anything.
    pub identity: Option<PeerIdentity>,
}

/// What a peer says about itself. The texts contain no control characters.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerIdentity {
    /// Its public key, as protobuf.
    pub public_key: Vec<u8>,
    /// The name and version of its program.
    pub agent: String,
    /// The protocols that it supports, sorted.
    pub protocols: Vec<String>,
}

/// What a node has exchanged with the IPFS network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traffic {
    /// The bytes that it has received and sent, by protocol.
    pub bytes: BTreeMap<String, (u64, u64)>,
    /// The blocks among them.
    pub blocks: Exchanged,
    /// The blocks that it is requesting.
    pub wanted: Vec<Cid>,
    /// The connected peers that exchange blocks.
    pub partners: Vec<PeerId>,
}

/// Blocks, by their direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Exchanged {
    /// Those that were fetched.
    pub received: BlockCount,
    /// Those that were read to be sent.
    pub sent: BlockCount,
}

/// A number of blocks, and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BlockCount {
    /// How many there are.
    pub blocks: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl BlockCount {
    /// Adds a block of this size.
    pub fn count(&mut self, bytes: usize) {
        (self.blocks, self.bytes) = (self.blocks + 1, self.bytes + bytes as u64);
    }
}
