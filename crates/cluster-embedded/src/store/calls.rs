//! Gives every system call on a further disk a deadline. A disk that hangs never returns an error, and its callers hold locks
//! that the other disks need. So the calls run on threads of the disk, which their callers can leave behind.
//!
//! A call that was left behind can still take effect. So a disk gets no further calls until all of these have returned.

use parking_lot::Mutex;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// The deadline for reads and writes, in seconds. A sleeping disk starts within it.
const QUICK_SECS: u32 = 20;

/// The deadline for syncs and removals, in seconds. A sync can have 256 MiB to write.
const SLOW_SECS: u32 = 120;

/// The most threads that wait for work. There is a busy one for each caller.
const IDLE_MAX: usize = 16;

/// Takes jobs. It ends when this is dropped.
type Thread = Sender<Box<dyn FnOnce() + Send>>;

/// Makes the calls to one disk. By default a late one is only reported: that is for the node's own folder.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls {
    threads: Option<Arc<Threads>>,
    /// When each call began that has a caller, and its deadline in seconds.
    running: Arc<Mutex<Vec<(Instant, u32)>>>,
}

#[derive(Debug, Default)]
struct Threads {
    idle: Mutex<Vec<Thread>>,
    /// One whose call has missed its deadline.
    hung: Mutex<Option<Thread>>,
    /// Each such thread has a clone until its call returns.
    late: Arc<()>,
}

impl Calls {
    pub(crate) fn with_deadlines() -> Self {
        Self { threads: Some(Arc::default()), ..Self::default() }
    }

    /// Whether a caller still waits for a call that has missed its deadline.
    pub(super) fn is_overdue(&self) -> bool {
        self.running.lock().iter().any(|(begun, secs)| begun.elapsed().as_secs() >= u64::from(*secs))
    }

    /// Whether a caller has waited longer than a read can take. Writes to the other disks can wait for it.
    pub(super) fn is_slow(&self) -> bool {
        self.running.lock().iter().any(|(begun, _)| begun.elapsed().as_secs() >= u64::from(QUICK_SECS))
    }

    /// Makes a call that moves little data.
    pub(crate) fn quick<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.within(QUICK_SECS, call)
    }

    /// Makes a call that waits until changes are on the device.
    pub(crate) fn slow<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.within(SLOW_SECS, call)
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<DiskFile> {
        self.open_with(File::options().read(true), path)
    }

    pub(super) fn create(&self, path: &Path) -> io::Result<DiskFile> {
        self.open_with(File::options().write(true).create(true).truncate(true), path)
    }

    pub(super) fn open_with(&self, options: &OpenOptions, path: &Path) -> io::Result<DiskFile> {
        let (options, path) = (options.clone(), path.to_owned());
        self.quick(move || options.open(path)).map(|file| DiskFile::new(file, self.clone()))
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        self.quick(move || std::fs::read(path))
    }

    pub(crate) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let path = path.to_owned();
        self.quick(move || std::fs::metadata(path))
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.slow(move || std::fs::remove_file(path))
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.slow(move || std::fs::rename(from, to))
    }

    /// Acts as after a call that has missed its deadline, and that returns when the result is dropped.
    pub(super) fn hang(&self) -> Option<Arc<()>> {
        let threads = self.threads.as_ref()?;
        // Without a receiver, files are closed in place.
        *threads.hung.lock() = Some(mpsc::channel().0);
        Some(Arc::clone(&threads.late))
    }

    /// Allows calls again, unless one still hangs. Returns whether they are allowed.
    pub(super) fn resume(&self) -> bool {
        self.threads.as_ref().is_none_or(|threads| {
            let mut hung = threads.hung.lock();
            hung.take_if(|_| Arc::strong_count(&threads.late) == 1);
            hung.is_none()
        })
    }

    fn within<T: Send + 'static>(
        &self,
        secs: u32,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let this = (Instant::now(), secs);
        self.running.lock().push(this);
        let result = match &self.threads {
            None => call(),
            Some(threads) if threads.is_hung() => Err(no_answer()),
            Some(threads) => threads.run(secs, call),
        };
        let mut all = self.running.lock();
        let at = all.iter().position(|other| *other == this).expect("only this call removes it");
        all.swap_remove(at);
        result
    }

    /// Closing a file can hang too. At a disk that hangs, it happens when that ends.
    fn close(&self, file: Arc<File>) {
        let Some(threads) = &self.threads else { return };
        let hung = threads.hung.lock().clone();
        let close = move || {
            drop(file);
            Ok(())
        };
        match hung {
            Some(thread) => drop(thread.send(Box::new(move || drop(close())))),
            None => drop(threads.run(SLOW_SECS, close)),
        }
    }
}

impl Threads {
    fn is_hung(&self) -> bool {
        self.hung.lock().is_some()
    }

    fn run<T: Send + 'static>(
        &self,
        secs: u32,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let ended = || io::Error::other("a thread of the disk has ended");
        let idle = self.idle.lock().pop();
        let thread = idle.map_or_else(start_thread, Ok)?;
        let (tx, rx) = mpsc::sync_channel(1);
        thread.send(Box::new(move || drop(tx.send(call())))).map_err(|_| ended())?;
        // Second by second, so that a pause of the whole process does not count.
        for _ in 0..secs {
            match rx.recv_timeout(Duration::from_secs(1)) {
                Ok(result) => {
                    let mut idle = self.idle.lock();
                    idle.truncate(IDLE_MAX - 1);
                    idle.push(thread);
                    return result;
                }
                Err(RecvTimeoutError::Timeout) if self.is_hung() => break,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(ended()),
            }
        }
        let late = Arc::clone(&self.late);
        let _has_ended = thread.send(Box::new(move || drop(late)));
        *self.hung.lock() = Some(thread);
        Err(no_answer())
    }
}

fn start_thread() -> io::Result<Thread> {
    let (thread, jobs): (Thread, _) = mpsc::channel();
    std::thread::Builder::new().name("disk".into()).spawn(move || jobs.into_iter().for_each(|job| job()))?;
    Ok(thread)
}

fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer")
}

/// An open file, whose calls have the deadlines of its disk.
#[derive(Debug)]
pub(crate) struct DiskFile {
    /// `None` only while this is dropped.
    file: Option<Arc<File>>,
    calls: Calls,
}

impl DiskFile {
    pub(crate) fn new(file: File, calls: Calls) -> Self {
        Self { file: Some(Arc::new(file)), calls }
    }

    /// The file itself, if its disk has no deadlines. Calls to it can borrow their data.
    pub(super) fn direct(&self) -> Option<&File> {
        self.file.as_deref().filter(|_| self.calls.threads.is_none())
    }

    /// As [`Calls::quick`].
    pub(super) fn quick<T: Send + 'static>(
        &self,
        call: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.shared();
        self.calls.quick(move || call(&file))
    }

    /// As [`Calls::slow`].
    pub(super) fn slow(&self, call: impl FnOnce(&File) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let file = self.shared();
        self.calls.slow(move || call(&file))
    }

    /// Reads up to this many bytes. There are none at the end of the file.
    pub(super) fn read_some(&self, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        self.quick(move |file| {
            #[cfg(test)]
            super::bad_sectors::check(file, offset..offset + most as u64)?;
            let mut bytes = vec![0; most];
            let read = file.read_at(&mut bytes, offset)?;
            bytes.truncate(read);
            Ok(bytes)
        })
    }

    /// Whether this path still leads to it, and can be opened.
    pub(super) fn is_at(&self, path: &Path) -> io::Result<bool> {
        let identity = |found: Metadata| (found.dev(), found.ino());
        let path = path.to_owned();
        self.quick(move |file| Ok(identity(File::open(path)?.metadata()?) == identity(file.metadata()?)))
    }

    fn shared(&self) -> Arc<File> {
        self.file.clone().expect("only the drop takes it")
    }
}

impl Drop for DiskFile {
    fn drop(&mut self) {
        self.file.take().into_iter().for_each(|file| self.calls.close(file));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_gets_no_calls_until_the_one_that_has_missed_its_deadline_returns() {
        let calls = Calls::with_deadlines();
        let (release, held) = mpsc::channel::<()>();
        let kind = |result: io::Result<u8>| result.map_err(|error| error.kind());

        let hangs = move || Ok(held.recv().map_or(1, |()| 2));
        assert_eq!(kind(calls.within(1, hangs)), Err(io::ErrorKind::TimedOut));
        assert!(!calls.resume());
        assert_eq!(kind(calls.quick(|| Ok(3))), Err(io::ErrorKind::TimedOut));

        drop(release);
        let (tx, has_returned) = mpsc::channel();
        let hung = calls.threads.as_ref().and_then(|threads| threads.hung.lock().clone()).expect("one hangs");
        hung.send(Box::new(move || tx.send(()).expect("awaited"))).expect("it runs");
        has_returned.recv().expect("it runs");
        assert!(calls.resume());
        assert_eq!(kind(calls.quick(|| Ok(3))), Ok(3));
    }

    #[test]
    fn a_call_without_a_deadline_is_reported_while_it_is_late() {
        let calls = Calls::default();
        let is_overdue_within = |secs| {
            let same = calls.clone();
            calls.within(secs, move || Ok(same.is_overdue())).expect("it returns")
        };

        assert_eq!([is_overdue_within(3600), is_overdue_within(0), calls.is_overdue()], [false, true, false]);
    }

    #[test]
    fn a_sync_is_reported_long_before_its_deadline() {
        for calls in [Calls::default(), Calls::with_deadlines()] {
            let same = calls.clone();
            let after = move |secs| {
                same.running.lock()[0].0 -= Duration::from_secs(secs);
                let seen = (same.is_slow(), same.is_overdue());
                same.running.lock()[0].0 += Duration::from_secs(secs);
                seen
            };

            let seen = calls.slow(move || Ok([0, QUICK_SECS.into()].map(after))).expect("it returns");

            assert_eq!(seen, [(false, false), (true, false)]);
        }
    }
}
