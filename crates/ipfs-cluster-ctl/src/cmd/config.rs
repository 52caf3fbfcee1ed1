//! `config`: lists and changes the settings of the cluster.

use super::Context;
use crate::cli::{Config, Encoding};
use crate::failure::{Doing, Failure};
use crate::format::{Show, settings};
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
    match (command, &report.settings[..]) {
        (Config::Get { .. }, [setting]) if *encoding != Encoding::Json => print!("{}", settings::value_line(setting)),
        _ => report.show(*encoding),
    }
    eprint!("{}", settings::warnings(&report.unanswered));
    Ok(())
}
