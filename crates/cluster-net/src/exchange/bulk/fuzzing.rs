//! Checks that hold for the readers of requests for many blocks and of their answers, whatever bytes they read.

use super::{Answer, AnswerBlock, BLOCKS_MAX, KNOWN_MAX, QUESTION_MAX, Question, read, requested, verified};
use bytes::Bytes;
use cluster_types::Cid;
use futures::FutureExt;
use prost::Message as _;

/// The CID of the raw block `hello`.
const HELLO: &str = "bafkreibm6jg3ux5qumhcn2b3flc3tyu6dmlb4xa7u5bf44yegnrjhc4yeq";

/// A request and an answer, each with and without its length.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let cid = hello().to_bytes();
    let question = Question { cid: cid.clone(), known: vec![cid.clone()], most: 7 }.encode_to_vec();
    let answer = Answer { blocks: vec![AnswerBlock { cid, data: "hello".into() }; 2] };
    assert_eq!(verified(&hello(), answer.clone()).map(|blocks| blocks.len()), Ok(2));
    let both = |body: Vec<u8>| [[&(body.len() as u32).to_be_bytes()[..], &body].concat(), body];
    [question, answer.encode_to_vec()].map(both).concat()
}

/// # Panics
/// When a request exceeds its limits, or an answer is accepted that does not begin with the requested block.
pub fn check(bytes: &[u8]) {
    let framed = read(&mut &*bytes, QUESTION_MAX).now_or_never().expect("memory does not wait");
    for body in framed.into_iter().chain([Bytes::copy_from_slice(bytes)]) {
        if let Ok((_, below)) = requested(body.clone()) {
            assert!((1..=BLOCKS_MAX).contains(&below.most) && below.known.len() <= KNOWN_MAX);
        }
        if let Some(blocks) = Answer::decode(body).ok().and_then(|answer| verified(&hello(), answer).ok()) {
            assert!(blocks.first().is_none_or(|first| first.data == "hello"));
        }
    }
}

fn hello() -> Cid {
    HELLO.parse().expect("a CID")
}

#[test]
fn fuzz_bulk() {
    cluster_testkit::mutate::fuzz("the readers of bulk messages", &samples(), check);
}
