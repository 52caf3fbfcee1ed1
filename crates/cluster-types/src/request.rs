//! Who wants a CID, and where its copies are. Clients see both as one [`Pin`].
//!
//! A *request* is the wish of one owner, with a name, metadata, copies and an expiry. The *placement* lists the peers
//! that hold the content. It never creates or changes a request.

use crate::access::Actor;
use crate::follow::{Followed, KEY_PINNED_BEFORE, KEY_PREFIX};
use crate::pin_proto::PinProtoError;
use crate::protobuf::{Reader, Value, Writer};
use crate::{Cid, PeerId, Pin, PinMode, PinType, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The field of a stored pin that has one request: 1 owner │ 2 pin. It is far from those that the reference uses.
const REQUEST: u64 = 1_000;

const USER: &str = "user:";
const UPLOADER: &str = "upload:";
const RESTORED: &str = "restored:";
const ROOT: &str = "root:";

/// The most bytes of the key of a record, and of its value. Every member keeps all records.
pub const RECORD_KEY_BYTES_MAX: usize = 1 << 10;
/// See [`RECORD_KEY_BYTES_MAX`].
pub const RECORD_BYTES_MAX: usize = 64 << 10;

/// Whose request it is. An owner has at most one request for a CID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Owner(String);

impl Owner {
    /// The owner of pins that belong to nobody in particular, such as those of the reference and of earlier versions.
    pub const SHARED: Self = Self(String::new());

    /// A tenant, or another user of the Pinning Service API.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(format!("{USER}{name}"))
    }

    /// A user of the REST API who has uploaded the content.
    #[must_use]
    pub fn uploader(name: &str) -> Self {
        Self(format!("{UPLOADER}{name}"))
    }

    /// The followed name with this path.
    #[must_use]
    pub fn followed(path: &str) -> Self {
        Self(format!("{KEY_PREFIX}{path}"))
    }

    /// The owner of the versions of this name that were restored as ordinary pins.
    #[must_use]
    pub fn restored(path: &str) -> Self {
        Self(format!("{RESTORED}{path}"))
    }

    /// Sharded content with this root and this list of shards, as the owner of its parts.
    #[must_use]
    pub fn sharded(root: Cid, list: Cid) -> Self {
        Self(format!("{ROOT}{root}/{list}"))
    }

    /// Its root and its list, if it is [sharded content](Self::sharded).
    #[must_use]
    pub fn as_sharded(&self) -> Option<(Cid, Cid)> {
        let (root, list) = self.0.strip_prefix(ROOT)?.split_once('/')?;
        root.parse().ok().zip(list.parse().ok())
    }

    /// Whether it is a [user](Self::user).
    #[must_use]
    pub fn is_user(&self) -> bool {
        self.0.starts_with(USER)
    }

    /// The name of its [user](Self::user) or [uploader](Self::uploader).
    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        self.0.strip_prefix(USER).or_else(|| self.0.strip_prefix(UPLOADER))
    }

    /// Whether it is a [followed name](Self::followed).
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.0.starts_with(KEY_PREFIX)
    }

    /// Whether it is the owner of [restored versions](Self::restored).
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.0.starts_with(RESTORED)
    }

    /// Whether pinning the CID again replaces its request: that of the shared owner, of an uploader, or of a restored
    /// version.
    #[must_use]
    pub fn is_replaceable(&self) -> bool {
        self.0.is_empty() || self.0.starts_with(UPLOADER) || self.is_restored()
    }

    /// The owner with this stored form.
    #[must_use]
    pub fn from_text(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The stored form. That of the shared owner is empty.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// How a new request relates to existing ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// It replaces the request of its owner.
    Pin,
    /// The same, and the caller is about to give up this CID, whose blocks are spared until the new pin is complete.
    Successor(Cid),
    /// It extends the request of its owner, and never shortens its life.
    Upload,
    /// It replaces the request of its owner, and keeps its timestamp and its `pin_update`.
    Verbatim,
    /// The same, unless its owner has a request that has not expired. That stays as it is.
    Missing,
    /// The same, but that request gets at least the life, the copies and the depth of this one.
    Extend,
}

impl Purpose {
    /// Whether the request keeps its timestamp and its `pin_update`.
    #[must_use]
    pub fn is_verbatim(self) -> bool {
        matches!(self, Self::Verbatim | Self::Missing | Self::Extend)
    }
}

/// A change of the pinset, or of the records of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant)] // Most edits are requests.
pub enum Edit {
    /// Sets the request of this owner. The allocations of the pin become the placement of its CID.
    Request(Owner, Pin),
    /// Removes the request of this owner. The placement stays, unless no request is left.
    Withdraw(Cid, Owner),
    /// Removes all requests for a CID.
    Unpin(Cid),
    /// Sets the placement. It has no effect on a CID without requests.
    Place(Cid, Vec<PeerId>),
    /// Sets the record with this key, or removes it.
    Record(String, Option<Vec<u8>>),
    /// An edit of a CID that a user has made. It is never nested.
    By(Actor, Box<Edit>),
}

impl Edit {
    /// The CID that is changed. `None` for a record.
    #[must_use]
    pub fn cid(&self) -> Option<Cid> {
        match self {
            Self::Request(_, pin) => Some(pin.cid),
            Self::Withdraw(cid, _) | Self::Unpin(cid) | Self::Place(cid, _) => Some(*cid),
            Self::Record(..) => None,
            Self::By(_, edit) => edit.cid(),
        }
    }

    /// The same edit, made by this user, if there is one.
    #[must_use]
    pub fn by(self, actor: Actor) -> Self {
        if actor.user.is_empty() || self.cid().is_none() { self } else { Self::By(actor, Box::new(self.split().1)) }
    }

    /// Who has made the edit, and the edit without that.
    #[must_use]
    pub fn split(self) -> (Actor, Self) {
        match self {
            Self::By(actor, edit) => (actor, *edit),
            edit => (Actor::default(), edit),
        }
    }

    /// Checks the limits of a record.
    ///
    /// # Errors
    /// When it is too large. The text names the limits.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Self::Record(key, value)
                if key.len() > RECORD_KEY_BYTES_MAX || value.as_ref().is_some_and(|v| v.len() > RECORD_BYTES_MAX) =>
            {
                Err(format!(
                    "a record can have a key of {RECORD_KEY_BYTES_MAX} and a value of {RECORD_BYTES_MAX} bytes"
                ))
            }
            _ => Ok(()),
        }
    }
}

/// The requests for one CID, and its placement. Without requests, the CID is not pinned.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Requests {
    /// Each request is a pin without allocations.
    pub by_owner: BTreeMap<Owner, Pin>,
    /// The peers that hold the content. Ignored while a request wants it at every peer.
    pub allocations: Vec<PeerId>,
}

impl Requests {
    /// A pin as the only request, of the shared owner.
    #[must_use]
    pub fn shared(mut pin: Pin) -> Self {
        let allocations = std::mem::take(&mut pin.allocations);
        Self { by_owner: BTreeMap::from([(Owner::SHARED, pin)]), allocations }
    }

    /// The CID. `None` without requests.
    #[must_use]
    pub fn cid(&self) -> Option<Cid> {
        self.by_owner.values().next().map(|pin| pin.cid)
    }

    /// Whether the pin says everything: no owner but the shared one has a request.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.by_owner.keys().all(|owner| *owner == Owner::SHARED)
    }

    /// Applies an edit of this CID.
    pub fn apply(&mut self, edit: Edit) {
        match edit {
            Edit::Request(owner, mut pin) => {
                self.allocations = std::mem::take(&mut pin.allocations);
                self.by_owner.insert(owner, pin);
            }
            Edit::Withdraw(_, owner) => drop(self.by_owner.remove(&owner)),
            Edit::Unpin(_) => self.by_owner.clear(),
            Edit::Place(_, peers) => self.allocations = peers,
            Edit::Record(..) => {}
            Edit::By(_, edit) => self.apply(*edit),
        }
        if self.by_owner.is_empty() {
            self.allocations.clear();
        }
    }

    /// The request of an owner, with the allocations of the CID.
    #[must_use]
    pub fn of(&self, owner: &Owner) -> Option<Pin> {
        self.by_owner.get(owner).map(|pin| Pin { allocations: self.allocations.clone(), ..pin.clone() })
    }

    /// What to report after a sharded root was restored from these requests. Another crdt peer can have taken requests for
    /// it as a whole at the time of its upload, and no peer adds those to a root. `None` if there are none.
    #[must_use]
    pub fn lost_with_shards(&self) -> Option<String> {
        let whole = self.by_owner.iter().filter(|(_, request)| request.kind == PinType::Data);
        let owners: Vec<&str> = whole.map(|(owner, _)| owner.as_str()).collect();
        let advice = "to have those, unpin the sharded content, and pin this CID without shards";
        (!owners.is_empty())
            .then(|| format!("it is pinned in shards, but without the requests of {owners:?} ({advice})"))
    }

    /// The owner whose request names the pin: the shared one, or else the oldest. Followed names come last. A part of
    /// sharded content stays one, whoever else has pinned its CID.
    #[must_use]
    pub fn first_owner(&self) -> Option<&Owner> {
        let rank = |(owner, pin): &(&Owner, &Pin)| {
            (!pin.kind.is_part(), **owner != Owner::SHARED, owner.is_followed(), pin.timestamp)
        };
        self.by_owner.iter().min_by_key(rank).map(|(owner, _)| owner)
    }

    /// The pin that clients see: it has the most copies, the latest expiry and the greatest depth that any request
    /// asks, and the origins and followed names of all. The rest is from the [first owner](Self::first_owner).
    #[must_use]
    pub fn pin(&self) -> Option<Pin> {
        let mut pin = self.of(self.first_owner()?)?;
        if self.by_owner.len() > 1 {
            self.by_owner.values().for_each(|request| satisfy(&mut pin, request));
            self.add_origins(&mut pin);
            self.add_names(&mut pin);
        }
        Some(pin)
    }

    /// The highest minimum of copies. The [pin](Self::pin) does not show it if another request is for every peer.
    #[must_use]
    pub fn copies_needed(&self) -> usize {
        self.by_owner.values().map(|request| request.options.copies_needed()).max().unwrap_or(1)
    }

    /// One request that satisfies all: the [pin](Self::pin), with that minimum.
    #[must_use]
    pub fn merged(&self) -> Option<Pin> {
        let mut pin = self.pin()?;
        pin.options.keep_minimum(self.copies_needed());
        Some(pin)
    }

    fn add_origins(&self, pin: &mut Pin) {
        let mut known: BTreeSet<_> = pin.options.origins.iter().flatten().cloned().collect();
        for origin in self.by_owner.values().flat_map(|request| request.options.origins.iter().flatten()) {
            if known.insert(origin.clone()) {
                pin.options.origins.get_or_insert_default().push(origin.clone());
            }
        }
    }

    /// Adds the metadata of followed names, so that following also works for a peer that has only the pin.
    fn add_names(&self, pin: &mut Pin) {
        let mut names: Vec<_> = self.by_owner.values().flat_map(|request| Followed::all(&request.options)).collect();
        names.sort_by_key(|(_, followed)| followed.version);
        names.iter().for_each(|(path, followed)| followed.set(&mut pin.options, path));
        if !names.is_empty() && self.by_owner.values().any(|request| Followed::all(&request.options).next().is_none()) {
            pin.options.metadata.get_or_insert_default().insert(KEY_PINNED_BEFORE.into(), "true".into());
        }
    }

    /// The stored form: that of the [pin](Self::pin), and the requests in a field that readers of pins ignore. `None`
    /// without requests.
    #[must_use]
    pub fn to_proto(&self) -> Option<Vec<u8>> {
        Some(self.append_to(self.pin()?.to_proto()))
    }

    /// As [`to_proto`](Self::to_proto), for a caller that has the stored form of the pin.
    #[must_use]
    pub fn append_to(&self, pin: Vec<u8>) -> Vec<u8> {
        let mut out = Writer(pin);
        if !self.is_plain() {
            for (owner, pin) in &self.by_owner {
                let mut request = Writer::default();
                request.bytes(1, owner.as_str().as_bytes());
                request.bytes(2, &pin.to_proto());
                out.bytes(REQUEST, &request.0);
            }
        }
        out.0
    }

    /// Reads the stored form, or that of a pin, which is a shared request. `key` is as in [`Pin::from_proto`].
    ///
    /// # Errors
    /// When the bytes are neither.
    pub fn from_proto(bytes: &[u8], key: Option<Cid>) -> Result<Self, PinProtoError> {
        let (pin, mut by_owner, mut fields) = (Pin::from_proto(bytes, key)?, BTreeMap::new(), Reader(bytes));
        while let Some(field) = fields.field()? {
            if let (REQUEST, Value::Bytes(request)) = field {
                by_owner.extend([read_request(request, pin.cid)?]);
            }
        }
        Ok(if by_owner.is_empty() { Self::shared(pin) } else { Self { by_owner, allocations: pin.allocations } })
    }
}

/// The beginning of what [`Requests::to_proto`] has returned: the stored form of the pin, without the requests.
#[must_use]
pub fn pin_part(stored: &[u8]) -> &[u8] {
    let mut fields = Reader(stored);
    loop {
        let read = stored.len() - fields.0.len();
        match fields.field() {
            Ok(Some((REQUEST, _))) => return &stored[..read],
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => return stored,
        }
    }
}

/// Raises a pin to what a request asks.
fn satisfy(pin: &mut Pin, request: &Pin) {
    let (options, asked) = (&mut pin.options, &request.options);
    let most = |a: i32, b: i32| if a == -1 || b == -1 { -1 } else { a.max(b) };
    options.replication_factor_min = most(options.replication_factor_min, asked.replication_factor_min);
    options.replication_factor_max = most(options.replication_factor_max, asked.replication_factor_max);
    let is_permanent = options.expire_at.is_zero() || asked.expire_at.is_zero();
    options.expire_at = if is_permanent { Timestamp::ZERO } else { options.expire_at.max(asked.expire_at) };
    options.pin_update = options.pin_update.or(asked.pin_update);
    if request.kind == pin.kind || pin.kind.is_part() && request.kind == PinType::Data {
        pin.max_depth = most(pin.max_depth, request.max_depth);
        options.mode = PinMode::from_max_depth(pin.max_depth);
    }
    if pin.is_everywhere() {
        pin.allocations.clear();
    }
}

fn read_request(bytes: &[u8], cid: Cid) -> Result<(Owner, Pin), PinProtoError> {
    let (mut owner, mut pin, mut fields) = (&[][..], &[][..], Reader(bytes));
    while let Some(field) = fields.field()? {
        match field {
            (1, Value::Bytes(bytes)) => owner = bytes,
            (2, Value::Bytes(bytes)) => pin = bytes,
            _ => {}
        }
    }
    let owner = str::from_utf8(owner).map_err(|e| PinProtoError::Field { field: "owner", reason: e.to_string() })?;
    Ok((Owner::from_text(owner), Pin { allocations: Vec::new(), ..Pin::from_proto(pin, Some(cid))? }))
}
