//! `list`: lists the pins. They come from the running follower, or else from its datastore.

use crate::failure::{Doing, Failure};
use crate::follower::{Follower, in_time, runtime};
use cluster_cli::terminal;
use cluster_client::{Client, ClientError};
use cluster_node::config::Configuration;
use cluster_node::state::Offline;
use cluster_types::GlobalPinInfo;
use futures::TryStreamExt;

pub(crate) fn run(follower: &Follower) -> Result<(), Failure> {
    follower.must_be_initialized()?;
    let client = follower.client()?;
    match runtime()?.block_on(online(&client)) {
        Ok(true) => Ok(()),
        Ok(false) => offline(follower),
        Err(error) => Err(Failure::new(format!(
            "The Peer API seems to be running but returned with code {}: {error}",
            error.code()
        ))),
    }
}

/// Shows the pins of the running follower. Returns `false` if it does not answer. An error after the first answer is
/// returned as an error, because the pins in the datastore would be shown a second time.
async fn online(client: &Client) -> Result<bool, ClientError> {
    let mut items = match in_time(client.status_all("", &[], true)).await {
        Err(ClientError::Transport(_)) => return Ok(false),
        answer => answer?,
    };
    while let Some(pin) = items.try_next().await? {
        print_pin(&pin);
    }
    Ok(true)
}

fn print_pin(pin: &GlobalPinInfo) {
    let cid = pin.cid.map(|cid| cid.to_string()).unwrap_or_default();
    for here in pin.peer_map.values() {
        let error = if here.error.is_empty() { String::new() } else { format!(" ({})", here.error) };
        print_line(&here.status.to_string(), &cid, &format!("{}{error}", pin.name));
    }
}

/// The publisher controls the rest of the line, so it must not send control sequences to the terminal.
fn print_line(status: &str, cid: &str, rest: &str) {
    let rest = if terminal::columns().is_some() { terminal::harmless(rest) } else { rest.to_owned() };
    println!("{status:<20} {cid} {rest}");
}

/// Shows the pins in the datastore. This works even if the configuration cannot be fetched, because the folder of the
/// datastore does not depend on it.
fn offline(follower: &Follower) -> Result<(), Failure> {
    let configuration = follower.configuration().unwrap_or_else(|_| Configuration::new());
    if !cluster_node::datastore::exists(&configuration, follower.folder()) {
        return Ok(());
    }
    let state = Offline::open(&configuration, follower.folder()).doing("error obtaining the pinset")?;
    let shown = state.each(&mut |pin| print_line("offline", &pin.cid.to_string(), &pin.options.name));
    shown.doing("error obtaining the pinset")
}
