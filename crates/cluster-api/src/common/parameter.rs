//! Typed query parameters. The row of a route lists its parameters, and the same constants read their values, decide
//! which names are unknown, and describe them in OpenAPI.
//!
//! As in the reference, the first value of a name counts, and an empty value counts as missing.

use cluster_component::config::nearest;
use cluster_http::query::{DryRun, Pairs, first};
use cluster_types::pin_query::parse_boolean;
use serde_json::{Value, json};

/// The name of the parameter that asks for a dry run. Its value is `ApiRequest::is_dry_run`.
const DRY_RUN: &str = "dry-run";

/// The name that stands for all parameters `meta-KEY`.
const METADATA: &str = "metadata";

/// The maximum number of warnings about one request. They are in the headers of the response.
const WARNINGS_MAX: usize = 8;

/// The maximum number of characters of an unknown name in a message.
const NAME_CHARS_MAX: usize = 64;

/// A query parameter whose value has the type `T`.
pub(crate) struct Parameter<T: ?Sized = dyn Type> {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) value: T,
}

/// Parameters that routes take together.
pub(crate) type Group = &'static [&'static Parameter];

/// All parameters of a route.
#[derive(Clone, Copy)]
pub(crate) struct Parameters {
    pub(crate) groups: &'static [Group],
    /// Whether unknown and empty parameters are refused, because without them the route would do more than was meant.
    pub(crate) is_strict: bool,
}

/// Why a query is refused with status 400.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidQuery(pub(crate) String);

/// The type of a parameter's value.
pub(crate) trait Type: Sync {
    /// Its JSON schema.
    fn schema(&self) -> Value;
}

/// Any text.
pub(crate) struct Text;

/// One of these words.
pub(crate) struct OneOf(pub(crate) &'static [&'static str]);

/// A boolean in one of the spellings of [`parse_boolean`].
pub(crate) struct Boolean {
    default: bool,
}

/// A boolean by the reference's rule for `local`: `true` is on, and every other value is off.
pub(crate) struct ExactlyTrue;

/// An integer within these bounds, inclusive.
pub(crate) struct Integer {
    min: i128,
    max: i128,
}

/// A value that none of the other types describes. The function returns its schema.
pub(crate) struct Other(pub(crate) fn() -> Value);

impl<T> Parameter<T> {
    pub(crate) const fn new(name: &'static str, value: T, description: &'static str) -> Self {
        Self { name, description, value }
    }
}

/// A parameter with any text.
pub(crate) const fn text(name: &'static str, description: &'static str) -> Parameter<Text> {
    Parameter::new(name, Text, description)
}

/// A boolean that is off by default.
pub(crate) const fn flag(name: &'static str, description: &'static str) -> Parameter<Boolean> {
    Parameter::new(name, Boolean { default: false }, description)
}

/// A boolean that is on by default.
pub(crate) const fn switch(name: &'static str, description: &'static str) -> Parameter<Boolean> {
    Parameter::new(name, Boolean { default: true }, description)
}

/// An integer from `min` to `max`.
pub(crate) const fn integer(name: &'static str, min: i64, max: u64, description: &'static str) -> Parameter<Integer> {
    Parameter::new(name, Integer { min: min as i128, max: max as i128 }, description)
}

/// `dry-run`. A route that lists it must change nothing if `ApiRequest::is_dry_run` is set.
pub(crate) const fn dry_run(description: &'static str) -> Parameter<Other> {
    Parameter::new(DRY_RUN, Other(|| json!({"type": "boolean"})), description)
}

/// All parameters `meta-KEY`.
pub(crate) const fn metadata(description: &'static str) -> Parameter<Other> {
    let schema = || json!({"type": "object", "patternProperties": {"^meta-.": {"type": "string"}}, "additionalProperties": false});
    Parameter::new(METADATA, Other(schema), description)
}

impl<T: ?Sized> Parameter<T> {
    /// The value as it was sent, unless it is missing or empty.
    pub(crate) fn given<'a>(&self, query: &'a Pairs) -> Option<&'a str> {
        Some(first(query, self.name)).filter(|text| !text.is_empty())
    }

    /// The error for an invalid value.
    pub(crate) fn invalid(&self, expected: &str) -> InvalidQuery {
        InvalidQuery(format!("invalid {} value: use {expected}", self.name))
    }

    /// Whether it stands for all parameters `meta-KEY`.
    pub(crate) fn is_metadata(&self) -> bool {
        self.name == METADATA
    }

    /// Whether this name in a query sets it.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        if self.is_metadata() {
            name.strip_prefix("meta-").is_some_and(|key| !key.is_empty())
        } else {
            name == self.name
        }
    }
}

impl Parameter<Boolean> {
    pub(crate) fn read(&self, query: &Pairs) -> Result<bool, InvalidQuery> {
        self.given(query).map_or(Ok(self.value.default), |text| self.parse(text))
    }

    pub(crate) fn parse(&self, text: &str) -> Result<bool, InvalidQuery> {
        parse_boolean(text).ok_or_else(|| self.invalid("true or false"))
    }
}

impl Parameter<ExactlyTrue> {
    pub(crate) fn read(&self, query: &Pairs) -> bool {
        self.given(query) == Some("true")
    }
}

impl Parameter<Integer> {
    pub(crate) fn read<N: TryFrom<i128>>(&self, query: &Pairs) -> Result<Option<N>, InvalidQuery> {
        self.given(query).map(|text| self.parse(text)).transpose()
    }

    pub(crate) fn parse<N: TryFrom<i128>>(&self, text: &str) -> Result<N, InvalidQuery> {
        let Integer { min, max } = self.value;
        let number = text.parse::<i128>().ok().filter(|number| (min..=max).contains(number));
        number.and_then(|number| number.try_into().ok()).ok_or_else(|| {
            InvalidQuery(format!("invalid {} value: it must be a number from {min} to {max}", self.name))
        })
    }
}

impl Parameters {
    pub(crate) fn iter(self) -> impl Iterator<Item = &'static Parameter> {
        self.groups.iter().copied().flatten().copied()
    }

    /// Whether the route honors `dry-run`.
    pub(crate) fn has_dry_run(self) -> bool {
        self.knows(DRY_RUN)
    }

    /// Refuses a request that could do more than its client meant. `is_safe`: the route changes nothing.
    pub(crate) fn check(self, is_safe: bool, query: &Pairs, dry_run: DryRun) -> Result<(), InvalidQuery> {
        match dry_run {
            DryRun::On | DryRun::Unclear if !is_safe && !self.has_dry_run() => {
                let text = "this route has no dry run, and nothing was changed: remove the parameter dry-run";
                return Err(InvalidQuery(text.into()));
            }
            DryRun::Unclear if !is_safe => {
                return Err(InvalidQuery("invalid dry-run value: use dry-run=true or dry-run=false, once".into()));
            }
            _ => {}
        }
        for (name, value) in query.iter().filter(|(name, _)| self.is_strict && (is_safe || name != "dry-run")) {
            if !self.knows(name) {
                let known: Vec<_> = self.iter().map(|known| shown(known.name)).collect();
                return Err(InvalidQuery(format!("unknown parameter \"{}\": use {}", escaped(name), known.join(", "))));
            }
            if value.is_empty() && !name.starts_with("meta-") {
                let text = format!("invalid {name} value: it is empty (give a value, or leave the parameter out)");
                return Err(InvalidQuery(text));
            }
        }
        Ok(())
    }

    /// Returns a warning for each parameter that has no effect, with the name that was probably meant. Routes that take
    /// no parameters and change nothing give none: probes add some to get around caches.
    pub(crate) fn warnings(self, is_safe: bool, query: &Pairs) -> Vec<String> {
        if is_safe && self.groups.is_empty() {
            return Vec::new();
        }
        let warning = |name: &String| {
            let advice = self.meant(name).map(|meant| format!(": did you mean {}?", shown(meant))).unwrap_or_default();
            format!("the parameter {} is unknown and has no effect{advice}", escaped(name))
        };
        query.iter().map(|(name, _)| name).filter(|name| !self.knows(name)).map(warning).take(WARNINGS_MAX).collect()
    }

    fn knows(self, name: &str) -> bool {
        self.iter().any(|known| known.is_named(name))
    }

    /// The known name that is most similar to this one: by its letters, or by the number of words that both have.
    fn meant(self, name: &str) -> Option<&'static str> {
        let names = || self.iter().map(|known| known.name);
        let words = |name: &str| name.to_lowercase().split(['-', '_']).map(str::to_owned).collect::<Vec<_>>();
        let given = words(name);
        let common = |known: &str| words(known).iter().filter(|word| given.contains(word)).count();
        nearest(name, names()).or_else(|| names().filter(|known| common(known) > 0).max_by_key(|known| common(known)))
    }
}

impl Type for Text {
    fn schema(&self) -> Value {
        json!({"type": "string"})
    }
}

impl Type for OneOf {
    fn schema(&self) -> Value {
        json!({"type": "string", "enum": self.0})
    }
}

impl Type for Boolean {
    fn schema(&self) -> Value {
        if self.default { json!({"type": "boolean", "default": true}) } else { json!({"type": "boolean"}) }
    }
}

impl Type for ExactlyTrue {
    fn schema(&self) -> Value {
        json!({"type": "boolean"})
    }
}

impl Type for Integer {
    /// Bounds beyond 32 bits are left out, because JavaScript would round them.
    fn schema(&self) -> Value {
        let mut schema = json!({"type": "integer"});
        if let Ok(min) = i32::try_from(self.min) {
            schema["minimum"] = json!(min);
        }
        if let Ok(max) = u32::try_from(self.max) {
            schema["maximum"] = json!(max);
        }
        schema
    }
}

impl Type for Other {
    fn schema(&self) -> Value {
        self.0()
    }
}

/// The name of a parameter as clients write it.
fn shown(name: &str) -> &str {
    if name == METADATA { "meta-KEY" } else { name }
}

/// The beginning of a client's text, in printable ASCII.
fn escaped(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).flat_map(char::escape_default).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_http::query::parse;

    #[test]
    fn a_boolean_has_the_spellings_of_the_reference_and_no_others() {
        let read = |query| flag("a", "").read(&parse(query)).ok();

        assert_eq!(["a=1", "a=t", "a=T", "a=true", "a=True", "a=TRUE", "a=1&a=0"].map(read), [Some(true); 7]);
        assert_eq!(["a=0", "a=f", "a=F", "a=false", "a=False", "a=FALSE", "a=", ""].map(read), [Some(false); 8]);
        assert_eq!(["a=yes", "a=tRUE", "a=2"].map(read), [None; 3]);
        assert_eq!(switch("a", "").read(&parse("a=")), Ok(true));
    }

    #[test]
    fn an_integer_outside_its_bounds_is_refused() {
        let read = |query| integer("n", 1, 10, "").read::<u8>(&parse(query));

        assert_eq!(["", "n=", "n=1", "n=10"].map(read), [Ok(None), Ok(None), Ok(Some(1)), Ok(Some(10))]);
        for query in ["n=0", "n=11", "n=-1", "n=x", "n=1.0"] {
            assert_eq!(read(query), Err(InvalidQuery("invalid n value: it must be a number from 1 to 10".into())));
        }
    }
}
