//! Streams the log to one reader, at the pace of that reader.

use super::Feed;
use super::copies::Interest;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::tasks::blocking;
use cluster_core::feed::Log;
use cluster_types::Owner;
use cluster_types::access::Actor;
use cluster_types::event::UserEvent;
use cluster_types::event::{Event, EventKind, FeedRequest};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// A reader gets a heartbeat after this much silence. Proxies close connections that are idle for 30 s or more.
const HEARTBEAT: Duration = Duration::from_secs(15);

const TOO_OLD: ClusterError =
    ClusterError::Gone("the events after this cursor were removed (cluster.feed_events sets how many are kept)");
const FOREIGN: ClusterError =
    ClusterError::Gone("this cursor is from another peer, or from before a restore: each peer has its own feed");

struct Reader {
    feed: Arc<Feed>,
    request: FeedRequest,
    /// The reader sees only the requests of this owner.
    tenant: Option<Owner>,
    /// The number of the next event.
    next: u64,
    heartbeat_at: Duration,
    _interest: Option<Interest>,
}

impl Feed {
    pub(crate) fn read(
        self: Arc<Self>,
        request: FeedRequest,
        tenant: Option<Owner>,
    ) -> PageStream<UserEvent, ClusterError> {
        let pages = stream::try_unfold(Reader::new(self, request, tenant), |reader| async {
            let mut reader = reader?;
            Ok(Some((reader.next_page().await?, Ok(reader))))
        });
        pages.boxed()
    }

    /// The log, once it is durable. Otherwise a power failure could give the number in a reader's cursor to another
    /// event.
    fn durable_log(&self) -> Result<Log, ClusterError> {
        let log = self.log();
        if *self.synced.lock() < Some(log.next) {
            self.store.sync()?;
            *self.synced.lock() = Some(log.next);
        }
        Ok(log)
    }
}

impl Reader {
    fn new(feed: Arc<Feed>, request: FeedRequest, tenant: Option<Owner>) -> Result<Self, ClusterError> {
        if !feed.is_open() {
            return Err(ClusterError::NotReady("this peer has no change feed: see the log of its start"));
        }
        let log = feed.log();
        let next = match request.cursor {
            Some(cursor) if cursor.feed != log.id || cursor.events > log.next => return Err(FOREIGN),
            Some(cursor) if cursor.events < log.first => return Err(TOO_OLD),
            Some(cursor) => cursor.events,
            None => log.next.saturating_sub(request.last).max(log.first),
        };
        let wants_copies = request.kinds.is_empty() || request.kinds.iter().any(|kind| kind.is_about_copies());
        let since = if request.cursor.is_some() { next } else { log.next };
        let _interest = wants_copies.then(|| Interest::new(&feed.demand, request.cid, since));
        Ok(Self { feed, request, tenant, next, heartbeat_at: Duration::ZERO, _interest })
    }

    /// An event as this reader sees it. To a tenant, their requests are the pins.
    fn shown(&self, mut shown: UserEvent) -> Option<UserEvent> {
        let Some(tenant) = self.tenant.as_ref().filter(|_| shown.kind != EventKind::PinsetReplaced) else {
            return Some(shown);
        };
        if shown.kind.is_about_copies() {
            let own = self.feed.state.requests(&shown.cid?).ok()?.of(tenant)?;
            shown.event.name = own.options.name[..own.options.name.floor_char_boundary(255)].to_owned();
            return Some(shown);
        }
        shown.event.kind = match shown.kind {
            _ if shown.owner.as_ref() != Some(tenant) => return None,
            EventKind::RequestAdded => EventKind::PinAdded,
            EventKind::RequestChanged => EventKind::PinChanged,
            EventKind::RequestRemoved => EventKind::PinRemoved,
            kind => kind,
        };
        // With crdt, a request can arrive with the change of another tenant.
        if shown.kind != EventKind::PinRemoved && Some(&*shown.by.user) != tenant.user_name() {
            shown.by = Actor::default();
        }
        Some(shown)
    }

    async fn next_page(&mut self) -> Result<Vec<UserEvent>, ClusterError> {
        let (clock, mut appended) = (&*self.feed.clock, self.feed.log.subscribe());
        loop {
            let (log, now) = (self.feed.durable_log()?, clock.now());
            let page = if now.mono >= self.heartbeat_at {
                let event = Event {
                    kind: EventKind::Heartbeat,
                    timestamp: now.wall,
                    cursor: log.cursor(self.next),
                    ..Event::default()
                };
                vec![UserEvent { event, ..UserEvent::default() }]
            } else {
                let events = log.read(&*self.feed.store, self.next)?.ok_or(TOO_OLD)?;
                self.next += events.len() as u64;
                blocking(|| {
                    events
                        .into_iter()
                        .filter_map(|event| self.shown(event))
                        .filter(|event| self.request.wants(event))
                        .collect()
                })
            };
            if !page.is_empty() {
                self.heartbeat_at = now.mono + HEARTBEAT;
                return Ok(page);
            }
            if self.next < log.next {
                // Lets other tasks run while a filter skips many events.
                sleep(clock, Duration::from_millis(1)).await;
            } else {
                in_time(clock, self.heartbeat_at - now.mono, appended.changed()).await;
            }
        }
    }
}
