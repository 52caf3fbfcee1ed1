//! Checks that the tests exist which the page of deletions names.

const PAGE: &str = "docs/design/deletions.md";

/// Returns those that are missing. Their names are the code in the last column of its tables.
pub(super) fn check(files: &[(String, String)]) -> Vec<String> {
    let page = files.iter().find(|(path, _)| path == PAGE).map_or("", |(_, text)| text);
    let cells = page.lines().filter_map(|line| line.strip_suffix('|')?.rsplit('|').next());
    let exists = |name: &str| {
        let head = format!("fn {name}(");
        files.iter().any(|(_, text)| text.contains(&head))
    };
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.filter(|name| !exists(name)).map(|name| format!("{PAGE}: there is no test {name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported() {
        let files = [(PAGE, "| `ipfs gc` | `it_waits`, `it_refuses` |"), ("a.rs", "fn it_waits() {}")];

        let wrong = check(&files.map(|(path, text)| (path.to_owned(), text.to_owned())));

        assert_eq!(wrong, ["docs/design/deletions.md: there is no test it_refuses"]);
    }
}
