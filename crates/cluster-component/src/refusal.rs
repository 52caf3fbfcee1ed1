//! The errors with which an IPFS daemon answers. Kubo gives nearly all of them the status 500, so only their text says
//! what has happened. This is the one place that knows these texts.

use cluster_types::explain::BLOCKED;

/// Kubo's words for a block that it does not have.
pub const MISSING_BLOCK: &str = "ipld: could not find";

/// What Kubo puts before [`MISSING_BLOCK`] if it was not allowed to use the network.
pub const OFFLINE: &str = "block was not found locally (offline): ";

/// Kubo's words for a block that it has read, and that does not match its CID.
pub const WRONG_HASH: &str = "block in storage has different hash than requested";

/// In the lines of Kubo's `repo/verify`: a block that it could not read, or that does not match its CID.
pub const SCAN_FINDING: &str = "was corrupt";

/// In such a line: it has tried to remove the block. A Kubo that is too old ignores the option `drop`.
pub const SCAN_REMOVAL: &str = "remove";

/// Parts of Kubo's messages, and what they mean. The first that matches counts.
const MESSAGES: [(&[&str], RefusalCause); 6] = [
    (&[MISSING_BLOCK, "block was not found locally", "block not found"], RefusalCause::MissingBlock),
    (
        &["insecure hash functions not allowed", "digest too small", "digest too large", "hashes must be at"],
        RefusalCause::UnsupportedHash,
    ),
    (&[WRONG_HASH], RefusalCause::WrongHash),
    (&["no space left on device", "disk quota exceeded"], RefusalCause::Full),
    (&[BLOCKED], RefusalCause::Blocked),
    (&["context canceled", "deadline exceeded", "closed", "too many open files"], RefusalCause::Transient),
];

/// The ends of the messages of `pin/ls` and `pin/rm` for a CID without a pin.
const NOT_PINNED: [&str; 2] = ["not pinned", "not pinned or pinned indirectly"];

/// Why a daemon has refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalCause {
    /// It does not have a block.
    MissingBlock,
    /// It stores no blocks with such a hash.
    UnsupportedHash,
    /// It has read a block, and the bytes do not match the CID.
    WrongHash,
    /// Its disk has no room left.
    Full,
    /// It has no such pin.
    NotPinned,
    /// One of its denylists names the content.
    Blocked,
    /// The daemon, or a proxy before it, does not allow this peer to make the request.
    Forbidden,
    /// The daemon is no Kubo, and lacks this command.
    NotImplemented,
    /// The request was interrupted. That says nothing about its subject.
    Transient,
    /// The daemon has tried, and failed for another reason, such as a file that it cannot read.
    Failed,
    /// The answer is none of Kubo's commands: it comes from a proxy, or the request is invalid or unknown.
    Other,
}

impl RefusalCause {
    /// Classifies the message of one of Kubo's commands.
    #[must_use]
    pub fn of_message(message: &str) -> Self {
        if NOT_PINNED.iter().any(|end| message.ends_with(end)) {
            return Self::NotPinned;
        }
        let known = MESSAGES.iter().find(|(parts, _)| parts.iter().any(|part| message.contains(part)));
        known.map_or(Self::Failed, |(_, cause)| *cause)
    }

    /// Whether the daemon has said that it does not store the block. No other cause proves that.
    #[must_use]
    pub fn is_absent(self) -> bool {
        matches!(self, Self::MissingBlock | Self::UnsupportedHash)
    }
}

/// An error with which a daemon has answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct DaemonRefusal {
    /// What it means.
    pub cause: RefusalCause,
    /// The request and the daemon's message, in the format of the reference.
    text: String,
}

impl DaemonRefusal {
    /// Reads a response whose status is not a success. `request` is its path below `/api/v0/`.
    #[must_use]
    pub fn of_response(request: &str, status: u16, body: &[u8]) -> Self {
        #[derive(serde::Deserialize)]
        struct Body {
            #[serde(rename = "Message", default)]
            message: String,
        }
        let message = serde_json::from_slice::<Body>(body).ok().map(|body| body.message);
        let cause = match (status, &message) {
            (403, _) => RefusalCause::Forbidden,
            (501, _) => RefusalCause::NotImplemented,
            (500, Some(message)) => RefusalCause::of_message(message),
            _ => RefusalCause::Other,
        };
        let text = match message {
            Some(message) => format!("IPFS error ({request}). Code: {status}. Message: {message}"),
            None => {
                let body = String::from_utf8_lossy(body);
                format!("IPFS request failed (is it running?) ({request}). Code {status}: {body}")
            }
        };
        Self { cause, text }
    }

    /// Reads an error that the daemon reports after a response that began as a success.
    #[must_use]
    pub fn of_trailer(request: &str, message: &str) -> Self {
        Self { cause: RefusalCause::of_message(message), text: format!("{request}: {message}") }
    }

    /// Returns only the daemon's message from the text of a refusal, such as the error in the status of a pin. Other
    /// texts are returned as they are.
    #[must_use]
    pub fn message_in(text: &str) -> &str {
        let parts = text.strip_prefix("IPFS error (").and_then(|rest| rest.split_once(". Message: "));
        parts.map_or(text, |(_, message)| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_kubo(message: &str) -> DaemonRefusal {
        let body = serde_json::json!({"Message": message, "Code": 0, "Type": "error"});
        DaemonRefusal::of_response("block/stat?arg=x", 500, body.to_string().as_bytes())
    }

    /// The messages are those of Kubo 0.40.
    #[test]
    fn only_a_missing_block_or_an_unsupported_hash_proves_that_a_block_is_absent() {
        let messages = [
            ("block was not found locally (offline): ipld: could not find x", RefusalCause::MissingBlock, true),
            ("potentially insecure hash functions not allowed", RefusalCause::UnsupportedHash, true),
            ("digest too small: sha2-256 digest got 4 bytes, minimum 20", RefusalCause::UnsupportedHash, true),
            ("/ipfs/x is blocked and cannot be provided", RefusalCause::Blocked, false),
            ("path 'x' is not pinned", RefusalCause::NotPinned, false),
            ("not pinned or pinned indirectly", RefusalCause::NotPinned, false),
            (WRONG_HASH, RefusalCause::WrongHash, false),
            ("context canceled", RefusalCause::Transient, false),
            ("open blocks/AB/x.data: permission denied", RefusalCause::Failed, false),
        ];
        for (message, cause, is_absent) in messages {
            let refusal = of_kubo(message);
            assert_eq!((refusal.cause, refusal.cause.is_absent()), (cause, is_absent), "{message}");
            assert_eq!(DaemonRefusal::message_in(&refusal.to_string()), message);
        }
    }

    #[test]
    fn the_page_of_a_proxy_says_nothing_about_a_block_whatever_its_words() {
        let cause = |status| DaemonRefusal::of_response("block/stat?arg=x", status, b"block not found").cause;

        assert_eq!(cause(403), RefusalCause::Forbidden);
        assert_eq!([401, 404, 429, 500, 502].map(cause), [RefusalCause::Other; 5]);
    }
}
