//! The limits of connections, which the sections of all APIs set with the same keys.

use crate::server::{Limits, STALL};
use cluster_types::GoDuration;

/// The minimum value of `max_header_bytes`.
pub const HEADER_BYTES_MIN: i64 = 4096;

/// The default of `stall_timeout`.
pub fn default_stall() -> GoDuration {
    GoDuration::from_secs(STALL.as_secs().cast_signed())
}

/// Whether a `stall_timeout` can be left out of a configuration.
pub fn is_default_stall(span: &GoDuration) -> bool {
    *span == default_stall()
}

/// The values of `read_timeout`, `read_header_timeout`, `write_timeout`, `idle_timeout` and `stall_timeout`.
#[derive(Debug)]
pub struct Timeouts(pub [GoDuration; 5]);

impl Timeouts {
    const KEYS: [&str; 5] = ["read_timeout", "read_header_timeout", "write_timeout", "idle_timeout", "stall_timeout"];

    /// The first key with a negative value, among these timeouts and `others`, and what an error says about it.
    pub fn invalid(&self, others: &[(&'static str, GoDuration)]) -> Option<(&'static str, &'static str)> {
        let (key, _) =
            Self::KEYS.into_iter().zip(self.0).chain(others.iter().copied()).find(|(_, value)| value.0 < 0)?;
        // The texts are those of the reference, which leaves out one "is".
        Some((key, if key == "idle_timeout" { "invalid" } else { "is invalid" }))
    }

    /// The limits of a connection with these timeouts.
    pub fn limits(&self, max_header_bytes: i64) -> Limits {
        let [read, read_header, write, idle, stall] = self.0.map(GoDuration::get);
        Limits { read_header, idle, read, write, stall, ..Limits::with_header_bytes(max_header_bytes) }
    }
}
