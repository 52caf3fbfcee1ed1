//! A control group of Linux that enforces a memory limit. It is made below the group of the test, so all limits of that
//! one still apply.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// A control group with a memory limit and without swap. Drop it after its processes have ended: that removes it.
#[derive(Debug)]
pub struct ControlGroup(PathBuf);

impl ControlGroup {
    /// Creates a group whose processes are killed if they need more memory than this.
    ///
    /// # Errors
    /// When the system has no control groups, or does not let this process create one with a memory limit.
    pub fn with_memory(limit_bytes: u64) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let of_version_1 = own.lines().find_map(|line| Some(line.split_once(":memory:/")?.1));
        let of_version_2 = own.lines().find_map(|line| line.strip_prefix("0::/"));
        // The limit for swap includes the memory in version 1, but not in version 2.
        let (parent, memory, swap, swap_bytes) = match (of_version_1, of_version_2) {
            (Some(group), _) => {
                (format!("memory/{group}"), "memory.limit_in_bytes", "memory.memsw.limit_in_bytes", limit_bytes)
            }
            (_, Some(group)) => (group.to_owned(), "memory.max", "memory.swap.max", 0),
            _ => return Err(io::Error::other("this process is in no control group")),
        };
        let name = format!("cluster-test-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = Path::new("/sys/fs/cgroup").join(parent).join(name);
        fs::create_dir(&path)?;
        let group = Self(path);
        group.set(memory, limit_bytes)?;
        match group.set(swap, swap_bytes) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(group),
        }
    }

    /// A shell that enters the group, and then becomes the program that is given as further arguments.
    #[must_use]
    pub fn shell(&self) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo $$ > \"$0\" && exec \"$@\""]).arg(self.0.join("cgroup.procs"));
        shell
    }

    /// This creates no file: a setting that the kernel does not offer is an error.
    fn set(&self, name: &str, value: u64) -> io::Result<()> {
        let mut file = fs::File::options().write(true).open(self.0.join(name))?;
        io::Write::write_all(&mut file, value.to_string().as_bytes())
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        let _best_effort = fs::remove_dir(&self.0); // An empty group costs nothing.
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_process_that_exceeds_the_limit_is_killed_and_the_group_is_removed() {
        let group = match ControlGroup::with_memory(32 << 20) {
            Ok(group) => group,
            Err(error) => return crate::skip(format_args!("cannot create a control group: {error}")),
        };
        let fill = |size: &str| {
            let arguments = ["dd", "if=/dev/zero", "of=/dev/null", "count=1", &format!("bs={size}")];
            group.shell().args(arguments).output().unwrap().status
        };

        assert!(fill("8M").success());
        assert_eq!(fill("64M").signal(), Some(9));
        let path = group.0.clone();
        drop(group);
        assert!(!path.exists());
    }
}
