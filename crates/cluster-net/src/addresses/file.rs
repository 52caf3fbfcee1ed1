//! The file of known peer addresses. As in the reference, each line is an address that ends with `/p2p/<id>`. The last
//! lines are [notes](PeerNotes), which the reference skips.

use super::{Book, Lasting, SharedBook, is_named, is_relayed, split};
use cluster_component::file::{self, SHARED};
use cluster_component::ports::PeerNotes;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The largest file that is written or read, in bytes: enough for some 4,096 peers with all their addresses.
const BYTES_MAX: u64 = 16 << 20;

/// The line of the file in a cluster with users.
pub const HAS_USERS_LINE: &str = "# has-users";

/// What the line with the ID of a member begins with.
const MEMBER: &str = "# member ";

/// What the line with the ID of a peer begins with whose trust has ended.
pub const REMOVED_LINE: &str = "# removed ";

/// The file, which follows the address book and the notes while the peer runs.
pub(crate) struct Peerstore {
    path: Option<PathBuf>,
    book: SharedBook,
    notes: Mutex<PeerNotes>,
    /// Held during a write.
    written: Mutex<Content>,
}

#[derive(Default, PartialEq)]
struct Content {
    peers: Vec<(PeerId, Vec<Multiaddr>)>,
    notes: PeerNotes,
}

impl Peerstore {
    /// Adds the addresses in the file to the book.
    pub(crate) fn open(path: Option<PathBuf>, book: SharedBook) -> Self {
        let notes = path.as_ref().and_then(|path| {
            read(path, &mut book.lock(), Instant::now())
                .inspect_err(|error| tracing::warn!(file = %path.display(), %error, "cannot read the peerstore file"))
                .ok()
        });
        Self { path, book, notes: Mutex::new(notes.unwrap_or_default()), written: Mutex::default() }
    }

    pub(crate) fn notes(&self) -> PeerNotes {
        self.notes.lock().clone()
    }

    /// Waits for the disk if that changes them.
    pub(crate) fn change_notes(&self, change: &dyn Fn(&mut PeerNotes)) {
        let mut notes = self.notes.lock();
        let before = notes.clone();
        change(&mut notes);
        if *notes != before {
            drop(notes);
            self.save();
        }
    }

    /// Replaces the file if it would change, and waits for the disk.
    pub(crate) fn save(&self) {
        let Some(path) = &self.path else { return };
        let mut written = self.written.lock();
        let peers = self.book.lock().worth_remembering(Instant::now());
        let content = Content { peers, notes: self.notes() };
        if content != *written
            && let Err(error) = write(path, &content.peers, &content.notes)
        {
            tracing::warn!(file = %path.display(), %error, "cannot write the peerstore file");
        }
        *written = content;
    }
}

/// Adds the addresses in the file to the book, and returns its notes. Peers are dialed in the order of the file. A file that is
/// missing or too large is ignored.
///
/// # Errors
/// When the file cannot be read. Invalid lines are skipped.
fn read(path: &Path, book: &mut Book, now: Instant) -> io::Result<PeerNotes> {
    let bytes = match std::fs::metadata(path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PeerNotes::default()),
        Err(error) => return Err(error),
    };
    if bytes > BYTES_MAX {
        tracing::warn!(file = %path.display(), bytes, "ignoring the peerstore file: larger than {BYTES_MAX} bytes");
        return Ok(PeerNotes::default());
    }
    let text = cluster_component::text::read_text_file(path)?;
    let lines = || text.lines().map(str::trim);
    let mut priority = 0;
    for line in lines().filter(|line| line.starts_with('/')) {
        match line.parse::<Multiaddr>().map(|address| split(&address)) {
            Ok((address, Some(peer))) => {
                priority += 1;
                book.add(peer, address, Lasting::Seen, now);
                book.set_priority(peer, priority);
            }
            _ => tracing::warn!(
                line,
                "skipping an invalid line in the peerstore file: expected an address that ends with /p2p/<id>"
            ),
        }
    }
    let peers = |start| lines().filter_map(|line| line.strip_prefix(start)?.parse().ok()).collect();
    Ok(PeerNotes {
        has_users: lines().any(|line| line == HAS_USERS_LINE),
        members: peers(MEMBER),
        removed: peers(REMOVED_LINE),
    })
}

/// Replaces the file in one step, so that it is complete at any time. If it would be too large, the last peers are left
/// out. That can happen because other peers decide how many addresses they have, and how long these are.
///
/// # Errors
/// When it cannot be written.
fn write(path: &Path, peers: &[(PeerId, Vec<Multiaddr>)], notes: &PeerNotes) -> io::Result<()> {
    let lines = peers.iter().flat_map(|(peer, addresses)| {
        worth_keeping(addresses).map(move |address| format!("{}\n", address.clone().with(Protocol::P2p(*peer))))
    });
    let mut last = String::from_iter(notes.members.iter().map(|member| format!("{MEMBER}{member}\n")));
    last.extend(notes.removed.iter().map(|peer| format!("{REMOVED_LINE}{peer}\n")));
    last.extend(notes.has_users.then(|| format!("{HAS_USERS_LINE}\n")));
    let mut text = String::new();
    for line in lines {
        if (text.len() + line.len() + last.len()) as u64 > BYTES_MAX {
            break;
        }
        text.push_str(&line);
    }
    text.push_str(&last);
    file::replace(path, text.as_bytes(), SHARED)
}

/// As go: `pstoremgr.PeerInfos` and `SavePeerstore`: if a peer has addresses with DNS names, those with IP addresses
/// are left out. The name of a relay is not the peer's own.
fn worth_keeping(addresses: &[Multiaddr]) -> impl Iterator<Item = &Multiaddr> {
    let some_named = addresses.iter().any(|address| is_named(address) && !is_relayed(address));
    addresses.iter().filter(move |address| !some_named || is_named(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(text: &str) -> Multiaddr {
        text.parse().expect(text)
    }

    #[test]
    fn addresses_round_trip_in_order() {
        let temp = tempfile::tempdir().expect("temp folder");
        let path = temp.path().join("peerstore");
        let [one, two] = [PeerId::random(), PeerId::random()];
        let named = vec![parse("/ip4/1.2.3.4/tcp/1"), parse("/dns4/example.org/tcp/1")];
        let relayed = parse(&format!("/dns4/example.org/tcp/1/p2p/{two}/p2p-circuit"));
        let given = [(two, named), (one, vec![parse("/ip4/1.2.3.4/tcp/2"), parse("/ip4/1.2.3.4/tcp/3/ws"), relayed])];

        write(&path, &given, &PeerNotes::default()).expect("written");
        let now = Instant::now();
        let mut book = Book::default();
        read(&path, &mut book, now).expect("read");

        let expected = [(two, vec![parse("/dns4/example.org/tcp/1")]), given[1].clone()];
        assert_eq!(book.by_priority(now), expected);
    }

    #[test]
    fn notes_are_in_the_file_as_soon_as_they_have_changed() {
        let temp = tempfile::tempdir().expect("temp folder");
        let open = || Peerstore::open(Some(temp.path().join("peerstore")), SharedBook::default());
        let peerstore = open();
        let members = std::collections::BTreeSet::from([PeerId::random(), PeerId::random()]);

        for changed in
            [PeerNotes { has_users: true, members, removed: [PeerId::random()].into() }, PeerNotes::default()]
        {
            peerstore.change_notes(&|notes| notes.clone_from(&changed));
            assert_eq!(open().notes(), changed);
        }
    }

    #[test]
    fn a_missing_file_and_invalid_lines_are_ignored() {
        let temp = tempfile::tempdir().expect("temp folder");
        let path = temp.path().join("peerstore");
        let mut book = Book::default();
        read(&path, &mut book, Instant::now()).expect("nothing to read");

        std::fs::write(&path, "# peers\n\n/ip4/1.2.3.4/tcp/1\n/nonsense\nip4/1.2.3.4\n").expect("written");
        read(&path, &mut book, Instant::now()).expect("read");
        assert_eq!(book.by_priority(Instant::now()), []);
    }

    #[test]
    fn an_oversized_file_is_never_written_and_is_ignored_when_read() {
        let temp = tempfile::tempdir().expect("temp folder");
        let path = temp.path().join("peerstore");
        let peer = PeerId::random();
        let now = Instant::now();
        let long = parse(&format!("/dns4/{}/tcp/1", "x".repeat(1 << 20)));

        write(&path, &[(peer, vec![long.clone(); 20])], &PeerNotes::default()).expect("written");
        let mut book = Book::default();
        read(&path, &mut book, now).expect("read");
        assert_eq!(book.addresses(&peer, now), [long]);

        std::fs::File::create(&path).and_then(|file| file.set_len(BYTES_MAX + 1)).expect("written");
        let mut book = Book::default();
        read(&path, &mut book, now).expect("ignored");
        assert_eq!(book.by_priority(now), []);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn any_book_round_trips_and_any_text_is_accepted(
            peers in proptest::collection::vec(proptest::collection::btree_set(any::<(u32, u16)>(), 1..4), 0..5),
            text in "(/|/ip4/1[.]2[.]3[.]4/tcp/[0-9]{1,6}|/p2p/Qm[A-Za-z0-9]{0,44}|\\PC|\n){0,12}",
        ) {
            let temp = tempfile::tempdir().expect("temp folder");
            let path = temp.path().join("peerstore");
            let address = |(ip, port): &(u32, u16)| parse(&format!("/ip4/{}/tcp/{port}", std::net::Ipv4Addr::from(*ip)));
            let given: Vec<(PeerId, Vec<Multiaddr>)> =
                peers.iter().map(|all| (PeerId::random(), all.iter().map(address).collect())).collect();
            write(&path, &given, &PeerNotes::default()).expect("written");
            let now = Instant::now();
            let mut book = Book::default();
            read(&path, &mut book, now).expect("read");
            let sorted = |peers: Vec<(PeerId, Vec<Multiaddr>)>| {
                let sort = |(peer, mut addresses): (PeerId, Vec<Multiaddr>)| {
                    addresses.sort();
                    (peer, addresses)
                };
                peers.into_iter().map(sort).collect::<Vec<_>>()
            };
            prop_assert_eq!(sorted(book.by_priority(now)), sorted(given));

            std::fs::write(&path, text).expect("written");
            read(&path, &mut Book::default(), now).expect("invalid lines are skipped");
        }
    }
}
