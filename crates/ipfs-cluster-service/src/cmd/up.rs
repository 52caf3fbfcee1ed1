//! `up`: the command for new users. It creates a peer if there is none, runs it, and prints the next steps.

use super::{daemon, init};
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_node::config::Configuration;
use cluster_node::folder::Folder;
use cluster_node::node::Node;
use cluster_types::Multiaddr;

pub(crate) fn run(folder: &Folder) -> Result<(), Failure> {
    if !folder.service_json().exists() {
        let mut configuration = new_configuration()?;
        let environment = Environment::of_process();
        let applied = environment.and_then(|environment| configuration.apply(&environment));
        applied.doing("applying environment variables to configuration")?;
        init::write(folder, &configuration)?;
    }
    daemon::run_then(folder, &daemon::Joining::default(), async |node| println!("{}", welcome(node, folder).await))
}

/// A configuration for a Kubo, if one answers on its default port or the user names one. Otherwise one with an embedded
/// node.
fn new_configuration() -> Result<Configuration, Failure> {
    let named = std::env::var_os("CLUSTER_IPFSHTTP_NODEMULTIADDRESS").is_some_and(|address| !address.is_empty());
    if named || cluster_node::probe::kubo_answers().doing("looking for a Kubo")? {
        return Ok(Configuration::new());
    }
    let mut configuration = Configuration::new_embedded();
    configuration.yield_gateway_port().doing("finding a port for the gateway")?;
    Ok(configuration)
}

/// Describes the IPFS node, and how the user can read content.
async fn reading(node: &Node) -> (String, String) {
    if let Some(gateway) = node.gateway_address().map(http_address) {
        return (format!("embedded node\n  gateway  {gateway}"), format!("curl {gateway}/ipfs/<CID>"));
    }
    let advice = match node.daemon_answers().await {
        true => "",
        false => " is not responding: start the IPFS daemon (or use an embedded node: init --embedded)",
    };
    (format!("{}{advice}", node.daemon_address()), "ipfs cat <CID>".to_owned())
}

/// The URL for an address such as `/ip4/127.0.0.1/tcp/8080`.
pub(super) fn http_address(address: &Multiaddr) -> String {
    let text = address.to_string();
    match text.split('/').collect::<Vec<_>>()[..] {
        ["", "ip6", ip, "tcp", port] => format!("http://[{ip}]:{port}"),
        ["", _, host, "tcp", port] => format!("http://{host}:{port}"),
        _ => text,
    }
}

/// The message for the user when the peer is ready.
async fn welcome(node: &Node, folder: &Folder) -> String {
    let (ipfs, read) = reading(node).await;
    let api = node.api_addresses().first().map(ToString::to_string).unwrap_or_default();
    let host = if api == "/ip4/127.0.0.1/tcp/9094" { String::new() } else { format!(" --host {api}") };
    let next = [
        (format!("ipfs-cluster-ctl{host} add -r <FOLDER>"), "add a folder and pin it"),
        (format!("ipfs-cluster-ctl{host} status"), "show the status of your pins"),
        (read, "read it back"),
    ];
    let width = next.iter().map(|(command, _)| command.len()).max().unwrap_or(0);
    let next: String = next.iter().map(|(command, what)| format!("  {command:<width$}    {what}\n")).collect();
    format!(
        "\nYour peer is up.\n\n  folder   {}\n  peer     {}\n  REST API {api}\n  IPFS     {ipfs}\n\n\
         In another terminal:\n\n{next}\nCtrl-C stops the peer; the same command starts it again.\n",
        folder.path().display(),
        node.id(),
    )
}
