//! Denylists: content that this node neither serves nor accepts. They are the `.deny` files of a few folders, and are read
//! again when they change. `rules` reads and applies one list, and `shared` has those of the cluster.

pub(crate) mod rules;
mod saved;
pub(crate) mod shared;

use crate::node::Node;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{Clock, sleep};
use cluster_types::IpfsPath;
use cluster_types::explain::BLOCKED;
use parking_lot::{Mutex, RwLock};
use rules::{Root, Rules, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How often the folder is looked at.
const LOOKED_EVERY: Duration = Duration::from_secs(1);

/// The largest list, in bytes. That is 15 million hashes, which take about 800 MB of memory.
const LIST_BYTES_MAX: u64 = 1 << 30;

/// A list up to this size is read in a few milliseconds.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// How many levels of folders are searched. Links can form a loop.
const DEPTH_MAX: usize = 8;

/// How many invalid lines of a list are logged.
const LOGGED_MAX: usize = 10;

/// The lists that are in force.
#[derive(Default)]
pub(crate) struct Denylists {
    /// The peer's own folder is the last. The others are shared with Kubo.
    folders: Vec<PathBuf>,
    lists: RwLock<Arc<Lists>>,
    shared: Option<Arc<shared::Shared>>,
    /// Why the last look at the lists of each size has failed.
    failures: Mutex<[Option<String>; 2]>,
    /// The last denied block that a peer of the cluster has asked for. One that denies it too does not ask.
    withheld: Mutex<Option<cid::Cid>>,
}

/// Each size is watched separately, so that no small list waits while a large one is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

impl Size {
    pub(crate) const ALL: [Self; 2] = [Self::Small, Self::Large];

    fn of(stamp: Stamp) -> Self {
        if stamp.bytes > SMALL_BYTES_MAX { Self::Large } else { Self::Small }
    }
}

type Lists = BTreeMap<Place, List>;

/// The position of a folder, and the path of a list below it. A later one wins.
type Place = (usize, PathBuf);

#[derive(Clone)]
struct List {
    stamp: Stamp,
    rules: Arc<Rules>,
    /// Whether most lines of the file are invalid, as those of an error page are.
    is_invalid: bool,
    /// The rules from before it became invalid. They still count.
    last_good: Option<Arc<Rules>>,
}

/// What shows that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    bytes: u64,
    modified: Option<SystemTime>,
}

type Files = BTreeMap<Place, Stamp>;

/// Something that a list denies.
#[derive(Debug, thiserror::Error)]
#[error("{what} {BLOCKED}")]
pub(crate) struct Denied {
    what: String,
    list: String,
    line: u32,
}

impl From<Denied> for ConnectorError {
    /// Strangers at the gateway do not learn the rule.
    fn from(denied: Denied) -> Self {
        tracing::debug!(list = denied.list, line = denied.line, "{denied}");
        Self::Blocked(denied.to_string())
    }
}

impl List {
    fn after(former: Option<Self>, stamp: Stamp, rules: Rules) -> Self {
        let is_invalid = rules.skipped > rules.count;
        let last_good = former.filter(|_| is_invalid).map(|former| former.last_good.unwrap_or(former.rules));
        Self { stamp, rules: Arc::new(rules), is_invalid, last_good }
    }
}

impl Denied {
    /// The error for somebody who can change the pinset.
    pub(crate) fn with_rule(self) -> ConnectorError {
        ConnectorError::Blocked(format!("{self} (line {} of the denylist {})", self.line, self.list))
    }
}

impl Denylists {
    /// Reads the lists of these folders, which need not exist. One of the peer's own that cannot be read is an error, because
    /// the node would serve what it denies. The others can be meant for another program, and are a warning.
    pub(crate) fn open(folders: Vec<PathBuf>) -> Result<Self, String> {
        let this = Self { folders, ..Self::default() };
        let own = this.folders.len().saturating_sub(1);
        this.update(&this.files_in(own)?, |_, _| true)?;
        *this.failures.lock() = Size::ALL.map(|size| this.look(&Files::new(), size).1.err());
        Ok(this)
    }

    pub(crate) fn with(self, shared: shared::Shared) -> Self {
        Self { shared: Some(Arc::new(shared)), ..self }
    }

    /// Fails if a new entry for the list of the cluster would deny nothing.
    pub(crate) fn check_entries(&self, entries: &cluster_types::denylist::Denylist) -> Result<(), ConnectorError> {
        shared::check(entries)?;
        self.shared.iter().try_for_each(|shared| shared.check_no_exception(entries))
    }

    /// Why a list is not up to date, and which lists have mostly invalid lines.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let lists = Arc::clone(&self.lists.read());
        let useless = lists.iter().filter(|(_, list)| list.is_invalid).map(|((_, path), _)| {
            format!("most lines of the denylist {} are invalid (see the log, and correct or remove it)", path.display())
        });
        BTreeSet::from_iter(self.failures.lock().iter().flatten().cloned())
            .into_iter()
            .chain(useless)
            .chain(self.shared.iter().flat_map(|shared| shared.warnings()))
            .collect()
    }

    pub(crate) fn lacks_subscription(&self) -> bool {
        self.shared.iter().any(|shared| shared.lacks_subscription())
    }

    /// Fails if a block is denied.
    pub(crate) fn check(&self, cid: &cid::Cid) -> Result<(), Denied> {
        self.decide(|rules| rules.of_block(cid), || cid.to_string())
    }

    pub(crate) fn allows(&self, cid: &cid::Cid) -> bool {
        self.check(cid).is_ok()
    }

    /// The same for a stored block that a peer of the cluster asks for. A denial is noted.
    pub(crate) fn allows_for_peer(&self, cid: &cid::Cid) -> bool {
        self.check(cid).inspect_err(|_| *self.withheld.lock() = Some(*cid)).is_ok()
    }

    pub(crate) fn handed_over(&self, cid: &cid::Cid) {
        self.withheld.lock().take_if(|withheld| withheld == cid);
    }

    pub(crate) fn withheld(&self) -> Option<Denied> {
        let cid = (*self.withheld.lock())?;
        self.check(&cid).err()
    }

    /// Returns some time after a rule has begun to deny a block.
    pub(crate) async fn until_denied(&self, cid: &cid::Cid, clock: &dyn Clock) {
        loop {
            sleep(clock, LOOKED_EVERY).await;
            if !self.allows(cid) {
                return;
            }
        }
    }

    /// Fails if the path with these names below a CID is denied.
    pub(crate) fn check_below(&self, root: &cid::Cid, names: &str) -> Result<(), Denied> {
        let what = || format!("/ipfs/{root}/{names}").trim_end_matches('/').to_owned();
        self.decide(|rules| rules.of_path(&Root::Content(*root), names), what)
    }

    /// Fails if an IPNS name or a domain is denied.
    pub(crate) fn check_name(&self, name: &str) -> Result<(), Denied> {
        self.decide(|rules| rules.of_path(&Root::named(name), ""), || format!("/ipns/{name}"))
    }

    /// Fails if a path is denied, without resolving it.
    pub(crate) fn check_path(&self, path: &IpfsPath) -> Result<(), Denied> {
        let verdict = |rules: &Rules| {
            let names: Vec<&str> = path.segments().skip(2).collect();
            rules.of_path(&Root::of(path), &names.join("/"))
        };
        self.decide(verdict, || path.to_string())
    }

    /// The rules of the cluster decide first, then the last file with a matching rule, and then the subscriptions.
    fn decide(&self, verdict: impl Fn(&Rules) -> Option<Verdict>, what: impl FnOnce() -> String) -> Result<(), Denied> {
        let lists = Arc::clone(&self.lists.read());
        let of_list = |list: &List| verdict(&list.rules).or_else(|| verdict(list.last_good.as_ref()?));
        let of_files = || {
            let (path, verdict) = lists.iter().rev().find_map(|((_, path), list)| Some((path, of_list(list)?)))?;
            Some((path.file_name().unwrap_or_default().display().to_string(), verdict))
        };
        let shared = self.shared.as_ref();
        match shared
            .and_then(|it| it.by_rules(&verdict))
            .or_else(of_files)
            .or_else(|| shared?.by_subscriptions(&verdict))
        {
            Some((list, Verdict { line, allows: false })) => Err(Denied { what: what(), list, line }),
            _ => Ok(()),
        }
    }

    fn files_in(&self, position: usize) -> Result<Files, String> {
        let mut files = Files::new();
        // The account of a service often cannot enter a home.
        let folder = self.folders.get(position).filter(|folder| position + 1 == self.folders.len() || folder.is_dir());
        folder.map_or(Ok(()), |folder| find_lists(position, folder, 0, &mut files)).map(|()| files)
    }

    /// Brings the lists up to date, where `is_due` allows it for a file and its former stamp. A list that cannot be read
    /// keeps its rules.
    fn update(&self, files: &Files, is_due: impl Fn(&Place, Option<Stamp>) -> bool) -> Result<(), String> {
        let lists = Arc::clone(&self.lists.read());
        let mut changed = Lists::new();
        let mut result = Ok(());
        for (place @ (_, path), stamp) in files {
            let former = lists.get(place).cloned();
            let former_stamp = former.as_ref().map(|list| list.stamp);
            if former_stamp != Some(*stamp) && is_due(place, former_stamp) {
                match read(path, *stamp) {
                    Ok(rules) => drop(changed.insert(place.clone(), List::after(former, *stamp, rules))),
                    Err(error) => result = Err(error),
                }
            }
        }
        let is_removed =
            |(place, list): &(&Place, &List)| !files.contains_key(*place) && is_due(place, Some(list.stamp));
        let removed = Vec::from_iter(lists.iter().filter(is_removed).map(|(place, _)| place));
        removed.iter().for_each(|(_, path)| tracing::info!(path = %path.display(), "a denylist was removed"));
        // The lists of the other size can have changed meanwhile.
        let mut current = self.lists.write();
        let current = Arc::make_mut(&mut current);
        current.retain(|place, _| !removed.contains(&place));
        current.extend(changed);
        result
    }

    /// Reads what has changed. A file that is being replaced can be missing or half written. So unless it has grown, it
    /// counts only if it is as it was at the look `before`.
    fn look(&self, before: &Files, size: Size) -> (Files, Result<(), String>) {
        let mut files = Files::new();
        let mut listed = Ok(());
        for position in 0..self.folders.len() {
            files.extend(self.files_in(position).unwrap_or_else(|error| {
                listed = Err(error);
                before.clone().into_iter().filter(|((folder, _), _)| *folder == position).collect()
            }));
        }
        let result = self.update(&files, |path, former| {
            let has_grown = files.get(path).is_some_and(|now| former.is_none_or(|former| now.bytes > former.bytes));
            files.get(path).copied().or(former).map(Size::of) == Some(size)
                && (has_grown || files.get(path) == before.get(path))
        });
        (files, listed.and(result))
    }
}

impl Node {
    /// Runs for as long as it is polled.
    pub(crate) async fn watch_denylists(self: Arc<Self>, size: Size) {
        let mut files: Files =
            self.own.denied.lists.read().iter().map(|(path, list)| (path.clone(), list.stamp)).collect();
        while !self.own.denied.folders.is_empty() {
            sleep(&*self.clock, LOOKED_EVERY).await;
            let look = self.blocking(move |node| Ok::<_, ConnectorError>(node.own.denied.look(&files, size)));
            let Ok((seen, result)) = look.await else { return };
            let failure = result.err().map(|error| format!("{error}; the earlier rules stay in force"));
            if std::mem::replace(&mut self.own.denied.failures.lock()[size as usize], failure.clone()) != failure {
                failure.iter().for_each(|error| tracing::error!("{error}"));
            }
            files = seen;
        }
    }
}

fn unreadable(path: &Path, reason: impl std::fmt::Display) -> String {
    format!("cannot read the denylist {}: {reason} (correct it, or remove it)", path.display())
}

fn find_lists(position: usize, folder: &Path, depth: usize, files: &mut Files) -> Result<(), String> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !folder.is_symlink() => return Ok(()),
        entries => entries.map_err(|error| unreadable(folder, error))?,
    };
    for entry in entries {
        let path = entry.map_err(|error| unreadable(folder, error))?.path();
        // Kubernetes keeps the files of a mounted folder in hidden ones, and editors keep their locks in hidden files.
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
            continue;
        }
        if path.is_dir() && depth < DEPTH_MAX {
            find_lists(position, &path, depth + 1, files)?;
        } else if path.extension().is_some_and(|end| end.eq_ignore_ascii_case("deny")) {
            // If this fails, so does reading it.
            let found = std::fs::metadata(&path).ok();
            let bytes = found.as_ref().map_or(0, std::fs::Metadata::len);
            files.insert((position, path), Stamp { bytes, modified: found.and_then(|found| found.modified().ok()) });
        }
    }
    Ok(())
}

fn read(path: &Path, stamp: Stamp) -> Result<Rules, String> {
    if stamp.bytes > LIST_BYTES_MAX {
        return Err(unreadable(path, "it is larger than 1 GiB"));
    }
    let file = std::fs::File::open(path).map_err(|error| unreadable(path, error))?;
    let mut invalid = 0;
    let rules = Rules::parse(file, &mut |line, reason| {
        invalid += 1;
        if invalid <= LOGGED_MAX {
            tracing::error!(path = %path.display(), line, "skipping an invalid line of a denylist: {reason}");
        }
    });
    let rules = rules.map_err(|reason| unreadable(path, reason))?;
    tracing::info!(path = %path.display(), rules = rules.count, invalid, "read a denylist");
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafkreid7gpqhtjk7g47gdy4mnj3z6zquug5xnoefz33qndkfaqcppe55nm";

    #[test]
    fn a_list_with_mostly_invalid_lines_is_reported() {
        let rule = format!("/ipfs/{CID}\n");
        let utf32: Vec<u8> = format!("\u{feff}{rule}").chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        let mixed = format!("nonsense\n{rule}");
        let texts: [&[u8]; 6] =
            [&utf32, &utf32[4..], b"<html>\n/* style */\n</html>", mixed.as_bytes(), b"# nothing yet\n", b""];

        let warnings = texts.map(|text| {
            let folder = tempfile::tempdir().expect("a folder");
            std::fs::write(folder.path().join("a.deny"), text).expect("written");
            Denylists::open(vec![folder.path().into()]).expect("read").warnings().len()
        });

        assert_eq!(warnings, [1, 1, 1, 0, 0, 0]);
    }

    #[test]
    fn a_list_of_another_program_that_cannot_be_read_is_reported_and_stops_no_other() {
        let [shared, own] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
        std::fs::write(shared.path().join("a.deny"), "version: 2\n---\n").expect("written");
        std::fs::write(shared.path().join("b.deny"), CID).expect("written");

        let lists = Denylists::open(vec![shared.path().into(), own.path().into()]).expect("opened");

        assert_eq!((lists.warnings().len(), lists.allows(&CID.parse().expect("a CID"))), (1, false));
    }

    #[test]
    fn a_small_list_counts_before_a_large_one_is_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let lists = Denylists::open(vec![folder.path().into()]).expect("none");
        std::fs::write(folder.path().join("a.deny"), CID).expect("written");
        std::fs::write(folder.path().join("b.deny"), format!("!{CID}\n").repeat(20_000)).expect("written");

        let allows = Size::ALL
            .map(|size| lists.look(&Files::new(), size).1.map(|()| lists.allows(&CID.parse().expect("a CID"))));

        assert_eq!(allows, [Ok(false), Ok(true)]);
    }

    #[test]
    fn the_lists_of_a_later_folder_win() {
        let [denying, allowing] = ["", "!"].map(|sign| {
            let folder = tempfile::tempdir().expect("a folder");
            std::fs::write(folder.path().join("a.deny"), format!("{sign}/ipfs/{CID}")).expect("written");
            folder
        });
        let allows = |folders: [&tempfile::TempDir; 2]| {
            Denylists::open(folders.map(|it| it.path().into()).into())
                .expect("read")
                .allows(&CID.parse().expect("a CID"))
        };

        assert_eq!([allows([&denying, &allowing]), allows([&allowing, &denying])], [true, false]);
    }

    #[test]
    fn changes_count_without_a_restart_but_a_half_written_or_unreadable_list_frees_nothing() {
        let home = tempfile::tempdir().expect("a folder");
        let folder = home.path().join("denylists");
        let lists = Denylists::open(vec![folder.clone()]).expect("none");
        let mut files = Files::new();
        let mut is_allowed_after = |name: &str, text: Option<&str>| {
            match text {
                _ if name.is_empty() => {}
                Some(text) => std::fs::write(folder.join(name), text).expect("written"),
                None => std::fs::remove_file(folder.join(name)).expect("removed"),
            }
            files = lists.look(&files, Size::Small).0;
            lists.allows(&CID.parse().expect("a CID"))
        };
        std::fs::create_dir_all(folder.join("z")).expect("made");
        let rule = format!("/ipfs/{CID}");

        assert!(is_allowed_after("a.txt", Some(&rule)));
        assert!(!is_allowed_after("a.deny", Some(&rule)));
        assert!(is_allowed_after("z/later.DENY", Some(&format!("!{rule}"))));
        assert_eq!([is_allowed_after("z/later.DENY", None), is_allowed_after("", None)], [true, false]);
        for page in ["<html>\nBad Gateway", "<html>"] {
            assert_eq!([is_allowed_after("a.deny", Some(page)), is_allowed_after("", None)], [false; 2]);
        }
        assert_eq!([is_allowed_after("a.deny", Some("version: 2\n---\n")), is_allowed_after("", None)], [false; 2]);
        assert!(Denylists::open(vec![folder.clone()]).is_err_and(|error| error.contains("a.deny: its version")));
        assert_eq!([is_allowed_after("a.deny", Some("")), is_allowed_after("", None)], [false, true]);
    }
}
