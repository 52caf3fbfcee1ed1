//! Content that moves over a link with a given round trip: between two peers with embedded nodes, between two Kubos,
//! and as one download of the same bytes from nginx, on a new connection. Copies are read back and compared after the
//! holder has stopped.

use super::content::{Content, DOWNLOAD_MAX, download};
use super::network::{Machine, REMOTE_IP};
use super::servers::{Cids, Embedded, Kubo, Node, nginx};
use super::{Contestant, Figure};
use anyhow::{Context, Result};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The default round trips: within a site, across a continent, and between continents.
pub(super) const DELAYS_MS: [u16; 3] = [0, 80, 200];

const FILE_MIB: u64 = 128;
const SMALL_BYTES: u64 = 4_096;
const WIDE_FILES: u64 = 5_000;
const DEEP_LEVELS: usize = 50;
const PINS: u64 = 1_000;

pub(super) fn measure(contestant: &Contestant, kubo: Option<&Path>, delay_ms: u16) -> Result<Vec<Figure>> {
    eprintln!("measuring a link with a round trip of {delay_ms} ms");
    let (remote, folder) = (Machine::linked(Duration::from_millis(delay_ms.into()))?, tempfile::tempdir()?);
    let cases = cases(folder.path())?;
    let plain = downloads(&cases, &remote, folder.path())?;
    let ours = times(&cases, Embedded::start(contestant, &remote)?, Embedded::start(contestant, &Machine::Local)?)?;
    let kubos = kubo.map(|kubo| times(&cases, Kubo::start(kubo, &remote)?, Kubo::start(kubo, &Machine::Local)?));
    let kubos = kubos.transpose()?;
    let mut figures = Vec::new();
    for (at, case) in cases.iter().enumerate() {
        let ours = ours[at].with_context(|| format!("it takes too long to {}", case.work))?;
        let text = comparison(ours, plain[at], kubos.as_ref().map(|kubos| kubos[at]));
        figures.push(Figure::noted(&format!("{delay_ms} ms: {}", case.work), text));
    }
    if delay_ms == 0 {
        for (case, size) in [(Case::file as fn(_, _) -> _, FILE_MIB), (Case::wide, WIDE_FILES)] {
            for size in [size, 10 * size] {
                let folder = tempfile::tempdir()?;
                figures.push(with_memory(contestant, &remote, &case(folder.path().join("content"), size)?)?);
            }
        }
    }
    Ok(figures)
}

/// A row of the table.
struct Case {
    work: String,
    content: Content,
    action: Action,
}

/// How the receiver gets content.
enum Action {
    PinRoot,
    PinFiles,
    Read,
}

fn cases(folder: &Path) -> Result<[Case; 5]> {
    let levels = (0..DEEP_LEVELS).flat_map(|level| (0..10).map(move |file| format!("{}/{file}", "/d".repeat(level))));
    let deep = Content::files(folder.join("deep"), levels, SMALL_BYTES)?;
    let (pins, video) = (small_files(folder.join("pins"), PINS)?, Content::file(folder.join("video"), FILE_MIB)?);
    Ok([
        Case::file(folder.join("file"), FILE_MIB)?,
        Case::wide(folder.join("wide"), WIDE_FILES)?,
        Case { work: format!("copy a folder of {DEEP_LEVELS} levels"), content: deep, action: Action::PinRoot },
        Case { work: format!("copy {PINS} small pins"), content: pins, action: Action::PinFiles },
        Case { work: format!("read {FILE_MIB} MiB at a gateway without a copy"), content: video, action: Action::Read },
    ])
}

/// Writes folders of a hundred files each.
fn small_files(path: PathBuf, count: u64) -> Result<Content> {
    Content::files(path, (0..count).map(|file| format!("/{}/{file}", file / 100)), SMALL_BYTES)
}

impl Case {
    fn file(path: PathBuf, mib: u64) -> Result<Self> {
        let work = format!("copy a file of {mib} MiB");
        Ok(Self { work, content: Content::file(path, mib)?, action: Action::PinRoot })
    }

    fn wide(path: PathBuf, files: u64) -> Result<Self> {
        let work = format!("copy a folder of {files} small files");
        Ok(Self { work, content: small_files(path, files)?, action: Action::PinRoot })
    }

    /// Returns the seconds that the receiver needs, or `None` if it reaches its limit.
    fn time<N: Node>(&self, receiver: &N, cids: &Cids) -> Result<Option<f64>> {
        // Earlier writes must not slow down the receiver's syncs.
        Machine::Local.run(Command::new("sync").arg("-f").arg(&self.content.path))?;
        let begun = Instant::now();
        let done = match self.action {
            Action::PinRoot => receiver.pin(&[&cids[""]]),
            Action::PinFiles => receiver.pin(&self.content.files.iter().map(|file| &*cids[file]).collect::<Vec<_>>()),
            Action::Read => download(N::GATEWAY, &format!("/ipfs/{}", cids[""]), &self.content.path, N::LIMIT),
        };
        let took = begun.elapsed();
        (took < N::LIMIT).then(|| done.map(|()| took.as_secs_f64())).transpose()
    }

    /// Compares the receiver's copy with the original. One file of each folder is read by its path, which needs the
    /// block of that folder. The others are read by their CIDs, which is faster.
    fn check(&self, gateway: &str, cids: &Cids) -> Result<()> {
        let mut folders = HashSet::new();
        self.content.files.iter().try_for_each(|file| {
            let path = match self.action {
                Action::PinRoot if folders.insert(Path::new(file).parent()) => format!("/ipfs/{}{file}", cids[""]),
                Action::PinRoot | Action::PinFiles => format!("/ipfs/{}", cids[file]),
                Action::Read => return Ok(()), // It was compared while it arrived.
            };
            download(gateway, &path, &self.content.path_of(file), DOWNLOAD_MAX)
        })
    }
}

fn times<N: Node>(cases: &[Case], mut holder: N, mut receiver: N) -> Result<Vec<Option<f64>>> {
    let added = cases.iter().map(|case| Ok((case, holder.add(&case.content)?))).collect::<Result<Vec<_>>>()?;
    receiver.connect(&mut holder)?;
    let times = added.iter().map(|(case, cids)| case.time(&receiver, cids)).collect::<Result<Vec<_>>>()?;
    drop(holder);
    for ((case, cids), _) in added.iter().zip(&times).filter(|(_, time)| time.is_some()) {
        case.check(N::GATEWAY, cids)?;
    }
    Ok(times)
}

fn downloads(cases: &[Case], remote: &Machine, folder: &Path) -> Result<Vec<f64>> {
    let (server, joined) = (nginx(remote, REMOTE_IP, folder)?, folder.join("joined"));
    let time = |case: &Case| {
        case.content.join_into(&joined)?;
        let begun = Instant::now();
        download(&server.address, "/joined", &joined, DOWNLOAD_MAX)?;
        Ok(begun.elapsed().as_secs_f64())
    };
    cases.iter().map(time).collect()
}

/// Measures a case with peers that have done nothing else since their start.
fn with_memory(contestant: &Contestant, remote: &Machine, case: &Case) -> Result<Figure> {
    let mut holder = Embedded::start(contestant, remote)?;
    let cids = holder.add(&case.content)?;
    let mut receiver = Embedded::start(contestant, &Machine::Local)?;
    receiver.connect(&mut holder)?;
    let took = case.time(&receiver, &cids)?.with_context(|| format!("it takes too long to {}", case.work))?;
    let text = format!("{took:.2} s; holder {}, receiver {}", holder.peer.resident()?, receiver.peer.resident()?);
    drop(holder);
    case.check(Embedded::GATEWAY, &cids)?;
    Ok(Figure::noted(&format!("0 ms, new peers: {}", case.work), text))
}

/// Formats our seconds, and their ratios to the others. `kubo` is `Some(None)` if Kubo has reached its limit.
fn comparison(ours: f64, plain: f64, kubo: Option<Option<f64>>) -> String {
    let kubo = match kubo {
        None => String::new(),
        Some(Some(kubo)) => format!(", {:.2} times Kubo's {kubo:.2} s", ours / kubo),
        Some(None) => format!("; Kubo was stopped after {} s", Kubo::LIMIT.as_secs()),
    };
    format!("{ours:.2} s: {:.1} times the download's {plain:.3} s{kubo}", ours / plain)
}
