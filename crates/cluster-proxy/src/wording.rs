//! The errors for which Kubo and the reference have different texts. Programs compare these texts, some of them as a
//! whole.

use super::indirect::WalkError;
use cluster_component::refusal::{DaemonRefusal, OFFLINE};
use cluster_component::rpc::{RpcCause, RpcError};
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
    pub(super) fn of_pin(self, error: &RpcError, path: &str) -> String {
        if error.cause != Some(RpcCause::PinnedRecursively) {
            return self.of_daemon(&error.message);
        }
        self.both(&format!("pin: {} already pinned recursively", path.trim_start_matches("/ipfs/")), &error.message)
    }

    /// `pin rm` has failed.
    pub(super) fn of_unpin(self, error: &RpcError) -> String {
        if error.is_not_pinned() {
            return self.both("not pinned or pinned indirectly", &error.message);
        }
        self.of_daemon(&error.message)
    }

    /// `pin update` has failed.
    pub(super) fn of_update(self, error: &RpcError) -> String {
        if self == Self::Kubo && error.is_not_pinned() { NOT_RECURSIVE.into() } else { self.of_daemon(&error.message) }
    }

    /// An offline `pin add` has not found all blocks.
    pub(super) fn of_offline_pin(self, cid: Cid, error: &WalkError) -> String {
        match (self, error) {
            (Self::Reference, _) => format!("cannot pin {cid} offline: {error}"),
            (Self::Kubo, WalkError::MissingBlock(text)) => {
                format!("pin: {OFFLINE}{}", text.trim_start_matches(OFFLINE))
            }
            (Self::Kubo, WalkError::Failed(text)) => format!("pin: {text}"),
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
        if self == Self::Kubo { DaemonRefusal::message_in(error) } else { error }.to_owned()
    }

    fn both(self, kubos: &str, references: &str) -> String {
        if self == Self::Kubo { kubos.to_owned() } else { format!("{kubos}: {references}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_component::errors::{ClusterError, NOT_PINNED};
    use cluster_component::rpc::RpcErrorKind;

    #[test]
    fn errors_have_only_kubos_text_or_contain_that_of_the_reference() {
        let resolve = "IPFS error (resolve?arg=x). Code: 500. Message: no link";
        let unresolved = RpcError::new(RpcErrorKind::Failed, resolve);
        let recursive = ClusterError::PinnedRecursively("already pinned in recursive mode".into()).into();
        let not_pinned = ClusterError::NotPinned.into();
        let texts = |wording: Wording| {
            let direct = wording.of_pin(&recursive, "/ipfs/Qm");
            [direct, wording.of_pin(&unresolved, "x"), wording.of_unpin(&not_pinned), wording.of_update(&not_pinned)]
        };

        let kubos = ["pin: Qm already pinned recursively", "no link", "not pinned or pinned indirectly"];
        assert_eq!(texts(Wording::Kubo)[..3], kubos);
        assert!(texts(Wording::Kubo)[3].starts_with("'from' cid"));
        let direct = format!("{}: already pinned in recursive mode", kubos[0]);
        assert_eq!(texts(Wording::Reference), [&direct, resolve, &format!("{}: {NOT_PINNED}", kubos[2]), NOT_PINNED]);
    }
}
