//! Filters pins by name, with the match modes of the IPFS Pinning Service API.

/// A filter on pin names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameFilter {
    wanted: String,
    is_part: bool,
    ignores_case: bool,
}

/// The match mode is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not one of exact, iexact, partial, ipartial")]
pub struct NameFilterError(String);

impl NameFilter {
    /// Reads how names are compared with a text: `exact` (the default, also if the word is empty), `partial` (it is a
    /// part of the name), or `iexact` and `ipartial`, which ignore case.
    ///
    /// # Errors
    /// When the mode is unknown.
    pub fn new(text: &str, how: &str) -> Result<Self, NameFilterError> {
        let (is_part, ignores_case) = match how {
            "" | "exact" => (false, false),
            "iexact" => (false, true),
            "partial" => (true, false),
            "ipartial" => (true, true),
            other => return Err(NameFilterError(other.to_owned())),
        };
        let wanted = if ignores_case { text.to_lowercase() } else { text.to_owned() };
        Ok(Self { wanted, is_part, ignores_case })
    }

    /// Whether a pin with this name passes.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let lowered = self.ignores_case.then(|| name.to_lowercase());
        let name = lowered.as_deref().unwrap_or(name);
        if self.is_part { name.contains(&self.wanted) } else { name == self.wanted }
    }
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
