//! Checks all direct and indirect dependencies of our programs and tests: their licences, their sources, and that none
//! is banned.

use std::iter::Peekable;

/// The licences that are compatible with ours, each by its SPDX name.
const LICENCES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Crates that no other crate can bring in, each with the reason.
const BANNED: &[(&str, &str)] = &[
    ("openssl", "rustls is the only allowed TLS library"),
    ("openssl-sys", "rustls is the only allowed TLS library"),
    ("native-tls", "rustls is the only allowed TLS library"),
    ("reqwest", "it hides HTTP trailers, which carry late errors"),
    ("core2", "every version is yanked"),
];

/// The arguments that make cargo list these crates, one per line: `name v1.2.3|licence`. Crates that are not from the
/// registry have their source after the version. (`cargo metadata` would also list crates that are never built.)
pub(super) const LIST: &[&str] = &["tree", "--workspace", "--locked", "--prefix", "none", "--format", "{p}|{l}"];

/// Returns all violations of these rules.
pub(super) fn check(list: &str) -> Vec<String> {
    let lines = list.lines().map(|line| line.strip_suffix(" (*)").unwrap_or(line));
    let mut crates: Vec<_> = lines.filter_map(|line| line.split_once('|')).collect();
    crates.sort_unstable();
    crates.dedup();
    let mut wrong = Vec::new();
    for (package, licence) in crates {
        let name = package.split(' ').next().unwrap_or_default();
        if let Some((_, why)) = BANNED.iter().find(|(banned, _)| *banned == name) {
            wrong.push(format!("{name} is a banned dependency: {why} (cargo tree --workspace -i {name})"));
        }
        if package.contains("://") {
            wrong.push(format!("{package}: dependencies must come from crates.io"));
        }
        if !is_allowed(licence) {
            wrong.push(format!("{package}: its licence `{licence}` is not listed in xtask/src/tidy/dependencies.rs"));
        }
    }
    wrong
}

/// Whether allowed licences can satisfy an SPDX expression. Old expressions have a slash instead of `OR`.
fn is_allowed(licence: &str) -> bool {
    let spaced = licence.replace('/', " OR ").replace('(', " ( ").replace(')', " ) ");
    let mut words = spaced.split_whitespace().peekable();
    any(&mut words) && words.next().is_none()
}

fn any<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    let mut allowed = all(words);
    while words.next_if_eq(&"OR").is_some() {
        allowed |= all(words);
    }
    allowed
}

fn all<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    let mut allowed = one(words);
    while words.next_if_eq(&"AND").is_some() {
        allowed &= one(words);
    }
    allowed
}

fn one<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    match words.next() {
        Some("(") => any(words) & words.next_if_eq(&")").is_some(),
        Some(name) if words.next_if_eq(&"WITH").is_some() => {
            LICENCES.contains(&format!("{name} WITH {}", words.next().unwrap_or_default()).as_str())
        }
        Some(name) => LICENCES.contains(&name),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported() {
        let ours = "dag v0.1.0 (/home/me/crates/dag)|MIT OR Apache-2.0\n\nbytes v1.12.2|MIT (*)\n";
        assert_eq!(check(ours), Vec::<String>::new());
        for wrong in
            ["openssl v0.10.0|MIT", "x v1.0.0 (https://github.com/x/x#0123)|MIT", "x v1.0.0|MPL-2.0", "x v1.0.0|"]
        {
            assert_eq!(check(&format!("{ours}{wrong}\n{wrong} (*)\n")).len(), 1, "{wrong}");
        }
    }

    #[test]
    fn a_licence_is_allowed_if_one_choice_is() {
        for allowed in
            ["Apache-2.0/MIT", "GPL-2.0-only OR MIT", "(MIT OR X) AND ISC", "X OR Apache-2.0 WITH LLVM-exception"]
        {
            assert!(is_allowed(allowed), "{allowed}");
        }
        for refused in ["MIT AND X", "(MIT OR ISC) AND X", "MIT WITH X", "(MIT", "MIT ISC"] {
            assert!(!is_allowed(refused), "{refused}");
        }
    }
}
