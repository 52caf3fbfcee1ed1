//! What can be wrong with a cluster. The kind of a problem decides how serious it is.

use crate::health::{ClusterHealth, Condition};
use serde::{Deserialize, Serialize};

macro_rules! problem_kinds {
    ($(#[doc = $doc:literal] $kind:ident $name:literal $condition:ident;)*) => {
        /// A kind of problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(from = "String", into = "&str")]
        #[non_exhaustive]
        pub enum ProblemKind {
            $(#[doc = $doc] $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// Its name in metrics, and between peers.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// What it makes of the cluster.
            #[must_use]
            pub fn condition(self) -> Condition {
                match self {
                    $(Self::$kind => Condition::$condition,)*
                }
            }
        }
    };
}

problem_kinds! {
    /// This peer is not ready, or cannot store changes.
    NotReady "not_ready" Critical;
    /// Pins have no copy at any present peer.
    NoCopy "no_copy" Critical;
    /// Sharded content lacks shards.
    MissingShards "missing_shards" Critical;
    /// New pins have no copy, and no blocks are arriving.
    NoCopyYet "no_copy_yet" Degraded;
    /// Pins have failed, and no peer has ever had their content.
    NeverArrived "never_arrived" Degraded;
    /// Pins have fewer copies than their minimum.
    TooFewCopies "too_few_copies" Degraded;
    /// Pins have an error at a peer.
    PinErrors "pin_errors" Degraded;
    /// The copies of pins could be spread over more sites.
    CrowdedSite "crowded_site" Degraded;
    /// No root uses some shards.
    LeftoverShards "leftover_shards" Degraded;
    /// A member is missing.
    MemberMissing "member_missing" Degraded;
    /// A member is present, and does not answer.
    MemberSilent "member_silent" Degraded;
    /// Another member is not ready, or cannot store changes.
    MemberNotReady "member_not_ready" Degraded;
    /// Most members are missing.
    NoMajority "no_majority" Degraded;
    /// This peer was removed from the cluster.
    Removed "removed" Degraded;
    /// The IPFS daemon of a member does not answer.
    DaemonDown "daemon_down" Degraded;
    /// Members use one IPFS daemon.
    DaemonShared "daemon_shared" Degraded;
    /// An IPFS daemon reports a problem, such as a failed disk.
    DaemonWarning "daemon_warning" Degraded;
    /// A version whose replacement has no copy is damaged, so its peer collects no garbage.
    ReplacedDamaged "replaced_damaged" Degraded;
    /// A member is nearly full.
    NearlyFull "nearly_full" Degraded;
    /// A member has another pinset.
    PinsetDiffers "pinset_differs" Degraded;
    /// A member has been lacking changes for a while.
    PinsetBehind "pinset_behind" Degraded;
    /// The pinset of this peer was removed, and no member is there to return it.
    PinsetRemoved "pinset_removed" Degraded;
    /// A name cannot be followed.
    NameFails "name_fails" Degraded;
    /// A member cannot apply a setting of the cluster.
    SettingIgnored "setting_ignored" Degraded;
    /// A scrub is overdue.
    ScrubOverdue "scrub_overdue" Degraded;
    /// Backups fail, or are incomplete or overdue.
    Backups "backups" Degraded;
    /// Work in the background keeps failing, or has stopped.
    WorkerFails "worker_fails" Degraded;
    /// Something could not be examined.
    NoEvidence "no_evidence" Degraded;
    /// A kind that only a later version knows.
    Other "other" Degraded;
}

impl From<String> for ProblemKind {
    fn from(name: String) -> Self {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == name).unwrap_or(Self::Other)
    }
}

impl From<ProblemKind> for &str {
    fn from(kind: ProblemKind) -> Self {
        kind.as_str()
    }
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// Its kind.
    pub kind: ProblemKind,
    /// What is wrong, and what to do about it.
    pub text: String,
    /// How many pins it concerns. 1 if it is not about pins.
    pub count: u64,
}

impl Problem {
    /// A problem that is not about pins.
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into(), count: 1 }
    }

    /// The same problem, of so many pins.
    #[must_use]
    pub fn of_pins(self, count: u64) -> Self {
        Self { count, ..self }
    }
}

/// A report on the cluster, with the problems from which its verdict follows.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The report.
    pub health: ClusterHealth,
    /// Its problems.
    pub problems: Vec<Problem>,
}

impl Diagnosis {
    /// Gives a report these problems, and the condition of the worst.
    #[must_use]
    pub fn new(mut health: ClusterHealth, problems: Vec<Problem>) -> Self {
        health.status = problems.iter().map(|problem| problem.kind.condition()).max().unwrap_or_default();
        health.problems = problems.iter().map(|problem| problem.text.clone()).collect();
        Self { health, problems }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_a_later_version_is_still_a_problem() {
        let read = |kind: &str| serde_json::from_value::<ProblemKind>(kind.into()).expect("a kind");

        assert_eq!([read("no_copy"), read("eclipse")], [ProblemKind::NoCopy, ProblemKind::Other]);
        assert_eq!(serde_json::to_value(ProblemKind::NoCopy).expect("JSON"), "no_copy");
    }
}
