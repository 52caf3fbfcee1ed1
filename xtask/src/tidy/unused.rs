//! Finds dependencies that no source file names. They would be compiled for nothing.

use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Packages whose library has another name.
const LIBRARIES: &[(&str, &str)] = &[("md-5", "md5")];

/// Returns the unused dependencies of every crate, and of the root manifest. `files` are paths and their texts.
pub(super) fn check(metadata: &Value, files: &[(String, String)]) -> Result<Vec<String>> {
    let root = metadata["workspace_root"].as_str().context("cargo metadata has no workspace root")?;
    let (mut wrong, mut declared) = (Vec::new(), BTreeSet::new());
    for package in metadata["packages"].as_array().context("cargo metadata has no packages")? {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default()).strip_prefix(root)?;
        let folder = manifest.parent().unwrap_or(manifest);
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let name = dependency["name"].as_str().unwrap_or_default();
            // What only tests in `tests` use must not be compiled for the programs.
            let within = if dependency["kind"].is_null() { folder.join("src") } else { folder.to_owned() };
            let mut sources =
                files.iter().filter(|(path, _)| Path::new(path).starts_with(&within) && path.ends_with(".rs"));
            if !sources.any(|(_, text)| names(text, name)) {
                wrong.push(format!("{}: {name} is not used in {}: remove it", manifest.display(), within.display()));
            }
            declared.insert(name);
        }
    }
    let manifest = files.iter().find(|(path, _)| path == "Cargo.toml").map_or("", |(_, text)| text);
    let table = manifest.lines().skip_while(|line| *line != "[workspace.dependencies]").skip(1);
    let listed = table.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    let unused = listed.filter_map(|line| Some(line.split_once(" = ")?.0)).filter(|name| !declared.contains(name));
    wrong.extend(unused.map(|name| format!("Cargo.toml: no crate uses {name}: remove it")));
    Ok(wrong)
}

/// Whether a path in this code begins with the library of a package.
fn names(code: &str, package: &str) -> bool {
    let library = LIBRARIES.iter().find(|(name, _)| *name == package).map_or(package, |(_, library)| library);
    let start = format!("{}::", library.replace('-', "_"));
    code.match_indices(&start).any(|(at, _)| !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn violations_are_reported() {
        let dependencies = json!([{"name": "a-b"}, {"name": "b"}, {"name": "c"}, {"name": "d", "kind": "dev"}]);
        let metadata = json!({"workspace_root": "/r", "packages": [{"manifest_path": "/r/x/Cargo.toml", "dependencies": dependencies}]});
        let files = [
            ("Cargo.toml", "[workspace.dependencies]\na-b = \"1\"\n# e = 1\nf = \"1\"\n[profile]\ng = 1"),
            ("x/src/lib.rs", "use a_b::A;"),
            ("x/tests/it/main.rs", "use c::C; use d::D;"),
        ];

        let wrong = check(&metadata, &files.map(|(path, text)| (path.to_owned(), text.to_owned()))).unwrap();

        let unused = |name| format!("x/Cargo.toml: {name} is not used in x/src: remove it");
        assert_eq!(wrong, [unused("b"), unused("c"), "Cargo.toml: no crate uses f: remove it".to_owned()]);
    }
}
