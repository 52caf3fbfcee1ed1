//! Query parameters, as all APIs read them.

use cluster_types::pin_query::parse_boolean;
use percent_encoding::percent_decode_str;

/// Decoded names and values, in order.
pub type Pairs = Vec<(String, String)>;

/// Decodes a query. Malformed pairs are dropped, as in the reference.
pub fn parse(query: &str) -> Pairs {
    cluster_types::pin_query::parse_query(query)
}

/// Whether [`parse`] keeps the bytes of all values with this name. Otherwise it can make two paths the same.
pub fn is_utf8(query: &str, name: &str) -> bool {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.all(|(key, value)| key != name || percent_decode_str(value).decode_utf8().is_ok())
}

/// Returns the first value with this name, or an empty text.
pub fn first<'a>(pairs: &'a Pairs, name: &str) -> &'a str {
    pairs.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}

/// Whether a parameter limits a request to the pins of one tenant. If it were ignored, the request would act on those of all.
#[must_use]
pub fn is_owner(name: &str) -> bool {
    name.trim_start_matches(['-', '?']).eq_ignore_ascii_case("owner")
}

/// Checks the query of an API that has no [owner](is_owner).
///
/// # Errors
/// When it names one.
pub fn refuse_owner(pairs: &Pairs) -> Result<(), &'static str> {
    if pairs.iter().any(|(name, _)| is_owner(name)) {
        return Err(
            "only the REST API has the parameter owner, and nothing was changed: use that, or the tenant's login",
        );
    }
    Ok(())
}

/// Whether a query asks for a dry run. A request that changes something is carried out only with [`Off`](Self::Off).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DryRun {
    /// The parameter `dry-run` is missing, or all its values are false.
    Off,
    /// All its values are true.
    On,
    /// A value is empty or invalid, the values differ, or the name is misspelled, as in `dry_run=true`.
    Unclear,
}

impl DryRun {
    /// Reads a query that is not decoded yet, so that it also sees the malformed pairs that [`parse`] drops.
    #[must_use]
    pub fn of(query: &str) -> Self {
        let mut values = query.split(['&', ';']).filter_map(Self::of_pair);
        let first = values.next().unwrap_or(Self::Off);
        if values.all(|value| value == first) { first } else { Self::Unclear }
    }

    fn of_pair(pair: &str) -> Option<Self> {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let letters =
            percent_decode_str(name).filter(u8::is_ascii_alphabetic).map(|letter| letter.to_ascii_lowercase());
        letters.eq(*b"dryrun").then(|| match parse_boolean(&percent_decode_str(value).decode_utf8_lossy()) {
            Some(false) => Self::Off,
            Some(true) if percent_decode_str(name).eq(*b"dry-run") => Self::On,
            _ => Self::Unclear,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_of_a_name_must_be_utf8() {
        let queries = ["arg=M%C3%BCller&name=%FC", "arg=a&arg=M%FCller"];
        assert_eq!(queries.map(|query| is_utf8(query, "arg")), [true, false]);
    }

    #[test]
    fn a_dry_run_is_off_only_if_nothing_in_the_query_could_mean_one() {
        let off = ["", "a=dry-run", "meta-dry-run=1", "dry-run=false", "dry-run=0&dry-run=F", "dry_run=false"];
        let on = ["dry-run=true", "a=b&dry-run=1", "dry%2Drun=%54RUE", "dry-run=t&dry-run=1", "a=b;dry-run=true"];
        let invalid = ["dry-run", "dry-run=", "dry-run=yes", "dry-run=%zz", "dry-run=true+"];
        let contradictory = ["dry-run=false&dry-run=true", "dry-run=true&dry-run=false", "dry-run=0&dry-run"];
        let misspelled = ["dry_run=true", "dryRun=1", "DRY-RUN=true", "--dry-run", "?dry-run=true"];

        assert_eq!(off.map(DryRun::of), [DryRun::Off; 6]);
        assert_eq!(on.map(DryRun::of), [DryRun::On; 5]);
        for query in invalid.into_iter().chain(contradictory).chain(misspelled) {
            assert_eq!(DryRun::of(query), DryRun::Unclear, "{query}");
        }
    }
}
