//! Reads files, directories and CAR files as a gateway does.

use crate::support::{Made, bytes, file, node, put, read, recursive};
use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::content::{CarScope, Content, ContentEntry, ContentKind, Duplicates, EntityBytes};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_types::Cid;
use dag::hash::Naming;
use dag::pb::{Kind, Link, Node, UnixFs};
use dag::tree::{Directory, Entry};
use futures::TryStreamExt;
use std::sync::Arc;

/// Stores a directory `d` with the file `sub/f`, which has this content.
async fn with_directory(made: &Made, content: &[u8]) -> (Cid, Cid, Arc<dyn Content>) {
    let (root, mut blocks) = file(content);
    let mut tree = Directory::default();
    tree.put("d/sub/f", Entry { cid: *root, tsize: content.len() as u64 }).expect("put");
    let mut made_blocks = |block: dag::Block| blocks.push(Block::claimed(Cid(block.cid), block.data));
    let top = tree.finish_entry("d", Naming::default(), &mut made_blocks, &mut |_, _| {}).expect("ok").expect("there");
    put(&made.node, &blocks).await;
    (Cid(top.cid), root, made.node.content())
}

async fn all(bytes: cluster_component::content::ContentBytes) -> Result<Vec<u8>, ConnectorError> {
    Ok(bytes.try_collect::<Vec<Bytes>>().await?.concat())
}

#[tokio::test]
async fn paths_listings_and_ranges_are_read() {
    let made = node();
    let text = bytes(1, 3_000_000);
    let (top, root, content) = with_directory(&made, &text).await;

    let found = content.resolve(&top, "sub/f").await.expect("there");
    assert_eq!((found.cid, found.passed.len(), found.passed[0]), (root, 3, top));
    assert_eq!(content.kind(&top).await, Ok(ContentKind::Directory));
    assert_eq!(content.kind(&root).await, Ok(ContentKind::File(3_000_000)));
    let entries: Vec<Vec<ContentEntry>> =
        Arc::clone(&content).list(found.passed[1]).try_collect().await.expect("listed");
    assert_eq!(entries.concat().iter().map(|e| (e.name.as_str(), e.cid)).collect::<Vec<_>>(), [("f", root)]);
    assert!(all(Arc::clone(&content).read(root, 0..u64::MAX)).await.expect("whole") == text);
    assert!(all(Arc::clone(&content).read(root, 999..1_234_567)).await.expect("part") == text[999..1_234_567]);

    let error = content.resolve(&top, "sub/none").await.expect_err("missing");
    assert!(matches!(&error, ConnectorError::MissingLink { name, .. } if name == "none"), "{error:?}");
}

#[tokio::test]
async fn a_car_file_contains_each_block_of_the_path_and_the_dag_once() {
    let made = node();
    let (top, root, content) = with_directory(&made, &bytes(2, 5_000)).await;
    let car = |names: &str, scope| all(Arc::clone(&content).car(top, names.into(), scope, Duplicates::LeftOut));

    let whole = car("", CarScope::All).await.expect("whole");
    let file = car("sub/f", CarScope::All).await.expect("with the path");
    let block = car("", CarScope::Block).await.expect("one block");
    let entity = car("", CarScope::Entity(None)).await.expect("the directory alone");

    // The blocks are the same, but the root is another one.
    assert_eq!(whole.len() - dag::car::header(&top).len(), file.len() - dag::car::header(&root).len());
    assert_eq!(
        block,
        [&dag::car::header(&top)[..], &dag::car::section(&top, &content.block(&top).await.expect("there"))].concat()
    );
    assert_eq!(block, entity);
    let part = car("sub/f", CarScope::Entity(Some(EntityBytes { from: 0, to: Some(9) }))).await.expect("a part");
    assert!(part.len() < file.len() - 3_000, "{} of {}", part.len(), file.len());
}

#[tokio::test]
async fn the_error_names_the_missing_block() {
    let made = node();
    let (root, blocks) = file(&bytes(3, 5_000));
    put(&made.node, &blocks[1..]).await;
    let content = made.node.content();

    let error = all(Arc::clone(&content).read(root, 0..u64::MAX)).await.expect_err("a hole");
    assert!(matches!(&error, ConnectorError::NotFound(text) if text.contains(&blocks[0].cid.to_string())), "{error:?}");
    assert!(all(content.read(root, 1_000..5_000)).await.expect("without the hole") == bytes(3, 5_000)[1_000..]);
}

/// A dag-pb node with one link, whose CID contains a block.
fn with_inlined(name: &str, codec: u8, inlined: &[u8], unixfs: &UnixFs) -> Bytes {
    let field = |key: u8, bytes: &[u8]| {
        let (low, high) = (bytes.len() as u8 & 0x7f, (bytes.len() >> 7) as u8);
        [&if high == 0 { vec![key, low] } else { vec![key, low | 0x80, high] }[..], bytes].concat()
    };
    let cid = [&[1, codec][..], &field(0, inlined)].concat();
    let link = [field(0x0a, &cid), field(0x12, name.as_bytes())].concat();
    [field(0x12, &link), field(0x0a, &unixfs.encode())].concat().into()
}

#[tokio::test]
async fn content_in_cids_of_up_to_128_bytes_is_pinned_and_read() {
    let (made, directory, text) = (node(), UnixFs::new(Kind::Directory), bytes(4, 128));
    let block = |data: Bytes| Block::claimed(Cid(Naming::default().cid(dag::DAG_PB, &data)), data);
    let file = block(with_inlined("", 0x55, &text, &UnixFs { block_sizes: vec![128], ..UnixFs::new(Kind::File) }));
    let name = "a name that makes its directory longer than 64 bytes";
    let links = vec![Link { cid: *file.cid, name: name.into(), tsize: 0 }];
    let top = block(with_inlined("sub", 0x70, &Node { links, data: directory.encode() }.encode(), &directory));
    put(&made.node, &[top.clone(), file.clone()]).await;
    let content = made.node.content();

    made.node.pin(&recursive(top.cid), None).await.expect("pinned");
    for _ in 0..2 {
        made.node.repo_gc().await.expect("collected");
        assert_eq!(content.resolve(&top.cid, &format!("sub/{name}")).await.map(|found| found.cid), Ok(file.cid));
        assert_eq!(read(&made.node, file.cid).await, text);
    }

    let car = all(content.car(top.cid, String::new(), CarScope::All, Duplicates::LeftOut)).await;
    let sections = [&top, &file].map(|block| dag::car::section(&block.cid, &block.data));
    assert_eq!(car, Ok([&dag::car::header(&top.cid)[..], &sections.concat()].concat()));
}
