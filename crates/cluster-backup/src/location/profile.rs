//! Reads a profile from the files `credentials` and `config` of AWS, which `object_store` does not read.

use std::collections::BTreeMap;

/// The keys of a section, in lower case. `None` if there is no such section. A nested key is below its parent, as in `s3.endpoint_url`.
pub(crate) fn section(text: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let mut keys = None;
    let mut is_inside = false;
    let mut parent: Option<(String, usize)> = None;
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.replace(['"', '\''], "").split_whitespace().eq(name.split_whitespace());
            parent = None;
            keys = keys.or(is_inside.then(BTreeMap::new));
        } else if let Some((key, value)) = line.split_once(['=', ':'])
            && let Some(keys) = keys.as_mut().filter(|_| is_inside && !line.starts_with(['#', ';']))
        {
            let key = key.trim().to_ascii_lowercase();
            let value = value.split(" #").next().and_then(|it| it.split(" ;").next()).unwrap_or_default().trim();
            match parent.as_ref().filter(|(_, outer)| indent > *outer) {
                Some((parent, _)) => drop(keys.insert(format!("{parent}.{key}"), value.to_owned())),
                None => {
                    parent = value.is_empty().then(|| (key.clone(), indent));
                    keys.insert(key, value.to_owned());
                }
            }
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_the_section_are_read() {
        let text = "[default]\nregion=a\n[ profile  \"x\" ] # note\r\n#region = b\nRegion = c ; note\r\n\
                    s3 =\n  region = d\nkey: e= f\n[y]\nregion = f";
        let expected = [("key", "e= f"), ("region", "c"), ("s3", ""), ("s3.region", "d")]
            .map(|(key, value)| (key.into(), value.into()));

        assert_eq!(section(text, "profile x"), Some(expected.into()));
        assert_eq!(section(text, "x"), None);
    }
}
