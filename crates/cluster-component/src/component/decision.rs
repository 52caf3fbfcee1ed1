//! Edits that take effect only if their CIDs and records are still as they were when they were decided. A peer reads the requests for a
//! CID, decides, and writes later; without this check, it would undo what was written in between.

use super::{Consensus, StateRead};
use crate::errors::{ConsensusError, StateError};
use crate::tasks::blocking;
use cluster_types::account::Records;
use cluster_types::copies::PinVersion;
use cluster_types::{Cid, Edit, Owner, Requests};
use sha2::{Digest, Sha256};
use std::collections::HashSet;

/// Edits, and what they were decided from.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    /// The edits take effect only if all of them are current.
    pub bases: Vec<Basis>,
    /// With bases, they are of those CIDs and records. They take effect together.
    pub edits: Vec<Edit>,
    /// The [position](super::Consensus::position) from before it was made. `None`: it was made just now.
    pub position: Option<u64>,
}

impl Decision {
    /// Edits that were just decided from these bases.
    #[must_use]
    pub fn new(bases: Vec<Basis>, edits: Vec<Edit>) -> Self {
        Self { bases, edits, position: None }
    }

    /// Edits that do not depend on the pinset.
    #[must_use]
    pub fn unconditional(edits: Vec<Edit>) -> Self {
        Self::new(Vec::new(), edits)
    }
}

/// What a decision can depend on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// The requests for this CID.
    Cid(Cid),
    /// The records whose keys begin with this prefix.
    Records(String),
}

/// The state of a [`Subject`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Basis {
    /// What was read.
    pub subject: Subject,
    /// The beginning of a SHA-256. Raft sends it to the leader, so all versions must compute the same.
    pub digest: [u8; 16],
}

impl Basis {
    /// The state of a CID with these requests: the hash of [`Requests::to_proto`], or zeros without requests.
    #[must_use]
    pub fn of(cid: Cid, requests: &Requests) -> Self {
        let digest = requests.to_proto().and_then(|stored| Sha256::digest(stored).first_chunk().copied());
        Self { subject: Subject::Cid(cid), digest: digest.unwrap_or_default() }
    }

    /// The state of a prefix with these records: the hash of each key and value, after its length.
    #[must_use]
    pub fn of_records(prefix: &str, records: &Records) -> Self {
        let mut hash = Sha256::new();
        for part in records.iter().flat_map(|(key, value)| [key.as_bytes(), value]) {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        let digest = *hash.finalize().first_chunk().expect("SHA-256 has 32 bytes");
        Self { subject: Subject::Records(prefix.to_owned()), digest }
    }

    /// Whether all of these still hold in a state.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn all_hold<S: StateRead + ?Sized>(bases: &[Self], state: &S) -> Result<bool, StateError> {
        for basis in bases {
            let current = match &basis.subject {
                Subject::Cid(cid) => state.requests(cid).map(|requests| Self::of(*cid, &requests)),
                Subject::Records(prefix) => state.records(prefix).map(|records| Self::of_records(prefix, &records)),
            };
            match current {
                Ok(current) if current != *basis => return Ok(false),
                // A damaged pin contradicts nothing. Only another member can have read it, and its change repairs or removes it.
                Ok(_) | Err(StateError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// The versions of the pins of these CIDs. One that cannot be read counts as missing.
pub fn versions_of(state: &dyn StateRead, cids: &[Cid]) -> Vec<PinVersion> {
    let version = |cid: &Cid| {
        let requests = state.requests(cid).unwrap_or_default();
        let digest = u128::from_le_bytes(Basis::of(*cid, &requests).digest) as u64;
        PinVersion { digest, is_direct: requests.pin().is_some_and(|pin| pin.max_depth == 0) }
    };
    blocking(|| cids.iter().map(version).collect())
}

/// What has become of a [`Decision`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Its edits have taken effect.
    Applied,
    /// One of its bases has changed, so none of them has. The caller can read it, and decide again.
    Outdated,
}

/// Collects the edits of decisions that are still valid. Nothing else can write to the state until they are written.
#[allow(missing_debug_implementations)] // The state is a trait without `Debug`.
pub struct Draft<'a, S: ?Sized> {
    state: &'a S,
    edits: Vec<Edit>,
    /// The CIDs of these edits. No later decision can have seen them.
    changed: HashSet<Cid>,
}

impl<'a, S: StateRead + ?Sized> Draft<'a, S> {
    /// A draft without edits.
    pub fn new(state: &'a S) -> Self {
        Self { state, edits: Vec::new(), changed: HashSet::new() }
    }

    /// Judges a decision, and keeps its edits unless it is outdated.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn add(&mut self, decision: Decision) -> Result<Verdict, StateError> {
        let bases = &decision.bases;
        if bases.iter().any(|basis| self.changes(&basis.subject)) || !Basis::all_hold(bases, self.state)? {
            return Ok(Verdict::Outdated);
        }
        self.changed.extend(decision.edits.iter().filter_map(Edit::cid));
        self.edits.extend(decision.edits);
        Ok(Verdict::Applied)
    }

    /// The edits to write, in their order.
    #[must_use]
    pub fn into_edits(self) -> Vec<Edit> {
        self.edits
    }

    fn changes(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Cid(cid) => self.changed.contains(cid),
            Subject::Records(prefix) => {
                self.edits.iter().any(|edit| matches!(edit, Edit::Record(key, _) if key.starts_with(prefix)))
            }
        }
    }
}

/// Judges decisions by the pinset of this peer, and then logs the valid ones. This is for a consensus that cannot do
/// both in one step: a change from another peer can come in between.
///
/// # Errors
/// As [`Consensus::log_edits`].
pub(super) async fn judge_then_log<C: Consensus + ?Sized>(
    consensus: &C,
    decisions: Vec<Decision>,
) -> Result<Vec<Verdict>, ConsensusError> {
    let state = consensus.state();
    let mut draft = Draft::new(&*state);
    let verdicts = blocking(|| decisions.into_iter().map(|decision| draft.add(decision)).collect::<Result<_, _>>())?;
    // Plain edits take the calls that every consensus has.
    match <[Edit; 1]>::try_from(draft.into_edits()) {
        Ok([Edit::Request(owner, pin)]) if owner == Owner::SHARED => consensus.log_pin(pin).await?,
        Ok([Edit::Unpin(cid)]) => consensus.log_unpin(&cid).await?,
        Err(edits) if edits.is_empty() => {}
        edits => consensus.log_edits(edits.map_or_else(|all| all, Vec::from)).await?,
    }
    Ok(verdicts)
}
