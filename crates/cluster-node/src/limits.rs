//! Limits that the operating system sets for this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit of open files to the maximum that this process can set. Most systems start with 1,024, for the sake
/// of old programs. But here each connection needs one, and so does each file of the datastore.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let _stays_as_it_is = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_file_limit_is_raised_to_the_maximum() {
        let before = getrlimit(Resource::Nofile);
        let fewer = before.maximum.map(|maximum| maximum - 1);
        setrlimit(Resource::Nofile, Rlimit { current: fewer, ..before }).expect("lowered");

        raise_open_files();

        assert_eq!(getrlimit(Resource::Nofile).current, before.maximum);
    }
}
