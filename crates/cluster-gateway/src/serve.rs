//! Makes the response to a request for content.

use super::answer::{
    Answer, IMMUTABLE, PAGE, Refusal, disposition, has_tag, moved, not_modified, redirect, refused, set, with_origin,
};
use super::ask::{Ask, Form, below_root};
use super::redirects::{self, Action};
use super::site::Site;
use super::{media, pages};
use bytes::Bytes;
use cluster_component::content::{
    CarScope, Content, ContentBytes, ContentKind, ContentStat, Duplicates, Resolved, RootedPath, is_missing_link,
    rooted,
};
use cluster_component::errors::ConnectorError;
use cluster_http::archive::{Limits, pack};
use cluster_http::server::{Ending, ResponseBody, buffered, chunked, empty};
use cluster_types::{Cid, GoDuration, Timestamp};
use dag::hash::Naming;
use futures::{StreamExt, TryStreamExt, stream};
use http::{Response, StatusCode, header};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Clients do not read trailers after content. If an error occurs, the body is cut off.
const CUT: Ending = Ending { takes_trailers: false, empty_trailer: false, last_line: None };

/// The response to a request for content.
pub(super) async fn answer(content: &Arc<dyn Content>, ask: &Ask) -> Result<Answer, Refusal> {
    let failed = |error: ConnectorError| Refusal::unresolved(ask, &error);
    content.check_allowed(&ask.parsed).map_err(failed)?;
    if ask.form == Form::NameRecord {
        return record(&**content, ask).await;
    }
    let target = rooted(&ask.parsed, |name| content.lookup(name)).await.map_err(failed)?;
    if ask.only_if_cached && !content.has(&target.root).await.map_err(failed)? {
        let text = format!("{:?} not in local datastore", ask.path);
        return Err(Refusal::new(StatusCode::PRECONDITION_FAILED, text));
    }
    match content.resolve(&target.root, &target.names).await {
        Ok(found) => Serving { content, ask, target: &target, found: &found }.answer().await,
        Err(error) if is_missing_link(&error) && ask.site != Site::Paths && ask.form == Form::Files => {
            by_rules(content, ask, target).await?.ok_or_else(|| failed(error))
        }
        Err(error) => Err(failed(error)),
    }
}

/// The response for a path that a website does not have, if a rule in its `_redirects` file matches.
async fn by_rules(content: &Arc<dyn Content>, ask: &Ask, target: RootedPath) -> Result<Option<Answer>, Refusal> {
    // A name can point to a directory below a CID. This directory is then the top of the website.
    let mut top = below_root(&target.names);
    top.truncate(top.len().saturating_sub(ask.names().len()));
    let Some(rules) = redirects::read(content, ask, target.root, &top.join("/")).await? else { return Ok(None) };
    let (status, path) = match rules.apply(&ask.names(), &ask.query) {
        None => return Ok(None),
        Some(Action::Redirect(status, to)) => {
            return Ok(Some(with_origin(redirect(status, &to), ask, &[], target.ttl)));
        }
        Some(Action::Serve(status, path)) => (status, path),
    };
    let by_site = ask.site.root().and_then(|root| format!("{root}/{path}").parse().ok());
    by_site.iter().try_for_each(|path| content.check_allowed(path)).map_err(|e| Refusal::unresolved(ask, &e))?;
    let target = RootedPath { names: [top, below_root(&path)].concat().join("/"), ..target.clone() };
    let found = content.resolve(&target.root, &target.names).await.map_err(|e| Refusal::unresolved(ask, &e))?;
    // An error page is always sent as a whole.
    let whole = Ask { range: None, if_none_match: None, if_modified_since: None, ..ask.clone() };
    let serving =
        Serving { content, ask: if status == StatusCode::OK { ask } else { &whole }, target: &target, found: &found };
    let mut answer = serving.finished(serving.files(false).await?);
    if status != StatusCode::OK {
        *answer.status_mut() = status;
    }
    Ok(Some(answer))
}

/// Responds with the signed record of an IPNS name.
async fn record(content: &dyn Content, ask: &Ask) -> Result<Answer, Refusal> {
    let invalid = || Refusal::new(StatusCode::BAD_REQUEST, "only /ipns/<name> of a key has a record").of(&ask.path);
    let name = ask
        .parsed
        .segments()
        .nth(1)
        .filter(|name| ask.names().is_empty() && !name.contains('.'))
        .ok_or_else(invalid)?;
    let target = content.lookup(name.to_owned()).await.map_err(|error| Refusal::unresolved(ask, &error))?;
    let record = target.record.ok_or_else(invalid)?;
    let etag = format!("\"{}\"", Naming { version_1: true, ..Naming::default() }.cid(dag::RAW, &record));
    if ask.if_none_match.as_deref().is_some_and(|tags| has_tag(tags, &etag)) {
        return Ok(with_origin(not_modified(&etag, ""), ask, &[], Some(target.ttl)));
    }
    let name = ask.filename.clone().unwrap_or_else(|| format!("{name}.ipns-record"));
    let mut response = Response::new(buffered(record));
    let headers = response.headers_mut();
    set(headers, header::CONTENT_DISPOSITION, &disposition("attachment", &name));
    set(headers, header::CONTENT_TYPE, "application/vnd.ipfs.ipns-record");
    set(headers, header::ETAG, &etag);
    set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    Ok(with_origin(response, ask, &[], Some(target.ttl)))
}

struct Serving<'a> {
    content: &'a Arc<dyn Content>,
    ask: &'a Ask,
    /// The path of the content, without a name at its beginning.
    target: &'a RootedPath,
    found: &'a Resolved,
}

struct File {
    cid: Cid,
    size: u64,
    mtime: Option<Timestamp>,
    /// Its bytes, if they were read already.
    whole: Option<Bytes>,
}

/// Content of a known size.
struct Sized {
    etag: String,
    media: String,
    size: u64,
    disposition: Option<String>,
    /// The modification time, as a date in HTTP.
    modified: Option<String>,
}

impl Serving<'_> {
    fn failed(&self, error: &ConnectorError) -> Refusal {
        Refusal::unresolved(self.ask, error)
    }

    fn unchanged(&self, etag: &str, cache: &str) -> Option<Answer> {
        let known = self.ask.if_none_match.as_deref().is_some_and(|tags| has_tag(tags, etag));
        known.then(|| not_modified(etag, cache))
    }

    async fn answer(&self) -> Result<Answer, Refusal> {
        Ok(self.finished(match &self.ask.form {
            Form::Files | Form::NameRecord => self.files(true).await,
            Form::Raw => self.raw().await,
            Form::Car(scope, order, duplicates) => self.car(scope, order, *duplicates).await,
            Form::Data(word) => self.data(word).await,
            Form::Tar => self.tar().await,
        }?))
    }

    fn finished(&self, answer: Answer) -> Answer {
        // As in boxo: if the client has the content already, the response does not name the CIDs on the path.
        let passed: &[Cid] = if answer.status() == StatusCode::NOT_MODIFIED { &[] } else { &self.found.passed };
        with_origin(answer, self.ask, passed, self.target.ttl)
    }

    /// Responds with a file, a directory or data. `is_requested`: the URL names it, and no rule has led to it.
    async fn files(&self, is_requested: bool) -> Result<Answer, Refusal> {
        let cid = self.found.cid;
        let (ContentStat { kind, mtime, .. }, whole) = self.content.open(&cid).await.map_err(|e| self.failed(&e))?;
        match kind {
            ContentKind::File(size) => self.file(File { cid, size, mtime, whole }, None).await,
            ContentKind::Symlink(target) => Ok(self.symlink(target)),
            // Links in pages are relative to the directory, so its path must end in a slash.
            ContentKind::Directory if is_requested && !self.ask.path.ends_with('/') => {
                Ok(moved(&format!("{}/{}", self.ask.url_path, self.ask.query)))
            }
            ContentKind::Directory => self.directory().await,
            ContentKind::Data => {
                let shows = self.ask.wants_page && !self.ask.download;
                let mut answer = match cid.codec() {
                    dag_codec::DAG_CBOR | dag_codec::DAG_JSON if shows => self.preview().await,
                    dag_codec::DAG_CBOR => self.data("dag-cbor").await,
                    dag_codec::DAG_JSON => self.data("dag-json").await,
                    dag_codec::JSON => self.data("json").await,
                    dag_codec::CBOR => self.data("cbor").await,
                    _ => self.raw().await,
                }?;
                set(answer.headers_mut(), header::VARY, "Accept");
                Ok(answer)
            }
        }
    }

    /// Responds with a file. If it is the index of a directory, it has the tag of the directory.
    async fn file(&self, file: File, index_of: Option<Cid>) -> Result<Answer, Refusal> {
        let File { cid, size, mtime, whole } = file;
        let etag = format!("\"{}\"", index_of.unwrap_or(cid));
        // Dates in HTTP begin in 1970. A name can move to a file with an older date, so only its tag shows a change.
        let modified =
            mtime.and_then(|time| u64::try_from(time.unix_secs()).ok()).filter(|_| self.target.ttl.is_none());
        let modified = modified.map(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        let since = self.ask.if_modified_since.filter(|_| self.ask.if_none_match.is_none());
        if modified.zip(since).is_some_and(|(modified, since)| modified <= since) {
            return Ok(not_modified(&etag, IMMUTABLE));
        }
        if let Some(answer) = self.unchanged(&etag, IMMUTABLE) {
            return Ok(answer);
        }
        let name = self.ask.filename.as_deref().or_else(|| self.target.names.rsplit('/').next());
        let media = match (index_of.map(|_| "index.html").or(name).and_then(media::of_name), &whole) {
            (Some(media), _) => media,
            (None, Some(whole)) => media::of_beginning(&whole[..size.min(media::BEGINNING) as usize]).to_owned(),
            (None, None) => media::of_beginning(&self.beginning(cid).await?).to_owned(),
        };
        let kind = if self.ask.download { "attachment" } else { "inline" };
        let disposition = self.ask.filename.as_deref().map(|name| disposition(kind, name));
        let read = |range| match &whole {
            Some(whole) => part_of(whole, range),
            None => Arc::clone(self.content).read(cid, range),
        };
        self.sized(Sized { etag, media, size, disposition, modified: modified.map(httpdate::fmt_http_date) }, read)
            .await
    }

    /// The first bytes of a file, for its type. Only a few of them are waited for, so that a range can be served from a
    /// file whose other blocks are missing.
    async fn beginning(&self, cid: Cid) -> Result<Vec<u8>, Refusal> {
        let read =
            async |content: Arc<dyn Content>, length| content.read(cid, 0..length).try_collect::<Vec<Bytes>>().await;
        let here = || Arc::clone(self.content).within(GoDuration::default());
        if let Ok(pieces) = read(here(), media::BEGINNING).await {
            return Ok(pieces.concat());
        }
        let least = read(Arc::clone(self.content), media::BEGINNING_MIN).await.map_err(|e| self.failed(&e))?;
        Ok(read(here(), media::BEGINNING).await.unwrap_or(least).concat())
    }

    /// Responds with the whole content, or with the requested range.
    async fn sized(&self, sized: Sized, read: impl FnOnce(Range<u64>) -> ContentBytes) -> Result<Answer, Refusal> {
        let is_same = |known: &String| *known == sized.etag || Some(known) == sized.modified.as_ref();
        // Players and downloaders always ask for a range. Empty content has none, and is sent as a whole.
        let wanted = self.ask.range.filter(|_| sized.size > 0 && self.ask.if_range.as_ref().is_none_or(is_same));
        let range = match wanted.map(|wanted| wanted.of(sized.size)) {
            None => 0..sized.size,
            Some(Some(range)) => range,
            Some(None) => return Ok(self.past_the_end(&sized)),
        };
        let length = range.end - range.start;
        let mut response = if self.ask.head || length == 0 {
            Response::new(empty())
        } else {
            Response::new(self.begun(read(range.clone())).await?)
        };
        let headers = response.headers_mut();
        set(headers, header::ACCEPT_RANGES, "bytes");
        set(headers, header::CACHE_CONTROL, IMMUTABLE);
        set(headers, header::CONTENT_LENGTH, &length.to_string());
        set(headers, header::CONTENT_TYPE, &sized.media);
        set(headers, header::ETAG, &sized.etag);
        if let Some(disposition) = &sized.disposition {
            set(headers, header::CONTENT_DISPOSITION, disposition);
        }
        if let Some(modified) = &sized.modified {
            set(headers, header::LAST_MODIFIED, modified);
        }
        if wanted.is_some() {
            let text = format!("bytes {}-{}/{}", range.start, range.end - 1, sized.size);
            set(headers, header::CONTENT_RANGE, &text);
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        Ok(response)
    }

    /// Waits for the first bytes before the response begins. If they cannot be read, the client still gets an error
    /// with a status.
    async fn begun(&self, mut bytes: ContentBytes) -> Result<ResponseBody, Refusal> {
        let first = bytes.next().await.transpose().map_err(|e| self.failed(&e))?;
        let all = stream::iter(first.map(Ok)).chain(bytes);
        Ok(chunked(all.map_err(|error| error.to_string()), CUT))
    }

    fn past_the_end(&self, sized: &Sized) -> Answer {
        let mut response = Response::new(buffered("invalid range: failed to overlap\n"));
        *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
        let headers = response.headers_mut();
        refused(headers);
        set(headers, header::CACHE_CONTROL, IMMUTABLE);
        set(headers, header::ETAG, &sized.etag);
        set(headers, header::CONTENT_RANGE, &format!("bytes */{}", sized.size));
        response
    }

    /// Symbolic links are not followed: the response contains the target.
    fn symlink(&self, target: Bytes) -> Answer {
        let etag = format!("\"{}\"", self.found.cid);
        if let Some(answer) = self.unchanged(&etag, IMMUTABLE) {
            return answer;
        }
        let length = target.len();
        let mut response = Response::new(if self.ask.head { empty() } else { buffered(target) });
        let headers = response.headers_mut();
        set(headers, header::ACCEPT_RANGES, "bytes");
        set(headers, header::CACHE_CONTROL, IMMUTABLE);
        set(headers, header::CONTENT_LENGTH, &length.to_string());
        set(headers, header::CONTENT_TYPE, "inode/symlink");
        set(headers, header::ETAG, &etag);
        response
    }

    async fn directory(&self) -> Result<Answer, Refusal> {
        let cid = self.found.cid;
        match self.content.resolve(&cid, "index.html").await {
            Ok(index) => match self.content.open(&index.cid).await.map_err(|e| self.failed(&e))? {
                (ContentStat { kind: ContentKind::File(size), mtime, .. }, whole) => {
                    self.check_index_is_allowed()?;
                    self.file(File { cid: index.cid, size, mtime, whole }, Some(cid)).await
                }
                _ => Ok(self.listing()),
            },
            Err(error) if is_missing_link(&error) => Ok(self.listing()),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// A rule that names the index by its path also applies when the URL names only the directory.
    fn check_index_is_allowed(&self) -> Result<(), Refusal> {
        let rooted = format!("/ipfs/{}/{}", self.target.root, self.target.names);
        let paths = [self.ask.parsed.as_str(), &rooted].map(|directory| format!("{directory}/index.html").parse());
        paths.iter().flatten().try_for_each(|path| self.content.check_allowed(path)).map_err(|e| self.failed(&e))
    }

    fn listing(&self) -> Answer {
        let cid = self.found.cid;
        self.page("DirIndex", || {
            let page = pages::listing(self.ask, cid, Arc::clone(self.content).list(cid));
            chunked(page.map_err(|error| error.to_string()), CUT)
        })
    }

    async fn preview(&self) -> Result<Answer, Refusal> {
        let block = self.content.block(&self.found.cid).await.map_err(|e| self.failed(&e))?;
        Ok(self.page("DagIndex", || buffered(pages::preview(self.ask, self.found.cid, &block))))
    }

    /// Responds with a page that this program makes. Its tag begins with `kind`, as Kubo's.
    fn page(&self, kind: &str, body: impl FnOnce() -> ResponseBody) -> Answer {
        let etag = format!("\"{kind}-{}_CID-{}\"", pages::VERSION, self.found.cid);
        if let Some(answer) = self.unchanged(&etag, PAGE) {
            return answer;
        }
        let mut response = Response::new(if self.ask.head { empty() } else { body() });
        let headers = response.headers_mut();
        set(headers, header::CACHE_CONTROL, PAGE);
        set(headers, header::CONTENT_TYPE, "text/html");
        set(headers, header::ETAG, &etag);
        response
    }

    async fn raw(&self) -> Result<Answer, Refusal> {
        let cid = self.found.cid;
        self.block(format!("\"{cid}.raw\""), "application/vnd.ipld.raw", "attachment", "bin").await
    }

    /// Responds with the block of the CID. `media` is its content type, `kind` decides whether browsers save it or show
    /// it, and `end` is the extension of its file name.
    async fn block(&self, etag: String, media: &str, kind: &str, end: &str) -> Result<Answer, Refusal> {
        if let Some(answer) = self.unchanged(&etag, IMMUTABLE) {
            return Ok(answer);
        }
        let data = self.content.block(&self.found.cid).await.map_err(|e| self.failed(&e))?;
        let name = self.ask.filename.clone().unwrap_or_else(|| format!("{}.{end}", self.found.cid));
        let kind = if self.ask.download { "attachment" } else { kind };
        let sized = Sized {
            etag,
            media: media.to_owned(),
            size: data.len() as u64,
            disposition: Some(disposition(kind, &name)),
            modified: None,
        };
        let mut response = self.sized(sized, |range| part_of(&data, range)).await?;
        set(response.headers_mut(), header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        Ok(response)
    }

    /// Responds with data in the codec in which it is stored. Another codec is an error, since data is not converted.
    async fn data(&self, word: &str) -> Result<Answer, Refusal> {
        let cid = self.found.cid;
        let (end, kind) = if word.ends_with("json") { ("json", "inline") } else { ("cbor", "attachment") };
        let stored = match cid.codec() {
            dag_codec::RAW => "raw",
            dag_codec::DAG_PB => "dag-pb",
            dag_codec::DAG_CBOR => "dag-cbor",
            dag_codec::DAG_JSON => "dag-json",
            dag_codec::JSON => "json",
            dag_codec::CBOR => "cbor",
            _ => "unknown",
        };
        let file_system = matches!(stored, "raw" | "dag-pb");
        let plain = matches!(word, "json" | "cbor");
        if plain && file_system {
            // As in boxo: `json` and `cbor`, without `dag-`, can also be requests for a file.
            return Box::pin(self.files(true)).await;
        }
        if stored == word || stored.strip_prefix("dag-") == Some(word) {
            let etag = format!("\"{cid}.{word}\"");
            let media = if plain { format!("application/{word}") } else { format!("application/vnd.ipld.{word}") };
            return self.block(etag, &media, kind, end).await;
        }
        let (status, text) = if plain {
            (StatusCode::BAD_REQUEST, "converting to requested format is not supported".to_owned())
        } else {
            let text = format!(
                "format \"application/vnd.ipld.{word}\" requested but block has codec \"{stored}\": codec conversion is \
                 not supported, fetch raw block with ?format=raw and convert client-side"
            );
            (StatusCode::NOT_ACCEPTABLE, text)
        };
        Err(Refusal::new(status, text).of(&self.ask.path))
    }

    /// Responds with a tar file. The content has its CID as its name there.
    async fn tar(&self) -> Result<Answer, Refusal> {
        let cid = self.found.cid;
        // As in boxo, this is a weak tag: another version may pack the same content differently.
        let etag = format!("W/\"{cid}.x-tar\"");
        if let Some(answer) = self.unchanged(&etag, IMMUTABLE) {
            return Ok(answer);
        }
        match self.content.kind(&cid).await {
            Ok(ContentKind::Data) | Err(ConnectorError::Invalid(_)) => {
                let text = format!("cannot archive {cid}: not a file or directory; use format=raw or format=car");
                return Err(Refusal::new(StatusCode::NOT_ACCEPTABLE, text).of(&self.ask.path));
            }
            kind => drop(kind.map_err(|e| self.failed(&e))?),
        }
        let body = if self.ask.head {
            empty()
        } else {
            let packed = pack(self.content, cid.to_string(), cid, Limits::NONE).await.map_err(|error| {
                let status = if error.is_blocked() { StatusCode::GONE } else { StatusCode::INTERNAL_SERVER_ERROR };
                Refusal::new(status, error.to_string()).of(&self.ask.path)
            })?;
            chunked(packed.map_err(|error| error.to_string()), CUT)
        };
        let name = self.ask.filename.clone().unwrap_or_else(|| format!("{cid}.tar"));
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        set(headers, header::CACHE_CONTROL, IMMUTABLE);
        set(headers, header::CONTENT_DISPOSITION, &disposition("attachment", &name));
        set(headers, header::CONTENT_TYPE, "application/x-tar");
        set(headers, header::ETAG, &etag);
        set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        Ok(response)
    }

    async fn car(&self, scope: &CarScope, order: &str, duplicates: Duplicates) -> Result<Answer, Refusal> {
        let root = self.target.root;
        let word = if duplicates == Duplicates::Sent { "y" } else { "n" };
        // The tag contains everything that decides which blocks are sent, and in which order.
        let which = match scope {
            CarScope::All | CarScope::Export => "all".to_owned(),
            CarScope::Block => "block".to_owned(),
            CarScope::Entity(None) => "entity".to_owned(),
            CarScope::Entity(Some(bytes)) => format!("entity-{}-{}", bytes.from, bytes.to.unwrap_or(i64::MAX)),
        };
        let etag = format!("W/\"{root}.car.{}.{which}.{order}.{word}\"", self.found.cid);
        if let Some(answer) = self.unchanged(&etag, IMMUTABLE) {
            return Ok(answer);
        }
        // If the block cannot be read, this is the last moment to answer with an error status. It is also checked for
        // requests without a body (`HEAD`).
        self.content.block(&self.found.cid).await.map_err(|e| self.failed(&e))?;
        let body = if self.ask.head {
            empty()
        } else {
            let names = self.target.names.clone();
            self.begun(Arc::clone(self.content).car(root, names, scope.clone(), duplicates)).await?
        };
        let last = self.target.names.rsplit('/').next().filter(|name| !name.is_empty());
        let name = last.map_or_else(|| format!("{root}.car"), |name| format!("{root}_{name}.car"));
        let name = self.ask.filename.clone().unwrap_or(name);
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        set(headers, header::ACCEPT_RANGES, "none");
        set(headers, header::CACHE_CONTROL, IMMUTABLE);
        set(headers, header::CONTENT_DISPOSITION, &disposition("attachment", &name));
        let media = format!("application/vnd.ipld.car; version=1; order={order}; dups={word}");
        set(headers, header::CONTENT_TYPE, &media);
        set(headers, header::ETAG, &etag);
        set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        Ok(response)
    }
}

fn part_of(bytes: &Bytes, range: Range<u64>) -> ContentBytes {
    stream::iter([Ok(bytes.slice(range.start as usize..range.end as usize))]).boxed()
}

/// Codecs by their multicodec numbers.
mod dag_codec {
    pub(super) const RAW: u64 = 0x55;
    pub(super) const DAG_PB: u64 = 0x70;
    pub(super) const DAG_CBOR: u64 = 0x71;
    pub(super) const DAG_JSON: u64 = 0x0129;
    pub(super) const JSON: u64 = 0x0200;
    pub(super) const CBOR: u64 = 0x51;
}
