//! Reads pin options from flags.

use super::peers;
use crate::cli::Options;
use crate::failure::{Doing, Failure};
use cluster_client::Client;
use cluster_types::{GoDuration, IpfsPath, PeerId, PinOptions, Timestamp};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Whether invalid peer IDs in the allocations are an error, or are ignored as in the reference's `add`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadAllocations {
    Refuse,
    LeaveOut,
}

pub(super) fn options(args: &Options, bad: BadAllocations) -> Result<PinOptions, Failure> {
    Ok(PinOptions {
        replication_factor_min: args.replication_min,
        replication_factor_max: args.replication_max,
        name: args.name.clone(),
        user_allocations: allocations(&args.allocations, bad)?,
        expire_at: args.expire_in.as_deref().map_or(Ok(Timestamp::ZERO), expiry)?,
        metadata: metadata(&args.metadata)?,
        ..PinOptions::default()
    })
}

/// Replaces the names of peers in the allocations by their IDs. What is neither stays as it is.
pub(super) async fn resolve_names(client: &Client, args: &mut Options) -> Result<(), Failure> {
    let mut ids = Vec::new();
    for text in args.allocations.split(',').map(str::trim) {
        let found = if text.is_empty() { None } else { Some(peers::find(client, text).await) };
        ids.push(match found {
            Some(Ok(peer)) => peer.to_string(),
            Some(Err(Failure::Request(error))) if error.code() == 403 => return Err(error.into()),
            _ => text.to_owned(),
        });
    }
    args.allocations = ids.join(",");
    Ok(())
}

fn allocations(text: &str, bad: BadAllocations) -> Result<Option<Vec<PeerId>>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    let read: Vec<Option<PeerId>> = text.split(',').map(|id| cluster_types::peer_id::parse(id.trim()).ok()).collect();
    if bad == BadAllocations::Refuse && read.contains(&None) {
        return Err(Failure::local("decoding allocations", "some peer IDs could not be decoded"));
    }
    Ok(Some(read.into_iter().flatten().collect()))
}

pub(super) fn now() -> Timestamp {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_nanos())
}

/// The time that is this far in the future. A negative duration is in the past, which the peer refuses.
pub(super) fn expiry(text: &str) -> Result<Timestamp, Failure> {
    let span: GoDuration = text.parse().doing("parsing expire-in")?;
    let now = now();
    if span.0 >= 0 {
        return Ok(now.saturating_add(span.get()));
    }
    Ok(Timestamp::from_unix_nanos(now.unix_nanos().saturating_add(span.0)))
}

pub(super) fn metadata(pairs: &[String]) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let pair = |text: &String| {
        let (key, value) = text.split_once('=').ok_or("metadata were not in the format key=value")?;
        Ok::<_, &str>((key.to_owned(), value.to_owned()))
    };
    let pairs: BTreeMap<_, _> = pairs.iter().map(pair).collect::<Result<_, _>>().doing("parsing metadata")?;
    Ok((!pairs.is_empty()).then_some(pairs))
}

/// A path in the form of the API: `/ipfs/…`, `/ipns/…` or `/ipld/…`. It also takes a CID, `ipfs://…` and `ipns://…`.
pub(super) fn path(text: &str) -> Result<String, Failure> {
    let path = match text.split_once("://") {
        Some((namespace @ ("ipfs" | "ipns"), rest)) => {
            let rest = percent_decode_str(rest).decode_utf8();
            let rest = rest.map_err(|_| Failure::local("", "the path is not UTF-8: use the CID that `ls` shows"))?;
            format!("/{namespace}/{rest}").parse()
        }
        _ => IpfsPath::parse_lenient(text),
    };
    path.map(|path| path.as_str().to_owned()).map_err(|error| {
        let is_mistyped = ["/", "Qm", "baf", "ipfs:", "ipns:"].iter().any(|start| text.starts_with(start));
        // Scripts get the text of the reference.
        if is_mistyped || !std::io::stderr().is_terminal() {
            return Failure::local("", error);
        }
        let advice = "`pin ls --name NAME` shows the CID of a pin; write a domain as /ipns/DOMAIN";
        Failure::local("reading the argument", format!("{text:?} is not a CID or an IPFS path ({advice})"))
    })
}

/// As [`path`], where a name is expected: a domain or a key needs no `/ipns/`.
pub(super) fn name_path(text: &str) -> Result<String, Failure> {
    let root = text.split('/').next().unwrap_or_default();
    // `Qm…` is both a CID and an old form of a key.
    let is_key = !root.starts_with("Qm") && cluster_types::peer_id::parse(root).is_ok();
    if is_key || root.trim_matches('.').contains('.') { path(&format!("/ipns/{text}")) } else { path(text) }
}

/// How often to ask the peer while waiting.
pub(super) const POLL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_accepted_in_its_usual_forms() {
        let key = "k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8";
        for name in ["example.org", "example.org/docs", key, &PeerId::random().to_string()] {
            for start in ["", "ipns://", "/ipns/"] {
                assert_eq!(name_path(&format!("{start}{name}")).ok(), Some(format!("/ipns/{name}")));
            }
        }
        assert!(path("payroll.txt").is_err(), "`pin rm` must not look up the name of a pin as a domain");
    }
}
