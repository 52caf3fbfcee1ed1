//! The reference's text output. It must be exactly the same, because scripts read it.

use super::{human, table};
use cluster_cli::terminal::harmless;
use cluster_client::DirectoryEntry;
use cluster_types::health::{PinsetState, Presence};
use cluster_types::integrity::{CheckResult, CheckedExplanation, CopyCheck};
use cluster_types::rebalance::Rebalance;
use cluster_types::{
    Added, Alert, BandwidthByProtocol, ClusterHealth, DrainProgress, DrainState, Explanation, GlobalPinInfo,
    GlobalRepoGc, Metric, PeerInfo, Pin, PinMode, PinProgress, PinType, ProtocolBandwidth, StateDigest, Timestamp,
    TrackerStatus, Version,
};
use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

/// A value with a text form.
pub(crate) trait Text {
    /// The text form: one or more complete lines. Their fields come from others, so each line must be [`harmless`].
    fn text(&self) -> String;

    /// The form for people, at a terminal with this many columns.
    fn fitted(&self, _columns: usize) -> String {
        self.text()
    }

    /// The form in a list.
    fn row(&self, columns: usize) -> String {
        self.fitted(columns)
    }
}

/// Exactly one line, whatever its fields contain.
pub(super) fn one_line(text: &str) -> String {
    harmless(text) + "\n"
}

/// Appends [`one_line`].
macro_rules! line {
    ($out:expr, $($arg:tt)*) => { $out.push_str(&one_line(&format!($($arg)*))) };
}

impl Text for PeerInfo {
    fn text(&self) -> String {
        let mut out = String::new();
        let id = self.id.map(|id| id.to_string()).unwrap_or_default();
        if !self.error.is_empty() {
            line!(out, "{id} | ERROR: {}", self.error);
            return out;
        }
        let others = self.cluster_peers.as_ref().map_or(0, Vec::len) as i64 - 1;
        line!(out, "{id} | {} | Sees {others} other peers", self.peername);
        line!(out, "  > Addresses:");
        write_addresses(&mut out, self.addresses.as_deref().unwrap_or_default());
        if !self.ipfs.error.is_empty() {
            line!(out, "  > IPFS ERROR: {}", self.ipfs.error);
            return out;
        }
        line!(out, "  > IPFS: {}", self.ipfs.id.map(|id| id.to_string()).unwrap_or_default());
        write_addresses(&mut out, self.ipfs.addresses.as_deref().unwrap_or_default());
        out
    }
}

fn write_addresses<T: ToString>(out: &mut String, addresses: &[T]) {
    let mut texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    texts.sort();
    for text in texts {
        line!(out, "    - {text}");
    }
}

impl Text for GlobalPinInfo {
    fn text(&self) -> String {
        let mut out = String::new();
        // As in the reference: an unknown CID is printed as the letter of its base.
        let cid = self.cid.map_or_else(|| "b".to_owned(), |cid| cid.to_string());
        match self.name.as_str() {
            "" => line!(out, "{cid}:"),
            name => line!(out, "{cid} | {name}:"),
        }
        let mut peers: Vec<_> = self.peer_map.iter().map(|(peer, info)| (peer.to_string(), info)).collect();
        peers.sort_by(|a, b| a.0.cmp(&b.0));
        for (peer, info) in peers {
            let name: &str = if info.peername.is_empty() { &peer } else { &info.peername };
            let status = status_word(info.status);
            let error = if info.error.is_empty() { String::new() } else { format!(": {}", info.error) };
            // Scripts search for the reference's `PINNED |`. So the size is shown only in JSON, in explanations and on
            // terminals.
            let under_way = info.progress.filter(|_| info.status != TrackerStatus::PINNED);
            let progress = under_way.map(progress).unwrap_or_default();
            line!(
                out,
                "    > {name:<20} : {status}{error}{progress} | {} | Attempts: {} | Priority: {}",
                info.timestamp,
                info.attempt_count,
                info.priority_pin
            );
        }
        out
    }

    fn fitted(&self, columns: usize) -> String {
        table::status(self, columns)
    }
}

/// The text after the status, such as ` (12 blocks, 3145728 bytes)`.
pub(super) fn progress(progress: PinProgress) -> String {
    match progress.bytes {
        0 => format!(" ({} blocks)", progress.blocks),
        bytes => format!(" ({} blocks, {bytes} bytes)", progress.blocks),
    }
}

pub(super) fn status_word(status: TrackerStatus) -> String {
    status.to_string().to_uppercase()
}

impl Text for Pin {
    fn text(&self) -> String {
        let mut out =
            format!("{} | {} | {}", self.cid, harmless(&self.options.name), type_word(self.kind).to_uppercase());
        if self.options.mode == PinMode::Direct {
            out.push_str("-DIRECT");
        }
        let (min, max) = (self.options.replication_factor_min, self.options.replication_factor_max);
        if self.is_everywhere() {
            out.push_str(" | Repl. Factor: -1 | Allocations: [everywhere]");
        } else {
            let mut peers: Vec<String> = self.allocations.iter().map(ToString::to_string).collect();
            peers.sort();
            let _cannot_fail = write!(out, " | Repl. Factor: {min}--{max} | Allocations: [{}]", peers.join(" "));
        }
        match self.max_depth {
            0 => out.push_str(" | Direct"),
            -1 => out.push_str(" | Recursive"),
            depth => {
                let _cannot_fail = write!(out, " | Recursive-{depth}");
            }
        }
        let metadata = if self.options.metadata.as_ref().is_some_and(|m| !m.is_empty()) { "yes" } else { "no" };
        let expires = date(self.options.expire_at, "∞");
        line!(out, " | Metadata: {metadata} | Exp: {expires} | Added: {}", date(self.timestamp, "unknown"));
        out
    }

    fn row(&self, columns: usize) -> String {
        table::pin(self, None, columns)
    }
}

fn type_word(kind: PinType) -> &'static str {
    kind.as_str()
}

/// A time such as `2026-11-22 08:56:44`, or `none` for the zero time.
pub(super) fn date(moment: Timestamp, none: &str) -> String {
    if moment.is_zero() {
        return none.to_owned();
    }
    let text = moment.trunc_secs().to_string();
    text.trim_end_matches('Z').replace('T', " ")
}

impl Text for Version {
    fn text(&self) -> String {
        one_line(&self.version)
    }
}

impl Text for CopyCheck {
    fn text(&self) -> String {
        let result = match self.result {
            CheckResult::Progress => "checking",
            CheckResult::Whole => "whole",
            CheckResult::Repairing => "repairing",
            CheckResult::Repaired => "repaired",
            CheckResult::Damaged => "damaged",
            CheckResult::Pending => "still being fetched",
            CheckResult::Missing => "missing",
            _ => "not checked",
        };
        let cid = self.cid.map_or("all pins".into(), |cid| cid.to_string());
        let peer = if self.peername.is_empty() { self.peer.to_string() } else { self.peername.clone() };
        let error = if self.error.is_empty() { String::new() } else { format!(" ({})", self.error) };
        harmless(&format!("{cid} at {peer}: {result}{error}")) + "\n"
    }
}

impl Text for CheckedExplanation {
    fn text(&self) -> String {
        let (mut out, Explanation { cid, name, summary, peers, .. }) = (String::new(), &self.explanation);
        match name.as_str() {
            "" => line!(out, "{cid}"),
            name => line!(out, "{cid} | {name}"),
        }
        line!(out, "{summary}");
        for peer in peers {
            let all_names = peers.iter().map(|other| other.peername.as_str());
            let name = human::peer(&peer.peer.to_string(), &peer.peername, all_names);
            let allocation = if peer.should_hold { "allocated" } else { "not allocated" };
            let progress = peer.progress.map(progress).unwrap_or_default();
            line!(
                out,
                "    > {name} ({allocation}): {}{progress} since {}",
                status_word(peer.status),
                date(peer.since, "-")
            );
            if let Some(moment) = self.checked_at.get(&peer.peer) {
                line!(out, "        Last checked at {}", date(*moment, "-"));
            }
            if let Some(announcement) = self.announced.get(&peer.peer) {
                let queued = if announcement.is_queued { "; queued to be announced" } else { "" };
                match announcement.at {
                    Some(moment) => line!(out, "        Announced in the DHT at {}{queued}", date(moment, "-")),
                    None => line!(out, "        Not announced in the DHT yet{queued}"),
                }
            }
            if !peer.error.is_empty() {
                line!(out, "        {} (attempts: {})", peer.error, peer.attempts);
            }
            if let Some(moment) = peer.retry_at {
                line!(out, "        Next retry at {}", date(moment, "-"));
            }
            if !peer.advice.is_empty() {
                line!(out, "        {}", peer.advice);
            }
        }
        out
    }
}

impl Text for ClusterHealth {
    fn text(&self) -> String {
        let mut out = format!("{}\n", self.status);
        for problem in &self.problems {
            line!(out, "  ! {problem}");
        }
        let below = &self.below_minimum;
        let size = if below.bytes > 0 { format!(" (at least {})", human::bytes(below.bytes)) } else { String::new() };
        line!(out, "Pins: {}, {} with fewer copies than their minimum{size}", self.pins, below.pins);
        if let (Some(oldest), Some(example)) = (below.oldest, below.example) {
            line!(out, "  > Oldest: {example}, pinned at {}", date(oldest, "-"));
        }
        for error in &self.errors {
            line!(out, "  > {} (such as {}): {}", human::count(error.pins, "error"), error.example, error.reason);
        }
        if self.copying.copies > 0 {
            let time = self.copying.seconds_left.map_or_else(|| "not known yet".to_owned(), human::span);
            let fetched = human::bytes(self.copying.bytes_fetched);
            line!(out, "Copies being made: {}, {fetched} fetched, time left: {time}", self.copying.copies);
        }
        line!(out, "Peers:");
        for peer in &self.peers {
            let id = peer.peer.map(|id| id.to_string()).unwrap_or_default();
            let state = match peer.state {
                Presence::Present => "present".to_owned(),
                Presence::Draining => "draining".to_owned(),
                Presence::Missing => {
                    let seen = peer.last_seen.map(|seen| format!(" since {}", date(seen, "-")));
                    format!("missing{}", seen.unwrap_or_default())
                }
            };
            let free = peer.free_bytes.map(|free| format!(" | {} free", human::bytes(free))).unwrap_or_default();
            let pinset = match peer.pinset {
                PinsetState::Behind => " | pinset: receiving changes",
                PinsetState::Differs => " | pinset: differs",
                PinsetState::Same | PinsetState::Unknown => "",
            };
            line!(out, "  > {id} | {} | {state}{free}{pinset}", peer.peername);
        }
        self.drains.iter().for_each(|drain| out.push_str(&drain.text()));
        out
    }
}

impl Text for Rebalance {
    fn text(&self) -> String {
        let mut out = String::new();
        if self.peers.is_empty() && self.started_at.is_none() {
            return "No rebalance was started at this peer, or at another one that answers.\n".into();
        }
        line!(out, "Copies to move: {}, {}", self.pins, human::bytes(self.bytes));
        if self.started_at.is_some() {
            let state = if self.running { "Moved so far" } else { "Moved" };
            line!(out, "{state}: {}, {}", self.pins_done, human::bytes(self.bytes_done));
        }
        if self.pins_late > 0 {
            line!(out, "Not complete yet: {}", self.pins_late);
        }
        let has_failed = self.started_at.is_some() && !self.running && !self.has_succeeded();
        // The free space is that of the plan.
        for peer in self.peers.iter().filter(|_| !has_failed) {
            let (before, after) = (human::bytes(peer.free_before), human::bytes(peer.free_after));
            let id = peer.peer.map(|id| id.to_string()).unwrap_or_default();
            line!(out, "  > {id} | {} | Free: {before} before, {after} after", peer.peername);
        }
        if self.pins_done > 0 {
            line!(out, "Run `ipfs-cluster-ctl ipfs gc` to free the space of the old copies.");
        }
        out
    }
}

impl Text for DrainProgress {
    fn text(&self) -> String {
        let mut out = String::new();
        let id = self.peer.map(|id| id.to_string()).unwrap_or_default();
        let (since, then) = (date(self.started_at, "-"), if self.removes { ", will leave when drained" } else { "" });
        match self.state {
            _ if !self.answers => line!(out, "{id} | {} | Does not answer", self.peername),
            DrainState::None => line!(out, "{id} | {} | Not draining", self.peername),
            DrainState::Draining => line!(out, "{id} | {} | Draining since {since}{then}", self.peername),
            DrainState::Drained => match human::left_behind(self) {
                Some(left) => line!(out, "{id} | {} | Drained, but {left}", self.peername),
                None => line!(out, "{id} | {} | Drained: it can be switched off or removed", self.peername),
            },
        }
        if self.state == DrainState::Draining {
            let speed = human::bytes(self.bytes_per_second);
            let time = self.seconds_left.map_or_else(|| "not known yet".to_owned(), human::span);
            line!(out, "  > Left: {}", human::pins(self.pins_left, self.bytes_left));
            line!(out, "  > Done: {}, {speed}/s", human::pins(self.pins_done, self.bytes_done));
            line!(out, "  > Time left: {time}");
            for waiting in &self.waiting {
                line!(out, "  > Waiting: {}", human::waiting(waiting));
            }
        }
        out
    }
}

impl Text for StateDigest {
    fn text(&self) -> String {
        let behind = match self.behind_seconds {
            0 => String::new(),
            seconds => format!(", incomplete: catching up with other peers for {seconds} s"),
        };
        format!("{} {} pins{behind}\n", self.digest, self.pins)
    }
}

impl Text for Added {
    fn text(&self) -> String {
        one_line(&format!("added {} {}", self.cid.map(|cid| cid.to_string()).unwrap_or_default(), self.name))
    }
}

impl Text for DirectoryEntry {
    fn text(&self) -> String {
        one_line(&format!("{} | {} | {} | {}", self.cid, self.kind, self.size, self.name))
    }

    fn fitted(&self, _columns: usize) -> String {
        let slash = if self.kind == "directory" { "/" } else { "" };
        one_line(&format!("{}  {:>7}  {}{slash}", self.cid, human::bytes(self.size), self.name))
    }
}

impl Text for Vec<Added> {
    fn text(&self) -> String {
        self.iter().map(Text::text).collect()
    }
}

impl Text for Vec<String> {
    fn text(&self) -> String {
        self.iter().map(|text| one_line(text)).collect()
    }
}

impl Text for Vec<Metric> {
    fn text(&self) -> String {
        let now = now();
        let one = |metric: &Metric| {
            let value = match u64::try_from(metric.weight) {
                Ok(weight) if metric.name == "freespace" && weight > 0 => human::bytes(weight),
                _ => metric.value.clone(),
            };
            let expires = human::relative(metric.expire, now);
            one_line(&format!("{} | {}: {value} | Expires in: {expires}", metric.peer, metric.name))
        };
        self.iter().map(one).collect()
    }
}

impl Text for Vec<Alert> {
    fn text(&self) -> String {
        let now = now();
        let one = |alert: &Alert| {
            let (expired, triggered) =
                (human::relative(alert.metric.expire, now), human::relative(alert.triggered_at, now));
            let (peer, name) = (&alert.metric.peer, harmless(&alert.metric.name));
            format!("{peer}: {name}. Expired at: {expired}. Triggered at: {triggered}\n")
        };
        self.iter().map(one).collect()
    }
}

impl Text for BandwidthByProtocol {
    fn text(&self) -> String {
        let bytes = |count: i64| human::bytes(u64::try_from(count).unwrap_or(0));
        let one = |(protocol, traffic): (&String, &ProtocolBandwidth)| {
            let protocol = harmless(protocol);
            format!(
                "{protocol:>25}: In: {:>7}. Out: {:>7}. RateIn: {:.2}B/s. RateOut: {:.2}B/s\n",
                bytes(traffic.total_in),
                bytes(traffic.total_out),
                traffic.rate_in,
                traffic.rate_out
            )
        };
        self.iter().map(one).collect()
    }
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_unix(i64::try_from(since.as_secs()).unwrap_or(i64::MAX), since.subsec_nanos())
}

impl Text for GlobalRepoGc {
    /// A line for each peer, and one for each error.
    fn fitted(&self, _columns: usize) -> String {
        let mut out = String::new();
        for (peer, gc) in &self.peer_map {
            let name =
                human::peer(&peer.to_string(), &gc.peername, self.peer_map.values().map(|gc| gc.peername.as_str()));
            let removed = gc.keys.iter().filter(|key| key.key.is_some() && key.error.is_empty()).count();
            line!(out, "{name}: {} removed", human::count(removed as u64, "block"));
            for error in gc.keys.iter().map(|key| &key.error).chain([&gc.error]).filter(|error| !error.is_empty()) {
                line!(out, "  > ERROR: {error}");
            }
        }
        out
    }

    fn text(&self) -> String {
        let mut peers: Vec<_> = self.peer_map.iter().map(|(peer, gc)| (peer.to_string(), gc)).collect();
        peers.sort_by(|a, b| a.0.cmp(&b.0));
        let mut out = String::new();
        for (peer, gc) in peers {
            let name = if gc.peername.is_empty() { &peer } else { &gc.peername };
            let error = if gc.error.is_empty() { String::new() } else { format!(" | ERROR: {}", gc.error) };
            line!(out, "{name:<15}{error}");
            line!(out, "  > CIDs:");
            for key in &gc.keys {
                match (&key.key, key.error.as_str()) {
                    (Some(cid), "") => line!(out, "    - {cid}"),
                    (_, error) => line!(out, "    - ERROR: {error}"),
                }
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{PeerId, PinInfoShort, PinOptions};

    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    fn peer() -> PeerId {
        "12D3KooWB2pyAPqKinENSFY7hmXwP69xfqNhzpvxvkqtFHzHrVji".parse().expect("peer")
    }

    #[test]
    fn a_pin_reads_as_the_reference_prints_it() {
        let options = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
        let mut pin = Pin::new(CID.parse().expect("cid"), options);
        pin.timestamp = Timestamp::from_unix(1_795_337_809, 5);

        let everywhere = pin.text();
        pin.options.replication_factor_min = 1;
        pin.options.replication_factor_max = 2;
        pin.options.name = "foo".into();
        pin.allocations = vec![peer()];

        assert_eq!(
            everywhere,
            format!(
                "{CID} |  | PIN | Repl. Factor: -1 | Allocations: [everywhere] | Recursive | Metadata: no | Exp: ∞ | \
                 Added: 2026-11-22 08:56:49\n"
            )
        );
        assert!(pin.text().contains(&format!("| foo | PIN | Repl. Factor: 1--2 | Allocations: [{}] |", peer())));
    }

    #[test]
    fn traffic_reads_as_the_reference_prints_it() {
        let traffic = |total_in, total_out| ProtocolBandwidth { total_in, total_out, rate_in: 0.0, rate_out: 1.239 };
        let passed: BandwidthByProtocol =
            [(String::new(), traffic(364, 364)), ("/ipfs/bitswap/1.2.0".to_owned(), traffic(8_100, 16_000))].into();
        assert_eq!(
            passed.text(),
            "                         : In:   364 B. Out:   364 B. RateIn: 0.00B/s. RateOut: 1.24B/s\n      \
             /ipfs/bitswap/1.2.0: In:  8.1 kB. Out:   16 kB. RateIn: 0.00B/s. RateOut: 1.24B/s\n"
        );
    }

    #[test]
    fn a_status_reads_as_the_reference_prints_it() {
        let short = PinInfoShort {
            peername: "peer0".into(),
            status: TrackerStatus::PIN_ERROR,
            timestamp: Timestamp::from_unix(1_795_337_668, 500_000_000),
            error: "context canceled".into(),
            attempt_count: 1,
            priority_pin: true,
            progress: None,
            retry_at: None,
            ..PinInfoShort::default()
        };
        let info = GlobalPinInfo {
            cid: Some(CID.parse().expect("cid")),
            peer_map: [(peer(), short)].into(),
            ..GlobalPinInfo::default()
        };
        assert_eq!(
            info.text(),
            format!(
                "{CID}:\n    > peer0                : PIN_ERROR: context canceled | 2026-11-22T08:54:28.5Z | \
                 Attempts: 1 | Priority: true\n"
            )
        );
    }

    #[test]
    fn pinned_size_is_shown_by_explain_and_does_not_change_the_reference_output() {
        let size = Some(PinProgress { blocks: 3, bytes: 600_000 });
        let short = PinInfoShort { status: TrackerStatus::PINNED, progress: size, ..PinInfoShort::default() };
        let info = GlobalPinInfo { peer_map: [(peer(), short)].into(), ..GlobalPinInfo::default() };
        let explained = cluster_types::explain::explain(CID.parse().expect("cid"), None, &info);

        assert!(info.text().contains(" : PINNED | "), "{}", info.text());
        let explained = CheckedExplanation {
            explanation: explained,
            checked_at: Default::default(),
            announced: Default::default(),
        };
        assert!(explained.text().contains(": PINNED (3 blocks, 600000 bytes) since"), "{}", explained.text());
    }
}
