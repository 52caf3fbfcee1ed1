//! Keys whose values are sent in HTTP headers.

use super::ConfigError;
use std::str::FromStr;

/// Parses the text of `key` as the value of a header. `None` if it is empty. `T` is the caller's type for such values.
///
/// # Errors
/// When a header cannot have this value. The error does not quote it, because it can be a secret.
pub fn header_value<T: FromStr>(key: &str, text: &str) -> Result<Option<T>, ConfigError> {
    let invalid = |_| ConfigError::new(key, format!("{key} contains a control character, such as a line break"));
    (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
}
