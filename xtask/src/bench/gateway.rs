//! A gateway that has the content, next to Kubo's gateway and to nginx with the same files: many requests for a small
//! file, sent by `wrk`, and downloads of a large one.

use super::content::{Content, DOWNLOAD_MAX, download, request};
use super::network::Machine;
use super::servers::{Embedded, Kubo, Node, nginx};
use super::{Contestant, Figure};
use anyhow::{Context, Result, ensure};
use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const ENTRIES: usize = 1_000;
const SMALL_KB: u64 = 10;
const CONNECTIONS: &str = "32";
const LARGE_MIB: u64 = 256;

/// How often the large file is downloaded. The median counts.
const DOWNLOADS: usize = 5;

pub(super) fn measure(contestant: &Contestant, kubo: Option<&Path>) -> Result<Vec<Figure>> {
    eprintln!("measuring gateways");
    let (folder, names) = (tempfile::tempdir()?, (0..ENTRIES).map(|file| format!("/{file}.bin")));
    let site = Site {
        small: Content::files(folder.path().join("small"), names, SMALL_KB * 1_000)?,
        large: Content::file(folder.path().join("large"), LARGE_MIB)?,
    };
    let ours = site.rates_of(&Embedded::start(contestant, &Machine::Local)?)?;
    let plain = site.rates(&nginx(&Machine::Local, "127.0.0.1", folder.path())?.address, "/small", "/large")?;
    let mut others = vec![("nginx", plain)];
    if let Some(kubo) = kubo {
        others.push(("Kubo", site.rates_of(&Kubo::start(kubo, &Machine::Local)?)?));
    }
    let figure = |at: usize, unit: &str, work: String| {
        let ratio = |name, rate: f64| format!("{:.2} times {name}'s {rate:.0}{unit}", ours[at] / rate);
        let ratios: Vec<String> = others.iter().map(|(name, rates)| ratio(name, rates[at])).collect();
        Figure::noted(&format!("gateway: {work}"), format!("{:.0}{unit}: {}", ours[at], ratios.join(", ")))
    };
    Ok(vec![
        figure(0, "/s", format!("{SMALL_KB} kB below a folder of {ENTRIES} entries, {CONNECTIONS} connections")),
        figure(1, " MiB/s", format!("a file of {LARGE_MIB} MiB")),
    ])
}

/// What every server gets.
struct Site {
    small: Content,
    large: Content,
}

impl Site {
    fn rates_of<N: Node>(&self, node: &N) -> Result<[f64; 2]> {
        let path = |content| node.add(content).map(|cids| format!("/ipfs/{}", cids[""]));
        self.rates(N::GATEWAY, &path(&self.small)?, &path(&self.large)?)
    }

    /// Checks both files. Then returns requests per second for the small one, and MiB per second for the large one.
    fn rates(&self, host: &str, small: &str, large: &str) -> Result<[f64; 2]> {
        let file = &self.small.files[ENTRIES / 2];
        download(host, &format!("{small}{file}"), &self.small.path_of(file), DOWNLOAD_MAX)?;
        download(host, large, &self.large.path, DOWNLOAD_MAX)?;
        let url = format!("http://{host}{small}{file}");
        let report = Machine::Local.run(Command::new("wrk").args(["-t1", "-d5s", "-c", CONNECTIONS, &url]))?;
        let mut rates = (0..DOWNLOADS).map(|_| download_rate(host, large)).collect::<Result<Vec<_>>>()?;
        rates.sort_by(f64::total_cmp);
        Ok([request_rate(&report)?, rates[DOWNLOADS / 2]])
    }
}

/// This only counts the bytes, because comparing them would take longer than nginx needs to send them.
fn download_rate(host: &str, path: &str) -> Result<f64> {
    let (begun, mut buffer, mut bytes) = (Instant::now(), vec![0; 256 << 10], 0);
    let mut body = request(host, "GET", path, DOWNLOAD_MAX)?;
    while let count @ 1.. = body.read(&mut buffer)? {
        bytes += count as u64;
    }
    ensure!(bytes == LARGE_MIB << 20, "{host}{path} ended after {bytes} bytes");
    Ok(LARGE_MIB as f64 / begun.elapsed().as_secs_f64())
}

/// Reads a report of `wrk`, whose rate includes failed requests.
fn request_rate(report: &str) -> Result<f64> {
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "requests have failed:\n{report}");
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
    rate.with_context(|| format!("wrk has printed no rate:\n{report}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_with_failed_requests_has_no_rate() {
        assert_eq!(request_rate("Requests/sec:   2000.50\n").ok(), Some(2_000.5));
        assert!(request_rate("  Non-2xx or 3xx responses: 7\nRequests/sec:   2000.50\n").is_err());
    }
}
