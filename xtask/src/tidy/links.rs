//! Checks that the links between the pages lead to a file, and to a heading in it.

use std::path::{Component, Path, PathBuf};

/// Returns the broken links. `paths` are all files, and `files` those with a text.
pub(super) fn check(paths: &[String], files: &[(String, String)]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| path.ends_with(".md")) {
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { PathBuf::from(path) } else { resolve(path, file) };
            let page = files.iter().find(|(path, _)| Path::new(path) == target).map_or("", |(_, text)| text);
            let exists = paths.iter().any(|path| Path::new(path).starts_with(&target));
            if !exists || !anchor.is_empty() && !page.lines().filter_map(anchor_of).any(|heading| heading == anchor) {
                wrong.push(format!("{path}: the link to {link} is broken"));
            }
        }
    }
    wrong
}

fn resolve(page: &str, link: &str) -> PathBuf {
    let mut target = Path::new(page).with_file_name("");
    for part in Path::new(link).components() {
        match part {
            Component::ParentDir => drop(target.pop()),
            Component::CurDir => {}
            part => target.push(part),
        }
    }
    target
}

/// The anchor of a heading, as GitHub derives it.
fn anchor_of(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported() {
        let page =
            "# A peer's disk\n[a](#a-peers-disk) [b](../b.md#b) [c](https://example.org) [d](d.md) [e](../b.md#e)";
        let files = [("docs/a.md", page), ("b.md", "## B")].map(|(path, text)| (path.to_owned(), text.to_owned()));

        let wrong = check(&files.clone().map(|(path, _)| path), &files);

        assert_eq!(wrong, ["docs/a.md: the link to d.md is broken", "docs/a.md: the link to ../b.md#e is broken"]);
    }
}
