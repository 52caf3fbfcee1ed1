//! Errors keep their kind: no crate below the programs gets more results whose error is a plain `String`.

use std::collections::BTreeMap;

/// The lines of product code with such a result, by crate. Most are parsers whose callers only show the text. Lower a
/// number when you remove some; never raise one.
const STRING_ERRORS: &[(&str, usize)] = &[
    ("cluster-api", 34),
    ("cluster-client", 4),
    ("cluster-component", 2),
    ("cluster-core", 1),
    ("cluster-embedded", 51),
    ("cluster-http", 11),
    ("cluster-ipfs", 3),
    ("cluster-net", 14),
    ("cluster-node", 14),
    ("cluster-peer", 5),
    ("cluster-proxy", 74),
    ("cluster-raft", 1),
    ("cluster-transport", 4),
    ("cluster-types", 6),
    ("cluster-webhooks", 1),
];

/// Returns the crates that have more than before. `files` are the paths with their texts.
pub(super) fn check(files: &[(String, String)]) -> Vec<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for (path, text) in files {
        if let ["crates", name, "src", .., file] = path.split('/').collect::<Vec<_>>()[..]
            && file.ends_with(".rs")
            && !path.contains("/tests")
            && !name.starts_with("ipfs-cluster-")
            && name != "cluster-testkit"
        {
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            *counts.entry(name).or_default() += product.lines().filter(|line| has_string_error(line)).count();
        }
    }
    let allowed = |name: &str| STRING_ERRORS.iter().find(|(known, _)| *known == name).map_or(0, |(_, most)| *most);
    let advice = "give the new error a type whose variants differ by what the caller can do";
    let over = counts.into_iter().filter(|(name, count)| *count > allowed(name));
    over.map(|(name, count)| format!("{name}: {count} results with a `String` error, not {}: {advice}", allowed(name)))
        .collect()
}

/// Whether a line has a `Result<…, String>`.
fn has_string_error(line: &str) -> bool {
    line.match_indices("Result<").any(|(start, opening)| {
        let rest = &line[start + opening.len()..];
        let mut depth = 1;
        let end = rest.find(|letter| {
            depth += i32::from(letter == '<') - i32::from(letter == '>');
            depth == 0
        });
        end.is_some_and(|end| rest[..end].ends_with(", String"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported() {
        let check = |path: &str, text: &str| check(&[(path.to_owned(), text.to_owned())]).len();

        assert_eq!(check("crates/new/src/a.rs", "fn a() -> Result<Vec<u8>, String> {}"), 1);
        assert_eq!(check("crates/new/src/a.rs", "fn a() -> Result<BTreeMap<u8, String>, Error> {}"), 0);
        assert_eq!(check("crates/ipfs-cluster-ctl/src/a.rs", "fn a() -> Result<(), String> {}"), 0);
    }
}
