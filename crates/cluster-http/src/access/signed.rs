//! JSON Web Tokens. Each is signed with the password of its user (HMAC with SHA-2), and names the user as its issuer.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_types::Timestamp;
use ring::hmac;
use serde::{Deserialize, Serialize};

/// The maximum length of a token. Longer ones are refused.
const TOKEN_MAX: usize = 8 << 10;

/// Whose a valid token is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) name: String,
    /// When the token expires, in seconds since 1970.
    pub(super) until: Option<i64>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    iss: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
    #[serde(default, skip_serializing)]
    nbf: Option<f64>,
    #[serde(default, skip_serializing)]
    iat: Option<f64>,
}

/// Issues a token for a user. It expires at `until`, in seconds since 1970, or never.
pub(super) fn issue(user: &str, password: &str, until: Option<i64>) -> String {
    let claims = match until {
        None => serde_json::json!({ "iss": user }),
        Some(until) => serde_json::json!({ "iss": user, "exp": until }),
    };
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let header = encode(br#"{"alg":"HS256","typ":"JWT"}"#);
    let signed = format!("{header}.{}", encode(claims.to_string().as_bytes()));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, password.as_bytes()), signed.as_bytes());
    format!("{signed}.{}", encode(signature.as_ref()))
}

/// Returns the user of a token, if the signature is right and the token is valid at this time. `password_of` returns
/// the password of a user. An empty password is never accepted, as with basic authentication.
pub(super) fn user_of<'a>(
    token: &str,
    now: Timestamp,
    password_of: impl Fn(&str) -> Option<&'a str>,
) -> Option<Holder> {
    if token.len() > TOKEN_MAX {
        return None;
    }
    let (signed, signature) = token.rsplit_once('.')?;
    let (header, claims) = signed.split_once('.')?;
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
    let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
    let claims: Claims = serde_json::from_slice(&decode(claims)?).ok()?;
    // If the user is unknown, the signature is checked with an empty key, so that the check takes as long as for other
    // users. The token is refused in any case, because anybody can sign with an empty key.
    let password = password_of(&claims.iss).unwrap_or("");
    let algorithm = match header.alg.as_str() {
        "HS256" => hmac::HMAC_SHA256,
        "HS384" => hmac::HMAC_SHA384,
        "HS512" => hmac::HMAC_SHA512,
        _ => return None,
    };
    #[allow(clippy::cast_precision_loss)] // The seconds since 1970 are far below 2^52.
    let seconds = now.unix_secs() as f64;
    let holds =
        claims.exp.is_none_or(|t| seconds < t) && [claims.nbf, claims.iat].iter().flatten().all(|t| *t <= seconds);
    let signed =
        hmac::verify(&hmac::Key::new(algorithm, password.as_bytes()), signed.as_bytes(), &decode(signature)?).is_ok();
    #[allow(clippy::cast_possible_truncation)] // Beyond the range of `i64`, a token never expires.
    let until = claims.exp.map(|t| t as i64);
    (signed && holds && !password.is_empty()).then_some(Holder { name: claims.iss, until })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn check(token: &str, at: i64) -> Option<String> {
        user_of(token, Timestamp::from_unix(at, 0), |user| (user == "user").then_some("pass")).map(|user| user.name)
    }

    #[test]
    fn a_token_without_expiry_matches_the_reference() {
        let token = issue("user", "pass", None);
        assert_eq!(
            token,
            "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJ1c2VyIn0.QezMUPmvhZET9xHCT52dxFfGlmLRebSpplZ1p4W9KTI"
        );
        assert_eq!(check(&token, NOW).as_deref(), Some("user"));
    }

    #[test]
    fn a_token_is_rejected_after_its_expiry_time() {
        let token = issue("user", "pass", Some(NOW + 60));
        assert_eq!(check(&token, NOW + 59).as_deref(), Some("user"));
        assert_eq!(check(&token, NOW + 60), None);
    }

    #[test]
    fn a_changed_token_and_one_without_a_signature_are_refused() {
        let token = issue("user", "pass", None);
        assert_eq!(check(&token.replace("iOiJ1c2VyIn0", "iOiJ1c2VyIn1"), NOW), None);
        assert_eq!(check(&issue("user", "other", None), NOW), None);
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
        assert_eq!(check(&format!("{none}.eyJpc3MiOiJ1c2VyIn0."), NOW), None);
        for garbage in ["", ".", "..", "a.b.c", "\u{fc}.x.y"] {
            assert_eq!(check(garbage, NOW), None);
        }
    }

    /// Anybody can sign with an empty key.
    #[test]
    fn tokens_of_unknown_users_and_users_with_an_empty_password_are_rejected() {
        let forged = issue("nobody", "", None);
        let users = |user: &str| (user == "nobody").then_some("");
        assert_eq!(user_of(&forged, Timestamp::from_unix(NOW, 0), users), None);
        assert_eq!(user_of(&forged, Timestamp::from_unix(NOW, 0), |_| None), None);
    }
}
