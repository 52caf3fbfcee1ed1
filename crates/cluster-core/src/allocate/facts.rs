//! What one peer knows about the members. The planner and the health report read the same facts.

use cluster_types::{PeerId, Placement};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the copies of a peer can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reach {
    /// The peer and its daemon answer.
    Up,
    /// One of them does not. It may be restarting, so its copies are not replaced yet.
    #[default]
    Down,
    /// It has been down for so long that its copies are replaced.
    Lost,
}

/// Whether a peer keeps its pins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fate {
    /// It does.
    #[default]
    Stays,
    /// Its pins move to other peers, as far as these can take them.
    Drains,
    /// It loses its pins, even if no other peer can take them.
    Removed,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// Whether its copies can be read.
    pub reach: Reach,
    /// Whether it keeps its pins.
    pub fate: Fate,
    /// The ID of its daemon, if it is known. Peers with one daemon have one copy.
    pub daemon: Option<PeerId>,
    /// Its tags, from the widest (a region) to the narrowest (a rack). `None`: not known.
    pub site: Option<Vec<String>>,
    /// Whether it is a follower, or not trusted, and so can leave the pins for every peer to others.
    pub is_follower: bool,
}

impl Member {
    /// Whether it is up, and keeps its pins.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.reach == Reach::Up && self.fate == Fate::Stays
    }
}

/// All members. A peer that is not listed is down.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// The members, and the other peers to which pins are allocated.
    pub members: BTreeMap<PeerId, Member>,
}

static UNKNOWN: Member = Member { reach: Reach::Down, fate: Fate::Stays, daemon: None, site: None, is_follower: false };

impl Facts {
    /// The facts about one peer.
    #[must_use]
    pub fn of(&self, peer: &PeerId) -> &Member {
        self.members.get(peer).unwrap_or(&UNKNOWN)
    }

    /// The peers that are up.
    pub fn up(&self) -> impl Iterator<Item = &PeerId> {
        self.members.iter().filter(|(_, member)| member.reach == Reach::Up).map(|(peer, _)| peer)
    }

    /// Where a peer stores its copies: in its daemon, if that is known.
    #[must_use]
    pub fn store_of(&self, peer: &PeerId) -> PeerId {
        self.of(peer).daemon.unwrap_or(*peer)
    }

    /// How many copies these peers have, if each holds the content.
    pub fn stores<'a>(&self, peers: impl IntoIterator<Item = &'a PeerId>) -> usize {
        peers.into_iter().map(|peer| self.store_of(peer)).collect::<BTreeSet<_>>().len()
    }

    /// The peers that are up and should hold the pins of a placement. Among those for every peer, followers count only while no
    /// other peer is up.
    #[must_use]
    pub fn holders(&self, placement: &Placement) -> Vec<PeerId> {
        match placement.is_everywhere() {
            true => {
                let (followers, others): (Vec<_>, Vec<_>) = self.up().partition(|peer| self.of(peer).is_follower);
                if others.is_empty() { followers } else { others }
            }
            false => placement.peers.iter().filter(|peer| self.of(peer).reach == Reach::Up).copied().collect(),
        }
    }

    /// The most copies that the pins of a placement can have at the moment.
    #[must_use]
    pub fn copies(&self, placement: &Placement) -> usize {
        self.stores(&self.holders(placement))
    }

    /// The same for the pins that every member should hold.
    #[must_use]
    pub fn copies_for_all(&self) -> usize {
        self.copies(&Placement { minimum: -1, peers: Vec::new() })
    }

    /// Whether the pins of a placement can have fewer copies than they need.
    #[must_use]
    pub fn is_short(&self, placement: &Placement) -> bool {
        self.copies(placement) < needed(placement)
    }

    /// The groups of peers that are up and use one daemon.
    #[must_use]
    pub fn sharing(&self) -> Vec<Vec<PeerId>> {
        let mut groups: BTreeMap<PeerId, Vec<PeerId>> = BTreeMap::new();
        self.up().for_each(|peer| groups.entry(self.store_of(peer)).or_default().push(*peer));
        groups.into_values().filter(|group| group.len() > 1).collect()
    }

    /// For each level of a peer's site, how many of the others are there too. Less is better.
    #[must_use]
    pub fn crowding(&self, peer: &PeerId, others: &[PeerId]) -> Vec<usize> {
        let site = self.of(peer).site.as_deref().unwrap_or_default();
        let sites = others.iter().filter(|other| *other != peer).filter_map(|other| self.of(other).site.as_deref());
        (1..=site.len()).map(|level| sites.clone().filter(|other| other.starts_with(&site[..level])).count()).collect()
    }
}

/// The copies that the pins of a placement need. For pins that every member should hold, one is enough.
#[must_use]
pub fn needed(placement: &Placement) -> usize {
    cluster_types::copies::needed(placement.minimum)
}
