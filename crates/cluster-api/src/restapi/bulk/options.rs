//! Combines the options of a line with those of the request.

use crate::restapi::query::{Pairs, first};
use cluster_types::{Cid, Pin, PinType, Timestamp, pin_query};
use std::collections::BTreeMap;

/// The options of the request.
pub(super) struct Defaults {
    options: BTreeMap<String, String>,
    pub(super) now: Timestamp,
}

impl Defaults {
    pub(super) fn new(query: &Pairs, now: Timestamp) -> Self {
        // The first of several values counts.
        let mut options: BTreeMap<_, _> = query.iter().rev().cloned().collect();
        options.retain(|name, value| !value.is_empty() || name.starts_with("meta-"));
        // `replication` would override the two factors of a line.
        if let Some(both) = options.remove("replication") {
            options.extend(["replication-min", "replication-max"].map(|name| (name.to_owned(), both.clone())));
        }
        Self { options, now }
    }

    /// The options of a line replace those of the request.
    pub(super) fn pin(&self, cid: Cid, mut pairs: Pairs) -> Result<Pin, String> {
        let kind =
            Some(first(&pairs, "type")).filter(|word| !word.is_empty()).map_or(PinType::Data, PinType::from_word);
        let reference = first(&pairs, "reference").parse().ok();
        let has_expiry = pairs.iter().any(|(name, _)| name.starts_with("expire-"));
        // A restored pin returns to the peers that had it, which can still have the blocks.
        let exported = ("user-allocations".to_owned(), first(&pairs, "allocations").to_owned());
        let defaults = self.options.iter().filter(|(name, _)| !(has_expiry && name.starts_with("expire-")));
        // The first of several values counts.
        pairs.extend(defaults.map(|(name, value)| (name.clone(), value.clone())).chain([exported]));
        let options = pin_query::options_from_query(&pairs, self.now).map_err(|error| error.to_string())?;
        let timestamp = first(&pairs, "timestamp").parse().unwrap_or(Timestamp::ZERO);
        Ok(Pin { kind, reference, timestamp, ..Pin::new(cid, options) })
    }

    /// Whether a line replaces an option that the client has chosen. Clients always send a mode and factors.
    pub(super) fn is_overridden(&self, pairs: &Pairs) -> bool {
        let differs = |name: &str, own: &str| {
            self.options.get(name).is_some_and(|value| ![own, "0", "recursive"].contains(&value.as_str()))
        };
        pairs.iter().any(|(name, own)| match name.as_str() {
            "replication" => differs("replication-min", own) || differs("replication-max", own),
            "expire-at" | "expire-in" => differs("expire-at", own) || differs("expire-in", own),
            "name" | "mode" | "replication-min" | "replication-max" | "user-allocations" => differs(name, own),
            _ => false,
        })
    }

    /// About how much memory the options of a line take.
    pub(super) fn memory_bytes(&self, pairs: &Pairs) -> usize {
        let all = pairs.iter().map(|(name, value)| (name, value)).chain(&self.options);
        all.map(|(name, value)| 64 + name.len() + value.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restapi::pin_list;
    use cluster_types::PeerId;

    fn pin(fields: &str, query: &str) -> (Pin, bool) {
        let defaults = Defaults::new(&pin_query::parse_query(query), Timestamp::from_unix(1, 0));
        let mut pairs = Pairs::new();
        let line = format!(r#"{{"cid":"bafkqaaa",{fields}}}"#);
        pin_list::read(line.as_bytes(), true, &mut |line| {
            pairs = line.fields.unwrap().1;
            Ok(())
        })
        .unwrap();
        (defaults.pin("bafkqaaa".parse().unwrap(), pairs.clone()).unwrap(), defaults.is_overridden(&pairs))
    }

    #[test]
    fn an_exported_pin_prefers_its_former_peers_unless_the_request_names_others() {
        let [old, new] = [(); 2].map(|()| PeerId::random());
        let preferred = |peer: &str, query: &str| {
            pin(&format!(r#""allocations":["{peer}"]"#), query).0.options.user_allocations.unwrap_or_default()
        };

        assert_eq!(preferred(&old.to_string(), "user-allocations="), [old]);
        assert_eq!(preferred(&old.to_string(), &format!("user-allocations={new}")), [new]);
        assert_eq!(preferred("eu-west", ""), []);
    }

    #[test]
    fn only_the_version_of_a_name_keeps_its_time() {
        let time = |key: &str| {
            let fields = format!(r#""type":"pin","timestamp":"1970-01-01T00:01:00Z","metadata":{{"{key}":"keep=1"}}"#);
            pin(&fields, "").0.timestamp
        };

        assert_eq!([time("follow:/ipns/a"), time("other")], [Timestamp::from_unix(60, 0), Timestamp::ZERO]);
    }

    #[test]
    fn a_line_overrides_the_request_and_that_is_noticed() {
        let (Pin { options, .. }, is_noticed) =
            pin(r#""replication-max":3,"expire-in":"1m""#, "replication=2&expire-at=2031-01-01T00:00:00Z");
        assert_eq!(
            (options.replication_factor_min, options.replication_factor_max, options.expire_at.unix_secs(), is_noticed),
            (2, 3, 61, true)
        );
        assert!(!pin(r#""replication":3,"mode":"direct","name":"a""#, "replication-min=0&mode=recursive&name=").1);
    }
}
