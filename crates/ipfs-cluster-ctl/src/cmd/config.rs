//! `config`: lists and changes the settings of the cluster.

use super::Context;
use crate::cli::{Config, Encoding};
use crate::failure::{Doing, Failure};
use crate::format::{Show, human, settings};
use cluster_client::Client;
use cluster_types::health::Presence;
use cluster_types::settings::SettingsReport;
use serde_json::Value;

pub(super) async fn run(Context { client, encoding, .. }: &Context, command: Config) -> Result<(), Failure> {
    let report = match &command {
        Config::Ls => client.settings(None).await?,
        Config::Get { key } => client.settings(Some(key)).await?,
        Config::Set { pairs } => {
            let pairs = cluster_cli::pairs::read(pairs).doing("reading the settings")?;
            client.change_settings(&pairs.into_iter().map(|(key, text)| (key, text.into())).collect()).await?
        }
        Config::Unset { keys } => {
            client.change_settings(&keys.iter().map(|key| (key.clone(), Value::Null)).collect()).await?
        }
    };
    if matches!(command, Config::Set { .. }) {
        warn_of_too_few_peers(client, &report).await;
    }
    match (command, &report.settings[..]) {
        (Config::Get { .. }, [setting]) if *encoding != Encoding::Json => print!("{}", settings::value_line(setting)),
        _ => report.show(*encoding),
    }
    eprint!("{}", settings::warnings(&report.unanswered));
    Ok(())
}

/// That is no error, because the copies are usually set before the other machines join.
async fn warn_of_too_few_peers(client: &Client, report: &SettingsReport) {
    let minimum = report.settings.iter().find(|setting| setting.key == "cluster.replication_factor_min");
    let Some(minimum @ 2..) = minimum.and_then(|setting| setting.value.as_u64()) else { return };
    let Ok(health) = client.cluster_health().await else { return };
    let present = health.peers.iter().filter(|member| member.state == Presence::Present).count() as u64;
    if present < minimum {
        eprintln!(
            "warning: new pins need {minimum} copies, so they fail while the cluster has only {}",
            human::count(present, "peer")
        );
    }
}
