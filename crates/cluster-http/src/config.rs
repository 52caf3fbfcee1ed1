//! The settings of an HTTP server, which the sections of all APIs have under the same keys.

use crate::server::{Limits, STALL};
use cluster_types::GoDuration;
use serde::{Deserialize, Serialize};

/// The minimum value of `max_header_bytes`.
pub const HEADER_BYTES_MIN: i64 = 4096;

/// The limits of a server's connections. `IDLE_SECS` is the default of `idle_timeout`, in which the reference's APIs
/// differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default = "ServerConfig::default")] // The short form does not support const parameters.
pub struct ServerConfig<const IDLE_SECS: i64> {
    /// The timeout from the end of a request's headers to the end of its body; 0: none. Default `0s`.
    pub read_timeout: GoDuration,
    /// The timeout from the first byte of a request to the end of its headers. Default `5s`.
    pub read_header_timeout: GoDuration,
    /// The timeout from the end of a request's headers to the end of the response; 0: none. Default `0s`.
    pub write_timeout: GoDuration,
    /// How long a client can stall while sending a request body or reading a response; 0: no limit, as in the
    /// reference. Default `5m`.
    #[serde(skip_serializing_if = "is_default_stall")]
    pub stall_timeout: GoDuration,
    /// How long a connection can be idle between two requests.
    pub idle_timeout: GoDuration,
    /// The maximum size of a request's headers, in bytes: 4096 or more. Default 4096.
    pub max_header_bytes: i64,
}

impl<const IDLE_SECS: i64> Default for ServerConfig<IDLE_SECS> {
    fn default() -> Self {
        Self {
            read_timeout: GoDuration(0),
            read_header_timeout: GoDuration::from_secs(5),
            write_timeout: GoDuration(0),
            stall_timeout: default_stall(),
            idle_timeout: GoDuration::from_secs(IDLE_SECS),
            max_header_bytes: HEADER_BYTES_MIN,
        }
    }
}

impl<const IDLE_SECS: i64> ServerConfig<IDLE_SECS> {
    /// The first key with a negative value, among these timeouts and `others`, and what an error says about it.
    pub fn invalid_duration(&self, others: &[(&'static str, GoDuration)]) -> Option<(&'static str, &'static str)> {
        let own = [
            ("read_timeout", self.read_timeout),
            ("read_header_timeout", self.read_header_timeout),
            ("write_timeout", self.write_timeout),
            ("idle_timeout", self.idle_timeout),
            ("stall_timeout", self.stall_timeout),
        ];
        let (key, _) = *own.iter().chain(others).find(|(_, value)| value.0 < 0)?;
        // The texts are those of the reference, which leaves out one "is".
        Some((key, if key == "idle_timeout" { "invalid" } else { "is invalid" }))
    }

    /// Whether `max_header_bytes` is at least [`HEADER_BYTES_MIN`], or 0 for the default.
    pub fn has_valid_header_size(&self) -> bool {
        self.max_header_bytes == 0 || self.max_header_bytes >= HEADER_BYTES_MIN
    }

    /// The limits of a connection with these settings.
    pub fn limits(&self) -> Limits {
        Limits {
            read: self.read_timeout.get(),
            read_header: self.read_header_timeout.get(),
            write: self.write_timeout.get(),
            stall: self.stall_timeout.get(),
            idle: self.idle_timeout.get(),
            ..Limits::with_header_bytes(self.max_header_bytes)
        }
    }
}

fn default_stall() -> GoDuration {
    GoDuration::from_secs(STALL.as_secs().cast_signed())
}

fn is_default_stall(span: &GoDuration) -> bool {
    *span == default_stall()
}
