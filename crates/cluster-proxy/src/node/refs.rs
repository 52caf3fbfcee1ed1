//! Walks over DAGs: `refs` (the links below some roots, in depth-first order) and `pin verify`.

use super::{Node, Refused, arguments, as_lines, interfaces, line, resolve};
use crate::indirect::held_roots;
use crate::options::CidFormat;
use crate::request::{Answer, ProxyRequest};
use bytes::Bytes;
use cluster_component::allowance::Allowance;
use cluster_component::rpc::Rpc;
use cluster_types::Cid;
use dag::{links, pb};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use std::collections::HashMap;
use std::sync::Arc;

/// The memory for a link that is remembered with `unique`, with the free room of its table.
const SEEN_BYTES: usize = 200;

/// The maximum depth of a walk. On each level, the links of a block stay in memory until the walk has passed them.
const DEPTH_MAX: usize = 1_024;

/// The most missing blocks that `pin verify` names for one pin.
const MISSING_MAX: usize = 1_000;

#[derive(Serialize)]
struct Row<'a> {
    #[serde(rename = "Ref")]
    reference: &'a str,
    #[serde(rename = "Err")]
    error: &'a str,
}

/// The options of a walk.
struct Wanted {
    format: String,
    unique: bool,
    cids: CidFormat,
    /// The maximum depth of the links that are listed. Those of a root have depth 1.
    depth_max: u64,
}

/// The links of a block that the walk has not passed yet.
struct Level {
    source: Cid,
    links: std::vec::IntoIter<(Cid, String)>,
}

struct Walk {
    node: Node,
    wanted: Wanted,
    roots: std::vec::IntoIter<Cid>,
    levels: Vec<Level>,
    /// The block that the walk enters next.
    below: Option<Cid>,
    /// The links that were seen, each with the smallest depth at which this happened.
    seen: HashMap<Cid, usize>,
    memory: Allowance,
}

pub(super) async fn refs(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let wanted = wanted(request)?;
    let mut roots = Vec::new();
    for path in arguments(request, "ipfs-path")? {
        roots.push(resolve(node, &path).await?);
    }
    let roots = roots.into_iter();
    let walk = Walk {
        node: Arc::clone(node),
        wanted,
        roots,
        levels: Vec::new(),
        below: None,
        seen: HashMap::new(),
        memory: Allowance::default(),
    };
    let rows = stream::unfold(Some(walk), |walk| async move {
        let mut walk = walk?;
        // As in Kubo: if a block cannot be read, the last row contains the error.
        let (row, walk) = match walk.next().await {
            Ok(Some(reference)) => (line(&Row { reference: &reference, error: "" }), Some(walk)),
            Ok(None) => return None,
            Err(error) => (line(&Row { reference: "", error: &error }), None),
        };
        Some((Ok(Bytes::from(row)), walk))
    });
    as_lines(request, rows.boxed()).await
}

/// `refs local`: the blocks that are stored here.
pub(super) async fn local(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let cids = request.cids;
    let row = move |cid| line(&Row { reference: &cids.text(cid), error: "" });
    let rows = Arc::clone(node).stored().map_ok(move |page| page.into_iter().flat_map(row).collect::<Bytes>());
    as_lines(request, rows.map_err(|error| error.to_string()).boxed()).await
}

fn wanted(request: &ProxyRequest) -> Result<Wanted, Refused> {
    let given = request.value("format");
    let edges = request.flag("edges", false);
    let format = match (given, edges) {
        ("" | "<dst>", true) => "<src> -> <dst>",
        (_, true) => return Err(Refused::wrong("using format argument with edges is not allowed")),
        ("", false) => "<dst>",
        (format, false) => format,
    };
    let depth_max = match request.value("max-depth") {
        _ if !request.flag("recursive", false) => 1,
        "" | "-1" => u64::MAX,
        text => text.parse().map_err(|_| Refused::wrong(format!("option max-depth: {text:?} is not a number")))?,
    };
    Ok(Wanted { format: format.to_owned(), unique: request.flag("unique", false), cids: request.cids, depth_max })
}

impl Walk {
    /// Returns the next link, in the requested format.
    async fn next(&mut self) -> Result<Option<String>, String> {
        loop {
            if let Some(cid) = self.below.take() {
                self.enter(cid).await?;
            }
            let depth = self.levels.len();
            let Some(level) = self.levels.last_mut() else {
                match self.roots.next() {
                    Some(root) if self.wanted.depth_max > 0 => self.below = Some(root),
                    Some(_) => {}
                    None => return Ok(None),
                }
                continue;
            };
            let source = level.source;
            let Some((cid, name)) = level.links.next() else {
                self.levels.pop();
                continue;
            };
            let (tell, deeper) = self.visit(cid, depth)?;
            self.below = deeper.then_some(cid);
            if tell {
                let told = self.wanted.format.replace("<src>", &self.wanted.cids.text(source));
                return Ok(Some(told.replace("<dst>", &self.wanted.cids.text(cid)).replace("<linkname>", &name)));
            }
        }
    }

    /// Whether a link is listed, and whether the walk continues below it.
    fn visit(&mut self, cid: Cid, depth: usize) -> Result<(bool, bool), String> {
        let deeper = (depth as u64) < self.wanted.depth_max && cid.codec() != dag::RAW;
        if !self.wanted.unique {
            return Ok((true, deeper));
        }
        if !self.seen.contains_key(&cid) && !self.memory.try_take(SEEN_BYTES) {
            return Err("the peer has no memory left for more links: omit unique, or list a smaller DAG".into());
        }
        match self.seen.get(&cid) {
            Some(before) if *before <= depth => Ok((false, false)),
            before => {
                // If the link was seen before, it was at a greater depth. There, the maximum depth may have hidden
                // links below it. So the walk goes there again.
                let tell = before.is_none();
                self.seen.insert(cid, depth);
                Ok((tell, deeper))
            }
        }
    }

    async fn enter(&mut self, cid: Cid) -> Result<(), String> {
        if self.levels.len() > DEPTH_MAX {
            return Err(format!("{cid} is more than {DEPTH_MAX} links below its root"));
        }
        let data = self.node.block(&cid).await.map_err(|error| error.to_string())?;
        let found: Vec<(Cid, String)> = if cid.codec() == dag::DAG_PB {
            let node = pb::Node::decode_for_reading(&data).map_err(|error| format!("{cid}: {error}"))?;
            node.links.into_iter().map(|link| (Cid(link.cid), link.name)).collect()
        } else {
            let found = links::links_of(&cid, &data).map_err(|error| error.to_string())?;
            found.into_iter().map(|cid| (Cid(cid), String::new())).collect()
        };
        self.levels.push(Level { source: cid, links: found.into_iter() });
        Ok(())
    }
}

/// `pin verify`: reports the recursive pins of this peer whose blocks are not all stored, and with `verbose` also the
/// others.
pub(super) async fn verify(rpc: &Rpc, node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (verbose, quiet) = (request.flag("verbose", false), request.flag("quiet", false));
    if verbose && quiet {
        return Err(Refused::wrong("options verbose and quiet are not compatible"));
    }
    let (node, cids) = (interfaces(node)?, request.cids);
    let rows = held_roots(rpc).try_filter_map(move |root| {
        let missing = node.survey(root).map_ok(|page| stream::iter(page.missing).map(Ok::<_, String>));
        async move {
            let bad = |cid| serde_json::json!({ "Cid": cids.text(cid), "Err": format!("ipld: could not find {cid}") });
            let missing = missing.map_err(|error| error.to_string()).try_flatten().take(MISSING_MAX);
            let missing: Vec<_> = missing.map_ok(bad).try_collect().await?;
            let row = match missing.is_empty() {
                true if !verbose => return Ok(None),
                true => serde_json::json!({ "Cid": cids.text(root), "Ok": true }),
                false if quiet => serde_json::json!({ "Cid": cids.text(root) }),
                false => serde_json::json!({ "Cid": cids.text(root), "BadNodes": missing }),
            };
            Ok(Some(Bytes::from(line(&row))))
        }
    });
    as_lines(request, rows.boxed()).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use cluster_component::PageStream;
    use cluster_component::content::{
        CarScope, Content, ContentBytes, ContentEntry, ContentKind, Duplicates, Resolved,
    };
    use cluster_component::errors::ConnectorError;
    use cluster_types::GoDuration;
    use dag::hash::Naming;
    use std::ops::Range;

    /// Has only blocks.
    struct Blocks(HashMap<Cid, Bytes>);

    #[async_trait]
    impl Content for Blocks {
        async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
            self.0.get(cid).cloned().ok_or_else(|| ConnectorError::NotFound(cid.to_string()))
        }

        async fn resolve(&self, _: &Cid, _: &str) -> Result<Resolved, ConnectorError> {
            unreachable!()
        }

        async fn kind(&self, _: &Cid) -> Result<ContentKind, ConnectorError> {
            unreachable!()
        }

        async fn has(&self, _: &Cid) -> Result<bool, ConnectorError> {
            unreachable!()
        }

        fn within(self: Arc<Self>, _: GoDuration) -> Arc<dyn Content> {
            unreachable!()
        }

        fn list(self: Arc<Self>, _: Cid) -> PageStream<ContentEntry, ConnectorError> {
            unreachable!()
        }

        fn read(self: Arc<Self>, _: Cid, _: Range<u64>) -> ContentBytes {
            unreachable!()
        }

        fn car(self: Arc<Self>, _: Cid, _: String, _: CarScope, _: Duplicates) -> ContentBytes {
            unreachable!()
        }
    }

    /// Walks over a chain of this many links. Returns how many were listed before the end or an error.
    async fn walk(length: usize) -> (usize, Option<String>) {
        let (mut blocks, mut links) = (HashMap::new(), Vec::new());
        let mut root = None;
        for _ in 0..=length {
            let data = pb::Node { links, data: Bytes::new() }.encode();
            let cid = Naming::default().cid(dag::DAG_PB, &data);
            links = vec![pb::Link { cid, name: String::new(), tsize: 0 }];
            blocks.insert(Cid(cid), data);
            root = Some(Cid(cid));
        }
        let wanted = Wanted { format: "<dst>".into(), unique: false, cids: CidFormat::default(), depth_max: u64::MAX };
        let roots = Vec::from_iter(root).into_iter();
        let node = Arc::new(Blocks(blocks));
        let mut walk = Walk {
            node,
            wanted,
            roots,
            levels: Vec::new(),
            below: None,
            seen: HashMap::new(),
            memory: Allowance::default(),
        };
        let mut listed = 0;
        loop {
            match walk.next().await {
                Ok(Some(_)) => listed += 1,
                Ok(None) => return (listed, None),
                Err(error) => return (listed, Some(error)),
            }
        }
    }

    /// A block at exactly the maximum depth is accepted.
    #[tokio::test]
    async fn a_walk_goes_as_deep_as_the_limit_and_no_deeper() {
        assert_eq!(walk(DEPTH_MAX).await, (DEPTH_MAX, None));

        let (listed, error) = walk(DEPTH_MAX + 1).await;
        assert_eq!(listed, DEPTH_MAX + 1);
        assert!(error.is_some_and(|error| error.ends_with("is more than 1024 links below its root")));
    }
}
