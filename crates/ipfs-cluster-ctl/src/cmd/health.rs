//! `health`: shows the state of the cluster, the graph of connections, metrics, alerts and traffic.

use super::Context;
use crate::cli::Health;
use crate::failure::{Doing, Failure};
use crate::format::state::NamedState;
use crate::format::{Show, dot};
use cluster_client::Client;
use cluster_types::{Condition, graph_svg};
use std::path::Path;

/// Shows the state of the cluster. The exit code reflects it, as monitoring systems expect.
pub(super) async fn cluster(context: &Context) -> Result<(), Failure> {
    let health = context.client.cluster_health().await?;
    health.show(context.encoding);
    match health.status {
        Condition::Ok => Ok(()),
        Condition::Degraded => Err(Failure::Shown(1)),
        Condition::Critical => Err(Failure::Shown(2)),
    }
}

pub(super) async fn state(client: &Client) -> Result<NamedState, Failure> {
    let state = client.state_info().await?;
    let waits = state.history.as_ref().is_some_and(|history| !history.waits_for.is_empty());
    // Without names, the IDs will do.
    let peers =
        if waits { client.cluster_health().await.map(|health| health.peers).unwrap_or_default() } else { Vec::new() };
    Ok(NamedState {
        state,
        names: peers.into_iter().filter_map(|member| Some((member.peer?, member.peername))).collect(),
    })
}

pub(super) async fn run(context: &Context, command: Health) -> Result<(), Failure> {
    let Context { client, encoding, .. } = context;
    match command {
        Health::Graph { file, all_ipfs_peers, svg } => graph(context, file.as_deref(), all_ipfs_peers, svg).await?,
        Health::Metrics { name: None } => client.metric_names().await?.show(*encoding),
        Health::Metrics { name: Some(name) } => client.metrics(&name).await?.show(*encoding),
        Health::Alerts => client.alerts().await?.show(*encoding),
        Health::Bandwidth => client.bandwidth().await?.show(*encoding),
    }
    Ok(())
}

/// As in the reference, the encoding does not matter: the output is always a graph.
async fn graph(context: &Context, file: Option<&Path>, all_ipfs_peers: bool, svg: bool) -> Result<(), Failure> {
    let mut graph = context.client.connect_graph().await?;
    graph.id_to_peername.values_mut().for_each(|name| *name = cluster_cli::terminal::harmless(name));
    let is_picture = svg || file.and_then(Path::extension).is_some_and(|extension| extension == "svg");
    let drawn = if is_picture { graph_svg::svg(&graph) } else { dot::dot(&graph, all_ipfs_peers) };
    match file {
        None => print!("{drawn}"),
        Some(file) => {
            let told = |error| format!("open {}: {error}", file.display());
            std::fs::write(file, drawn).map_err(told).doing("creating output file")?;
        }
    }
    Ok(())
}
