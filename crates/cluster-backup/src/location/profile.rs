//! Reads a profile from the files `credentials` and `config` of AWS, which `object_store` does not read.

use std::collections::BTreeMap;

/// The keys of a section, in lower case. `None` if there is no such section. Nested keys are ignored.
pub(crate) fn section(text: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let mut keys = None;
    let mut is_inside = false;
    let mut nested_beyond = None;
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            (is_inside, nested_beyond) = (title.split_whitespace().eq(name.split_whitespace()), None);
            keys = keys.or(is_inside.then(BTreeMap::new));
        } else if let Some((key, value)) = line.split_once('=')
            && let Some(keys) = keys.as_mut().filter(|_| is_inside && !line.starts_with(['#', ';']))
            && nested_beyond.is_none_or(|outer| indent <= outer)
        {
            let value = value.split_whitespace().next().unwrap_or_default();
            nested_beyond = value.is_empty().then_some(indent);
            keys.insert(key.trim().to_ascii_lowercase(), value.to_owned());
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_the_section_are_read() {
        let text = "[default]\nregion=a\n[ profile  x ] # note\r\n#region = b\nRegion = c ; note\r\n\
                    s3 =\n  region = d\nkey = e=\n[y]\nregion = f";
        let expected = [("key", "e="), ("region", "c"), ("s3", "")].map(|(key, value)| (key.into(), value.into()));

        assert_eq!(section(text, "profile x"), Some(expected.into()));
        assert_eq!(section(text, "x"), None);
    }
}
