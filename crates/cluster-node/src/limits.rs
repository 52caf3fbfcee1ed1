//! Limits that the operating system sets for this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit of open files to the maximum that this process can set. Most systems start with 1,024, for the sake
/// of old programs. But here each connection needs one, and so does each file of the datastore.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    raise(limit, |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok());
}

/// macOS reports no maximum, but can refuse more than `kern.maxfilesperproc`, or than 10,240. So this tries ever lower
/// limits until `set` accepts one.
fn raise(limit: Rlimit, set: impl FnMut(Option<u64>) -> bool) {
    let is_higher = |files: &u64| limit.current.is_some_and(|current| *files > current);
    let lower = (0..8).rev().map(|doublings| 10_240_u64 << doublings).filter(is_higher).map(Some);
    let _stays_as_it_is = !std::iter::once(limit.maximum).chain(lower).any(set);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_maximum_is_replaced_by_a_lower_limit_but_never_lowers_the_current_one() {
        for (before, after) in [(256, 40_960), (50_000, 50_000)] {
            let mut current = before;

            raise(Rlimit { current: Some(before), maximum: None }, |files| {
                files.filter(|files| *files <= 61_440).inspect(|files| current = *files).is_some()
            });

            assert_eq!(current, after);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_open_file_limit_is_raised_to_the_maximum() {
        let before = getrlimit(Resource::Nofile);
        let fewer = before.maximum.map(|maximum| maximum - 1);
        setrlimit(Resource::Nofile, Rlimit { current: fewer, ..before }).expect("lowered");

        raise_open_files();

        assert_eq!(getrlimit(Resource::Nofile).current, before.maximum);
    }
}
