//! Backups of a cluster: what a peer can be ordered to do with them, and what it reports meanwhile.

use crate::search::PinQuery;
use crate::{Cid, PeerId, Timestamp};
use serde::{Deserialize, Serialize};

/// What a peer should do with its backup location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupOrder {
    /// List the backups.
    List,
    /// Make a backup.
    Create,
    /// Read and check all backups.
    Verify,
    /// Remove old backups, and the content that only they need.
    Prune {
        /// How many complete backups stay. `None`: as configured.
        keep: Option<u32>,
        /// Whether to report only.
        is_dry_run: bool,
    },
    /// Restore pins with their content.
    Restore(Box<RestoreOrder>),
}

/// Further choices for a [`BackupOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BackupOptions {
    /// A backup continues the location as it is, also if another cluster has used it last, or backups have vanished.
    pub takes_over: bool,
    /// A restore also adds the settings and the entries of the denylist that the cluster lacks.
    pub adds_settings: bool,
    /// A restore changes no pin, and only brings the content of those that have no copy.
    pub only_lost: bool,
    /// A restore changes no pin, and only gives the embedded node the keys and the mutable file system that this peer had.
    pub only_node: Option<PeerId>,
    /// A backup carries no keys and files of this peer over from earlier backups.
    pub forgets_node: Option<PeerId>,
}

/// What to restore, and how. The default is everything in the latest backup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoreOrder {
    /// The ID of the backup.
    pub backup: Option<String>,
    /// Use the latest backup that began at or before this time.
    pub at: Option<Timestamp>,
    /// Only the requests that match.
    pub query: PinQuery,
    /// Only these CIDs. Empty: all.
    pub cids: Vec<Cid>,
    /// Only the requests of this user.
    pub user: Option<String>,
    /// Replaces the replication factors of the restored requests.
    pub replication: Option<i32>,
    /// Whether to add missing users even to a cluster that has users, or after a search.
    pub adds_users: bool,
    /// Whether to report only.
    pub is_dry_run: bool,
}

/// A backup of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    /// Its name. IDs sort by the clocks of their peers; lists are in the order in which the backups began.
    pub id: String,
    /// Whether it can be relied on.
    pub state: BackupState,
    /// When it began, which is when the pinset was read.
    pub started_at: Timestamp,
    /// The number of its pins.
    pub pins: u64,
    /// How many of them lack content.
    pub pins_incomplete: u64,
    /// The size of the blocks that no earlier backup had.
    pub uploaded_bytes: u64,
}

/// Whether a backup can be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// It has all content of all its pins.
    Complete,
    /// No peer had all content of some pins, or a peer could not give its keys or its mutable file system.
    Incomplete,
    /// It is running, or was interrupted. It cannot be restored.
    #[default]
    Unfinished,
    /// Something that it had is missing or has changed.
    Damaged,
}

/// A line of the answer to a [`BackupOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum BackupReport {
    /// The work so far. It comes once a second.
    Progress(BackupTotals),
    /// How many pins there are to save or to restore. It comes again if that changes.
    Expected {
        /// Their number.
        pins: u64,
    },
    /// A backup that was listed, made, verified or removed, or that is being restored.
    Backup(Backup),
    /// A pin that was restored, or that has failed.
    Pin {
        /// Its CID.
        cid: Cid,
        /// Its name.
        name: String,
        /// Empty if it was restored.
        error: String,
    },
    /// An object that is damaged or missing.
    Object {
        /// Its path below the backup location.
        name: String,
        /// What is wrong.
        error: String,
    },
    /// Something else that the user should know.
    Note {
        /// A sentence.
        text: String,
    },
    /// The last line, unless the work has failed.
    Done(BackupTotals),
    /// A line of a later version.
    #[serde(other)]
    Unknown,
}

/// The work that was done for a [`BackupOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupTotals {
    /// Pins that were saved, checked or restored.
    pub pins: u64,
    /// Pins that lack content, or could not be restored.
    pub pins_failed: u64,
    /// Pins that needed no restore.
    pub pins_unchanged: u64,
    /// Pins that were not restored because they have expired.
    pub pins_expired: u64,
    /// Users that were restored.
    pub users: u64,
    /// The size of the blocks that were uploaded, checked or restored.
    pub bytes: u64,
    /// Objects that are damaged or missing.
    pub objects_damaged: u64,
    /// The size of the CAR files that were removed.
    pub removed_bytes: u64,
}

impl BackupTotals {
    /// The pins that are done, with any result.
    #[must_use]
    pub fn pins_done(&self) -> u64 {
        self.pins + self.pins_failed + self.pins_unchanged + self.pins_expired
    }
}

/// What is wrong with the backups that a peer makes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHealth {
    /// One sentence each, with what to do.
    pub problems: Vec<String>,
}

/// Whether a peer can make the next scheduled backup at a location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BackupOffer {
    /// It works on that location now.
    Busy,
    /// It can.
    Ready,
    /// Its last attempt has failed a short time ago.
    Failed,
    /// It has no schedule for that location, or lacks what it needs for it.
    #[default]
    #[serde(other)]
    Unable,
}

/// What the embedded node of a peer has apart from pins, for a backup. The default is a peer that has nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeState {
    /// The root of its mutable file system.
    pub files: Option<Cid>,
    /// The IDs of this answer and of earlier ones, the latest first. The current root replaces only those that came with these.
    pub exports: Vec<String>,
    /// The keys of its names, encrypted with the peer's own key for backups, in hexadecimal. `None`: they are not sent.
    pub keys: Option<String>,
    /// The number of these keys, also if they are not sent.
    pub key_count: u64,
    /// Why some or all keys are missing.
    pub error: Option<String>,
}

/// The pins without a copy whose content was found in the backups. It is the JSON of a record of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Restorable {
    /// Their number.
    pub pins: u64,
    /// The first of them.
    pub cids: Vec<Cid>,
}

impl Restorable {
    /// The key of the record.
    pub const KEY: &str = "backup/restorable";
}
