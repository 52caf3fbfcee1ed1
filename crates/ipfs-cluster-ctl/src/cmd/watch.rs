//! `watch`: prints the change feed, and resumes it after the connection was lost.

use super::Context;
use crate::cli::{Encoding, Watch};
use crate::failure::{Doing, Failure};
use crate::format::human;
use cluster_cli::terminal::harmless;
use cluster_client::ClientError;
use cluster_types::event::{EventKind, FeedRequest, UserEvent};
use futures::StreamExt;
use std::time::Duration;

const RECONNECTED_AFTER: Duration = Duration::from_secs(1);

/// A connection is dead after three heartbeats are missing.
const SILENCE_MAX: Duration = Duration::from_secs(50);

pub(super) async fn run(context: &Context, args: Watch) -> Result<(), Failure> {
    let kinds: Vec<_> =
        args.events.iter().map(|name| EventKind::select(name)).collect::<Result<_, _>>().doing("reading --events")?;
    let mut request = FeedRequest { cursor: args.cursor, last: args.last, kinds: kinds.concat(), cid: args.cid };
    let mut events = context.client.changes_with_users(&request).await?;
    loop {
        while let Ok(Some(Ok(event))) = tokio::time::timeout(SILENCE_MAX, events.next()).await {
            request.cursor = Some(event.cursor);
            if event.kind != EventKind::Heartbeat {
                println!("{}", line(&event, context.encoding));
            }
        }
        eprintln!("The connection to the peer was lost. Reconnecting.");
        events = loop {
            tokio::time::sleep(RECONNECTED_AFTER).await;
            match context.client.changes_with_users(&request).await {
                Err(ClientError::Transport(_) | ClientError::Api { code: 500.., .. }) => {}
                answer => break answer?,
            }
        };
    }
}

fn line(event: &UserEvent, encoding: Encoding) -> String {
    if encoding == Encoding::Json {
        return crate::format::escape_json(&serde_json::json!(event).to_string(), &[]);
    }
    let (cid, peer) = (event.cid.map(|cid| cid.to_string()), event.peer.map(|peer| peer.to_string()));
    let parts = [cid, Some(event.name.clone()), peer, Some(event.detail.clone())];
    let parts: Vec<_> = parts
        .into_iter()
        .flatten()
        .chain(human::people(&event.by, event.owner.as_ref()))
        .filter(|part| !part.is_empty())
        .collect();
    format!("{}  {:<14}  {}", event.timestamp.trunc_secs(), event.kind.as_str(), harmless(&parts.join("  ")))
}
