//! Packs files and directories into a tar file, for `ipfs get`, the gateway and the REST API.

use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::{Content, ContentEntry, ContentKind, ContentStat, read_exact};
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::SystemTime;
use tar::EntryType;

/// The maximum depth of directories. It is the same as for adds.
const DEPTH_MAX: usize = 256;

/// The content of a file is padded to a multiple of this size.
const BLOCK: u64 = 512;

/// Two blocks of zeros end a tar file.
const END: [u8; 1_024] = [0; 1_024];

/// How much of a tar file is made before the response begins, so that early errors get a status.
const FIRST_BYTES: usize = 64 << 10;

/// How many symbolic links are remembered. After more of them, names with slashes are refused.
const LINKS_MAX: usize = 10_000;

/// The longest target of a symbolic link that fits into a header.
const TARGET_IN_HEADER: usize = 100;

/// The least that a link in a block takes, in addition to its name and its CID.
const LINK_BYTES: usize = 6;

/// The bytes of a tar file. If packing fails, the error is the last item.
pub type Packed = BoxStream<'static, Result<Bytes, PackError>>;

/// Why content cannot be packed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PackError {
    /// An entry cannot be read.
    #[error("{0}: {1}")]
    Unreadable(String, ConnectorError),
    /// No tar file can have this entry, for this reason.
    #[error("{0}: {1}")]
    Invalid(String, String),
    /// The content exceeds the [`Limits`].
    #[error("{0}: download the subdirectories separately")]
    TooLarge(&'static str),
}

impl PackError {
    /// Whether a denylist names a part of the content.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::Unreadable(_, error) if error.is_blocked())
    }
}

/// Limits the memory of packing, whatever the shape of the DAG.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The longest path, without the name at the top.
    pub path_bytes: usize,
    /// The total size of the links that wait while a subdirectory is packed.
    pub open_bytes: usize,
}

impl Limits {
    /// Only the depth of directories is limited.
    pub const NONE: Self = Self { path_bytes: usize::MAX, open_bytes: usize::MAX };
}

/// Packs everything below `root`, which gets this name at the top of the tar file. If something cannot be packed after
/// the first bytes, the tar file ends in an error.
///
/// # Errors
/// When that happens earlier.
pub async fn pack(content: &Arc<dyn Content>, name: String, root: Cid, limits: Limits) -> Result<Packed, PackError> {
    let content = content.for_all_of(root).unwrap_or_else(|| Arc::clone(content));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let packing =
        Packing { content, limits, top: Some((name.into(), root)), open: Vec::new(), links: HashSet::new(), now };
    let entries = stream::try_unfold(packing, |mut packing| async move {
        let entry = packing.next().await?;
        Ok::<_, PackError>(entry.map(|entry| (entry, packing)))
    });
    let mut rest = entries.try_flatten().chain(stream::iter([Ok(Bytes::from_static(&END))])).boxed().fuse();
    let mut first = Vec::new();
    while first.len() < FIRST_BYTES
        && let Some(piece) = rest.try_next().await?
    {
        first.extend_from_slice(&piece);
    }
    Ok(stream::iter([Ok(first.into())]).chain(rest).boxed())
}

/// The state of one tar file.
struct Packing {
    content: Arc<dyn Content>,
    limits: Limits,
    /// The name and the CID of the first entry, until that is packed.
    top: Option<(Vec<u8>, Cid)>,
    /// The directories that are being packed, the innermost last.
    open: Vec<Directory>,
    /// The paths of the symbolic links so far.
    links: HashSet<Vec<u8>>,
    /// The time of entries that have none, in seconds since 1970. As in Kubo, this is the time of the request.
    now: u64,
}

/// Returns the path of an entry. A name can contain slashes and dots, but `None` if it leaves the top directory.
fn joined(directory: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let mut segments: Vec<&[u8]> = segments_of(directory).collect();
    for segment in segments_of(name) {
        match segment {
            b"" | b"." => {}
            b".." if segments.len() == 1 => return None,
            b".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    Some(segments.join(&b'/')).filter(|path| segments.len() > 1 && path != directory && !path.contains(&0))
}

/// Paths are bytes, because names in a DAG need not be UTF-8.
fn segments_of(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// A path for an error.
fn text(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

/// A directory that is being packed.
struct Directory {
    path: Vec<u8>,
    pages: PageStream<ContentEntry, ConnectorError>,
    /// The rest of the latest page.
    entries: std::vec::IntoIter<ContentEntry>,
    /// The size of all links of that page.
    page_bytes: usize,
}

impl Packing {
    /// Returns the bytes of the next entry, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Packed>, PackError> {
        if let Some((name, root)) = self.top.take() {
            return self.entry(name, root).await.map(Some);
        }
        while let Some(mut directory) = self.open.pop() {
            if let Some(entry) = directory.entries.next() {
                let path = self.path_of(&directory.path, &entry)?;
                self.open.push(directory);
                return self.entry(path, entry.cid).await.map(Some);
            }
            let page = directory.pages.try_next().await;
            let Some(page) = page.map_err(|error| PackError::Unreadable(text(&directory.path), error))? else {
                continue;
            };
            directory.page_bytes = self.check_page(&directory.path, &page)?;
            directory.entries = page.into_iter();
            self.open.push(directory);
        }
        Ok(None)
    }

    /// Checks all names of a page at once, so that an invalid one is more likely to get a status. Returns the size of its
    /// links.
    fn check_page(&self, directory: &[u8], page: &[ContentEntry]) -> Result<usize, PackError> {
        let bytes: usize = page.iter().map(|entry| entry.name.len() + entry.cid.encoded_len() + LINK_BYTES).sum();
        if bytes + self.open.iter().map(|outer| outer.page_bytes).sum::<usize>() > self.limits.open_bytes {
            return Err(PackError::TooLarge("too many large directories are nested"));
        }
        page.iter().try_for_each(|entry| self.path_of(directory, entry).map(drop))?;
        Ok(bytes)
    }

    fn path_of(&self, directory: &[u8], entry: &ContentEntry) -> Result<Vec<u8>, PackError> {
        let name = &entry.name;
        // A name with slashes can lead through a symbolic link, so it is packed only while all links are known.
        let is_safe = self.links.len() < LINKS_MAX || !name.contains('/');
        let invalid = || PackError::Invalid(text(directory), format!("entry {name:?} is not a valid file name"));
        let path = joined(directory, entry.raw_name.as_deref().unwrap_or(name.as_bytes()));
        let path = path.filter(|_| is_safe).ok_or_else(invalid)?;
        if path.len() - segments_of(&path).next().map_or(0, <[u8]>::len) > self.limits.path_bytes {
            return Err(PackError::TooLarge("a path is too long"));
        }
        Ok(path)
    }

    async fn entry(&mut self, raw: Vec<u8>, cid: Cid) -> Result<Packed, PackError> {
        let path = text(&raw);
        // Such an entry would be unpacked wherever the link points to.
        if raw.iter().enumerate().any(|(at, byte)| *byte == b'/' && self.links.contains(&raw[..at])) {
            return Err(PackError::Invalid(path, "the entry is below a symbolic link".into()));
        }
        let stat = self.content.stat(&cid).await;
        let ContentStat { kind, mode, mtime } = stat.map_err(|error| PackError::Unreadable(path.clone(), error))?;
        let mtime = mtime.map_or(self.now, |time| u64::try_from(time.unix_secs()).unwrap_or(0));
        let head = |kind, size, target| {
            head(kind, &raw, size, target, (mode, mtime))
                .map_err(|error| PackError::Invalid(text(&raw), error.to_string()))
        };
        match kind {
            ContentKind::File(size) if i64::try_from(size).is_ok() => {
                let head = head(EntryType::Regular, size, None)?;
                let bytes = read_exact(Arc::clone(&self.content), cid, 0..size);
                let bytes = bytes.map_err(move |error| PackError::Unreadable(path.clone(), error));
                let fill = Bytes::from_static(&END).slice(..(size.next_multiple_of(BLOCK) - size) as usize);
                let all = stream::iter([Ok(head)]).chain(bytes).chain(stream::iter([Ok(fill)]));
                Ok(all.boxed())
            }
            ContentKind::Directory => {
                if path.split('/').count() > DEPTH_MAX {
                    let reason = format!("directories are nested more than {DEPTH_MAX} levels deep");
                    return Err(PackError::Invalid(path, reason));
                }
                let head = head(EntryType::Directory, 0, None)?;
                let pages = Arc::clone(&self.content).list(cid);
                self.open.push(Directory { path: raw, pages, entries: Vec::new().into_iter(), page_bytes: 0 });
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::Symlink(target) => {
                let head = head(EntryType::Symlink, 0, Some(&target[..]))?;
                if self.links.len() < LINKS_MAX {
                    self.links.insert(raw);
                }
                Ok(stream::iter([Ok(head)]).boxed())
            }
            ContentKind::File(_) | ContentKind::Data => Err(PackError::Invalid(path, format!("{cid} is not a file"))),
        }
    }
}

/// Returns the header of an entry, which comes before its content. If the name is long, the header has more than one
/// block.
fn head(
    kind: EntryType,
    path: &[u8],
    size: u64,
    target: Option<&[u8]>,
    (mode, mtime): (Option<u32>, u64),
) -> io::Result<Bytes> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    // Without setuid and setgid: the content can come from anybody, and root can unpack it.
    header.set_mode(mode.map_or(if kind == EntryType::Directory { 0o755 } else { 0o644 }, |mode| mode & 0o1777));
    header.set_mtime(mtime);
    header.set_size(size);
    // `Builder::append_link` would remove the dots and double slashes of a target.
    if let Some(target) = target {
        if target.contains(&0) {
            return Err(io::Error::other("the target of the symbolic link contains a null byte"));
        }
        header.set_link_name_literal(&target[..target.len().min(TARGET_IN_HEADER)])?;
        if target.len() > TARGET_IN_HEADER {
            let mut long = tar::Header::new_gnu();
            long.set_entry_type(EntryType::GNULongLink);
            long.set_mode(0o644);
            long.set_size(target.len() as u64 + 1);
            builder.append_data(&mut long, "@LongLink", &[target, &[0]].concat()[..])?;
        }
    }
    builder.append_data(&mut header, OsStr::from_bytes(path), io::empty())?;
    Ok(std::mem::take(builder.get_mut()).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use cluster_component::content::{ContentBytes, Resolved};
    use cluster_types::GoDuration;
    use std::ops::Range;

    /// The content of the CID with this number is the node at this place.
    struct Tree(Vec<Node>);

    enum Node {
        /// Its declared size, and its bytes.
        File(u64, &'static str),
        /// The names and the numbers of its entries.
        Directory(Vec<(&'static str, u8)>),
        Denied,
    }

    fn cid(number: u8) -> Cid {
        Cid::from_bytes(&[1, 0x55, 0, 1, number]).expect("a CID")
    }

    impl Tree {
        fn at(&self, cid: &Cid) -> &Node {
            &self.0[usize::from(cid.hash().digest()[0])]
        }
    }

    #[async_trait]
    impl Content for Tree {
        async fn resolve(&self, _: &Cid, _: &str) -> Result<Resolved, ConnectorError> {
            unreachable!("packing resolves no paths")
        }

        async fn block(&self, _: &Cid) -> Result<Bytes, ConnectorError> {
            unreachable!("packing reads no single blocks")
        }

        async fn kind(&self, cid: &Cid) -> Result<ContentKind, ConnectorError> {
            match self.at(cid) {
                Node::File(size, _) => Ok(ContentKind::File(*size)),
                Node::Directory(_) => Ok(ContentKind::Directory),
                Node::Denied => Err(ConnectorError::Blocked("denied".into())),
            }
        }

        fn within(self: Arc<Self>, _: GoDuration) -> Arc<dyn Content> {
            self
        }

        fn list(self: Arc<Self>, directory: Cid) -> PageStream<ContentEntry, ConnectorError> {
            let Node::Directory(entries) = self.at(&directory) else { panic!("not a directory") };
            let page = entries.iter().map(|(name, at)| ContentEntry {
                name: (*name).into(),
                raw_name: None,
                cid: cid(*at),
                size: 0,
            });
            stream::iter([Ok(page.collect())]).boxed()
        }

        fn read(self: Arc<Self>, file: Cid, _: Range<u64>) -> ContentBytes {
            let Node::File(_, text) = self.at(&file) else { panic!("not a file") };
            stream::iter([Ok(Bytes::from(*text))]).boxed()
        }
    }

    /// Packs `top` with the entries `a/f`, `b/f` and `z`. Returns the paths in the tar file.
    async fn packed(file: Node, limits: Limits) -> Result<Vec<String>, PackError> {
        let top = Node::Directory(vec![("a", 1), ("b", 1), ("z", 2)]);
        let content: Arc<dyn Content> = Arc::new(Tree(vec![top, Node::Directory(vec![("f", 2)]), file]));
        let bytes = pack(&content, "top".into(), cid(0), limits).await?.try_collect::<Vec<_>>().await?.concat();
        let mut archive = tar::Archive::new(&bytes[..]);
        let entries = archive.entries().expect("a tar file");
        Ok(entries.map(|entry| entry.expect("an entry").path().expect("a path").display().to_string()).collect())
    }

    #[tokio::test]
    async fn the_limits_count_only_the_current_path_and_its_directories() {
        let link_bytes = 1 + 5 + LINK_BYTES;
        let enough = Limits { path_bytes: "/a/f".len(), open_bytes: 4 * link_bytes };
        let pack = |limits| packed(Node::File(2, "hi"), limits);

        assert_eq!(pack(enough).await.expect("packed"), ["top", "top/a", "top/a/f", "top/b", "top/b/f", "top/z"]);
        let short = Limits { path_bytes: enough.path_bytes - 1, ..enough };
        assert_eq!(pack(short).await, Err(PackError::TooLarge("a path is too long")));
        let narrow = Limits { open_bytes: enough.open_bytes - 1, ..enough };
        assert_eq!(pack(narrow).await, Err(PackError::TooLarge("too many large directories are nested")));
    }

    /// Otherwise the next header would be taken for its bytes.
    #[tokio::test]
    async fn a_file_with_a_false_size_is_an_error() {
        for (size, reason) in [(3, "is shorter than it declares"), (u64::MAX, "is not a file")] {
            let error = packed(Node::File(size, "hi"), Limits::NONE).await.expect_err("invalid");
            assert!(error.to_string().ends_with(reason) && !error.is_blocked(), "{error}");
        }
    }

    #[tokio::test]
    async fn a_denied_entry_keeps_its_kind() {
        let error = packed(Node::Denied, Limits::NONE).await.expect_err("denied");
        assert_eq!((error.is_blocked(), error.to_string().as_str()), (true, "top/a/f: denied"));
    }

    #[test]
    fn names_and_targets_keep_their_bytes() {
        let long = [b"a//./".repeat(30), vec![0xe9]].concat();
        for (path, target) in [(&b"top/caf\xe9"[..], &b"a//b/./c/"[..]), (&[b"top/", &[0xe9; 120][..]].concat(), &long)]
        {
            let bytes = head(EntryType::Symlink, path, 0, Some(target), (None, 0)).expect("a header");
            let mut archive = tar::Archive::new(&bytes[..]);
            let entry = archive.entries().expect("a tar file").next().expect("an entry").expect("valid");
            assert_eq!((&*entry.path_bytes(), entry.link_name_bytes().as_deref()), (path, Some(target)));
        }
    }

    #[test]
    fn entries_stay_below_the_top_directory() {
        let joined =
            |directory: &str, name: &str| joined(directory.as_bytes(), name.as_bytes()).map(|path| text(&path));
        assert_eq!(joined("top/a", "b/c").as_deref(), Some("top/a/b/c"));
        assert_eq!(joined("top/a", "../b").as_deref(), Some("top/b"));
        assert_eq!(joined("top", "/etc/x").as_deref(), Some("top/etc/x"));
        for name in ["", ".", "..", "../..", "../../top/x", "b/..", "b\0"] {
            assert_eq!(joined("top/a", name), None, "{name:?}");
        }
    }
}
