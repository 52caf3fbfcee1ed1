//! The minimum of copies of a request for every peer. Its factors are both -1, so the number is in its metadata, which exports,
//! backups, earlier versions and the reference pass on.

use crate::PinOptions;

/// The key of the metadata. It means nothing next to other factors.
pub const KEY: &str = "copies:min";

impl PinOptions {
    /// The fewest copies that satisfy it.
    #[must_use]
    pub fn copies_needed(&self) -> usize {
        let kept = || self.metadata.as_ref()?.get(KEY)?.parse().ok();
        crate::copies::needed(match self.replication_factor_min {
            -1 => kept().unwrap_or(1),
            minimum => minimum,
        })
    }

    /// Sets the copies that it needs if it is for every peer. With other factors, those say it.
    pub fn keep_minimum(&mut self, needed: usize) {
        if self.replication_factor_min == -1 && needed > 1 {
            self.metadata.get_or_insert_default().insert(KEY.into(), needed.to_string());
        } else if self.metadata.as_mut().and_then(|metadata| metadata.remove(KEY)).is_some() {
            self.metadata.take_if(|metadata| metadata.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_for_every_peer_has_its_minimum_in_the_metadata() {
        let with = |factor| PinOptions { replication_factor_min: factor, ..PinOptions::default() };
        let kept = |mut options: PinOptions, needed| {
            options.keep_minimum(needed);
            options
        };

        assert_eq!([-1, 2].map(|factor| kept(with(factor), 3).copies_needed()), [3, 2]);
        assert_eq!([kept(with(2), 3), kept(kept(with(-1), 3), 1)], [with(2), with(-1)]);
        for invalid in ["", "two", "-2", "0", "9999999999"] {
            assert_eq!(
                PinOptions { metadata: Some([(KEY.into(), invalid.into())].into()), ..with(-1) }.copies_needed(),
                1
            );
        }
    }
}
