//! The settings of the cluster: records that win over the [shared](ComponentConfig::SHARED) keys of each peer's own
//! configuration. The main component loads them, and the others read them through a [`Live`].
//!
//! ```text
//! setting/KEY    a JSON object with the values of a group, by their names in the section. KEY is the path of its first key
//! ```
//!
//! Keys that are checked against each other are one group. So changes at two peers cannot merge into an invalid section.

use super::document::{full_form, read};
use super::{ComponentConfig, ConfigError, Live, find_key, parse_value, section_path};
use cluster_types::account::{RecordEdits, Records};
use cluster_types::denylist::Denylist;
use cluster_types::request::RECORD_BYTES_MAX;
use cluster_types::settings::{Origin, Setting, SettingsChange, UsedValues};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

const ADVICE: &str = "`ipfs-cluster-ctl config ls` lists the settings of the cluster, and `ipfs-cluster-service config set` \
                      changes the other keys at one peer";

/// Stands for a value with secrets. The beginning of its hash follows.
const HIDDEN: &str = "hidden:";

type Values = Map<String, Value>;

/// The settings as one peer has them. By default there are none.
#[derive(Clone, Default)]
pub struct Settings {
    records: watch::Sender<Arc<Records>>,
    /// By their paths.
    keys: Arc<Mutex<BTreeMap<String, Key>>>,
    /// The entries of the connector's copy of the denylist that no record has known since the start. `None` if it obeys no list.
    saved_denylist: Arc<Mutex<Option<Denylist>>>,
}

struct Key {
    name: &'static str,
    group: &'static [&'static str],
    section: Arc<Section>,
}

struct Section {
    path: String,
    /// Whether a component of this peer follows it.
    is_used: bool,
    own: Values,
    defaults: Values,
    secrets: &'static [&'static str],
    /// Checks all values of the section, and returns them in their usual form.
    check: fn(Values) -> Result<Values, ConfigError>,
}

impl Settings {
    /// What the keys of the records begin with.
    pub const PREFIX: &str = "setting/";

    /// Among the [used](Self::used) values, the key of the hash of the denylist.
    pub const DENYLIST: &str = "denylist";

    /// A section of this peer, with the settings applied.
    #[must_use]
    pub fn follow<C: ComponentConfig + Clone + Send + Sync + 'static>(&self, own: &C) -> Live<C> {
        let section = Section::of(own, true);
        self.keys.lock().extend(keys_of::<C>(&section));
        let own = own.clone();
        let apply = move |records: &Records| {
            let recorded = C::SHARED.iter().filter_map(|group| section.recorded(group, records)?.ok());
            let values = Values::from_iter(section.own.clone().into_iter().chain(recorded.flatten()));
            Some(values)
                .filter(|values| *values != section.own)
                .and_then(|values| read(values.into()).ok())
                .unwrap_or_else(|| own.clone())
        };
        Live::new(self.records.clone(), Box::new(apply))
    }

    /// The denylist of the cluster, for a connector that obeys it. The entries of its `saved` copy count too, as long as the
    /// records do not know them.
    #[must_use]
    pub fn follow_denylist(&self, saved: Denylist) -> Live<Denylist> {
        *self.saved_denylist.lock() = Some(saved);
        let saved = Arc::clone(&self.saved_denylist);
        Live::new(self.records.clone(), Box::new(move |records| denylist_of(records, saved.lock().as_ref())))
    }

    /// The entries of the denylist that count only because of the saved copy.
    #[must_use]
    pub fn lost_denials(&self) -> Denylist {
        let records = Arc::clone(&self.records.borrow());
        self.saved_denylist.lock().as_ref().map(|saved| saved.unknown_to(&records)).unwrap_or_default()
    }

    /// The denylist of the cluster, and its hash.
    #[must_use]
    pub fn denylist(&self) -> (Denylist, String) {
        let list = denylist_of(&self.records.borrow(), self.saved_denylist.lock().as_ref());
        let hash = hex::encode(Sha256::digest(serde_json::json!(list).to_string()));
        (list, hash)
    }

    /// Lets clients change the settings of a section here, also if only other peers have it.
    pub fn offer<C: ComponentConfig>(&self) {
        for (path, key) in keys_of::<C>(&Section::of(&C::default(), false)) {
            self.keys.lock().entry(path).or_insert(key);
        }
    }

    /// Replaces the records. Returns whether they have changed.
    pub fn load(&self, records: Records) -> bool {
        self.records.send_if_modified(|known| {
            let has_changed = **known != records;
            if has_changed {
                // By the former records, which a reader can still be using.
                self.saved_denylist.lock().iter_mut().for_each(|saved| *saved = saved.unknown_to(known));
                *known = Arc::new(records);
            }
            has_changed
        })
    }

    /// Why this peer ignores a record, if it does. A later version can allow more values.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let records = Arc::clone(&self.records.borrow());
        self.keys.lock().iter().filter(|(_, key)| key.section.is_used).find_map(|(path, key)| {
            let error = key.section.recorded(key.group, &records)?.err()?;
            Some(format!("cannot apply the setting {path}: {error} (set it again, or upgrade this peer)"))
        })
    }

    /// All keys with their values here.
    #[must_use]
    pub fn list(&self) -> Vec<Setting> {
        let records = Arc::clone(&self.records.borrow());
        self.keys.lock().iter().map(|(path, key)| key.listed(path, &records)).collect()
    }

    /// Whether the key with this path is a setting of the cluster, so that the peer's own value does not count.
    #[must_use]
    pub fn is_set(&self, path: &str) -> bool {
        let records = Arc::clone(&self.records.borrow());
        self.keys.lock().get(path).is_some_and(|key| matches!(key.section.recorded(key.group, &records), Some(Ok(_))))
    }

    /// Whether the record of a setting is known to have no secret. That of a later version can have one.
    #[must_use]
    pub fn is_public(&self, record: &str) -> bool {
        let is_its = |Key { group, section, .. }: &Key| {
            section.record_key(group) == record && !group.iter().any(|name| section.secrets.contains(name))
        };
        let denied = Denylist::of(&[(record.to_owned(), Vec::new())].into());
        // A URL can have a login or a token.
        !denied.rules.is_empty()
            || denied.subscriptions.iter().any(|url| !url.contains(['@', '?']))
            || self.keys.lock().values().any(is_its)
    }

    /// Those that a component of this peer follows.
    #[must_use]
    pub fn used(&self) -> UsedValues {
        let used = self.list().into_iter().filter(|it| self.keys.lock()[&it.key].section.is_used);
        let obeys_denylist = self.saved_denylist.lock().is_some();
        let denylist = obeys_denylist.then(|| (Self::DENYLIST.to_owned(), self.denylist().1));
        UsedValues { values: used.map(|it| (it.key, it.value.to_string())).chain(denylist).collect() }
    }

    /// The path of the key that a user has typed.
    ///
    /// # Errors
    /// If it is no setting, or can be several.
    pub fn find(&self, typed: &str) -> Result<String, ConfigError> {
        find_key(typed, &Vec::from_iter(self.keys.lock().keys().map(String::as_str)), ADVICE).map(str::to_owned)
    }

    /// The edits that make a change to these records, and the keys that they concern. The other keys of a group get the
    /// values that they have here.
    ///
    /// # Errors
    /// If a key is unknown, or a value is invalid.
    pub fn edits(&self, change: &SettingsChange, records: &Records) -> Result<(RecordEdits, Vec<String>), ConfigError> {
        let mut wanted = BTreeMap::new();
        for (typed, value) in change {
            if wanted.insert(self.find(typed)?, value).is_some() {
                return Err(ConfigError::new(typed, format!("{typed} is given twice")));
            }
        }
        let keys = self.keys.lock();
        let mut edits = BTreeMap::new();
        let mut concerned = Vec::new();
        for Key { group, section, .. } in wanted.keys().map(|path| &keys[path]) {
            let given = group.iter().filter_map(|name| Some((*name, *wanted.get(&section.path_of(name))?)));
            edits.insert(section.record_key(group), section.record(group, &Vec::from_iter(given), records)?);
            concerned.extend(group.iter().map(|name| section.path_of(name)));
        }
        Ok((edits.into_iter().collect(), concerned))
    }
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Settings")
    }
}

impl Key {
    fn listed(&self, path: &str, records: &Records) -> Setting {
        let Self { name, group, section } = self;
        let default = &section.defaults[*name];
        let mut setting = Setting::default();
        setting.key = path.to_owned();
        setting.group = section.path_of(group[0]);
        setting.is_secret = section.secrets.contains(name);
        (setting.origin, setting.value) = match section.recorded(group, records) {
            Some(Ok(values)) => (Origin::Cluster, values[*name].clone()),
            _ if section.own[*name] == *default => (Origin::Default, default.clone()),
            _ => (Origin::Peer, section.own[*name].clone()),
        };
        if setting.is_secret && setting.value != *default {
            setting.value = format!("{HIDDEN}{}", hex::encode(&Sha256::digest(setting.value.to_string())[..4])).into();
        }
        setting
    }
}

impl Section {
    fn of<C: ComponentConfig>(own: &C, is_used: bool) -> Arc<Self> {
        let check = |values: Values| {
            let config: C = read(values.into())?;
            config.validate().map(|()| full_form(&config))
        };
        let defaults = full_form(&C::default());
        Arc::new(Self { path: section_path::<C>(), is_used, own: full_form(own), defaults, secrets: C::SECRETS, check })
    }

    fn path_of(&self, name: &str) -> String {
        format!("{}.{name}", self.path)
    }

    fn record_key(&self, group: &[&str]) -> String {
        format!("{}{}", Settings::PREFIX, self.path_of(group[0]))
    }

    /// The values of a group, if it has a record.
    fn recorded(&self, group: &[&str], records: &Records) -> Option<Result<Values, ConfigError>> {
        let values = serde_json::from_slice(records.get(&self.record_key(group))?);
        Some(
            values
                .map_err(|error| ConfigError::new(&self.path, error.to_string()))
                .and_then(|values| self.checked(group, values)),
        )
    }

    /// All values of a group: these, and the peer's own for the rest. No record can change a key outside of its group.
    fn checked(&self, group: &[&str], values: Values) -> Result<Values, ConfigError> {
        let is_member = |(name, _): &(String, Value)| group.contains(&name.as_str());
        let all = self.own.clone().into_iter().chain(values.into_iter().filter(is_member)).collect();
        Ok((self.check)(all)?.into_iter().filter(is_member).collect())
    }

    /// The record of a group after a change. `None`: it is removed.
    fn record(
        &self,
        group: &[&str],
        given: &[(&str, &Value)],
        records: &Records,
    ) -> Result<Option<Vec<u8>>, ConfigError> {
        if given.iter().all(|(_, value)| value.is_null()) {
            // Whoever names only a detail, such as the retention, does not mean to end the backups.
            if group.len() > 2 && given.iter().all(|(name, _)| *name != group[0]) {
                let first = self.path_of(group[0]);
                let text = format!(
                    "{} is a part of the setting {first}: give it another value, or unset {first} with all its keys",
                    given[0].0
                );
                return Err(ConfigError::new(&self.path, text));
            }
            return Ok(None);
        }
        let names = group.join(" and ");
        let mut values = self.recorded(group, records).and_then(Result::ok).unwrap_or_default();
        for (name, value) in given {
            let value = match value {
                Value::Null => {
                    return Err(ConfigError::new(&self.path, format!("{names} are one setting: set or unset both")));
                }
                // As from a variable of the shell that is not set.
                Value::String(text) if text.is_empty() && self.defaults[*name].is_array() => {
                    return Err(ConfigError::new(
                        &self.path,
                        format!("the value of {name} is empty: write [] for none"),
                    ));
                }
                Value::String(text) => parse_value(&self.path_of(name), text, &self.defaults[*name])?,
                other => (*other).clone(),
            };
            values.insert((*name).to_owned(), value);
        }
        let advised = |error: ConfigError| {
            if given.len() < group.len() {
                ConfigError::new(&self.path, format!("{error} (if it needs other keys, set {names} in one call)"))
            } else {
                error
            }
        };
        let record = Value::Object(self.checked(group, values).map_err(advised)?).to_string();
        if record.len() > RECORD_BYTES_MAX {
            return Err(ConfigError::new(
                &self.path,
                format!("the value of {names} is longer than {RECORD_BYTES_MAX} bytes"),
            ));
        }
        Ok(Some(record.into()))
    }
}

fn denylist_of(records: &Records, saved: Option<&Denylist>) -> Denylist {
    let mut list = Denylist::of(records);
    if let Some(lost) = saved.map(|saved| saved.unknown_to(records)) {
        list.rules.extend(lost.rules);
        list.subscriptions.extend(lost.subscriptions);
    }
    list
}

fn keys_of<C: ComponentConfig>(section: &Arc<Section>) -> impl Iterator<Item = (String, Key)> {
    let names = C::SHARED.iter().flat_map(|group| group.iter().map(move |name| (*name, *group)));
    names.map(|(name, group)| (section.path_of(name), Key { name, group, section: Arc::clone(section) }))
}
