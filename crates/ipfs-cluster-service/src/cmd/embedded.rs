//! `embedded`: works on the repository of the embedded IPFS node, while the peer is not running.

use super::daemon::load;
use crate::cli::EmbeddedImport;
use crate::failure::{Doing, Failure};
use cluster_cli::progress::Progress;
use cluster_component::errors::{ConnectorError, io_text};
use cluster_node::folder::Folder;
use cluster_node::repository::{Repository, Watcher};
use cluster_types::{Cid, IpfsPin};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// Imports CAR files, or the pins of a Kubo.
pub(crate) fn import(folder: &Folder, args: &EmbeddedImport) -> Result<(), Failure> {
    let doing = "opening the embedded repository";
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let repository = Repository::open(&load(folder)?, folder).doing(doing)?;
    let mut printer = Printer::default();
    let imported = match &args.kubo {
        Some(address) => import_kubo(&repository, address, &mut printer),
        None => args.car.iter().try_for_each(|path| import_car(&repository, path, &mut printer)),
    };
    printer.progress.done();
    // The repository is closed properly even after an error, so that the next start is fast. If both fail, the error of
    // the import is reported.
    let closed = repository.close().doing("closing the embedded repository");
    tracing::info!(pinned = printer.pinned, were_pinned = printer.were_pinned, failed = printer.failed, "import ended");
    imported.and(closed)?;
    match printer.failed {
        0 => Ok(()),
        1 => Err(Failure::new("importing", "1 pin could not be imported: fix the error above and retry")),
        count => {
            let text = format!("{count} pins could not be imported: fix the errors above and retry");
            Err(Failure::new("importing", text))
        }
    }
}

/// Prints the roots that are not in the pinset.
pub(crate) fn list(folder: &Folder) -> Result<(), Failure> {
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let roots = Repository::local_roots(&load(folder)?, folder).doing("listing the roots")?;
    let mut out = io::stdout().lock();
    roots.iter().try_for_each(|root| writeln!(out, "{root}")).doing("printing the roots")
}

/// Unpins roots that are not in the pinset.
pub(crate) fn unpin(folder: &Folder, cids: &[Cid]) -> Result<(), Failure> {
    let _lock = folder.lock().doing("obtaining execution lock")?;
    Repository::unpin_local(&load(folder)?, folder, cids).doing("unpinning")
}

/// Builds the index of the blocks from the folder as it is.
pub(crate) fn rebuild(folder: &Folder) -> Result<(), Failure> {
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let bytes = Repository::rebuild(&load(folder)?, folder).doing("rebuilding the index of the blocks")?;
    tracing::info!(bytes, "the index was rebuilt: start the peer, which checks its pins and fetches what is missing");
    Ok(())
}

fn import_car(repository: &Repository, path: &Path, printer: &mut Printer) -> Result<(), Failure> {
    let failed = |reason: String| Failure::of(format!("importing {}", path.display()), reason);
    let mut file: Box<dyn Read> = if path == Path::new("-") {
        printer.progress = Progress::without_end();
        Box::new(io::stdin().lock())
    } else {
        let file = File::open(path).map_err(|e| failed(io_text(&e)))?;
        let metadata = file.metadata().map_err(|e| failed(io_text(&e)))?;
        printer.progress =
            if metadata.is_file() { Progress::new(metadata.len(), true) } else { Progress::without_end() };
        Box::new(file)
    };
    printer.by_pins = false;
    let imported = repository.import_car(&mut file, printer).map_err(|e| failed(e.to_string()));
    printer.progress.done();
    imported
}

fn import_kubo(repository: &Repository, address: &str, printer: &mut Printer) -> Result<(), Failure> {
    let failed = |reason: &dyn std::fmt::Display| Failure::of(format!("importing from {address}"), reason);
    repository.import_kubo(address, printer).map_err(|e| failed(&e))
}

/// The output for the user: roots on standard output, progress and errors on standard error.
struct Printer {
    progress: Progress,
    /// Whether the progress bar counts pins instead of bytes.
    by_pins: bool,
    bytes: u64,
    pinned: u64,
    were_pinned: u64,
    failed: u64,
}

impl Default for Printer {
    fn default() -> Self {
        let progress = Progress::new(0, false);
        Self { progress, by_pins: false, bytes: 0, pinned: 0, were_pinned: 0, failed: 0 }
    }
}

impl Watcher for Printer {
    fn read(&mut self, bytes: u64) {
        self.bytes += bytes;
        if self.by_pins {
            self.progress.say(format!("pins, {} MB", self.bytes / 1_000_000));
        } else {
            self.progress.advance(bytes);
        }
    }

    fn expects(&mut self, pins: u64) {
        (self.by_pins, self.progress) = (true, Progress::of_items(pins));
        self.progress.say("pins".into());
    }

    fn holds(&mut self, pin: &IpfsPin, since_now: bool) {
        *(if since_now { &mut self.pinned } else { &mut self.were_pinned }) += 1;
        self.progress.aside(|| println!("{}", pin.cid));
        if self.by_pins {
            self.progress.advance(1);
        }
    }

    fn failed(&mut self, root: &dyn std::fmt::Display, error: &ConnectorError) {
        self.failed += 1;
        self.progress.aside(|| eprintln!("{root} was not imported: {error}"));
        self.progress.advance(1);
    }
}
