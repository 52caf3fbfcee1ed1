//! Whether the content of a CID was ever complete at a peer, and its size. This is stored in records, so it neither
//! creates nor revives a pin, and is no change of one.
//!
//! ```text
//! "~size/" + CID                → the bytes of its distinct blocks, as text; empty if no holder has reported them
//! "~size/" + CID + "/direct"    → the same for its root block
//! either + "/awaited"           → empty: an older pin was restored, and its content had never arrived
//! "~since"                      → from which second on completions are recorded, as text
//! ```

use cluster_types::copies::{CopyState, PeerCopy};
use cluster_types::request::RECORD_KEY_BYTES_MAX;
use cluster_types::{Cid, Edit, Pin, PinType, Timestamp};

/// The prefix of the records of CIDs.
pub const PREFIX: &str = "~size/";

/// The key of the time before which nothing was recorded.
pub const SINCE: &str = "~since";

const DIRECT: &str = "/direct";

/// A peer has had all content of a pin. The greater value says more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Complete {
    /// The bytes of its distinct blocks, if they are known.
    pub bytes: Option<u64>,
}

impl Complete {
    /// Reads the value of a record. Later versions can add words.
    #[must_use]
    pub fn read(value: &[u8]) -> Self {
        Self { bytes: first_number(value) }
    }

    /// The edit that records this under a [key].
    #[must_use]
    pub fn edit(self, key: String) -> Edit {
        Edit::Record(key, Some(self.bytes.map(|bytes| bytes.to_string().into_bytes()).unwrap_or_default()))
    }
}

/// The key of the record for the content of a pin. `None` if its CID is too long for a key.
#[must_use]
pub fn key(pin: &Pin) -> Option<String> {
    let depth = if pin.max_depth == 0 && pin.kind != PinType::Meta { DIRECT } else { "" };
    Some(format!("{PREFIX}{}{depth}", pin.cid)).filter(|key| key.len() <= RECORD_KEY_BYTES_MAX)
}

/// The key of the record by which a pin is not [assumed](is_assumed) to have been complete.
#[must_use]
pub fn awaited_key(pin: &Pin) -> Option<String> {
    key(pin).map(|key| key + "/awaited").filter(|key| pin.kind == PinType::Data && key.len() <= RECORD_KEY_BYTES_MAX)
}

/// The CID that a [key] is about.
#[must_use]
pub fn cid_in(key: &str) -> Option<Cid> {
    key.strip_prefix(PREFIX)?.split('/').next()?.parse().ok()
}

/// The edit that begins the recording.
#[must_use]
pub fn begin(at: Timestamp) -> Edit {
    Edit::Record(SINCE.into(), Some(at.unix_secs().to_string().into_bytes()))
}

/// Whether a pin counts as complete without a record. `since` is the value of [`SINCE`]. Shards come from uploads, and
/// nobody knows what became of older pins.
#[must_use]
pub fn is_assumed(pin: &Pin, since: Option<&[u8]>) -> bool {
    let is_recorded = since.and_then(first_number).is_some_and(|since: i64| pin.timestamp.unix_secs() >= since);
    !is_recorded || pin.kind != PinType::Data || key(pin).is_none()
}

/// Whether these answers show that content without a record has never arrived: a peer is still trying to get it, and
/// none has or had it. Peers that are silent say nothing, so one of them can have a copy if all are.
pub fn is_still_awaited<'a>(copies: impl IntoIterator<Item = &'a PeerCopy>) -> bool {
    use CopyState::{Elsewhere, Failed, Fetching, NotUnpinned, Refuses, Retrying, Silent, Unknown, Unpinned};
    let mut is_awaited = false;
    for copy in copies {
        match copy.state {
            Fetching | Retrying(_) | Failed(_) => is_awaited = true,
            Elsewhere | Unpinned | NotUnpinned(_) | Unknown(_) | Silent | Refuses => {}
            _ => return false,
        }
    }
    is_awaited
}

fn first_number<T: std::str::FromStr>(value: &[u8]) -> Option<T> {
    str::from_utf8(value).ok()?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;
    use cluster_types::copies::Reason;
    use cluster_types::{PeerId, PinOptions};

    fn pin(kind: PinType, max_depth: i32) -> Pin {
        Pin {
            kind,
            max_depth,
            timestamp: Timestamp::from_unix(100, 0),
            ..Pin::new(numbered_cid(1), PinOptions::default())
        }
    }

    #[test]
    fn the_root_block_has_a_record_of_its_own_and_a_sharded_root_that_of_the_whole() {
        let [whole, direct, root] =
            [pin(PinType::Data, -1), pin(PinType::Data, 0), pin(PinType::Meta, 0)].map(|pin| key(&pin).expect("a key"));

        assert!(whole != direct && whole == root);
        assert_eq!(
            [cid_in(&whole), cid_in(&direct), cid_in(SINCE)],
            [Some(numbered_cid(1)), Some(numbered_cid(1)), None]
        );
    }

    #[test]
    fn a_value_that_is_not_understood_still_says_that_the_content_was_complete() {
        let values: [&[u8]; 5] = [b"0", b"12 more", b"", b"-1", &[0xff]];

        assert_eq!(values.map(|value| Complete::read(value).bytes), [Some(0), Some(12), None, None, None]);
    }

    #[test]
    fn a_pin_counts_as_complete_unless_it_was_made_while_completions_are_recorded() {
        let times: [Option<&[u8]>; 4] = [Some(b"100"), Some(b"101"), Some(b"?"), None];

        assert_eq!(times.map(|since| is_assumed(&pin(PinType::Data, -1), since)), [false, true, true, true]);
        assert!(is_assumed(&pin(PinType::Shard, 1), Some(b"0")));
    }

    #[test]
    fn content_is_awaited_only_if_a_peer_tries_to_get_it_and_none_has_had_it() {
        use CopyState::{Damaged, Dropped, Failed, KeptDamaged, Silent, Whole};
        let is_awaited =
            |states: [CopyState; 2]| is_still_awaited(&states.map(|it| PeerCopy::new(PeerId::random(), it)));
        let failed = Failed(Reason::NoProvider);

        assert!(is_awaited([failed, Silent]) && !is_awaited([Silent, Silent]));
        for had in [Whole, Damaged(Reason::Other), KeptDamaged, Dropped] {
            assert!(!is_awaited([failed, had]), "{had:?}");
        }
    }
}
