//! IPFS paths: `/ipfs/<cid>/a/b`, `/ipld/<cid>`, `/ipns/<name>/a`.

use crate::Cid;
use std::fmt;
use std::str::FromStr;

/// A path with a namespace and a root, in its cleaned form: without empty, `.` and `..` segments.
///
/// As boxo's `path.NewPath`: a slash at the end is kept, and errors have the same texts, which the reference returns to
/// clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IpfsPath {
    text: String,
    /// The CID of the root. `None` for `/ipns/`, where the root can change.
    root: Option<Cid>,
}

impl IpfsPath {
    /// Reads a path as users write it: `/ipfs/` before the CID may be missing.
    ///
    /// # Errors
    /// When it is not a path in either form. As in the reference, the error shows the path with `/ipfs/` added.
    pub fn parse_lenient(text: &str) -> Result<Self, IpfsPathError> {
        text.parse().or_else(|_| format!("/ipfs/{text}").parse())
    }

    /// Reads a path as Kubo reads an argument: `/ipfs/` before the CID may be missing, or it is a URL such as
    /// `ipfs://<cid>/a` or `ipns:<name>`.
    ///
    /// # Errors
    /// When it is not a path in any of these forms. The error shows it as it was written.
    pub fn parse_argument(text: &str) -> Result<Self, IpfsPathError> {
        let url = text
            .split_once(':')
            .filter(|(scheme, _)| ["ipfs", "ipns"].iter().any(|known| known.eq_ignore_ascii_case(scheme)));
        match url {
            Some((scheme, rest)) => {
                format!("/{}/{}", scheme.to_ascii_lowercase(), rest.trim_start_matches('/')).parse()
            }
            None => text.parse().or_else(|error| format!("/ipfs/{text}").parse().map_err(|_| error)),
        }
    }

    /// The CID of the root. `None` for `/ipns/`, where the root can change.
    #[must_use]
    pub fn root(&self) -> Option<Cid> {
        self.root
    }

    /// The CID, if the path consists of nothing else, so that it need not be resolved.
    #[must_use]
    pub fn bare_cid(&self) -> Option<Cid> {
        self.root.filter(|_| self.segments().count() == 2)
    }

    /// The namespace, the root, and the names after it.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.text.split('/').filter(|s| !s.is_empty())
    }

    /// The path as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for IpfsPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for IpfsPath {
    type Err = IpfsPathError;

    fn from_str(text: &str) -> Result<Self, IpfsPathError> {
        let invalid = |reason: String| IpfsPathError { path: text.to_owned(), reason };
        let segments = clean(text);
        let [namespace, root, ..] = segments.as_slice() else {
            return Err(invalid("path does not have enough components".to_owned()));
        };
        if !text.starts_with('/') {
            return Err(invalid("path does not have enough components".to_owned()));
        }
        let root = match *namespace {
            "ipfs" | "ipld" => Some(root.parse::<Cid>().map_err(|e| invalid(e.to_string()))?),
            "ipns" => None,
            other => return Err(invalid(format!("unknown namespace: {other:?}"))),
        };
        let slash = if text.ends_with('/') { "/" } else { "" };
        Ok(Self { text: format!("/{}{slash}", segments.join("/")), root })
    }
}

/// Splits a path into its segments. Empty ones and `.` are left out, and `..` removes the segment before it.
fn clean(text: &str) -> Vec<&str> {
    let mut out = Vec::new();
    for segment in text.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                out.pop();
            }
            name => out.push(name),
        }
    }
    out
}

/// A text that is not an IPFS path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid path {path:?}: {reason}")]
pub struct IpfsPathError {
    path: String,
    reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafkreid7gpqhtjk7g47gdy4mnj3z6zquug5xnoefz33qndkfaqcppe55nm";

    fn path(text: &str) -> IpfsPath {
        text.parse().unwrap()
    }

    fn error(text: &str) -> String {
        text.parse::<IpfsPath>().unwrap_err().to_string()
    }

    #[test]
    fn a_bare_cid_needs_no_resolving() {
        assert_eq!(path(&format!("/ipfs/{CID}")).bare_cid(), Some(CID.parse().unwrap()));
        assert_eq!(path(&format!("/ipld/{CID}/")).bare_cid(), Some(CID.parse().unwrap()));
        assert_eq!(path(&format!("/ipfs/{CID}/a")).bare_cid(), None);
        assert_eq!(path(&format!("/ipfs/{CID}/a")).root(), Some(CID.parse().unwrap()));
    }

    #[test]
    fn arguments_can_be_urls() {
        let read = |text: String| IpfsPath::parse_argument(&text).map(|path| path.to_string());
        for text in [format!("ipfs://{CID}/a b"), format!("IPFS:{CID}/a b"), format!("{CID}/a b")] {
            assert_eq!(read(text), Ok(format!("/ipfs/{CID}/a b")));
        }
        assert_eq!(read("ipns://example.org/".into()), Ok("/ipns/example.org/".into()));
        assert!(read("ipfs://".into()).is_err() && read(format!("https://{CID}")).is_err());
    }

    #[test]
    fn names_have_no_fixed_root() {
        assert_eq!(path("/ipns/example.com").root(), None);
        assert_eq!(path("/ipns/example.com").bare_cid(), None);
    }

    #[test]
    fn paths_are_cleaned_and_keep_a_slash_at_the_end() {
        assert_eq!(path(&format!("//ipfs/./{CID}//a/../b c/")).as_str(), format!("/ipfs/{CID}/b c/"));
    }

    #[test]
    fn error_messages_match_the_reference() {
        for short in ["", "/", "/ipfs", "/ipfs/", "bad"] {
            assert_eq!(error(short), format!("invalid path {short:?}: path does not have enough components"));
        }
        assert_eq!(error("/other/x"), "invalid path \"/other/x\": unknown namespace: \"other\"");
        assert!(error("/ipfs/bad/x").starts_with("invalid path \"/ipfs/bad/x\": "), "{}", error("/ipfs/bad/x"));
    }

    #[test]
    fn lenient_reading_takes_a_cid_without_namespace() {
        assert_eq!(IpfsPath::parse_lenient(&format!("{CID}/a")).unwrap().as_str(), format!("/ipfs/{CID}/a"));
        assert!(IpfsPath::parse_lenient("bad").unwrap_err().to_string().starts_with("invalid path \"/ipfs/bad\""));
    }
}
