//! Changes single keys of an existing `service.json`, for `config set` and the flags of `up`. All other keys stay as they are.

use crate::config::{EmbeddedConfig, Secret, read_file, with_variable_files};
use crate::folder::Folder;
use crate::inspect::{self, Finding, Grade, Visit};
use cluster_component::config::{
    ComponentConfig, ConfigError, Document, Effective, Environment, Section, find_key, parse_value,
};
use cluster_embedded::Dht;
use serde_json::json;
use std::collections::BTreeMap;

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

/// Sets keys to the values that a user has typed, and returns their paths.
///
/// # Errors
/// As [`set_secret`]; when a key is unknown or has a variable; or when the file would get an error. Nothing is changed then.
pub fn set(
    folder: &Folder,
    environment: &Environment,
    typed: &BTreeMap<String, String>,
) -> Result<Vec<String>, ConfigError> {
    let mut paths = Vec::new();
    edit(folder, |document| {
        let environment = &with_variable_files(document, environment).map_err(|error| error.message)?;
        let mistakes = |document: &Document| {
            let all = inspect::findings_in(document, "", folder, environment).into_iter();
            Vec::from_iter(all.filter(|finding| finding.grade == Grade::Mistake))
        };
        let earlier = mistakes(document);
        let mut keys = Keys { document: document.clone(), defaults: BTreeMap::new() };
        inspect::each(&mut keys);
        for (key, text) in typed {
            paths.push(keys.set(document, environment, key, text).map_err(|error| error.message)?);
        }
        // A file with several errors can be mended key by key.
        let is_caused = |mistake: &&Finding| !earlier.contains(mistake) || paths.contains(&mistake.key);
        mistakes(document).iter().find(is_caused).map_or(Ok(()), |it| Err(format!("{}: {}", it.key, it.text)))
    })
    .map_err(|text| ConfigError::new("", text))?;
    Ok(paths)
}

/// The keys that can be set in a file, by their paths.
struct Keys {
    document: Document,
    defaults: BTreeMap<String, Key>,
}

struct Key {
    default: Effective,
    may_be_empty: bool,
    /// Writes the defaults of its section, if the file lacks that.
    add_section: fn(&mut Document),
}

impl Visit for Keys {
    fn section<C: ComponentConfig>(&mut self) {
        // Any other section would choose another component, or open a port.
        let is_optional = matches!(C::SECTION, Section::Observations | Section::Notifications | Section::Maintenance);
        if !is_optional && !self.document.has(C::SECTION, C::KEY) {
            return;
        }
        let add_section = |document: &mut Document| {
            if !document.has(C::SECTION, C::KEY) {
                document.set(&[C::SECTION.name(), C::KEY], json!(C::default()));
            }
        };
        for default in Document::new().effective::<C>(&Environment::default()).unwrap_or_default() {
            let may_be_empty = C::MAY_BE_EMPTY.iter().any(|name| default.key.ends_with(name));
            self.defaults.insert(default.key.clone(), Key { default, may_be_empty, add_section });
        }
    }
}

impl Keys {
    fn set(
        &self,
        document: &mut Document,
        environment: &Environment,
        typed: &str,
        text: &str,
    ) -> Result<String, ConfigError> {
        let known = Vec::from_iter(self.defaults.keys().map(String::as_str));
        let path = find_key(typed, &known, "`config show` lists the keys of this peer")?;
        let Key { default, may_be_empty, add_section } = &self.defaults[path];
        if environment.get(&default.variable).is_some() {
            return Err(ConfigError::new(
                path,
                format!("the variable {} wins over {path}: change that, or its file", default.variable),
            ));
        }
        let value = match text {
            // It is more likely an unset variable of the shell, and would let everybody in.
            "" if default.secret => {
                return Err(ConfigError::new(path, format!("{path} cannot be empty: to remove it, edit the file")));
            }
            "" if *may_be_empty => json!(""),
            _ => parse_value(path, text, &default.value)?,
        };
        add_section(document);
        document.set(&Vec::from_iter(path.split('.')), value);
        Ok(path.to_owned())
    }
}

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

pub(crate) fn edit(folder: &Folder, change: impl FnOnce(&mut Document) -> Result<(), String>) -> Result<(), String> {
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
    fn keys_are_set_only_if_all_are_valid_and_would_count() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::new(temp.path());
        let before = crate::config::Configuration::new_embedded().to_text();
        std::fs::write(folder.service_json(), &before).unwrap();
        let mut environment = Environment::default();
        environment.set("CLUSTER_PEERNAME", "one".into());
        let with = |key: &str, text: &str| {
            set(&folder, &environment, &[("storage_max".into(), "2TB".into()), (key.into(), text.into())].into())
        };

        for (key, text) in [
            ("gc_watermark", "101"),
            ("peername", "two"),
            ("secret", ""),
            ("raft.commit_retries", "1"),
            ("login", "any"),
        ] {
            assert!(with(key, text).is_err_and(|error| error.message.contains(key)), "{key}");
        }
        assert_eq!(read_file(&folder).unwrap(), before);

        with("swarm.connections_max", "77").unwrap();
        let mut wanted: serde_json::Value = serde_json::from_str(&before).unwrap();
        wanted["ipfs_connector"]["embedded"]["storage_max"] = json!("2TB");
        wanted["ipfs_connector"]["embedded"]["swarm"]["connections_max"] = json!(77);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&read_file(&folder).unwrap()).unwrap(), wanted);
    }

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
