//! The options of an import that replace the copies of all its pins.

use cluster_core::pinset::{DefaultFactors, check_factors};
use cluster_types::{PeerId, Pin, StateEntry, peer_id};

/// Values that replace those of the imported pins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Overrides {
    min: Option<i32>,
    max: Option<i32>,
    allocations: Option<Vec<PeerId>>,
    defaults: Option<DefaultFactors>,
}

impl Overrides {
    /// Replication factors above zero and valid peer IDs replace the values of the import. All others are ignored, as
    /// in the reference.
    #[must_use]
    pub fn new(min: i32, max: i32, allocations: &[String]) -> Self {
        let peers: Vec<PeerId> = allocations.iter().filter_map(|text| peer_id::parse(text).ok()).collect();
        Self {
            min: (min > 0).then_some(min),
            max: (max > 0).then_some(max),
            allocations: (!peers.is_empty()).then_some(peers),
            defaults: None,
        }
    }

    /// Gives these factors to the pins that have none, as a `pin add` does, and corrects invalid ones.
    #[must_use]
    pub fn with_defaults(self, defaults: DefaultFactors) -> Self {
        Self { defaults: Some(defaults), ..self }
    }

    pub(crate) fn apply(&self, entry: &mut StateEntry) {
        let allocations = match entry {
            StateEntry::Pin(pin) => {
                self.set_factors(pin);
                &mut pin.allocations
            }
            StateEntry::Requests(requests) => {
                requests.by_owner.values_mut().for_each(|pin| self.set_factors(pin));
                &mut requests.allocations
            }
            StateEntry::Record(..) => return,
        };
        self.allocations.iter().for_each(|peers| allocations.clone_from(peers));
    }

    /// If the two factors do not fit together, both become the given minimum, or else the given maximum.
    fn set_factors(&self, pin: &mut Pin) {
        let options = &mut pin.options;
        if let Some(defaults) = self.defaults {
            (options.replication_factor_min, options.replication_factor_max) =
                valid_factors(options.replication_factor_min, options.replication_factor_max, defaults);
        }
        let Some(given) = self.min.or(self.max) else { return };
        let min = self.min.unwrap_or(options.replication_factor_min);
        let max = self.max.unwrap_or(options.replication_factor_max);
        let fits = check_factors(min, max).is_ok();
        options.replication_factor_min = if fits { min } else { given };
        options.replication_factor_max = if fits { max } else { given };
    }
}

/// A pin with invalid factors would have no holder. The reference writes some, so they get the reading with the most copies.
fn valid_factors(min: i32, max: i32, defaults: DefaultFactors) -> (i32, i32) {
    let [min, max] = [min, max].map(|factor| if factor < -1 { 0 } else { factor });
    match defaults.complete(min, max) {
        (-1, _) | (_, -1) => (-1, -1),
        (min, max) => (min, max.max(min)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Cid, PinOptions};

    fn imported(stored: (i32, i32), given: (i32, i32)) -> (i32, i32) {
        let options =
            PinOptions { replication_factor_min: stored.0, replication_factor_max: stored.1, ..PinOptions::default() };
        let mut entry = StateEntry::Pin(Pin::new(Cid(Default::default()), options));
        Overrides::new(given.0, given.1, &[]).apply(&mut entry);
        let pin = entry.into_pin().expect("a pin");
        (pin.options.replication_factor_min, pin.options.replication_factor_max)
    }

    #[test]
    fn invalid_factors_become_valid_ones_with_no_fewer_copies() {
        let valid = |(min, max)| valid_factors(min, max, DefaultFactors { min: 2, max: 3 });

        assert_eq!(
            [(-1, 1), (1, -1), (-2, -2), (3, 1), (1, 2)].map(valid),
            [(-1, -1), (-1, -1), (2, 3), (3, 3), (1, 2)]
        );
    }

    #[test]
    fn the_factors_of_an_imported_pin_fit_together() {
        for (stored, given, expected) in [
            ((-1, -1), (2, 0), (2, 2)),
            ((-1, -1), (0, 2), (2, 2)),
            ((1, 1), (2, 0), (2, 2)),
            ((1, 3), (2, 0), (2, 3)),
            ((3, 3), (0, 2), (2, 2)),
            ((1, 1), (3, 2), (3, 3)),
        ] {
            assert_eq!(imported(stored, given), expected, "{stored:?}, {given:?}");
        }
    }
}
