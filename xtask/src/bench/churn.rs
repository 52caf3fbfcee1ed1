//! The disk and the latency of a peer whose pins are replaced by others all the time.

use super::{Peer, TRACK_MAX, Tools};
use anyhow::{Context, Result, bail, ensure};
use std::time::{Duration, Instant};

/// Changes per second during a measurement.
const RATE: u64 = 1_000;

/// The state of the log is read after each window of this many changes, and the size of the disk this often.
const WINDOW_CHANGES: u64 = 2 * RATE;
const DISK_EVERY: Duration = Duration::from_millis(250);

/// This many trims are measured, each with the time before it. With raft, the windows of about ten snapshots.
const TRIMS: u64 = 2;
const RAFT_WINDOWS: usize = 50;

/// The pins of a list, for the changes before a measurement.
const LIST_PINS: u64 = 5_000;

/// A peer with imported pins, of which the oldest are replaced.
pub(super) struct Churn<'a> {
    peer: &'a Peer,
    tools: &'a Tools,
    pins: u64,
    replaced: u64,
    /// The bytes on disk after a fresh import, and during the measurement.
    fresh: u64,
    sizes: Vec<u64>,
}

impl<'a> Churn<'a> {
    pub(super) fn new(peer: &'a Peer, tools: &'a Tools, pins: u64, fresh: u64) -> Self {
        Self { peer, tools, pins, replaced: 0, fresh, sizes: Vec::new() }
    }

    /// Makes this many changes with lists, as fast as the daemon follows. The new pins differ in their times and have
    /// longer names, so `import` then returns the disk of a fresh import of these.
    pub(super) fn age(&mut self, changes: u64, import: impl FnOnce() -> Result<u64>) -> Result<()> {
        while 2 * self.replaced < changes {
            self.replace(self.pins.min(LIST_PINS), 0)?;
            self.peer.wait_until_tracked()?;
            if self.replaced.is_multiple_of(50 * LIST_PINS) {
                eprintln!("  {} changes: {}", 2 * self.replaced, self.times(self.peer.disk_bytes()?));
            }
        }
        if changes > 0 {
            self.fresh = import()?;
        }
        Ok(())
    }

    pub(super) fn measure_trims(mut self, note: &mut impl FnMut(&str, String)) -> Result<()> {
        // The log first grows to its usual size.
        self.until_trimmed(&mut Default::default())?;
        self.note_disk("until the next trim has ended", note);
        let mut times = Default::default();
        (0..TRIMS).try_for_each(|_| self.until_trimmed(&mut times))?;
        self.note_disk(&format!("through {TRIMS} more"), note);
        for (when, mut times) in ["between", "during"].into_iter().zip(times) {
            let [p50, p99, worst] = quantiles(&mut times, [500, 990, 1_000]).map(|micros| micros as f64 / 1_000.0);
            note(&format!("changes {when} trims"), format!("p50 {p50:.1} ms, p99 {p99:.1} ms, worst {worst:.0} ms"));
        }
        Ok(())
    }

    pub(super) fn measure_snapshots(mut self, note: &mut impl FnMut(&str, String)) -> Result<()> {
        for when in ["with raft, while the lists leave its log", "with raft, after that"] {
            (0..RAFT_WINDOWS).try_for_each(|_| self.window().map(drop))?;
            self.note_disk(when, note);
        }
        Ok(())
    }

    /// Adds the latencies before the next trim, and those during it.
    fn until_trimmed(&mut self, [usual, during]: &mut [Vec<u64>; 2]) -> Result<()> {
        let ((first, _), begun) = (self.trims()?, Instant::now());
        while begun.elapsed() < TRACK_MAX {
            let times = self.window()?;
            match self.trims()? {
                (ended, true) if ended == first => usual.extend(times),
                (ended, false) if ended == first => during.extend(times),
                _ => {
                    during.extend(times);
                    during.extend(self.window()?); // The space is freed after the end.
                    return Ok(());
                }
            }
        }
        bail!("the history was not trimmed in {} s", TRACK_MAX.as_secs())
    }

    /// Returns how many trims have ended, and whether none is under way.
    fn trims(&self) -> Result<(u64, bool)> {
        let history = self.peer.json("/state")?["history"].take();
        let generation = history["generation"].as_u64().context("the state has no generation")?;
        Ok((generation, history["stage"] == "idle"))
    }

    /// Returns the latency of each change of the next window, in microseconds.
    fn window(&mut self) -> Result<Vec<u64>> {
        let (peer, mut sizes) = (self.peer, Vec::new());
        let times = std::thread::scope(|scope| {
            let changing = scope.spawn(|| self.replace(WINDOW_CHANGES / 2, RATE));
            let begun = Instant::now();
            while begun.elapsed() + DISK_EVERY < Duration::from_secs(WINDOW_CHANGES / RATE) {
                sizes.push(peer.disk_bytes()?);
                std::thread::sleep(DISK_EVERY);
            }
            changing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        self.sizes.extend(sizes);
        let times = times.split_whitespace().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        ensure!(times.len() as u64 == WINDOW_CHANGES, "load has reported {} changes", times.len());
        Ok(times)
    }

    fn replace(&mut self, count: u64, rate: u64) -> Result<String> {
        let args = [count, rate, self.replaced, self.pins].map(|number| number.to_string());
        self.replaced += count;
        self.tools.load(&[&self.peer.api, "churn", &args[0], &args[1], &args[2], &args[3]])
    }

    fn note_disk(&mut self, when: &str, note: &mut impl FnMut(&str, String)) {
        let sizes = quantiles(&mut std::mem::take(&mut self.sizes), [0, 500, 1_000]);
        let [least, median, most] = sizes.map(|bytes| self.times(bytes));
        let work = format!("disk at {RATE} changes per second, {when} (change {})", 2 * self.replaced);
        note(&work, format!("least {least}, median {median}, most {most}"));
    }

    fn times(&self, bytes: u64) -> String {
        format!("{:.2} times", bytes as f64 / self.fresh as f64)
    }
}

/// The values at these thousandths of the sorted list; 0 if it is empty.
fn quantiles(values: &mut [u64], thousandths: [usize; 3]) -> [u64; 3] {
    values.sort_unstable();
    thousandths.map(|at| values.get(values.len().saturating_sub(1) * at / 1_000).copied().unwrap_or(0))
}
