//! The change feed of real peers.

use super::{ask, lone, send};
use crate::crdt_cluster::{ALONE, all_see, can_choose, places, talkative};
use crate::peer::{CtlRun, DEADLINE, Peer, service};
use crate::pins::{cid, named};
use crate::place::Place;
use cluster_client::ClientError;
use cluster_testkit::chance::Chance;
use cluster_types::PinOptions;
use cluster_types::event::EventKind::{self, *};
use cluster_types::event::{Cursor, Event, FeedRequest};
use futures::stream::{BoxStream, TryStreamExt};
use serde_json::json;
use std::io::BufRead;

struct Feed(BoxStream<'static, Result<Event, ClientError>>);

impl Feed {
    async fn open(peer: &Peer, cursor: Option<Cursor>) -> Self {
        Self(peer.client().changes(&FeedRequest { cursor, ..FeedRequest::default() }).await.expect("a feed"))
    }

    /// Skips to the next event of this type.
    async fn next(&mut self, kind: EventKind) -> Event {
        let mut wanted = (&mut self.0).try_filter(|event| std::future::ready(event.kind == kind));
        match tokio::time::timeout(DEADLINE, wanted.try_next()).await {
            Ok(Ok(Some(event))) => event,
            other => panic!("waiting for {kind:?}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_reader_that_is_cut_at_random_resumes_after_kills_without_a_gap() {
    for consensus in ["crdt", "raft"] {
        let ((_place, mut peer), chance) = (lone(&["--consensus", consensus], |_| {}), Chance::new(1));
        let (mut cursor, mut seen) = (Feed::open(&peer, None).await.next(Heartbeat).await.cursor, Vec::new());
        for number in 0..40 {
            peer.client().pin(&cid(number), &named("x")).await.unwrap();
            if number % 13 == 12 {
                peer.kill();
                peer = peer.again();
            }
            let mut feed = Feed::open(&peer, Some(cursor)).await;
            while seen.len() <= number.into() && (number == 39 || chance.one_in(2)) {
                let event = feed.next(PinAdded).await;
                seen.extend(event.cid);
                cursor = event.cursor;
            }
        }
        assert_eq!(seen, (0..40).map(cid).collect::<Vec<_>>(), "{consensus}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_unusable_cursors_are_gone_and_a_replaced_pinset_is_an_event() {
    let (place, mut peer) = lone(&[], |file| file["cluster"]["feed_events"] = json!(5));
    let mut feed = Feed::open(&peer, None).await;
    let (first, mut last) = (feed.next(Heartbeat).await.cursor, Cursor::default());
    for number in 0..6 {
        peer.client().pin(&cid(number), &named("x")).await.unwrap();
        last = feed.next(PinReplicated).await.cursor;
    }
    for (cursor, cause) in [(first, "feed_events"), (Cursor { feed: !last.feed, ..last }, "another peer")] {
        let (status, body) = ask(&peer.api, &format!("GET /changes?cursor={cursor}"), "");
        assert!(status == 410 && body.to_string().contains(cause), "{status} {body}");
    }
    assert!(peer.stop().success());
    feed.0.try_collect::<Vec<_>>().await.expect("a stop ends the feed, and does not cut it");

    assert_eq!(CtlRun::of(service().arg("--config").arg(place.path()).args(["state", "cleanup", "-f"])).code, 0);
    let (peer, headers) = (peer.again(), format!("Accept: text/event-stream\r\nLast-Event-ID: {last}\r\n"));
    let lines = send(&peer.api, "GET /changes?events=pinset", &headers).lines().map(Result::unwrap);
    let lines: Vec<String> = lines.skip_while(|line| !line.starts_with("id: ")).take(5).collect();
    assert_eq!(lines[0], format!("id: {last}"));
    assert!(lines[4].starts_with("data: {\"type\":\"pinset.replaced\""), "{lines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_two_peers_report_failures_losses_and_drains_with_the_same_ids() {
    let _alone = ALONE.lock().await;
    let places = places(3, |file| {
        talkative(file);
        file["cluster"]["monitor_ping_interval"] = json!("3s");
    });
    let mut peers: Vec<Peer> = places[..2].iter().map(Place::start).collect();
    let mut feeds = [Feed::open(&peers[0], None).await, Feed::open(&peers[1], None).await];
    peers.push(places[2].start());
    for feed in &mut feeds {
        while feed.next(PeerJoined).await.name != "peer3" {}
    }
    all_see(&peers, 2);
    can_choose(&peers[0], 3);
    let mut both = async |kind| {
        let (here, there) = (feeds[0].next(kind).await, feeds[1].next(kind).await);
        assert_eq!(here.id, there.id, "{here:?} {there:?}");
        here
    };
    let (client, third) = (peers[0].client(), places[2].id.parse().unwrap());

    places[2].kubo.world().refuse_pins = Some("no space".into());
    client
        .pin(&cid(1), &PinOptions { replication_factor_min: 3, replication_factor_max: 3, ..named("photos") })
        .await
        .unwrap();
    assert_eq!(both(PinAdded).await.name, "photos");
    let failed = both(PinFailed).await;
    assert!(failed.peer == Some(third) && failed.detail.contains("no space"), "{failed:?}");
    places[2].kubo.world().refuse_pins = None;
    client.recover(&cid(1), false).await.unwrap();
    both(PinRecovered).await;
    let first = both(PinReplicated).await;

    peers[2].kill();
    assert_eq!(both(PinDegraded).await.detail, "copies: 2, minimum: 3");
    peers[2] = places[2].start();
    assert_ne!(both(PinReplicated).await.id, first.id);
    client.unpin(&cid(1)).await.unwrap();
    both(PinRemoved).await;

    let mut feed = Feed::open(&peers[0], Some(first.cursor)).await;
    assert_eq!([feed.next(PeerLost).await.peer, feed.next(PeerReturned).await.peer], [Some(third); 2]);
    client.peer_rm(&third).await.unwrap();
    assert_eq!([feed.next(PeerDraining).await.name, feed.next(PeerLeft).await.name], ["peer3"; 2]);
}
