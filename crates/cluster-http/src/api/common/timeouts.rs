//! The limits of connections, which the sections of all APIs set with the same keys.

use crate::server::Limits;
use cluster_types::GoDuration;

/// The minimum value of `max_header_bytes`.
pub(in crate::api) const HEADER_BYTES_MIN: i64 = 4096;

/// The values of [`KEYS`](Self::KEYS).
pub(in crate::api) struct Timeouts(pub(in crate::api) [GoDuration; 5]);

impl Timeouts {
    const KEYS: [&str; 5] = ["read_timeout", "read_header_timeout", "write_timeout", "idle_timeout", "stall_timeout"];

    /// The first key with a negative value, among these timeouts and `others`, and what an error says about it.
    pub(in crate::api) fn invalid(
        &self,
        others: &[(&'static str, GoDuration)],
    ) -> Option<(&'static str, &'static str)> {
        let (key, _) =
            Self::KEYS.into_iter().zip(self.0).chain(others.iter().copied()).find(|(_, value)| value.0 < 0)?;
        // The texts are those of the reference, which leaves out one "is".
        Some((key, if key == "idle_timeout" { "invalid" } else { "is invalid" }))
    }

    pub(in crate::api) fn limits(&self, max_header_bytes: i64) -> Limits {
        let [read, read_header, write, idle, stall] = self.0.map(GoDuration::get);
        Limits { read_header, idle, read, write, stall, ..Limits::with_header_bytes(max_header_bytes) }
    }
}
