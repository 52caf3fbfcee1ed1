//! `get`: files and directories, packed in the form that Kubo's command line unpacks.

use super::{Chunks, Node, Refused, arguments, as_bytes, number, paths, resolve};
use crate::request::{Answer, ProxyRequest};
use bytes::Bytes;
use cluster_component::content::ContentKind;
use cluster_http::archive::{Limits, pack};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream;
use futures::{StreamExt, TryStreamExt};
use std::io::{self, Write};
use std::sync::Arc;

pub(super) async fn get(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let compression = compression(request)?;
    let path = arguments(request, "ipfs-path")?.swap_remove(0);
    let cid = resolve(node, &path).await?;
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_owned();
    let kind = node.kind(&cid).await?;
    let bytes = match compression {
        // As in Kubo: a single file is compressed without a tar file around it, unless `archive` is set.
        Some(_) if !request.flag("archive", false) => match kind {
            ContentKind::File(size) => Arc::clone(node).read(cid, 0..size).map_err(|error| error.to_string()).boxed(),
            _ => return Err(Refused::failed("file is not regular")),
        },
        _ => {
            let packed =
                pack(node, name, cid, Limits::NONE).await.map_err(|error| Refused::failed(error.to_string()))?;
            packed.map_err(|error| error.to_string()).boxed()
        }
    };
    let (bytes, media) = match compression {
        Some(compression) => (compressed(bytes, compression), "application/gzip"),
        None => (bytes, "application/x-tar"),
    };
    // As in Kubo: this is the size of the content, for a progress bar, and not that of the response.
    let size = match kind {
        ContentKind::File(size) => size,
        ContentKind::Symlink(target) => target.len() as u64,
        _ => paths::sizes(node, cid).await?.1,
    };
    as_bytes(request, bytes, size, media).await
}

/// Returns the level of compression, or `None` if the response is not compressed.
fn compression(request: &ProxyRequest) -> Result<Option<Compression>, Refused> {
    // -1 is the default level of zlib, which some clients always send.
    let is_unused = !request.flag("compress", false) || request.value("compression-level") == "-1";
    match if is_unused { None } else { number(request, "compression-level")? } {
        None => Ok(request.flag("compress", false).then(Compression::default)),
        Some(level @ 1..=9) => Ok(Some(Compression::new(level as u32))),
        Some(_) => Err(Refused::failed("compression level must be between 1 and 9")),
    }
}

/// Compresses the bytes, piece by piece. This is done outside the async threads.
fn compressed(bytes: Chunks, compression: Compression) -> Chunks {
    let begun = Some((bytes, GzEncoder::new(Vec::new(), compression)));
    let pieces = stream::try_unfold(begun, |state| async move {
        let Some((mut bytes, encoder)) = state else { return Ok(None) };
        let piece = bytes.next().await.transpose()?;
        let work = tokio::task::spawn_blocking(move || press(encoder, piece));
        let (out, encoder) = work.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        Ok::<_, String>(Some((out, encoder.map(|encoder| (bytes, encoder)))))
    });
    pieces.try_filter(|piece| std::future::ready(!piece.is_empty())).boxed()
}

/// Compresses one piece. `None` is the end of the input.
fn press(mut encoder: GzEncoder<Vec<u8>>, piece: Option<Bytes>) -> io::Result<(Bytes, Option<GzEncoder<Vec<u8>>>)> {
    let Some(piece) = piece else { return Ok((encoder.finish()?.into(), None)) };
    encoder.write_all(&piece)?;
    Ok((std::mem::take(encoder.get_mut()).into(), Some(encoder)))
}
