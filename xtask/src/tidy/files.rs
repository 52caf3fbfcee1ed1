//! Rules for single files: how they begin, what they must not contain, and where they can be.

/// Texts that no file can contain, each with the reason.
fn forbidden() -> [(String, &'static str); 4] {
    // They are put together here, so that this file does not contain them.
    [
        (["to", "do!("].concat(), "unfinished code"),
        (["unimpl", "emented!("].concat(), "unfinished code"),
        (["#[ig", "nore"].concat(), "a test that does not run"),
        (["/wo", "rk/"].concat(), "a machine-specific path"),
    ]
}

/// Returns all violations of the rules in a file.
pub(super) fn check(path: &str, text: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    if path.ends_with(".rs") && !text.starts_with("//!") {
        wrong.push(format!("{path}: must begin with a `//!` comment that states its purpose"));
    }
    let parts: Vec<&str> = path.split('/').collect();
    if let ["crates", name, "tests", file] = parts.as_slice() {
        wrong.push(format!("{path}: move it to crates/{name}/tests/it, so that {file} is a module of one binary"));
    }
    for (word, why) in forbidden() {
        if let Some(line) = text.lines().position(|line| line.contains(&word)) {
            wrong.push(format!("{path}:{}: `{word}`: {why}", line + 1));
        }
    }
    if path.ends_with("/Cargo.toml") {
        let pinned = text.lines().filter(|line| line.contains("version = \"") && !line.starts_with("version"));
        wrong.extend(pinned.map(|line| format!("{path}: versions belong in the root manifest: {line}")));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported() {
        assert_eq!(check("crates/x/src/a.rs", "//! Head.\nfn a() {}\n"), Vec::<String>::new());
        assert_eq!(check("crates/x/src/a.rs", "fn a() {}\n").len(), 1);
        assert_eq!(check("crates/x/tests/more.rs", "//! Head.\n").len(), 1);
        assert_eq!(check("a.md", &["see /wo", "rk/x"].concat()).len(), 1);
        assert_eq!(check("crates/x/Cargo.toml", "a = { version = \"1\" }\n").len(), 1);
    }
}
