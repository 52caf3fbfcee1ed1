//! Filters pins by name, with the match modes of the IPFS Pinning Service API.

/// A filter on pin names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameFilter {
    wanted: String,
    extent: Extent,
    ignores_case: bool,
}

/// How much of a name is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The whole name.
    Whole,
    /// Its beginning.
    Prefix,
    /// Any part of it.
    Part,
}

/// The match mode is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not one of exact, iexact, partial, ipartial, prefix, iprefix")]
pub struct NameFilterError(String);

impl NameFilter {
    /// Creates a filter. `how` is `exact` (also if it is empty), `prefix` or `partial`; with an `i` in front, case is
    /// ignored.
    ///
    /// # Errors
    /// When `how` is another word.
    pub fn new(text: &str, how: &str) -> Result<Self, NameFilterError> {
        let extent = match how {
            "" | "exact" | "iexact" => Extent::Whole,
            "prefix" | "iprefix" => Extent::Prefix,
            "partial" | "ipartial" => Extent::Part,
            other => return Err(NameFilterError(other.to_owned())),
        };
        let ignores_case = how.starts_with('i');
        Ok(Self { wanted: if ignores_case { fold_case(text) } else { text.to_owned() }, extent, ignores_case })
    }

    /// Whether a pin with this name passes.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let folded = self.ignores_case.then(|| fold_case(name));
        let name = folded.as_deref().unwrap_or(name);
        match self.extent {
            Extent::Whole => name == self.wanted,
            Extent::Prefix => name.starts_with(&self.wanted),
            Extent::Part => name.contains(&self.wanted),
        }
    }

    /// The text that names are compared with.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.wanted
    }

    /// How much of a name is compared.
    #[must_use]
    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// Whether case is ignored.
    #[must_use]
    pub fn ignores_case(&self) -> bool {
        self.ignores_case
    }
}

/// The text in lower case. Greek sigma gets the same form at the end of a word, so that parts of a name still match.
pub(crate) fn fold_case(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.to_lowercase().replace('ς', "σ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_in_the_requested_mode() {
        let passes = |how| {
            let filter = NameFilter::new("Notes", how).expect("a known word");
            ["Notes", "notes", "My Notes", "my notes", "other"].map(|name| filter.matches(name))
        };

        assert_eq!(passes("exact"), [true, false, false, false, false]);
        assert_eq!(passes("iexact"), [true, true, false, false, false]);
        assert_eq!(passes("partial"), [true, false, true, false, false]);
        assert_eq!(passes("ipartial"), [true, true, true, true, false]);
        assert_eq!(passes(""), passes("exact"));
        assert!(NameFilter::new("Notes", "x").is_err());
    }
}
