//! Finds environment variables that look like ours, but have no effect. Other programs use names with `CLUSTER_` too,
//! so a name counts only if it is similar to a known one, or begins with that of a component.

use super::read_file;
use crate::folder::Folder;
use crate::inspect::{Visit, each};
use crate::source;
use cluster_component::config::{ComponentConfig, Document, Environment, Section, nearest, section_path, variable};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The variables of our programs and of the container that belong to no key.
const WITHOUT_KEY: [&str; 8] = [
    "CLUSTER_ID",
    "CLUSTER_PRIVATEKEY",
    "CLUSTER_HOST",
    "CLUSTER_CREDENTIALS",
    "CLUSTER_TOKEN",
    "IPFS_CLUSTER_PATH",
    "IPFS_CLUSTER_LOG_LEVEL",
    "IPFS_CLUSTER_CONSENSUS",
];

/// Names with fewer letters are easily similar by chance.
const DISTINCTIVE: usize = 10;

/// Returns a warning for each unknown variable that looks like ours, even if the folder's configuration is invalid.
#[must_use]
pub fn unknown_variables(folder: &Folder, environment: &Environment) -> Vec<String> {
    let file = read_file(folder).ok().and_then(|text| Document::parse(&text).ok()).unwrap_or_default();
    let fetched = file.source().and_then(|url| source::fetch_or_last(url, folder).ok());
    warnings(&fetched.unwrap_or(file), environment)
}

/// Also checks the variables `IPFS_CLUSTER_…` of the process, which an [`Environment`] does not contain.
pub(super) fn warnings(document: &Document, environment: &Environment) -> Vec<String> {
    let of_process = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = of_process.filter(|name| name.starts_with("IPFS_CLUSTER_")).chain(environment.0.keys().cloned());
    Known::of(document).warnings(&names.collect())
}

struct Known<'a> {
    document: &'a Document,
    names: BTreeSet<String>,
    /// Such as `CLUSTER_RESTAPI_`.
    prefixes: Vec<String>,
    /// The variables that people can mean, by the [`letters`] of what they write.
    meant: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> Known<'a> {
    fn of(document: &'a Document) -> Self {
        let mut known = Self { document, names: BTreeSet::new(), prefixes: Vec::new(), meant: BTreeMap::new() };
        WITHOUT_KEY.iter().for_each(|name| known.add(name, name));
        each(&mut known);
        known
    }

    fn add(&mut self, name: &str, spelling: &str) {
        self.names.insert(name.to_owned());
        self.meant.entry(letters(spelling)).or_default().insert(name.to_owned());
    }

    /// An entry of a map has a variable only if the entry exists.
    fn add_with_entries<C: ComponentConfig>(&mut self, key: &str, value: &Value) {
        let name = variable::<C>(key);
        self.add(&name, &name);
        for (entry, value) in value.as_object().into_iter().flatten() {
            self.add_with_entries::<C>(&format!("{key}.{entry}"), value);
        }
    }

    fn warnings(&self, names: &BTreeSet<String>) -> Vec<String> {
        // Kubernetes sets `X_SERVICE_HOST`, `X_SERVICE_PORT…` and `X_PORT…` for each service `x`.
        let services: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix("SERVICE_HOST")).collect();
        let is_link = |name: &str| {
            let mut ends = services.iter().filter_map(|service| name.strip_prefix(service));
            ends.any(|end| end.starts_with("SERVICE_") || end.starts_with("PORT"))
        };
        let warning = |name: &String| {
            Some(format!("the variable {} is unknown and has no effect: {}", name.escape_debug(), self.advice(name)?))
        };
        names.iter().filter(|name| !is_link(name)).filter_map(warning).collect()
    }

    fn advice(&self, name: &str) -> Option<String> {
        if self.names.contains(name.strip_suffix("_FILE").unwrap_or(name)) {
            return None;
        }
        let meant = self.meant_by(name, "").or_else(|| self.meant_by(name.strip_suffix("FILE")?, "_FILE"));
        let is_ours = self.prefixes.iter().any(|prefix| name.starts_with(prefix));
        meant.or_else(|| is_ours.then(|| "`ipfs-cluster-service config reference` lists the variables".into()))
    }

    fn meant_by(&self, name: &str, suffix: &str) -> Option<String> {
        let given = letters(name);
        let candidates = self
            .meant
            .keys()
            .filter(|known| given.len() >= DISTINCTIVE || known.chars().take(3).eq(given.chars().take(3)));
        let names = &self.meant[nearest(&given, candidates.map(String::as_str))?];
        let names: Vec<String> = names.iter().map(|name| format!("{name}{suffix}")).collect();
        Some(format!("did you mean {}?", names.join(" or ")))
    }
}

impl Visit for Known<'_> {
    fn section<C: ComponentConfig>(&mut self) {
        self.prefixes.extend((C::SECTION != Section::Cluster).then(|| variable::<C>("")));
        let rows = |document: &Document| document.effective::<C>(&Environment::default());
        for row in rows(self.document).or_else(|_| rows(&Document::new())).unwrap_or_default() {
            let key = &row.key[section_path::<C>().len() + 1..];
            self.add_with_entries::<C>(key, &row.value);
            // An object can be set as a whole.
            self.names.extend(key.match_indices('.').map(|(at, _)| variable::<C>(&key[..at])));
            // People write the whole path of the key, or leave out the component.
            self.add(&row.variable, &row.key);
            if key.len() > DISTINCTIVE {
                self.add(&row.variable, key);
            }
        }
    }
}

/// A name without our prefix, separators and capitals.
fn letters(name: &str) -> String {
    let name = name.strip_prefix("IPFS_").unwrap_or(name);
    name.strip_prefix("CLUSTER_").unwrap_or(name).replace(['_', '.', '-'], "").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_variable_gets_the_right_name() {
        let document = Document::new();
        let known = Known::of(&document);
        for (given, meant) in [
            ("CLUSTER_RESTAPI_BASIC_AUTH_CREDENTIALS", "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS"),
            ("CLUSTER_API_RESTAPI_USERS", "CLUSTER_RESTAPI_USERS"),
            ("CLUSTER_RESTAPI_SSL_CERT_FILE", "CLUSTER_RESTAPI_SSLCERTFILE"),
            ("CLUSTER_TRUSTED_PEERS", "CLUSTER_CRDT_TRUSTEDPEERS"),
            ("CLUSTER_SECERT", "CLUSTER_SECRET"),
            ("CLUSTER_SECRETFILE", "CLUSTER_SECRET_FILE"),
            ("IPFS_CLUSTER_SECRET", "CLUSTER_SECRET"),
        ] {
            assert_eq!(known.advice(given), Some(format!("did you mean {meant}?")), "{given}");
        }
        assert!(known.advice("CLUSTER_RESTAPI_PASSWORD").is_some());
    }

    #[test]
    fn working_variables_and_those_of_other_programs_get_no_warning() {
        let ends = "SECRET_FILE CRDT_BATCHING CRDT_BATCHING_MAXBATCHAGE TAGS_TAGS_GROUP NAME IP SERVER DOMAIN PORT \
                    SERVICE_HOST METRICS_SERVICE_HOST METRICS_SERVICE_PORT_HTTP METRICS_PORT METRICS_PORT_8888_TCP_ADDR";
        let texts =
            [include_str!("../../../../deploy/entrypoint.sh"), include_str!("../../../../deploy/docker-compose.yml")];
        let words = texts.iter().flat_map(|text| text.split(|c: char| c != '_' && !c.is_ascii_uppercase()));
        let ours = words.filter(|word| word.contains("CLUSTER_")).chain(WITHOUT_KEY).map(str::to_owned);
        let names = ends.split(' ').map(|end| format!("CLUSTER_{end}")).chain(ours).collect();

        assert_eq!(Known::of(&Document::new()).warnings(&names), Vec::<String>::new());
    }
}
