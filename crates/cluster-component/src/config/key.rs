//! Finds the key that a user means.

use super::{ConfigError, nearest};

/// The one of the `known` keys that is `typed`, or ends with it after a dot. Letter case does not count, and `-` stands for `_`.
///
/// # Errors
/// If there is none, with this `advice`; or if there are several.
pub fn find_key<'a>(typed: &str, known: &[&'a str], advice: &str) -> Result<&'a str, ConfigError> {
    let wanted = format!(".{}", typed.trim().to_lowercase().replace('-', "_"));
    match Vec::from_iter(known.iter().copied().filter(|key| format!(".{key}").ends_with(&wanted)))[..] {
        [key] => Ok(key),
        [] => {
            let names = known.iter().flat_map(|key| key.rsplit('.').take(1).chain([*key]));
            let hint = nearest(typed, names).map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
            Err(ConfigError::new(typed, format!("unknown key {typed:?}{hint}: {advice}")))
        }
        ref several => Err(ConfigError::new(typed, format!("{typed} is ambiguous: use {}", several.join(" or ")))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_key_is_enough_if_no_other_has_it() {
        let find = |typed| {
            find_key(typed, &["a.read_timeout", "a.login", "b.login"], "list them").map_err(|error| error.message)
        };

        assert_eq!([find("Read-Timeout"), find("b.login")], [Ok("a.read_timeout"), Ok("b.login")]);
        assert_eq!(find("login"), Err("login is ambiguous: use a.login or b.login".into()));
        assert_eq!(find("ogin"), Err("unknown key \"ogin\" (did you mean login?): list them".into()));
    }
}
