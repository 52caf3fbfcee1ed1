//! What `up` prints when its peer has started.

use cluster_component::reachable;
use cluster_node::choice::ConnectorChoice;
use cluster_node::config::Configuration;
use cluster_node::folder::Folder;
use cluster_node::node::Node;
use cluster_types::Multiaddr;
use std::path::Path;

/// The parts of the message that are known before the start.
pub(super) struct Welcome {
    /// Labels and values.
    rows: Vec<(&'static str, String)>,
    /// The scheme of the REST API, if there is one.
    scheme: Option<&'static str>,
    /// Whether the embedded node joins the IPFS network. `None`: the peer uses a Kubo.
    is_public: Option<bool>,
    uses_raft: bool,
    has_secret: bool,
    joins: bool,
    /// The flag that other commands need for this peer, with a space before it. Empty for the default folder.
    folder_flag: String,
}

impl Welcome {
    pub(super) fn new(folder: &Folder, configuration: &Configuration, member: Option<&Multiaddr>) -> Self {
        let name = cluster_cli::terminal::harmless(&configuration.cluster.peername);
        let rows = [("name", name), ("folder", folder.path().display().to_string())];
        Self {
            rows: rows.into_iter().chain(member.map(|member| ("joins", member.to_string()))).collect(),
            scheme: configuration
                .restapi
                .as_ref()
                .map(|api| if api.ssl_cert_file.is_empty() { "http" } else { "https" }),
            is_public: match &configuration.connector {
                ConnectorChoice::Embedded(embedded) => Some(embedded.swarm.enabled),
                _ => None,
            },
            uses_raft: configuration.raft.is_some(),
            has_secret: configuration.cluster.secret.bytes().is_some(),
            joins: member.is_some(),
            folder_flag: folder_flag(folder.path(), std::env::home_dir().as_deref()),
        }
    }

    pub(super) async fn text(&self, node: &Node) -> String {
        let api = node.api_addresses().into_iter().next().filter(|_| self.scheme.is_some());
        let gateway = node.gateway_address().map(|address| url("http", address));
        let mut rows = self.rows.clone();
        rows.extend(self.scheme.zip(api.as_ref()).map(|(scheme, api)| ("dashboard", url(scheme, api))));
        rows.extend(gateway.clone().map(|gateway| ("gateway", gateway)));
        rows.push(("IPFS", self.ipfs_node(node).await));
        let mut text = format!("Your peer is up. Ctrl-C stops it.\n\n{}", columns(&rows));
        // A removed peer that joins is a member again in a moment.
        if let Some(warning) = node.removal_warning().filter(|_| !self.joins) {
            return format!("{text}\nWarning: {warning}.\n");
        }
        if let Some(mut ctl) = api.as_ref().map(ctl_command) {
            if self.scheme == Some("https") {
                ctl += " --https --no-check-certificate"; // The certificate is for another name than this machine's own.
            }
            let read = gateway.map_or("ipfs cat CID".to_owned(), |gateway| format!("curl {gateway}/ipfs/CID"));
            let next = [
                (format!("{ctl} add -r FOLDER"), "add a folder and pin it"),
                (read, "read it back"),
                (format!("{ctl} health"), "show the state of the cluster"),
            ];
            text += &format!("\nIn another terminal:\n\n{}", columns(&next));
        }
        text + &self.invitation(node)
    }

    async fn ipfs_node(&self, node: &Node) -> String {
        match self.is_public {
            Some(true) => "embedded node, in the public IPFS network".into(),
            Some(false) => "embedded node, not connected to the public IPFS network (--public connects it)".into(),
            None if node.daemon_answers().await => format!("Kubo at {}", node.daemon_address()),
            None => format!("Kubo at {} does not answer: start it", node.daemon_address()),
        }
    }

    /// The command for the next machine.
    fn invitation(&self, node: &Node) -> String {
        let Some(address) = reachable::best(&node.addresses()) else {
            return "\nOther machines cannot join: this peer has no network address (see cluster.listen_multiaddress).\n".into();
        };
        let consensus = if self.uses_raft { " --consensus raft" } else { "" };
        let command = format!("ipfs-cluster-service up --join {address}/p2p/{}{consensus}", node.id());
        match self.has_secret {
            true => format!(
                "\nTo add a machine, run this there. It asks for the secret, which `ipfs-cluster-service{} config secret` \
                 prints here:\n\n  {command}\n",
                self.folder_flag
            ),
            false => format!("\nTo add a machine, run this there:\n\n  {command} --no-secret\n"),
        }
    }
}

fn folder_flag(folder: &Path, home: Option<&Path>) -> String {
    if home.is_some_and(|home| home.join(super::DEFAULT_FOLDER) == folder) {
        return String::new();
    }
    let path = folder.display().to_string();
    let is_plain = path.chars().all(|character| character.is_alphanumeric() || "/._-".contains(character));
    if is_plain { format!(" --config {path}") } else { format!(" --config '{}'", path.replace('\'', r"'\''")) }
}

/// Aligns pairs of texts in two columns.
pub(super) fn columns(rows: &[(impl AsRef<str>, impl AsRef<str>)]) -> String {
    let width = rows.iter().map(|(left, _)| left.as_ref().len()).max().unwrap_or(0);
    rows.iter().map(|(left, right)| format!("  {:<width$}   {}\n", left.as_ref(), right.as_ref())).collect()
}

/// `ipfs-cluster-ctl`, with the flag that it needs for this API.
pub(super) fn ctl_command(api: &Multiaddr) -> String {
    match super::running::near(&api.to_string()).as_str() {
        "/ip4/127.0.0.1/tcp/9094" => "ipfs-cluster-ctl".into(),
        api => format!("ipfs-cluster-ctl --host {api}"),
    }
}

/// The URL on this machine for an address such as `/ip4/127.0.0.1/tcp/8080`.
pub(super) fn url(scheme: &str, address: &Multiaddr) -> String {
    let text = super::running::near(&address.to_string());
    match text.split('/').collect::<Vec<_>>()[..] {
        ["", "ip6", ip, "tcp", port] => format!("{scheme}://[{ip}]:{port}"),
        ["", _, host, "tcp", port] => format!("{scheme}://{host}:{port}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the flag, the command prints the secret of another peer.
    #[test]
    fn commands_name_a_folder_that_is_not_the_default() {
        let flag = |folder: &str| folder_flag(Path::new(folder), Some(Path::new("/home/ada")));

        assert_eq!(
            ["/home/ada/.ipfs-cluster", "/srv/raft", "/a b"].map(flag),
            ["", " --config /srv/raft", " --config '/a b'"]
        );
    }
}
