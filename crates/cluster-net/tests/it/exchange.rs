//! Block exchange between peers: by bitswap, and many blocks at once.

use crate::peer::{Peer, options, within};
use async_trait::async_trait;
use bytes::Bytes;
use cid::multihash::Multihash;
use cluster_component::component::Component;
use cluster_component::ports::{Below, Block, BlockExchange, Duplex, LocalBlocks, Network};
use cluster_net::{BULK_PROTOCOL, Exchange, Protocols, Serve};
use cluster_testkit::tasks::eventually;
use cluster_types::Cid;
use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::{Duration, Instant};

fn block(data: &[u8]) -> Block {
    let hash = Multihash::wrap(0x12, &Sha256::digest(data)).expect("a hash");
    Block::verified(Cid(cid::Cid::new_v1(0x55, hash)), Bytes::copy_from_slice(data))
}

/// A chain of blocks: each one is the parent of the next.
struct Chain(Vec<Block>);

#[async_trait]
impl LocalBlocks for Chain {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        self.0.iter().find(|block| block.cid == *cid).map(|block| block.data.clone())
    }

    fn get_below(&self, cid: &Cid, below: &Below, _bytes_max: usize) -> Vec<Block> {
        let from = self.0.iter().skip_while(|block| block.cid != *cid);
        from.take_while(|block| !below.known.contains(&block.cid)).take(below.most as usize).cloned().collect()
    }
}

struct Member {
    peer: Peer,
    exchange: Arc<Exchange>,
}

impl Member {
    /// Starts a member that has these blocks. Without `bulk` it only supports bitswap, as the reference does.
    async fn with(blocks: Vec<Block>, bulk: Option<Serve>) -> Self {
        let exchange = Arc::new(Exchange::default());
        let mut protocols: Protocols = exchange.protocols().into_iter().collect();
        protocols.remove(BULK_PROTOCOL);
        protocols.extend(bulk.map(|serve| (BULK_PROTOCOL, serve)));
        Self::start(exchange, protocols, blocks).await
    }

    async fn whole(blocks: Vec<Block>) -> Self {
        let exchange = Arc::new(Exchange::default());
        let protocols = exchange.protocols().into_iter().collect();
        Self::start(exchange, protocols, blocks).await
    }

    async fn start(exchange: Arc<Exchange>, protocols: Protocols, blocks: Vec<Block>) -> Self {
        let peer = Peer::start_with(options(), protocols).await;
        exchange.connect(Arc::clone(&peer.host));
        exchange.add(Arc::new(Chain(blocks)));
        Arc::clone(&exchange).start(&peer.tasks).await.expect("started");
        Self { peer, exchange }
    }
}

/// Connects two members, and waits until both have noticed.
async fn join(one: &Member, two: &Member) {
    one.peer.connect(&two.peer).await;
    eventually("both know", || two.peer.host.connected().contains(&one.peer.id())).await;
}

fn chain(length: u32) -> Vec<Block> {
    (0..length).map(|n| block(&n.to_be_bytes().repeat(500))).collect()
}

#[tokio::test]
async fn bitswap_fetches_blocks_in_both_directions() {
    let (one, two) = (Member::with(chain(50), None).await, Member::with(vec![block(b"of two")], None).await);
    join(&one, &two).await;

    let wanted: Vec<Block> = chain(50);
    let gets = wanted.iter().map(|block| two.exchange.get(&block.cid));
    let got = within("all came", futures::future::join_all(gets)).await;
    let back = within("it came", one.exchange.get(&block(b"of two").cid)).await;

    assert_eq!(got.into_iter().collect::<Result<Vec<_>, _>>().expect("got"), wanted);
    assert_eq!(back, Ok(block(b"of two")));
    assert!(one.peer.host.bandwidth()["/ipfs/bitswap/1.2.0"].total_out > 50 * 2_000);
}

#[tokio::test]
async fn bulk_fetches_descendants_down_to_the_known_heads() {
    let (one, two) = (Member::whole(chain(50)).await, Member::whole(Vec::new()).await);
    join(&one, &two).await;
    let wanted = chain(50);

    let below = Below { most: 1_000, known: vec![wanted[20].cid] };
    let got = within("they came", two.exchange.get_below(&wanted[5].cid, &below)).await;
    let few = within("they came", two.exchange.get_below(&wanted[5].cid, &Below { most: 3, ..below })).await;

    assert_eq!(got.expect("got"), wanted[5..20]);
    assert_eq!(few.expect("got"), wanted[5..8]);
}

#[tokio::test]
async fn bitswap_is_the_fallback_for_peers_without_bulk() {
    let (one, two) = (Member::with(chain(3), None).await, Member::whole(Vec::new()).await);
    join(&one, &two).await;
    let wanted = chain(3);

    let below = Below { most: 9, known: Vec::new() };
    let got = within("it came", two.exchange.get_below(&wanted[0].cid, &below)).await;

    assert_eq!(got.expect("got"), wanted[..1]);
}

/// Undetected dead connections must not prevent asking other peers that have the block.
#[tokio::test]
async fn silent_peers_delay_a_fetch_only_briefly() {
    let deaf: Serve = Arc::new(|_, stream| {
        async move {
            let _held = stream;
            std::future::pending::<()>().await;
        }
        .boxed()
    });
    let asking = Member::whole(Vec::new()).await;
    let silent = [Member::with(Vec::new(), Some(Arc::clone(&deaf))).await, Member::with(Vec::new(), Some(deaf)).await];
    // Peers that were not asked before are asked in the order of their peer IDs.
    let giving = loop {
        let member = Member::whole(chain(3)).await;
        if silent.iter().all(|silent| silent.peer.id() < member.peer.id()) {
            break member;
        }
    };
    for member in silent.iter().chain([&giving]) {
        join(member, &asking).await;
    }

    let begun = Instant::now();
    let below = Below { most: 9, known: Vec::new() };
    let got = within("they came", asking.exchange.get_below(&chain(3)[0].cid, &below)).await;

    assert_eq!(got.expect("got"), chain(3));
    assert!(begun.elapsed() < Duration::from_secs(15), "each of the silent may take 10 s, and is not waited for");
}

/// Streams without a request must not use up the slots of real requests.
#[tokio::test]
async fn streams_without_a_request_do_not_block_others() {
    let (giving, asking) = (Member::whole(chain(3)).await, Member::whole(Vec::new()).await);
    join(&giving, &asking).await;
    let open = |_| asking.peer.host.open_stream(giving.peer.id(), BULK_PROTOCOL);
    let _silent = futures::future::try_join_all((0..50).map(open)).await.expect("opened");

    let below = Below { most: 9, known: Vec::new() };
    let got = within("they came", asking.exchange.get_below(&chain(3)[0].cid, &below)).await;

    assert_eq!(got.expect("got"), chain(3), "bitswap would return only one block");
}

/// A peer that sends many requests and reads no answer must not use up all slots.
#[tokio::test]
async fn a_peer_that_reads_no_answers_does_not_block_others() {
    let large = block(&[7; 2 << 20]);
    let giving = Member::whole([vec![large.clone()], chain(3)].concat()).await;
    let (greedy, asking) = (Member::whole(Vec::new()).await, Member::whole(Vec::new()).await);
    join(&giving, &greedy).await;
    join(&giving, &asking).await;
    let question = [&[0, 0, 0, 38, 0x0a, 36][..], &large.cid.to_bytes()].concat();
    let ask = |_| async {
        let mut stream = greedy.peer.host.open_stream(giving.peer.id(), BULK_PROTOCOL).await.expect("opened");
        stream.write_all(&question).await.expect("asked");
        stream.flush().await.expect("asked");
        stream
    };
    let mut untaken = futures::future::join_all((0..50).map(ask)).await;
    let begun = untaken.iter_mut().map(|stream| async move { stream.read_exact(&mut [0; 4]).await }.boxed());
    within("it is answered", futures::future::select_all(begun)).await.0.expect("answered");

    let below = Below { most: 9, known: Vec::new() };
    let got = within("they came", asking.exchange.get_below(&chain(3)[0].cid, &below)).await;

    assert_eq!(got.expect("got"), chain(3), "bitswap would return only one block");
}

/// The cases are: a block whose data do not match its CID, random bytes, a wrong length, and no answer at all.
#[tokio::test]
async fn invalid_answers_are_rejected() {
    let truth = block(b"truth");
    let mut answer = vec![0x0a, 2 + 36 + 2 + 3, 0x0a, 36];
    answer.extend(truth.cid.to_bytes());
    answer.extend([0x12, 3]);
    answer.extend(b"lie");
    let mut whole = u32::try_from(answer.len()).expect("short").to_be_bytes().to_vec();
    whole.extend(&answer);
    for lie in [whole, vec![0xff; 64], vec![0, 0, 0, 9, 1], Vec::new()] {
        let serve: Serve = Arc::new(move |_, stream| send_lie(stream, lie.clone()).boxed());
        let (liar, one) = (Member::with(Vec::new(), Some(serve)).await, Member::whole(Vec::new()).await);
        let honest = Member::with(vec![truth.clone()], None).await;
        join(&liar, &one).await;
        join(&honest, &one).await;

        let below = Below { most: 1, known: Vec::new() };
        let got = within("it came", one.exchange.get_below(&truth.cid, &below)).await;

        assert_eq!(got.expect("got"), std::slice::from_ref(&truth));
    }
}

async fn send_lie(mut stream: Duplex, lie: Vec<u8>) {
    let mut question = [0; 4];
    stream.read_exact(&mut question).await.expect("a question");
    let _sent_or_not = stream.write_all(&lie).await;
    let _sent_or_not = stream.close().await;
}
