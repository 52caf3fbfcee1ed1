//! Pubsub: messages to all subscribers, and whose messages are delivered.

use crate::peer::{Peer, options, within};
use bytes::Bytes;
use cluster_component::ports::{Message, Network, PubSub, Topic};
use cluster_net::{Options, PubSubOptions};
use cluster_types::PeerId;
use futures::stream::BoxStream;
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use prost::encoding;
use serde_json::Value;
use std::sync::Arc;

fn topic() -> Topic {
    Topic("monitor.metrics".into())
}

fn everybody(peer: &Peer) -> BoxStream<'static, Message> {
    peer.host.subscribe(&topic(), Arc::new(|_| true))
}

/// Publishes a message until the subscriber receives it, because messages are lost before the meshes have formed.
/// Returns the other messages that it received.
async fn hears(from: &Peer, listener: &mut BoxStream<'static, Message>, text: &'static str) -> Vec<Message> {
    let mut others = Vec::new();
    let message = Message { from: from.id(), data: Bytes::from_static(text.as_bytes()) };
    let mut again = tokio::time::interval(std::time::Duration::from_millis(50));
    within("the message was heard", async {
        loop {
            tokio::select! {
                heard = listener.next() => match heard.expect("it goes on") {
                    heard if heard == message => return,
                    other => others.push(other),
                },
                _ = again.tick() => from.host.publish(&topic(), message.data.clone()).await.expect("published"),
            }
        }
    })
    .await;
    others
}

#[tokio::test]
async fn messages_go_both_ways_and_to_oneself() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    let (mut at_one, mut at_two) = (everybody(&one), everybody(&two));

    // Nobody else has subscribed yet.
    one.host.publish(&topic(), Bytes::from_static(b"me")).await.expect("published");
    let own = within("own messages are heard", at_one.next()).await.expect("one");
    assert_eq!((own.from, &own.data[..]), (one.id(), &b"me"[..]));

    assert_eq!(one.host.arrivals(), 0);
    one.connect(&two).await;
    hears(&one, &mut at_two, "from one").await;
    hears(&two, &mut at_one, "from two").await;
    assert_eq!((one.host.arrivals(), two.host.arrivals()), (1, 1));
}

/// There are two connections then, and messages are sent over one of them.
#[tokio::test]
async fn peers_that_dial_each_other_at_once_hear_each_other() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    let (mut at_one, mut at_two) = (everybody(&one), everybody(&two));

    futures::future::join(one.connect(&two), two.connect(&one)).await;

    hears(&one, &mut at_two, "from one").await;
    hears(&two, &mut at_one, "from two").await;
}

#[tokio::test]
async fn a_message_that_is_too_large_is_an_error() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    let (mut at_two, _at_one) = (everybody(&two), everybody(&one));
    one.connect(&two).await;
    hears(&one, &mut at_two, "small").await;

    let large = one.host.publish(&topic(), Bytes::from(vec![0; 2 << 20])).await;
    assert!(large.is_err());
    hears(&one, &mut at_two, "small again").await;
}

/// The peers are connected in a row: what `two` does not accept, `three` never receives.
#[tokio::test]
async fn messages_of_an_unaccepted_author_are_neither_delivered_nor_forwarded() {
    // `one` and `three` do not listen, so they cannot connect to each other.
    let outer = || Options { listen: Vec::new(), ..options() };
    let [one, two, three] = [Peer::start(outer()).await, Peer::start(options()).await, Peer::start(outer()).await];
    let refused: PeerId = one.id();
    let mut at_two = two.host.subscribe(&topic(), Arc::new(move |author| *author != refused));
    let (mut at_three, _at_one) = (everybody(&three), everybody(&one));
    one.connect(&two).await;
    three.connect(&two).await;
    hears(&two, &mut at_three, "two is heard").await;
    hears(&three, &mut at_two, "three is heard").await;

    for _ in 0..5 {
        one.host.publish(&topic(), Bytes::from_static(b"one is not")).await.expect("published");
    }
    // Messages on one connection keep their order. So what `two` sends to `three` now arrives after everything that
    // `one` has sent to `two`.
    let mut at_one = everybody(&one);
    hears(&two, &mut at_one, "the end, for one").await;
    let mut heard = hears(&two, &mut at_three, "the end, for three").await;
    heard.extend(hears(&three, &mut at_two, "the end, for two").await);

    assert_eq!(heard.iter().filter(|message| message.from == one.id()).count(), 0);
}

/// The largest control message of the reference contains 10,000 message IDs. With its default limit, the library would
/// refuse it.
#[tokio::test]
async fn many_messages_do_not_close_the_stream() {
    let pubsub = PubSubOptions { history_length: 100, history_gossip: 100, ..options().pubsub };
    let with = || Options { pubsub, ..options() };
    let (one, two) = (Peer::start(with()).await, Peer::start(with()).await);
    let (mut at_two, _at_one) = (everybody(&two), everybody(&one));
    one.connect(&two).await;
    hears(&one, &mut at_two, "begin").await;

    for n in 0..2_000_u32 {
        one.host.publish(&topic(), Bytes::from(n.to_be_bytes().to_vec())).await.expect("published");
    }
    hears(&one, &mut at_two, "end").await;
}

/// A message that a peer of the reference has published.
struct Recorded {
    topic: Topic,
    message: Message,
    /// How it was sent: the length of the frame, and the frame.
    frame: Vec<u8>,
}

impl Recorded {
    /// Subscribes to its topic, for messages of its author only.
    fn expected_at(&self, peer: &Peer) -> BoxStream<'static, Message> {
        let author = self.message.from;
        peer.host.subscribe(&self.topic, Arc::new(move |from| *from == author))
    }
}

/// Two messages that are signed with an Ed25519 key, two with an RSA key, and those of a running peer.
fn recorded() -> Vec<Recorded> {
    let vectors: Vec<Value> = serde_json::from_str(include_str!("../data/messages.json")).expect("vectors");
    let read = |vector: &Value| {
        let bytes = |key: &str| -> Vec<u8> {
            let hex = vector[key].as_str().expect("text");
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
        };
        let from = PeerId::from_bytes(&bytes("from_hex")).expect("a peer");
        Recorded {
            topic: Topic(vector["topic"].as_str().expect("text").into()),
            message: Message { from, data: bytes("data_hex").into() },
            frame: bytes("frame_hex"),
        }
    };
    vectors.iter().map(read).collect()
}

/// Returns the same frame with so many further bytes, in a field that nobody knows.
fn padded(frame: &[u8], padding: usize) -> Vec<u8> {
    let (mut content, mut longer) = (frame, Vec::new());
    encoding::decode_varint(&mut content).expect("a length");
    let mut content = content.to_vec();
    encoding::bytes::encode(100, &vec![0_u8; padding], &mut content);
    encoding::encode_varint(content.len() as u64, &mut longer);
    [longer, content].concat()
}

#[tokio::test]
async fn recorded_messages_are_delivered_unless_a_bit_is_flipped() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    two.connect(&one).await;
    // A new stream takes the place of the one before. So the host's own stream has to be there first.
    let mut others = everybody(&one);
    hears(&two, &mut others, "begin").await;
    let mut stream = two.host.open_stream(one.id(), "/meshsub/1.1.0").await.expect("opened");

    for recorded in recorded() {
        let mut heard = recorded.expected_at(&one);
        let Recorded { message, frame, .. } = recorded;
        let data_at = frame.windows(message.data.len()).position(|bytes| bytes == message.data).expect("it is there");
        // The last byte belongs to the signature, or to the RSA key.
        for changed in [data_at, frame.len() - 1] {
            let mut forged = frame.clone();
            forged[changed] ^= 1;
            stream.write_all(&forged).await.expect("written");
        }
        stream.write_all(&frame).await.expect("written");
        stream.flush().await.expect("sent");

        assert_eq!(within("it is heard", heard.next()).await, Some(message));
    }
}

#[tokio::test]
async fn a_frame_that_is_too_large_ends_its_stream_and_nothing_else() {
    let [one, two, other] = [Peer::start(options()).await, Peer::start(options()).await, Peer::start(options()).await];
    let mut others = everybody(&one);
    two.connect(&one).await;
    other.connect(&one).await;
    hears(&two, &mut others, "begin").await;
    let recorded = recorded().swap_remove(0);
    let mut heard = recorded.expected_at(&one);
    let Recorded { message, frame, .. } = recorded;

    let mut stream = two.host.open_stream(one.id(), "/meshsub/1.1.0").await.expect("opened");
    let _ended_before_all_is_sent = stream.write_all(&padded(&frame, 1 << 20)).await;
    let ended = within("the stream is ended", stream.read(&mut [0])).await;
    assert!(!matches!(ended, Ok(1..)), "{ended:?}");

    let mut stream = two.host.open_stream(one.id(), "/meshsub/1.1.0").await.expect("opened again");
    stream.write_all(&padded(&frame, 1 << 19)).await.expect("written");
    stream.flush().await.expect("sent");
    assert_eq!(within("a smaller one is heard", heard.next()).await, Some(message));
    hears(&other, &mut others, "others go on").await;
}

/// The hub has more neighbors than its mesh can take, and without heartbeats there is no gossip either.
#[tokio::test]
async fn peers_that_are_connected_only_to_a_hub_hear_each_other() {
    let heartbeat = std::time::Duration::from_secs(3_600);
    let pubsub = PubSubOptions { d_factor: 1, heartbeat, flood_publish: true, ..options().pubsub };
    let hub = Peer::start(Options { pubsub, ..options() }).await;
    let (_at_hub, mut leaves, mut listeners) = (everybody(&hub), Vec::new(), Vec::new());
    for _ in 0..15 {
        let leaf = Peer::start(Options { listen: Vec::new(), pubsub, ..options() }).await;
        listeners.push(everybody(&leaf));
        leaf.connect(&hub).await;
        leaves.push(leaf);
    }

    for listener in &mut listeners {
        hears(&leaves[0], listener, "over the hub").await;
    }
}
