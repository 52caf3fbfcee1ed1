//! The errors of a request, by where they come from.

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No peer could be reached, the connection broke, or the timeout passed. The text has the form that the reference
    /// uses: `Get "<url>": <reason>`.
    #[error("{0}")]
    Transport(String),
    /// The peer answered with an error, or reported one after the last item of a list (then the code is 500).
    #[error("{message}")]
    Api {
        /// The HTTP status.
        code: u16,
        /// The message of the peer.
        message: String,
    },
    /// The response is not in the form of the API.
    #[error("invalid response: {0}")]
    Answer(String),
    /// The request is invalid, or the content to send cannot be read.
    #[error("{0}")]
    Local(String),
    /// The request was not sent, because the peer runs an earlier version, or Go IPFS Cluster.
    #[error("{0}")]
    Unsupported(String),
}

impl ClientError {
    /// The code that the command line shows: the HTTP status if the API answered with an error, otherwise 0.
    #[must_use]
    pub fn code(&self) -> u16 {
        match self {
            Self::Api { code, .. } => *code,
            _ => 0,
        }
    }

    /// Whether the peer has answered that a pin does not exist. The status alone does not show that, because an unknown
    /// route has the same one.
    #[must_use]
    pub fn is_not_pinned(&self) -> bool {
        matches!(self, Self::Api { code: 404, message } if message.contains("not part of the pinset"))
    }
}
