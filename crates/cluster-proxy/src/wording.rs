//! The errors for which Kubo and the reference have different texts. Programs compare these texts, some of them as a
//! whole.

use super::indirect::MISSING;
use cluster_component::errors::NOT_PINNED;
use cluster_types::{AddParams, Cid};
use dag::hash::HashFunction;

/// Kubo's error for an update of a CID that has no recursive pin.
pub(super) const NOT_RECURSIVE: &str = "'from' cid was not recursively pinned already";

/// Whose texts a client expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wording {
    /// Those of the reference. Where programs for Kubo look for certain words, these come first.
    Reference,
    Kubo,
}

impl Wording {
    /// An argument of `pin add` or `pin rm` is not a path.
    pub(super) fn invalid_path(self, error: String) -> String {
        if self == Self::Kubo { error } else { format!("Error parsing IPFS Path: {error}") }
    }

    /// `pin add` has failed for this path.
    pub(super) fn of_pin(self, error: &str, path: &str) -> String {
        if !error.contains("already pinned in recursive mode") {
            return self.of_daemon(error);
        }
        self.both(&format!("pin: {} already pinned recursively", path.trim_start_matches("/ipfs/")), error)
    }

    /// `pin rm` has failed.
    pub(super) fn of_unpin(self, error: &str) -> String {
        if error == NOT_PINNED { self.both("not pinned or pinned indirectly", error) } else { self.of_daemon(error) }
    }

    /// `pin update` has failed.
    pub(super) fn of_update(self, error: &str) -> String {
        match (self, error) {
            (Self::Kubo, NOT_PINNED) => NOT_RECURSIVE.into(),
            _ => self.of_daemon(error),
        }
    }

    /// An offline `pin add` has not found all blocks.
    pub(super) fn of_offline_pin(self, cid: Cid, error: &str) -> String {
        match self {
            Self::Reference => format!("cannot pin {cid} offline: {error}"),
            Self::Kubo if error.starts_with(MISSING) => format!("pin: block was not found locally (offline): {error}"),
            Self::Kubo => format!("pin: {error}"),
        }
    }

    /// Refuses the hash function of an add with Kubo's text. The adder refuses it with that of the reference.
    pub(super) fn check_hash(self, params: &AddParams) -> Result<(), String> {
        match HashFunction::by_name(&params.hash) {
            _ if self == Self::Reference => Ok(()),
            None => Err(format!("unrecognized hash function: {:?}", params.hash.to_lowercase())),
            Some(hash) if hash != HashFunction::Sha2_256 && params.cid_version == 0 => {
                Err("CIDv0 only supports sha2-256".into())
            }
            Some(_) => Ok(()),
        }
    }

    /// An error that can come from the daemon. The reference puts the request and the status before it.
    pub(super) fn of_daemon(self, error: &str) -> String {
        let own = error.strip_prefix("IPFS error (").and_then(|rest| rest.split_once(". Message: "));
        own.filter(|_| self == Self::Kubo).map_or(error, |(_, message)| message).to_owned()
    }

    fn both(self, kubos: &str, references: &str) -> String {
        if self == Self::Kubo { kubos.to_owned() } else { format!("{kubos}: {references}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_only_kubos_text_or_contain_that_of_the_reference() {
        let resolve = "IPFS error (resolve?arg=x). Code: 500. Message: no link";
        let texts = |wording: Wording| {
            let direct = wording.of_pin("already pinned in recursive mode", "/ipfs/Qm");
            [direct, wording.of_pin(resolve, "x"), wording.of_unpin(NOT_PINNED), wording.of_update(NOT_PINNED)]
        };

        let kubos = ["pin: Qm already pinned recursively", "no link", "not pinned or pinned indirectly"];
        assert_eq!(texts(Wording::Kubo)[..3], kubos);
        assert!(texts(Wording::Kubo)[3].starts_with("'from' cid"));
        let direct = format!("{}: already pinned in recursive mode", kubos[0]);
        assert_eq!(texts(Wording::Reference), [&direct, resolve, &format!("{}: {NOT_PINNED}", kubos[2]), NOT_PINNED]);
    }
}
