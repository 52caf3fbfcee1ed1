//! Decides which event a change of a peer's state causes.

use super::Entry;
use cluster_types::PeerId;
use cluster_types::event::EventKind;

/// What a peer is to the cluster. The number is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Standing {
    /// It is not a member.
    #[default]
    Outside = 0,
    /// It is a member that answers.
    Present = 1,
    /// It is a member that is draining.
    Draining = 2,
    /// It is a member that does not answer.
    Lost = 3,
}

/// What was reported about a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// Its last reported state.
    pub standing: Standing,
    /// The number of events about it. It makes the IDs of repeated events differ.
    events: u32,
    name: String,
}

impl Member {
    /// Takes the current state and, if it is known, the name. Returns the event if the state is new.
    pub fn update(&mut self, peer: PeerId, standing: Standing, name: String) -> Option<Entry> {
        let kind = match (self.standing, standing) {
            (before, now) if before == now => return None,
            (Standing::Outside, Standing::Present) => EventKind::PeerJoined,
            (_, Standing::Present) => EventKind::PeerReturned,
            (_, Standing::Draining) => EventKind::PeerDraining,
            (_, Standing::Lost) => EventKind::PeerLost,
            (_, Standing::Outside) => EventKind::PeerLeft,
        };
        (self.standing, self.events) = (standing, self.events.wrapping_add(1));
        if !name.is_empty() {
            self.name = name;
        }
        let entry = Entry::new(kind, &[&[kind as u8], &peer.to_bytes(), &self.events.to_be_bytes()]);
        Some(Entry { peer: Some(peer), name: self.name.clone(), ..entry })
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        [&[self.standing as u8][..], &self.events.to_be_bytes(), self.name.as_bytes()].concat()
    }

    /// Reads the stored form. `None` if it is damaged.
    #[must_use]
    pub fn from_bytes(row: &[u8]) -> Option<Self> {
        let ([number, events @ ..], name) = row.split_first_chunk::<5>()?;
        let standing =
            *[Standing::Outside, Standing::Present, Standing::Draining, Standing::Lost].get(usize::from(*number))?;
        Some(Self { standing, events: u32::from_be_bytes(*events), name: String::from_utf8(name.to_vec()).ok()? })
    }
}
