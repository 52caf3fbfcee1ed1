//! Decides whether a peer without data can found a cluster with the other members in its configuration. The peer asks
//! them first.
//!
//! The peer may have been a member before, and have lost its disk with all that it had confirmed. If it simply voted
//! again, it could help to elect a leader that lacks the changes that were acknowledged last. So it founds a cluster
//! only if the peers that did not answer cannot have such changes. If a cluster knows it as a member, that cluster adds
//! it again, as a peer without data.

use crate::identity::ClusterId;
use crate::types::Member;
use crate::wire::Hello;

/// What another peer says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Said {
    /// It did not answer, for this reason.
    Nothing(String),
    /// It has no data either, or is about to found the same cluster.
    New,
    /// It is in a cluster that has this peer as a member, and whose log is in use already.
    Member,
    /// The same, and these two are the only members. So it has everything that was ever acknowledged. With the
    /// identity of their cluster.
    Partner(Option<ClusterId>),
    /// It is in another cluster, or in one without this peer.
    Elsewhere,
    /// It was in this peer's cluster, and is in one with another identity now.
    Foreign,
}

impl Said {
    /// `cluster` is the identity of this peer's cluster.
    pub(crate) fn of(me: Member, cluster: Option<ClusterId>, hello: &Hello) -> Self {
        if ClusterId::differ(cluster, hello.cluster) {
            return Self::Foreign;
        }
        match (hello.members.is_empty(), hello.members.contains(&me), hello.begun) {
            (true, ..) | (_, true, false) => Self::New,
            (_, true, true) if hello.members.len() == 2 => Self::Partner(hello.cluster),
            (_, true, true) => Self::Member,
            (_, false, _) => Self::Elsewhere,
        }
    }
}

/// What this peer is to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Found a cluster with the others.
    Found,
    /// Ask one of these members to add this peer.
    WaitToBeAdded(Vec<Member>),
    /// Accept messages from the only other member, and copy its data. It may need this peer's vote to become the
    /// leader. With the identity of their cluster.
    Listen(Option<ClusterId>),
    /// Ask again later, for this reason.
    Wait(String),
}

/// Decides what to do, by the answers of the others.
pub(crate) fn plan(said: &[(Member, Said)]) -> Plan {
    let who = |which: fn(&Said) -> bool| said.iter().filter(move |(_, said)| which(said)).map(|(member, _)| *member);
    let knowing: Vec<Member> = who(|said| *said == Said::Member).collect();
    if !knowing.is_empty() {
        return Plan::WaitToBeAdded(knowing);
    }
    if let Some((_, Said::Partner(cluster))) = said.iter().find(|(_, said)| matches!(said, Said::Partner(_))) {
        return Plan::Listen(*cluster);
    }
    let majority = said.len().div_ceil(2) + 1;
    let silent: Vec<Member> = who(|said| matches!(said, Said::Nothing(_))).collect();
    // Everything that was acknowledged is at a majority of the members. That majority may have been this peer and the
    // ones that do not answer.
    if silent.len() + 1 >= majority {
        let reasons = said.iter().filter_map(|(member, said)| match said {
            Said::Nothing(reason) => Some(format!("{member} ({reason})")),
            _ => None,
        });
        return Plan::Wait(format!("no answer from {}", reasons.collect::<Vec<_>>().join(", ")));
    }
    if who(|said| *said == Said::New).count() + 1 < majority {
        let others = names(said, &Said::Elsewhere);
        return Plan::Wait(format!(
            "{}: already in a cluster without this peer (to join it, run daemon --bootstrap with the address of \
             a member)",
            others.join(", ")
        ));
    }
    Plan::Found
}

/// The members that said this.
fn names(said: &[(Member, Said)], this: &Said) -> Vec<String> {
    said.iter().filter(|(_, said)| said == this).map(|(member, _)| member.to_string()).collect()
}

/// Advice for users: how a peer that has a pinset joins a cluster.
const REJOIN: &str = "run state cleanup, which keeps a backup, then daemon --bootstrap with the address of a member";

/// Explains why this peer is not in a cluster yet.
pub(crate) fn waiting(reason: &str) -> String {
    format!(
        "{reason}. A peer without raft state contacts the peers in consensus.raft.init_peerset before it creates \
         a cluster, because it may already be a member of theirs: they must be running, have the same \
         cluster.secret and reach each other. To start without one of them, remove it from init_peerset"
    )
}

/// The same, for a peer that the others know as a member.
pub(crate) fn lost(reason: &str) -> String {
    format!(
        "this peer is a cluster member but has lost its raft state. The others will add it again once a majority \
         of the members is running, not counting this peer: {reason}"
    )
}

/// Explains why the leader does not serve a former member.
pub(crate) fn without(member: &str) -> String {
    format!("{member} is no longer a member of its cluster. To rejoin: {REJOIN}")
}

/// Lists the members that are in another cluster, so that the user does not needlessly create yet another one.
pub(crate) fn elsewhere(said: &[(Member, Said)]) -> String {
    let mut text = String::new();
    for (kind, advice) in [
        (Said::Elsewhere, format!("To join that cluster: {REJOIN}")),
        // Such a member may have lost everything. Then this peer has the last copy of the pinset.
        (
            Said::Foreign,
            "To move such a member back: on that member, run state cleanup, then daemon --bootstrap with the \
             address of this peer"
                .to_owned(),
        ),
    ] {
        let others = names(said, &kind);
        if !others.is_empty() {
            text.push_str(&format!("Now in another cluster: {}. {advice}. ", others.join(", ")));
        }
    }
    text
}

/// Explains why a former member finds no leader. Returns `None` unless most of the other members are in a cluster
/// without this peer.
pub(crate) fn why_removed(said: &[(Member, Said)]) -> Option<String> {
    let without = names(said, &Said::Elsewhere);
    (without.len() * 2 > said.len()).then(|| {
        format!(
            "this peer is no longer a member of its cluster: it left, or was removed while it was down or cut off, and the \
             cluster continues without it ({}). To rejoin: {REJOIN}",
            without.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(words: &[Said]) -> Vec<(Member, Said)> {
        (2..).map(Member::from).zip(words.iter().cloned()).collect()
    }

    #[test]
    fn a_cluster_is_founded_only_if_no_peer_can_have_acknowledged_changes() {
        let silent = || Said::Nothing("gone".into());
        let found = |words: &[Said]| plan(&said(words)) == Plan::Found;

        assert!(found(&[Said::New]) && found(&[Said::New, Said::New]));
        assert!(!found(&[silent()]) && !found(&[Said::New, silent()]), "the silent one and this one were a majority");
        assert!(found(&[Said::New, Said::New, Said::New, silent()]), "two of five are not a majority");
        assert!(!found(&[Said::New, Said::New, silent(), silent()]));
        assert!(found(&[Said::New, Said::Elsewhere]), "two of three are enough to begin");
        assert!(!found(&[Said::Elsewhere, Said::Elsewhere]));
    }

    #[test]
    fn a_known_member_asks_to_be_added_whatever_the_others_answer() {
        let words = said(&[Said::New, Said::Member, Said::Nothing("gone".into())]);
        assert_eq!(plan(&words), Plan::WaitToBeAdded(vec![Member::from(3)]));
    }

    #[test]
    fn a_member_of_a_two_peer_cluster_listens_to_its_partner() {
        assert_eq!(plan(&said(&[Said::Partner(None)])), Plan::Listen(None));
    }

    /// If a single other member began a new cluster by mistake, the user must not be advised to remove what may be the
    /// last copy of the pinset.
    #[test]
    fn a_peer_counts_as_removed_when_most_of_the_others_say_so() {
        let silent = || Said::Nothing("gone".into());
        let is_out = |words: &[Said]| why_removed(&said(words)).is_some();

        assert!(is_out(&[Said::Elsewhere]) && is_out(&[Said::Elsewhere, Said::Elsewhere]));
        assert!(is_out(&[Said::Elsewhere, Said::Elsewhere, silent()]));
        assert!(!is_out(&[Said::Elsewhere, silent()]) && !is_out(&[Said::Elsewhere, Said::Member]));
        assert!(!is_out(&[]) && !is_out(&[Said::New]));
    }

    /// If the only other member loses its disk and founds a cluster, the advice must not be to remove the last copy.
    #[test]
    fn a_member_in_another_cluster_does_not_imply_that_this_peer_was_removed() {
        let words = said(&[Said::Foreign]);
        assert_eq!(why_removed(&words), None);
        let advice = elsewhere(&words);
        assert!(advice.contains("on that member, run state cleanup") && !advice.contains("join"), "{advice}");
    }

    #[test]
    fn other_peers_count_as_new_until_their_log_is_in_use() {
        let (me, other, third) = (Member::from(1), Member::from(2), Member::from(3));
        let of = |members: &[Member], begun| {
            let members = members.iter().copied().collect();
            Said::of(me, None, &Hello { members, begun, ..Hello::default() })
        };
        assert_eq!((of(&[], false), of(&[me, other], false)), (Said::New, Said::New));
        assert_eq!((of(&[me, other], true), of(&[me, other, third], true)), (Said::Partner(None), Said::Member));
        assert_eq!((of(&[other], false), of(&[other], true)), (Said::Elsewhere, Said::Elsewhere));
    }
}
