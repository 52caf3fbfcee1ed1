//! How much memory this process can use. The limits for clients follow from it.

use std::path::Path;
use std::sync::LazyLock;

/// The smallest memory for which the limits are made.
const UNIT_BYTES: u64 = 512 << 20;

/// The memory that is assumed on a system without `/proc`.
const UNKNOWN_BYTES: u64 = 8 << 30;

/// Multiplies an amount that suits 512 MiB by the number of times that the process has this much memory.
#[must_use]
pub fn scaled(amount: usize) -> usize {
    static UNITS: LazyLock<u64> = LazyLock::new(|| {
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        (limit_bytes(read).unwrap_or(UNKNOWN_BYTES) / UNIT_BYTES).max(1)
    });
    amount.saturating_mul(usize::try_from(*UNITS).unwrap_or(usize::MAX))
}

/// The least of the machine's memory, the limits of the process, and those of its control groups.
fn limit_bytes(read: impl Fn(&Path) -> String) -> Option<u64> {
    let number = |path: &Path, label: &str| -> Option<u64> {
        read(path).lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
    };
    let mut limits = vec![number("/proc/meminfo".as_ref(), "MemTotal:").map(|kib| kib << 10)];
    limits.extend(["Max resident set", "Max data size"].map(|label| number("/proc/self/limits".as_ref(), label)));
    for line in read("/proc/self/cgroup".as_ref()).lines() {
        let (root, group, files) = match (line.strip_prefix("0::/"), line.split_once(":memory:/")) {
            (Some(group), _) => ("/sys/fs/cgroup", group, &["memory.max", "memory.high"][..]),
            (_, Some((_, group))) => ("/sys/fs/cgroup/memory", group, &["memory.limit_in_bytes"][..]),
            _ => continue,
        };
        for group in Path::new(group).ancestors() {
            limits.extend(files.iter().map(|file| number(&Path::new(root).join(group).join(file), "")));
        }
    }
    limits.into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts() {
        let files = [
            ("/proc/self/cgroup", "4:memory:/docker/x\n0::/a/b\n"),
            ("/proc/meminfo", "MemTotal:   8 kB\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/memory.max", "700\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "600\n"),
            ("/proc/self/limits", "Max data size  unlimited  unlimited  bytes\nMax resident set  500  900  bytes\n"),
            ("/sys/fs/cgroup/a/b/memory.high", "400\n"),
        ];
        let with_first = |count: usize| {
            limit_bytes(|path| {
                files[..count].iter().filter(|file| path == Path::new(file.0)).map(|file| file.1).collect()
            })
        };
        assert_eq!([1, 3, 4, 5, 6, 7].map(with_first), [None, Some(8_192), Some(700), Some(600), Some(500), Some(400)]);
    }
}
