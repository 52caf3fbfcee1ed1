//! Asks a peer about its stores as a whole. Its statuses count only while it has no doubt about these.

use super::Census;
use cluster_component::ports::in_time;
use cluster_component::rpc::{IPFSConnector, PinTracker, RpcError, Target};
use cluster_types::integrity::NOT_KNOWN;
use cluster_types::{PeerId, RepoStat, ScrubProgress};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout for a member's report.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// What a member has said about itself.
#[derive(Debug)]
pub(crate) enum Report<T> {
    Given(T),
    /// It is of a kind that has no such report.
    Unsupported,
    Failed(RpcError),
    Late,
}

impl<T> Report<T> {
    /// Whether it is missing, or says something that is in doubt.
    fn leaves_doubt(&self, is_in_doubt: impl FnOnce(&T) -> bool) -> bool {
        match self {
            Self::Given(said) => is_in_doubt(said),
            Self::Unsupported => false,
            Self::Failed(_) | Self::Late => true,
        }
    }
}

/// A warning of an IPFS daemon.
#[derive(Debug)]
pub(crate) struct Warning {
    pub(crate) text: String,
    /// The statuses of its pins can be wrong for as long as it lasts.
    pub(crate) is_doubt: bool,
}

impl From<String> for Warning {
    fn from(text: String) -> Self {
        Self { is_doubt: text.starts_with(NOT_KNOWN), text }
    }
}

/// The reports of one peer.
#[derive(Debug)]
pub(crate) struct Stores {
    pub(crate) space: Report<RepoStat>,
    pub(crate) scrub: Report<ScrubProgress>,
    pub(crate) warnings: Report<Vec<Warning>>,
    pub(crate) has_reported_damage: bool,
}

impl Stores {
    fn is_unproven(&self) -> bool {
        self.space.leaves_doubt(|_| false)
            || self.scrub.leaves_doubt(|scrub| scrub.has_untraced_damage)
            || self.warnings.leaves_doubt(|all| all.iter().any(|warning| warning.is_doubt))
    }

    fn warns(&self) -> bool {
        self.has_reported_damage || matches!(&self.warnings, Report::Given(all) if !all.is_empty())
    }
}

/// The members that can have lost copies which their statuses still count.
pub(crate) struct Unsure {
    /// They are checking all their copies, or do not answer about their disks. Other peers keep what their repairs can need.
    pub(crate) unproven: BTreeSet<PeerId>,
    /// Their daemons have a warning, which can last.
    pub(crate) warning: BTreeSet<PeerId>,
}

/// Says that the member with this title is [`Unsure`].
pub(crate) fn describe_unsure(title: &str) -> String {
    format!("{title} is not sure of its copies: see `ipfs-cluster-ctl health`")
}

impl Census {
    /// Ask this before the statuses: a search for damage that ends in between has changed those.
    pub(crate) async fn unsure(&self, peers: BTreeSet<PeerId>) -> Unsure {
        let all = join_all(peers.into_iter().map(async |peer| (peer, self.stores(peer).await))).await;
        let those = |has: fn(&Stores) -> bool| all.iter().filter(|(_, it)| has(it)).map(|(peer, _)| *peer).collect();
        Unsure { unproven: those(Stores::is_unproven), warning: those(Stores::warns) }
    }

    pub(crate) async fn stores(&self, peer: PeerId) -> Stores {
        let at = Target::Peer(peer);
        let warnings = async {
            let texts = self.rpc.call::<IPFSConnector::Warnings>(at, ()).await?;
            Ok(texts.into_iter().map(Warning::from).collect())
        };
        let (space, scrub, warnings) = futures::join!(
            self.report(self.rpc.call::<IPFSConnector::RepoStat>(at, ())),
            self.report(self.rpc.call::<PinTracker::Scrub>(at, ())),
            self.report(warnings),
        );
        Stores { space, scrub, warnings, has_reported_damage: self.has_reported_damage(&peer) }
    }

    pub(crate) async fn report<T>(&self, question: impl Future<Output = Result<T, RpcError>>) -> Report<T> {
        match in_time(&*self.clock, REPORT_TIMEOUT, question).await {
            Some(Ok(said)) => Report::Given(said),
            Some(Err(error)) if error.is_unknown_call() => Report::Unsupported,
            Some(Err(error)) => Report::Failed(error),
            None => Report::Late,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(warnings: Report<Vec<Warning>>) -> Stores {
        Stores { space: Report::Unsupported, scrub: Report::Unsupported, warnings, has_reported_damage: false }
    }

    #[test]
    fn a_peer_is_unproven_while_its_daemon_is_silent_or_does_not_know_what_it_has() {
        let saying = |text: &str| with(Report::Given(vec![text.to_owned().into()]));

        assert!(with(Report::Late).is_unproven());
        assert!(saying(&format!("{NOT_KNOWN} which pins are damaged")).is_unproven());
        assert!(saying("announcing is late").warns() && !saying("announcing is late").is_unproven());
        assert!(!with(Report::Unsupported).is_unproven(), "a Go peer is taken at its word");
    }
}
