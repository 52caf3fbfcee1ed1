//! Sends requests to the peer that runs in this folder, using the REST API in its configuration.

use super::daemon::load;
use super::output::Output;
use super::state::{NOT_REPLACED, export_bar, has_content};
use crate::failure::{Doing, Failure};
use cluster_client::{Client, ClientError, Host};
use cluster_node::config::RestApiConfig;
use cluster_node::folder::Folder;
use futures::TryStreamExt;
use std::io::{self, Write};
use std::path::Path;

/// Writes the pinset in the form of `state export`.
pub(super) fn export(folder: &Folder, file: Option<&Path>) -> Result<(), Failure> {
    let doing = "exporting state";
    let configuration = load(folder)?;
    let client = client(configuration.restapi.as_ref()).doing(doing)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().doing(doing)?;
    runtime.block_on(async {
        let pins = match client.export_current().await {
            Err(ClientError::Api { code: 500.., message }) if has_content(file) => {
                return Err(Failure::new(
                    doing,
                    format!("{message} (the file was not replaced: retry, or name a new one)"),
                ));
            }
            // What a peer without a leader has is needed most.
            Err(ClientError::Api { code: 500.., message }) => {
                tracing::warn!(reason = message, "the peer may have missed changes, so this export can be outdated");
                client.export().await
            }
            pins => pins,
        };
        let mut pins = pins.map_err(describe_failure).doing(doing)?;
        let (mut out, progress) = (Output::open(file)?, export_bar(file));
        let written = async {
            let mut out = progress.watch(&mut out);
            let mut line = Vec::new();
            while let Some(pin) = pins.try_next().await.map_err(io::Error::other)? {
                line.clear();
                pin.write_line(&mut line);
                out.write_all(&line)?;
            }
            out.flush().map(|()| line.is_empty())
        };
        let is_empty = written.await.inspect_err(|_| progress.done()).doing(doing)?;
        progress.done();
        if is_empty
            && has_content(file)
            && !client.cluster_health().await.is_ok_and(|health| health.problems.is_empty())
        {
            return Err(Failure::new(doing, NOT_REPLACED));
        }
        out.finish().doing(doing)
    })?;
    tracing::info!("state successfully exported");
    Ok(())
}

fn describe_failure(error: ClientError) -> String {
    match error {
        ClientError::Transport(reason) => {
            format!("cannot reach the peer: {reason}. If it is not running, export without --running")
        }
        ClientError::Api { code: 401, message } => {
            format!("{message} (set CLUSTER_CREDENTIALS=USER:PASSWORD, or CLUSTER_TOKEN)")
        }
        other => other.to_string(),
    }
}

/// Creates a client for the API that this section configures, on this machine.
fn client(api: Option<&RestApiConfig>) -> Result<Client, String> {
    let api = api.ok_or("the peer has no REST API (section api.restapi): stop it, and export without --running")?;
    let tls = !api.ssl_cert_file.is_empty();
    // The peer is running, so nobody else can answer at its address on this machine. The certificate is for another
    // name.
    let direct = Client::builder().without_proxy();
    let mut client = if tls { direct.accept_any_certificate() } else { direct };
    for address in &api.http_listen_multiaddress.0 {
        client = client.host(Host::parse(&near(address), tls).map_err(|e| e.to_string())?);
    }
    let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
    let mut users = api.basic_auth_credentials.iter().flatten();
    if let Some(token) = variable("CLUSTER_TOKEN") {
        client = client.token(token.trim());
    } else if let Some((user, password)) =
        variable("CLUSTER_CREDENTIALS").as_ref().and_then(|text| text.split_once(':'))
    {
        client = client.basic_auth(user, password);
    } else if let Some((user, password)) = users.find(|(_, password)| !password.is_empty()) {
        client = client.basic_auth(user, password);
    }
    client.build().map_err(|e| e.to_string())
}

/// The address for connecting to a peer that listens on all interfaces.
pub(super) fn near(address: &str) -> String {
    address.replacen("/ip4/0.0.0.0/", "/ip4/127.0.0.1/", 1).replacen("/ip6/::/", "/ip6/::1/", 1)
}
