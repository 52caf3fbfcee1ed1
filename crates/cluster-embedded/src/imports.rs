//! The roots of `embedded import`, until a request of the pinset takes their place or the operator unpins them. A pin row
//! cannot keep them: it is lost with the datastore, and follows any pin of the same CID, such as a tenant's or a direct one.
//!
//! The file has a line for each change: `r SECONDS CID` (recursive), `d SECONDS CID` (direct) or `s SECONDS CID` (a shard) with the Unix
//! time of the import, or `- CID` (ended). The letter is a capital once the import is [settled](Import::is_settled). Other lines are the remains of an interrupted write.

use crate::node::Node;
use crate::store::{BlockError, Root};
use cluster_component::backoff::Backoff;
use cluster_component::component::StateRead;
use cluster_component::file::{self, PRIVATE};
use cluster_component::ports::sleep;
use cluster_component::tasks::lock_blocking;
use cluster_types::{Cid, IpfsPinStatus, Owner, Pin, PinType, Timestamp};
use dag::check::Checked;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

const NAME: &str = "imported";

/// The pauses while a member is away.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// How much of the DAG below a root an import includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    Direct,
    Shard,
    Recursive,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Import {
    extent: Extent,
    /// Unix seconds, as the pinset rounds its times.
    at: i64,
    /// Whether no request is left that has existed at the import. One that returns from the trash or a backup only looks so.
    is_settled: bool,
}

/// The imported roots. Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct Imports {
    path: PathBuf,
    /// This lock is held while the file is written.
    roots: Mutex<BTreeMap<Cid, Import>>,
    /// Whether the peer has the changes of the pinset that it has missed before its start.
    has_caught_up: AtomicBool,
    /// How often the store had noticed damage when the last search began, and the roots that lack a block.
    damage: Mutex<(Option<u64>, Vec<Cid>)>,
}

impl Imports {
    pub(crate) fn open(folder: &Path) -> Result<Self, BlockError> {
        let path = folder.join(NAME);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(failed)?,
        };
        let roots = read(&bytes);
        let shorter = lines(roots.iter().map(|(cid, import)| (*cid, Some(*import))));
        if shorter.len() < bytes.len() / 2 {
            let _the_next_start_retries = file::replace(&path, shorter.as_bytes(), PRIVATE);
        }
        Ok(Self { path, roots: Mutex::new(roots), has_caught_up: AtomicBool::new(false), damage: Mutex::default() })
    }

    /// Adds roots. That is durable after [`sync`](Self::sync). No peer runs then, so the time is that of the system.
    pub(crate) fn add(&self, added: &[(Cid, Extent)]) -> Result<(), BlockError> {
        let at = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() as i64);
        let mut roots = self.roots.lock();
        let is_new = |(cid, extent): &&(Cid, Extent)| roots.get(cid).is_none_or(|it| *extent > it.extent);
        let added = Vec::from_iter(
            added.iter().filter(is_new).map(|&(cid, extent)| (cid, Import { extent, at, is_settled: false })),
        );
        if !added.is_empty() {
            self.append(&lines(added.iter().map(|(cid, import)| (*cid, Some(*import)))))?;
            roots.extend(added);
        }
        Ok(())
    }

    /// Call this at a start, before the pinset changes.
    pub(crate) fn settle_unrequested(&self, pinset: &dyn StateRead) {
        let _the_next_start_retries = self.settle(|cid| pinset.contains(cid) != Ok(true));
    }

    /// That counts in this run also if it cannot be stored.
    fn settle(&self, is_due: impl Fn(&Cid) -> bool) -> Result<(), BlockError> {
        let mut roots = self.roots.lock();
        let unsettled = roots.iter().filter(|(cid, import)| !import.is_settled && is_due(cid));
        let settled = Vec::from_iter(unsettled.map(|(cid, import)| (*cid, Import { is_settled: true, ..*import })));
        if settled.is_empty() {
            return Ok(());
        }
        roots.extend(settled.iter().copied());
        self.append(&lines(settled.into_iter().map(|(cid, import)| (cid, Some(import))))).and_then(|()| self.sync())
    }

    /// Removes roots. That is durable after [`sync`](Self::sync).
    pub(crate) fn end(&self, ended: &[Cid]) -> Result<(), BlockError> {
        let mut roots = self.roots.lock();
        let ended = Vec::from_iter(ended.iter().filter(|cid| roots.contains_key(cid)));
        if !ended.is_empty() {
            self.append(&lines(ended.iter().map(|cid| (**cid, None))))?;
            ended.into_iter().for_each(|cid| _ = roots.remove(cid));
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> Result<(), BlockError> {
        match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened.and_then(|file| file.sync_data()).map_err(failed),
        }
    }

    pub(crate) fn contains(&self, cid: &Cid) -> bool {
        lock_blocking(&self.roots).contains_key(cid)
    }

    pub(crate) fn all(&self) -> Vec<(Cid, Extent)> {
        lock_blocking(&self.roots).iter().map(|(cid, import)| (*cid, import.extent)).collect()
    }

    /// What a collection must keep. A root that has ended does not return after that.
    pub(crate) fn to_keep(&self) -> Result<impl Iterator<Item = Root>, BlockError> {
        let all = self.all();
        self.sync()?;
        Ok(all.into_iter().map(|(cid, extent)| {
            if extent == Extent::Direct { Root::Single(*cid) } else { Root::Pinned(*cid, extent.depth()) }
        }))
    }

    /// `damages` is how often the store has noticed damage by now.
    pub(crate) fn warning(&self, damages: u64) -> Option<String> {
        let (searched, damaged) = self.damage.lock().clone();
        let Some(first) = damaged.iter().find(|root| self.contains(root)) else {
            let is_due = searched != Some(damages) && !lock_blocking(&self.roots).is_empty();
            return is_due.then(|| "it is still looking for damage in its imported roots".into());
        };
        Some(format!(
            "the imported root {first} lacks a block (bring its disk back, import it again, or unpin \
             it with `ipfs-cluster-service embedded rm`)"
        ))
    }

    /// The empty line ends one that was not written whole.
    fn append(&self, lines: &str) -> Result<(), BlockError> {
        let append = || {
            if !self.path.try_exists()? {
                file::replace(&self.path, b"", PRIVATE)?;
            }
            File::options().append(true).open(&self.path)?.write_all(format!("\n{lines}").as_bytes())
        };
        append().map_err(failed)
    }
}

impl Extent {
    pub(crate) fn of(status: IpfsPinStatus) -> Self {
        match status {
            IpfsPinStatus::Direct => Self::Direct,
            IpfsPinStatus::Indirect => Self::Shard,
            _ => Self::Recursive,
        }
    }

    pub(crate) fn status(self) -> IpfsPinStatus {
        match self {
            Self::Direct => IpfsPinStatus::Direct,
            Self::Shard => IpfsPinStatus::Indirect,
            Self::Recursive => IpfsPinStatus::Recursive,
        }
    }

    /// How many levels of links it includes. `None`: all.
    pub(crate) fn depth(self) -> Option<u32> {
        match self {
            Self::Direct => Some(0),
            Self::Shard => Some(1),
            Self::Recursive => None,
        }
    }

    /// The same, as a pin has it.
    pub(crate) fn max_depth(self) -> i32 {
        self.depth().map_or(-1, u32::cast_signed)
    }

    fn letter(self) -> &'static str {
        match self {
            Self::Direct => "d",
            Self::Shard => "s",
            Self::Recursive => "r",
        }
    }
}

impl Import {
    /// Whether a request takes its place: the shared one, or any for which the import has only supplied the content. One from
    /// before the import can have been removed while the peer was stopped.
    fn is_replaced_by(self, (owner, request): (&Owner, &Pin), has_caught_up: bool, now: Timestamp) -> bool {
        let covers = match self.extent {
            Extent::Direct => true,
            Extent::Shard => request.max_depth != 0,
            Extent::Recursive => request.max_depth < 0 && request.kind == PinType::Data,
        };
        let made_at = request.timestamp.unix_secs();
        let counts = if *owner == Owner::SHARED {
            // Both can be from one second. If it is settled, the request has come later.
            has_caught_up || made_at > self.at || self.is_settled && made_at == self.at
        } else {
            has_caught_up && !self.is_settled && made_at < self.at
        };
        covers && counts && !request.is_expired(now)
    }
}

impl Node {
    /// Call this after an attempt to pin an imported root. Its content was complete, so blocks that it lacks are lost.
    pub(crate) fn note_pin_of_import(&self, cid: Cid, is_pinned: bool) -> Result<(), BlockError> {
        if is_pinned {
            return self.hand_over_imports([cid]);
        }
        let Some(import) = self.own.imports.roots.lock().get(&cid).copied() else { return Ok(()) };
        if self.first_missing(cid, import.extent.depth(), None)?.is_some() {
            self.own.reports.add(cid);
        }
        Ok(())
    }

    /// Ends those of these imports whose place a request has taken.
    fn hand_over_imports(&self, cids: impl IntoIterator<Item = Cid>) -> Result<(), BlockError> {
        let (Some(wanted), imports) = (&self.own.wanted, &self.own.imports) else { return Ok(()) };
        let has_caught_up = imports.has_caught_up.load(Ordering::SeqCst);
        let is_taken = |cid: &Cid| {
            let Some(import) = imports.roots.lock().get(cid).copied() else { return false };
            let replaces =
                |request: (&Owner, &Pin)| import.is_replaced_by(request, has_caught_up, self.clock.now().wall);
            // The tracker neither checks nor releases a copy that it has never been asked for.
            let is_own = |pin: Pin| !pin.is_remote_to(&wanted.rpc.me());
            wanted
                .pinset
                .requests(cid)
                .is_ok_and(|all| all.by_owner.iter().any(replaces) && all.pin().is_some_and(is_own))
        };
        imports.end(&Vec::from_iter(cids.into_iter().filter(is_taken)))
    }

    /// Hands the new imports over to the requests that they have supplied, once the peer has the current pinset. Later requests take
    /// over when their pins have read the blocks.
    pub(crate) async fn compare_imports(self: Arc<Self>) {
        let Some(peer) = self.gc_roots().filter(|_| !lock_blocking(&self.own.imports.roots).is_empty()) else { return };
        let compare = |node: &Self| {
            let imports = &node.own.imports;
            imports.has_caught_up.store(true, Ordering::SeqCst);
            let new = Vec::from_iter(imports.roots.lock().iter().filter(|(_, it)| !it.is_settled).map(|(cid, _)| *cid));
            node.hand_over_imports(new).and_then(|()| imports.settle(|_| true))
        };
        let mut pauses = PAUSES;
        while !peer.update_removals().await || self.blocking(compare).await.is_err() {
            sleep(&*self.clock, pauses.next_pause()).await;
        }
    }

    /// Searches for missing blocks after a start, after new damage, and as long as there is any.
    pub(crate) fn trace_imports(&self) -> Result<(), BlockError> {
        let imports = &self.own.imports;
        let damages = Some(self.store.damages());
        let (last, lacking) = imports.damage.lock().clone();
        let is_due = |cid: &Cid| last != damages || lacking.binary_search(cid).is_ok();
        let checked = Checked::default();
        let mut damaged = Vec::new();
        for (cid, extent) in imports.all().into_iter().filter(|(cid, _)| is_due(cid)) {
            damaged.extend(self.first_missing(cid, extent.depth(), Some(checked.clone()))?.map(|_| cid));
        }
        *imports.damage.lock() = (damages, damaged);
        Ok(())
    }
}

fn read(bytes: &[u8]) -> BTreeMap<Cid, Import> {
    let mut roots = BTreeMap::new();
    for line in String::from_utf8_lossy(bytes).lines() {
        let Some((words, Ok(cid))) = line.rsplit_once(' ').map(|(words, cid)| (words, cid.parse())) else { continue };
        match words.split_once(' ').map(|(kind, at)| (kind, at.parse())) {
            Some((kind, Ok(at))) => {
                let mut all = [Extent::Direct, Extent::Shard, Extent::Recursive].into_iter();
                let Some(extent) = all.find(|extent| extent.letter().eq_ignore_ascii_case(kind)) else { continue };
                roots.insert(cid, Import { extent, at, is_settled: kind != extent.letter() });
            }
            None if words == "-" => _ = roots.remove(&cid),
            _ => {}
        }
    }
    roots
}

fn lines(changes: impl Iterator<Item = (Cid, Option<Import>)>) -> String {
    let line = |(cid, import)| match import {
        Some(Import { extent, at, is_settled }) => {
            let kind = extent.letter();
            format!("{} {at} {cid}\n", if is_settled { kind.to_ascii_uppercase() } else { kind.into() })
        }
        None => format!("- {cid}\n"),
    };
    changes.map(line).collect()
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: io::Error) -> BlockError {
    BlockError::Io(format!("the list of imported roots ({NAME}): {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn only_a_current_request_for_all_of_an_import_takes_its_place() {
        let import = Import { extent: Extent::Recursive, at: 100, is_settled: false };
        let at = |seconds| Timestamp::from_unix(seconds, 0);
        let made = |seconds| Pin { timestamp: at(seconds), ..Pin::new(numbered_cid(1), Default::default()) };
        let replaces =
            |owner: &Owner, pin: &Pin| [false, true].map(|it| import.is_replaced_by((owner, pin), it, at(200)));
        let tenant = Owner::user("ann");
        let mut expired = made(50);
        expired.options.expire_at = at(150);

        assert_eq!([50, 150].map(|time| replaces(&Owner::SHARED, &made(time))), [[false, true], [true, true]]);
        assert_eq!([50, 150].map(|time| replaces(&tenant, &made(time))), [[false, true], [false, false]]);
        assert_eq!(
            [expired, Pin { max_depth: 0, ..made(150) }].map(|pin| replaces(&Owner::SHARED, &pin)),
            [[false; 2]; 2]
        );
    }

    /// That root can be another version of the content, which shares only some shards.
    #[test]
    fn a_later_request_of_a_root_does_not_take_the_place_of_an_imported_shard() {
        let import = Import { extent: Extent::Shard, at: 100, is_settled: true };
        let (owner, now) = (Owner::sharded(numbered_cid(2), numbered_cid(3)), Timestamp::from_unix(150, 0));
        let shard =
            Pin { kind: PinType::Shard, max_depth: 1, timestamp: now, ..Pin::new(numbered_cid(1), Default::default()) };

        assert!(!import.is_replaced_by((&owner, &shard), true, now));
    }

    #[test]
    fn a_settled_import_yields_to_no_tenant_also_after_a_restart() {
        let (folder, cid) = (tempfile::tempdir().expect("a folder"), numbered_cid(1));
        let imports = Imports::open(folder.path()).expect("opened");
        imports.add(&[(cid, Extent::Recursive)]).expect("added");
        let old = Pin { timestamp: Timestamp::from_unix(1, 0), ..Pin::new(cid, Default::default()) };
        let yields = || {
            let import = Imports::open(folder.path()).expect("opened").roots.lock()[&cid];
            [Owner::user("ann"), Owner::SHARED].map(|owner| import.is_replaced_by((&owner, &old), true, old.timestamp))
        };
        assert_eq!(yields(), [true, true]);

        imports.settle(|_| true).expect("settled");

        assert_eq!(yields(), [false, true]);
    }

    #[test]
    fn a_write_that_is_cut_anywhere_costs_no_other_root() {
        let [kept, ended, cut, later] = [1, 2, 3, 4].map(numbered_cid);
        let line = format!("r 1 {cut}");
        for length in 0..line.len() {
            let folder = tempfile::tempdir().expect("a folder");
            let imports = Imports::open(folder.path()).expect("opened");
            imports.add(&[(kept, Extent::Recursive), (ended, Extent::Recursive)]).expect("added");
            imports.end(&[ended]).expect("ended");
            imports.append(&line[..length]).expect("written");
            imports.add(&[(kept, Extent::Direct), (later, Extent::Shard)]).expect("added");

            for _ in 0..2 {
                let found = BTreeMap::from_iter(Imports::open(folder.path()).expect("opened").all());
                assert_eq!(found, [(kept, Extent::Recursive), (later, Extent::Shard)].into(), "{length}");
            }
        }
    }
}
