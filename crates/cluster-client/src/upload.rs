//! The body of an add: a multipart form of files, directories or bytes, which is made while it is sent.

use crate::error::ClientError;
use crate::transport::RequestBody;
use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::BoxStream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::collections::hash_map::RandomState;
use std::ffi::OsStr;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::io::AsyncReadExt;
use url::Url;

/// The header that announces the digest at the end of the body.
pub(crate) const DIGEST_HEADER: (&str, &str) = ("x-upload-digest", "blake3");

/// How many bytes are read from standard input at a time.
const READ_BYTES: usize = 256 << 10;

/// A function that is called with the number of bytes of the contents that were just sent.
pub type OnSent = Arc<dyn Fn(u64) + Send + Sync>;

/// One entry of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its path within the upload, separated by `/`.
    pub name: String,
    /// Its kind.
    pub kind: EntryKind,
}

/// The kind of an entry, and where its content comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// A file on disk, and the size that it had when the directory was read.
    File(PathBuf, u64),
    /// Bytes in memory.
    Bytes(Bytes),
    /// Standard input. It can be sent only once.
    Stdin,
    /// The content of a URL, which this client fetches.
    Web(Url),
    /// A directory. Its entries follow.
    Directory,
    /// A symbolic link and its target.
    Symlink(String),
}

const UNANSWERED: &str = "the upload was sent to a host that has not answered, and can still be pinned there";

/// The content of an add.
#[derive(Clone)]
pub struct Upload {
    entries: Arc<Vec<Entry>>,
    boundary: String,
    on_sent: Option<OnSent>,
    /// Why a source could not be read.
    unreadable: Arc<OnceLock<String>>,
    /// Whether a part of standard input may have been sent. It cannot be read from its beginning again.
    stdin_begun: Arc<AtomicBool>,
    /// Whether a body has got its end. Its host can pin the content at any later time, also after a removal.
    has_ended: Arc<AtomicBool>,
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upload").field("entries", &self.entries.len()).finish_non_exhaustive()
    }
}

impl Upload {
    /// Makes an upload of these entries, in this order. The entries of a directory must follow one another.
    #[must_use]
    pub fn new(entries: Vec<Entry>) -> Self {
        // Sixty random hexadecimal digits, which no content contains by accident.
        let number = || format!("{:016x}", RandomState::new().build_hasher().finish());
        let boundary = format!("{}{}{}{}", number(), number(), number(), number()).chars().take(60).collect();
        Self {
            entries: Arc::new(entries),
            boundary,
            on_sent: None,
            unreadable: Arc::default(),
            stdin_begun: Arc::default(),
            has_ended: Arc::default(),
        }
    }

    /// Sets a function that is called while bytes are sent.
    #[must_use]
    pub fn on_sent(mut self, on_sent: OnSent) -> Self {
        self.on_sent = Some(on_sent);
        self
    }

    /// The size of all contents in bytes. Contents of unknown size count as 0.
    #[must_use]
    pub fn size(&self) -> u64 {
        let of = |entry: &Entry| match &entry.kind {
            EntryKind::File(_, size) => *size,
            EntryKind::Bytes(bytes) => bytes.len() as u64,
            _ => 0,
        };
        self.entries.iter().map(of).sum()
    }

    /// Callers can add clones again.
    pub(crate) fn for_one_add(self) -> Self {
        Self { has_ended: Arc::default(), ..self }
    }

    pub(crate) fn content_type(&self) -> String {
        format!("multipart/form-data; boundary={}", self.boundary)
    }

    /// The body, which is read from the disk while it is sent. If a file cannot be read, the body is cut off there.
    /// After the form comes its digest, which the peer compares before it pins. Peers that do not know it ignore it.
    ///
    /// # Errors
    /// When a part of standard input, or the end, was already sent with an earlier body.
    pub(crate) fn body(&self) -> Result<RequestBody, ClientError> {
        if self.stdin_begun.load(Ordering::Relaxed) {
            let text = "standard input was already partly sent to a host that then failed: add it again";
            return Err(ClientError::Local(text.into()));
        }
        let has_ended = Arc::clone(&self.has_ended);
        if has_ended.load(Ordering::Relaxed) {
            return Err(ClientError::Local(UNANSWERED.into()));
        }
        let this = self.clone();
        let count = self.entries.len();
        let parts = futures::stream::iter(0..count).flat_map(move |at| this.part(at));
        let end = Bytes::from(format!("--{}--\r\n", self.boundary));
        let unreadable = Arc::clone(&self.unreadable);
        let read = parts.inspect(move |chunk| {
            if let Err(error) = chunk {
                let _first_error_counts = unreadable.set(error.to_string());
            }
        });
        let mut hasher = blake3::Hasher::new();
        let frames = read.map(Some).chain(futures::stream::iter([None])).map(move |chunk| {
            // The digest goes with the end of the form: a peer that ignores it must not close the connection on unread
            // bytes.
            let Some(chunk) = chunk else {
                if has_ended.swap(true, Ordering::Relaxed) {
                    return Err(std::io::Error::other(UNANSWERED));
                }
                return Ok(Frame::data([&end, hasher.update(&end).finalize().to_hex().as_bytes()].concat().into()));
            };
            chunk.inspect(|chunk| _ = hasher.update(chunk)).map(Frame::data)
        });
        Ok(StreamBody::new(frames).boxed_unsync())
    }

    /// The cause of a failed exchange. If a source cannot be read, the body is cut off; the peer then reports an error
    /// too, or closes the connection. In this case the error of the source is returned instead.
    pub(crate) fn cause(&self, told: ClientError) -> ClientError {
        match self.unreadable.get() {
            Some(cause) if !told.to_string().contains(cause) => ClientError::Local(cause.clone()),
            _ => told,
        }
    }

    fn part(&self, at: usize) -> BoxStream<'static, io::Result<Bytes>> {
        let entry = &self.entries[at];
        let head = Bytes::from(head(&self.boundary, entry));
        let content = match &entry.kind {
            EntryKind::Directory => futures::stream::empty().boxed(),
            EntryKind::Symlink(target) => one(Bytes::from(target.clone())),
            EntryKind::Bytes(bytes) => one(bytes.clone()),
            EntryKind::File(path, _) => crate::file_chunks::read(path.clone()),
            EntryKind::Web(url) => crate::web::fetch(url.clone()),
            EntryKind::Stdin => {
                self.stdin_begun.store(true, Ordering::Relaxed);
                chunks(tokio::io::stdin(), "standard input".into())
            }
        };
        let on_sent = self.on_sent.clone();
        let told = content.inspect(move |chunk| {
            if let (Some(on_sent), Ok(chunk)) = (&on_sent, chunk) {
                on_sent(chunk.len() as u64);
            }
        });
        one(head).chain(told).chain(one(Bytes::from_static(b"\r\n"))).boxed()
    }
}

fn one(bytes: Bytes) -> BoxStream<'static, io::Result<Bytes>> {
    futures::stream::iter([Ok(bytes)]).boxed()
}

fn head(boundary: &str, entry: &Entry) -> String {
    let kind = match entry.kind {
        EntryKind::Directory => "application/x-directory",
        EntryKind::Symlink(_) => "application/symlink",
        _ => "application/octet-stream",
    };
    let name = utf8_percent_encode(&entry.name, NON_ALPHANUMERIC);
    format!(
        "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\nContent-Type: {kind}\r\n\r\n"
    )
}

fn chunks(
    reader: impl tokio::io::AsyncRead + Send + Unpin + 'static,
    shown: String,
) -> BoxStream<'static, io::Result<Bytes>> {
    futures::stream::try_unfold((reader, shown), |(mut reader, shown)| async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES).limit(READ_BYTES);
        match reader.read_buf(&mut buffer).await {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some((buffer.into_inner().freeze(), (reader, shown)))),
            Err(error) => Err(io::Error::other(format!("read {shown}: {error}"))),
        }
    })
    .boxed()
}

/// Which entries of a directory are added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Take {
    /// Whether directories are added, with all their entries.
    pub recursive: bool,
    /// Whether names that begin with a dot are added. This does not concern the path that the user gave.
    pub hidden: bool,
}

/// Returns the entries of a path, in byte order of their names. They are named after the last component of the path; if
/// that is `.` or `..`, the name on disk is used.
///
/// # Errors
/// When something cannot be read, when it is a directory and `recursive` is not set, or when it is neither a file, nor
/// a directory, nor a symbolic link.
pub fn entries_of(path: &Path, take: Take) -> Result<Vec<Entry>, ClientError> {
    let last = path.components().next_back();
    let real = if matches!(last, Some(Component::CurDir | Component::ParentDir)) {
        std::fs::canonicalize(path).map_err(|e| local("lstat", path, &e))?
    } else {
        path.to_owned()
    };
    // Such as `/dev/stdin`, or what a shell passes for `<(command)`. Nobody means the link.
    let folder =
        std::path::absolute(&real).ok().and_then(|link| link.parent()?.canonicalize().ok()).unwrap_or_default();
    let is_stdin = folder == Path::new("/dev") && real.ends_with("stdin");
    if real.is_symlink() && (is_stdin || folder.starts_with("/proc")) {
        let advice = "send its data to standard input, and add `-`";
        return Err(ClientError::Local(format!("{} is only a link to an open file: {advice}", path.display())));
    }
    let name = real.components().next_back().map(|last| utf8(last.as_os_str(), path)).transpose()?.unwrap_or_default();
    let mut entries = Vec::new();
    collect(&real, name, take, &mut entries)?;
    Ok(entries)
}

/// Returns the entry of a URL. Its name is the last part of the URL's path.
///
/// # Errors
/// When the URL cannot be parsed.
pub fn entry_of_url(url: &str) -> Result<Entry, ClientError> {
    let url: Url = url.parse().map_err(|e| ClientError::Local(format!("parse \"{url}\": {e}")))?;
    let last = url.path_segments().and_then(|parts| parts.rev().find(|part| !part.is_empty())).unwrap_or_default();
    let name = percent_decode_str(last).decode_utf8_lossy().into_owned();
    Ok(Entry { name, kind: EntryKind::Web(url) })
}

fn local(what: &str, path: &Path, error: &io::Error) -> ClientError {
    let reason = match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    };
    ClientError::Local(format!("{what} {}: {reason}", path.display()))
}

/// Names in a DAG are UTF-8. Without this error, files whose names differ only in other bytes would replace each other.
fn utf8(name: &OsStr, path: &Path) -> Result<String, ClientError> {
    let wrong = || ClientError::Local(format!("{}: the name, or the target of the link, is not UTF-8", path.display()));
    name.to_str().map(str::to_owned).ok_or_else(wrong)
}

/// Uses a stack instead of recursion, because users can make trees of any depth.
fn collect(path: &Path, name: String, take: Take, entries: &mut Vec<Entry>) -> Result<(), ClientError> {
    let mut stack = vec![(path.to_owned(), name)];
    while let Some((path, name)) = stack.pop() {
        let metadata = std::fs::symlink_metadata(&path).map_err(|e| local("lstat", &path, &e))?;
        let kind = if metadata.is_symlink() {
            let target = std::fs::read_link(&path).map_err(|e| local("readlink", &path, &e))?;
            EntryKind::Symlink(utf8(target.as_os_str(), &path)?)
        } else if metadata.is_file() {
            EntryKind::File(path.clone(), metadata.len())
        } else if metadata.is_dir() {
            if !take.recursive {
                let text = format!("{} is a directory, but Recursive option is not set", path.display());
                return Err(ClientError::Local(text));
            }
            stack.extend(children(&path, &name, take.hidden)?);
            EntryKind::Directory
        } else {
            return Err(ClientError::Local(format!("unrecognized file type for {}", path.display())));
        };
        entries.push(Entry { name, kind });
    }
    Ok(())
}

/// The entries of a directory in reverse order, because the stack reverses it again.
fn children(path: &Path, name: &str, hidden: bool) -> Result<Vec<(PathBuf, String)>, ClientError> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).map_err(|e| local("open", path, &e))? {
        let entry = entry.map_err(|e| local("open", path, &e))?;
        if hidden || !entry.file_name().as_encoded_bytes().starts_with(b".") {
            let own = utf8(&entry.file_name(), &entry.path())?;
            found.push((entry.path(), format!("{name}/{own}")));
        }
    }
    found.sort_by(|a, b| b.1.as_bytes().cmp(a.1.as_bytes()));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    fn tree() -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("temp folder");
        std::fs::create_dir_all(root.path().join("d/sub")).expect("folders");
        for (name, text) in [("d/b.txt", "b"), ("d/sub/a.txt", "aa"), ("d/.hidden", "h")] {
            std::fs::write(root.path().join(name), text).expect("file");
        }
        std::os::unix::fs::symlink("b.txt", root.path().join("d/link")).expect("link");
        root
    }

    fn names(entries: &[Entry]) -> Vec<&str> {
        entries.iter().map(|e| e.name.as_str()).collect()
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_link_to_an_open_file_is_not_taken_for_its_content() {
        for path in ["/dev/stdin", "/dev/../dev/stdin", "/dev/fd/1", "/proc/self/fd/1"] {
            let error = entries_of(Path::new(path), Take { recursive: false, hidden: false }).expect_err(path);
            assert!(error.to_string().ends_with("add `-`"), "{error}");
        }
    }

    #[test]
    fn a_tree_is_read_in_byte_order_without_hidden_files() {
        let root = tree();
        let entries = entries_of(&root.path().join("d"), Take { recursive: true, hidden: false }).expect("read");
        assert_eq!(names(&entries), ["d", "d/b.txt", "d/link", "d/sub", "d/sub/a.txt"]);

        let all = entries_of(&root.path().join("d"), Take { recursive: true, hidden: true }).expect("read");
        assert_eq!(names(&all)[1], "d/.hidden");
    }

    /// Without a name for the folder, each of its entries would be added separately.
    #[test]
    fn a_folder_keeps_its_name_however_its_path_is_written() {
        let root = tree();
        let take = Take { recursive: true, hidden: false };
        for path in ["d/sub", "d/sub/", "d/sub/.", "d/sub/../sub", "d/../d/sub"] {
            let entries = entries_of(&root.path().join(path), take).expect("read");
            assert_eq!(names(&entries), ["sub", "sub/a.txt"], "{path}");
        }
        assert_eq!(names(&entries_of(&root.path().join("d/sub/.."), take).expect("read"))[0], "d");
    }

    /// This also applies to a path with a trailing slash.
    #[test]
    fn a_url_entry_is_named_after_its_last_path_segment() {
        for url in ["https://example.org/a/b%20c", "https://example.org/a/b%20c/?x=/d"] {
            assert_eq!(entry_of_url(url).expect("a URL").name, "b c", "{url}");
        }
    }

    #[test]
    fn errors_name_the_path_that_cannot_be_added() {
        let root = tree();
        let text = |path: &str, take| entries_of(&root.path().join(path), take).expect_err("refused").to_string();
        assert!(text("d", Take::default()).ends_with("d is a directory, but Recursive option is not set"));
        assert!(text("missing", Take::default()).ends_with("missing: no such file or directory"));
        std::fs::write(root.path().join("d").join(OsStr::from_bytes(b"f\xe9")), "").expect("file");
        let recursive = Take { recursive: true, hidden: false };
        assert!(text("d", recursive).ends_with("is not UTF-8"));
    }

    #[tokio::test]
    async fn an_unreadable_source_is_reported_instead_of_the_resulting_peer_error() {
        let upload = Upload::new(vec![Entry { name: "a".into(), kind: EntryKind::File("/does/not/exist".into(), 1) }]);
        let cut = || ClientError::Transport("the response was truncated".into());
        assert_eq!(upload.cause(cut()), cut());

        assert!(upload.body().expect("body").collect().await.is_err());

        let cause = upload.cause(cut()).to_string();
        assert!(cause.starts_with("open /does/not/exist: "), "{cause}");
        let with_more = ClientError::Transport(format!("Post \"http://peer/add\": {cause}"));
        assert_eq!(upload.cause(with_more.clone()), with_more);
    }

    /// Otherwise the next host would receive and pin only the unread rest of standard input.
    #[tokio::test]
    async fn standard_input_goes_to_the_next_host_only_if_nothing_of_it_was_sent() {
        let upload = Upload::new(vec![Entry { name: String::new(), kind: EntryKind::Stdin }]);

        drop(upload.body().expect("a body for an unreachable host"));
        let mut sent = upload.body().expect("a body for the next one");
        // This is the head of the part. Standard input itself belongs to the test process, and is not read.
        sent.frame().await.expect("a frame").expect("read");

        let error = upload.body().map(drop).expect_err("no more");
        assert!(error.to_string().starts_with("standard input was already partly sent"), "{error}");
    }

    #[tokio::test]
    async fn the_body_is_a_multipart_form() {
        let entries = vec![
            Entry { name: "d".into(), kind: EntryKind::Directory },
            Entry { name: "d/a b".into(), kind: EntryKind::Bytes(Bytes::from_static(b"hello")) },
        ];
        let upload = Upload::new(entries);
        let boundary = upload.boundary.clone();

        let body = upload.body().expect("body").collect().await.expect("read").to_bytes();

        let (form, digest) = body.split_at(body.len() - 64);
        assert_eq!(digest, blake3::hash(form).to_hex().as_bytes());
        let text = String::from_utf8(form.to_vec()).expect("text");
        assert_eq!(boundary.len(), 60);
        assert!(
            text.starts_with(&format!("--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"d\""))
        );
        assert!(text.contains("filename=\"d%2Fa%20b\"\r\nContent-Type: application/octet-stream\r\n\r\nhello\r\n--"));
        assert!(text.ends_with(&format!("--{boundary}--\r\n")));
    }
}
