//! Changes single keys of an existing `service.json`, for the flags of `up`. All other keys stay as they are.

use crate::config::{EmbeddedConfig, Secret, read_file};
use crate::folder::Folder;
use cluster_component::config::{ComponentConfig, Document, Environment};
use cluster_embedded::Dht;
use serde_json::json;

/// The bootstrap peers of the public IPFS network. As in Kubo; the last needs no DNS.
pub const PUBLIC_BOOTSTRAP: [&str; 7] = [
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmQCU2EcMqAqQPR2i9bChDtGNJchTbq5TbXJJ16u19uLTa",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmbLHAnMoJPWSCR5Zhtx6BHJX9KiKNN6tpvbUcqanj75Nb",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmcZf59bWwK5XFi76CZX8cbJ4BhTzzA3gU1ZjYZcYW3dwt",
    "/dnsaddr/va1.bootstrap.libp2p.io/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8",
    "/ip4/104.131.131.82/tcp/4001/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
    "/ip4/104.131.131.82/udp/4001/quic-v1/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
];

/// The router that Kubo asks by default: the index of the large pinning services.
const PUBLIC_ROUTER: &str = "https://cid.contact";

/// Replaces the secret.
///
/// # Errors
/// When the file cannot be read or written, or only contains a URL.
pub fn set_secret(folder: &Folder, secret: &Secret) -> Result<(), String> {
    edit(folder, |document| {
        document.set(&["cluster", "secret"], json!(secret));
        if document.variable_files().any(|(name, _)| name == "CLUSTER_SECRET") {
            document.set(&[Document::VARIABLE_FILES, "CLUSTER_SECRET"], json!(null));
        }
        Ok(())
    })
}

/// Connects the embedded node to the public IPFS network. Unless it has bootstrap peers, it gets those of that network, a
/// router and IPv6, and becomes a client of the DHT. Does nothing for a peer with a Kubo, which connects by itself.
///
/// # Errors
/// As [`set_secret`].
pub fn join_public_network(folder: &Folder) -> Result<(), String> {
    edit(folder, |document| {
        let embedded = document.load::<EmbeddedConfig>(&Environment::default()).map_err(|e| e.to_string())?;
        let key = |name| [EmbeddedConfig::SECTION.name(), EmbeddedConfig::KEY, "swarm", name];
        if embedded.present {
            document.set(&key("enabled"), json!(true));
        }
        let swarm = embedded.config.swarm;
        if embedded.present && swarm.bootstrap.is_empty() {
            document.set(&key("bootstrap"), json!(PUBLIC_BOOTSTRAP));
            document.set(&key("listen_multiaddresses"), json!(with_ipv6(swarm.listen_multiaddresses)));
            if swarm.routers.is_empty() {
                document.set(&key("routers"), json!([PUBLIC_ROUTER]));
            }
            if swarm.dht == Dht::Auto {
                document.set(&key("dht"), json!(Dht::Client));
            }
        }
        Ok(())
    })
}

/// Adds the same port in IPv6 for each address that stands for all of IPv4.
fn with_ipv6(mut addresses: Vec<String>) -> Vec<String> {
    let twin = |address: &String| Some(format!("/ip6/::/{}", address.strip_prefix("/ip4/0.0.0.0/")?));
    let twins: Vec<String> = addresses.iter().filter_map(twin).filter(|twin| !addresses.contains(twin)).collect();
    addresses.extend(twins);
    addresses
}

fn edit(folder: &Folder, change: impl FnOnce(&mut Document) -> Result<(), String>) -> Result<(), String> {
    let before = Document::parse(&read_file(folder)?).map_err(|e| e.to_string())?;
    if before.source().is_some() {
        return Err("the configuration comes from a URL: change it there".into());
    }
    let mut after = before.clone();
    change(&mut after)?;
    // A file that needs no change can be read-only.
    if after == before {
        return Ok(());
    }
    folder.write_private(&folder.service_json(), &after.to_text()).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_all_other_keys_and_their_spelling() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::new(temp.path());
        let own = &PUBLIC_BOOTSTRAP[..1];
        let file = |secret: &str, swarm| json!({"Cluster": {"SECRET": secret, "mine": 1}, "ipfs_connector": {"embedded": {"swarm": swarm}}});
        let listen =
            ["/ip4/0.0.0.0/tcp/4001", "/ip4/0.0.0.0/udp/4001/quic-v1", "/ip6/::/tcp/4001", "/ip6/::/udp/4001/quic-v1"];
        let public = json!({
            "enabled": true, "bootstrap": PUBLIC_BOOTSTRAP, "routers": [PUBLIC_ROUTER], "listen_multiaddresses": listen, "dht": "client",
        });
        for (swarm, after) in
            [(json!(null), public), (json!({"bootstrap": own}), json!({"enabled": true, "bootstrap": own}))]
        {
            std::fs::write(folder.service_json(), file("", swarm).to_string()).unwrap();

            set_secret(&folder, &Secret::new([0x11; 32])).unwrap();
            join_public_network(&folder).unwrap();

            let edited: serde_json::Value = serde_json::from_str(&read_file(&folder).unwrap()).unwrap();
            assert_eq!(edited, file(&"1".repeat(64), after));
        }
    }
}
