//! Metrics of this process from the operating system, under the names that all exporters use. Only the limits are
//! known on a system without `/proc`.

use super::exposition::Page;
use rustix::process::{Resource, getrlimit};

/// Clock ticks per second. In the kernel's interface, this is a constant.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn write(page: &mut Page) {
    if let Ok(stat) = std::fs::read_to_string("/proc/self/stat") {
        from_stat(&stat, rustix::param::page_size() as u64, page);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Number of open file descriptors.", open.count() as f64);
    }
    page.gauge("process_max_fds", "Maximum number of open file descriptors.", soft_limit(Resource::Nofile));
    let help = "Maximum amount of virtual memory available in bytes.";
    page.gauge("process_virtual_memory_max_bytes", help, soft_limit(Resource::As));
    if let Ok(counts) = std::fs::read_to_string("/proc/self/net/netstat") {
        for (name, key, help) in [
            ("receive", "InOctets", "Number of bytes received by the process over the network."),
            ("transmit", "OutOctets", "Number of bytes sent by the process over the network."),
        ] {
            let octets = ip_count(&counts, key).unwrap_or(0);
            page.counter(&format!("process_network_{name}_bytes_total"), help, octets as f64);
        }
    }
}

/// If there is no limit, this returns the largest number.
fn soft_limit(resource: Resource) -> f64 {
    getrlimit(resource).current.unwrap_or(u64::MAX) as f64
}

/// Returns a count from `/proc/self/net/netstat`, in which a line of names comes before a line of counts. It is the
/// count of the process's whole network namespace; other exporters show the same.
fn ip_count(counts: &str, key: &str) -> Option<u64> {
    let mut lines = counts.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let (names, counts) = (lines.next()?, lines.next()?);
    let at = names.split_whitespace().position(|name| name == key)?;
    counts.split_whitespace().nth(at)?.parse().ok()
}

/// When the machine was started, in seconds since 1970.
fn boot_time() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Reads `/proc/self/stat`, beginning with the field after the program's name. It counts resident memory in pages,
/// which have 4, 16 or 64 KiB on arm64.
fn from_stat(stat: &str, page_bytes: u64, page: &mut Page) {
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let number = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    #[allow(clippy::cast_precision_loss)] // The number of ticks stays exact for thousands of years.
    let seconds = (number(11) + number(12)) as f64 / TICKS_PER_SECOND;
    let help = "Total user and system CPU time spent in seconds.";
    page.counter("process_cpu_seconds_total", help, seconds);
    page.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", number(20) as f64);
    let help = "Resident memory size in bytes.";
    page.gauge("process_resident_memory_bytes", help, (number(21) * page_bytes) as f64);
    if let Some(boot) = boot_time() {
        #[allow(clippy::cast_precision_loss)] // As above.
        let begun = boot + number(19) as f64 / TICKS_PER_SECOND;
        let help = "Start time of the process since unix epoch in seconds.";
        page.gauge("process_start_time_seconds", help, begun);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_have_plausible_values() {
        let mut page = Page::default();
        write(&mut page);
        let page = page.text();
        let value = |name: &str| {
            let line = page.lines().find(|line| line.starts_with(&format!("{name} "))).expect(name);
            line.rsplit(' ').next().and_then(|text| text.parse::<f64>().ok()).expect("a number")
        };
        assert!(value("process_resident_memory_bytes") > 100_000.0);
        assert!(value("process_open_fds") >= 3.0 && value("process_max_fds") >= value("process_open_fds"));
        assert!(value("process_virtual_memory_bytes") >= value("process_resident_memory_bytes"));
        assert!(value("process_virtual_memory_max_bytes") >= value("process_virtual_memory_bytes"));
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
        let age = now.as_secs_f64() - value("process_start_time_seconds");
        assert!((-2.0..86_400.0).contains(&age), "{age} s");
        assert!(value("process_network_receive_bytes_total") >= 0.0);
    }

    #[test]
    fn counters_are_found_by_name() {
        let counts = "TcpExt: A B\nTcpExt: 1 2\nIpExt: InOctets OutOctets\nIpExt: 3 4\n";
        assert_eq!((ip_count(counts, "OutOctets"), ip_count(counts, "B")), (Some(4), None));
    }

    #[test]
    fn resident_memory_follows_the_page_size() {
        let mut page = Page::default();

        from_stat(&format!("1 (a b) S {}3", "0 ".repeat(20)), 65_536, &mut page);

        assert!(page.text().contains("\nprocess_resident_memory_bytes 196608\n"));
    }
}
