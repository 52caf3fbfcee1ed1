//! Keeps the code that only the start has needed out of the resident memory of a peer.
//!
//! Linux maps the program's file in pieces of 64 KiB and more, and the start runs a little code in most of them.

use rustix::mm::{Advice, madvise};
use std::ops::Range;

/// Unmaps the pages of the program's code. Those that run again are mapped again, from the page cache. Does nothing on systems
/// without `/proc`.
pub(crate) fn release_code() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let Some(code) = code_around(&maps, release_code as *const () as usize) else { return };
    // SAFETY: this is a mapping of a file that cannot be written to, and the loader relocates no code of a position-independent
    // program. So its pages come back with the same bytes. (A debugger loses the breakpoints that it has set until now.)
    #[allow(unsafe_code)]
    let _only_a_hint = unsafe { madvise(code.start as *mut _, code.len(), Advice::LinuxDontNeed) };
}

/// The addresses of the mapping that contains this one, if it is read-only code from a file.
fn code_around(maps: &str, address: usize) -> Option<Range<usize>> {
    let code = |line: &str| {
        let [range, "r-xp", _offset, _device, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let (start, end) = range.split_once('-').filter(|_| inode != "0")?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    maps.lines().filter_map(code).find(|range| range.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_code_from_a_file_is_released() {
        let maps = "1000-2000 r--p 00000000 fe:00 77   /a b\n2000-5000 r-xp 00001000 fe:00 77   /a b\n\
                    5000-6000 rwxp 00004000 fe:00 77   /a b\n6000-7000 r-xp 00000000 00:00 0\n";

        let found = [0x1800, 0x2000, 0x5000, 0x6800, 0x9000].map(|address| code_around(maps, address));

        assert_eq!(found, [None, Some(0x2000..0x5000), None, None, None]);
    }
}
