//! Invariants of both sides of a transfer, for any message and any answer. The programs in `fuzz/` use this file too.

use bytes::Bytes;
use dag::Block;
use dag::file::{FileBuilder, Options};
use dag::options::Chunker;
use dag::transfer::{Message, Receiver, Scope, Sender, Want};
use dag::tree::{Directory, Entry, Form};
use std::sync::LazyLock;

/// A sharded directory with its root last, whose entries are all the same file. That is the fourth block.
static BLOCKS: LazyLock<Vec<Block>> = LazyLock::new(|| {
    let (mut blocks, mut folder) = (Vec::new(), Directory::default());
    let mut builder = FileBuilder::new(Options { chunker: Chunker::Size(4), ..Options::default() });
    builder.push(b"one two one ", &mut |block| blocks.push(block));
    let file = Entry { cid: builder.finish(&mut |block| blocks.push(block)).cid, tsize: 1 };
    ["a", "b", "c/d"].iter().for_each(|path| folder.put(path, file).expect("a path"));
    let form = Form { links_max: Some(2), ..Form::default() };
    folder.finish("", form, &mut |block| blocks.push(block), &mut |_, _| {}).expect("a directory");
    blocks
});

fn root(scope: Scope) -> Vec<Want> {
    vec![Want { cid: BLOCKS[BLOCKS.len() - 1].cid, scope }]
}

/// Valid messages, and a valid answer.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let mut wants = [Scope::Levels(1), Scope::Entries, Scope::Path("c/d".into(), 0), Scope::All].map(root).concat();
    wants.insert(0, Want { cid: BLOCKS[3].cid, scope: Scope::Bytes(3..6) });
    let messages = [
        Message::Request { is_read: true, wants },
        Message::Skip(vec![1, 300]),
        Message::ReaderWaits,
        Message::Credit(1 << 24),
    ];
    messages.iter().map(|message| frames(&message.encode()).concat()).chain([answer(root(Scope::All))]).collect()
}

/// Panics if a side is wrong about these bytes.
pub(crate) fn check(bytes: &[u8]) {
    let mut blocks = Vec::new();
    let _either = Receiver::new(root(Scope::All)).receive(&frames(bytes), |_| false, &mut blocks);
    assert!(blocks.iter().all(|block| BLOCKS.contains(block)), "a block is accepted that is not in the DAG");

    let Some(message) = Message::decode(bytes) else { return };
    assert_eq!(Message::decode(&frames(&message.encode())[0]).as_ref(), Some(&message));
    if let Message::Request { wants, .. } = message {
        let mut receiver = Receiver::new(wants.clone());
        assert_eq!(receiver.receive(&frames(&answer(wants)), |_| false, &mut blocks), Ok(()));
        assert_eq!(receiver.wants().next(), None, "both sides make the same walk");
    }
}

fn answer(wants: Vec<Want>) -> Vec<u8> {
    let (mut sender, mut out) = (Sender::new(wants), Vec::new());
    while !sender.is_done() {
        sender.answer_next(|cid| Some(BLOCKS.iter().find(|block| block.cid == *cid)?.data.clone()), &mut out);
    }
    out
}

fn frames(mut bytes: &[u8]) -> Vec<Bytes> {
    let next = || {
        let length;
        (length, bytes) = unsigned_varint::decode::usize(bytes).ok()?;
        bytes.split_off(..length).map(Bytes::copy_from_slice)
    };
    std::iter::from_fn(next).collect()
}
