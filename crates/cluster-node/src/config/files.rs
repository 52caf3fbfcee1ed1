//! Keeps the values of `…_FILE` variables out of a new `service.json`. The key `variable_files` has the paths instead, so
//! that a start without these variables still has the secret and the users.

use super::Configuration;
use cluster_component::config::{ConfigError, Document, Environment};
use std::collections::BTreeMap;
use std::path::Path;

/// The paths of files, by the names of their variables without `_FILE`.
pub type VariableFiles = BTreeMap<String, String>;

/// The files that the variables of this process name, as far as a later start can read them again.
#[must_use]
pub fn variable_files_of_process() -> VariableFiles {
    let file = |(name, path): (std::ffi::OsString, std::ffi::OsString)| {
        let name = name.to_str()?.strip_suffix("_FILE").filter(|name| name.starts_with("CLUSTER_"))?;
        let path = std::path::absolute(path).ok().filter(|path| is_lasting(path))?;
        Some((name.to_owned(), path.to_str()?.to_owned()))
    };
    std::env::vars_os().filter_map(file).collect()
}

impl Configuration {
    /// Applies environment variables to a new configuration, except those in `files`. Returns the files that the
    /// configuration needs.
    ///
    /// A value is applied anyway if its section would be invalid without it, such as the key of an API that has an ID.
    ///
    /// # Errors
    /// When a variable has an invalid value.
    pub fn apply_except(
        &mut self,
        environment: &Environment,
        mut files: VariableFiles,
    ) -> Result<VariableFiles, ConfigError> {
        let with = |environment: &Environment| {
            let mut applied = self.clone();
            applied.apply(environment).map(|()| applied)
        };
        let (mut given, mut applied) = (environment.clone(), with(environment)?);
        files.retain(|name, _| {
            let mut fewer = given.clone();
            fewer.0.remove(name);
            let Some(without) = with(&fewer).ok().filter(|without| *without != applied) else { return false };
            (given, applied) = (fewer, without);
            true
        });
        *self = applied;
        Ok(files)
    }

    /// Returns the text of a `service.json` that refers to these files.
    #[must_use]
    pub fn to_text_with(&self, files: &VariableFiles) -> String {
        let mut document = self.document();
        for (name, path) in files {
            document.set(&[Document::VARIABLE_FILES, name.as_str()], path.as_str().into());
        }
        document.to_text()
    }
}

/// Adds the variables whose files the peer's own `service.json` names, unless they are set. Never pass a fetched
/// document: its author could read any file of this machine.
pub(crate) fn with_variable_files(own: &Document, environment: &Environment) -> Result<Environment, ConfigError> {
    let mut all = environment.clone();
    for (name, path) in own.variable_files() {
        if environment.get(name).is_some() || environment.get(&format!("{name}_FILE")).is_some() {
            continue;
        }
        let wrong = |reason: String| {
            let key = Document::VARIABLE_FILES;
            ConfigError::new(key, format!("cannot read {key}.{name}: {reason} (restore the file, or set the variable)"))
        };
        all.set_from_file(name, Path::new(path)).map_err(wrong)?;
        // That would remove the secret or the users.
        if all.get(name).is_some_and(|value| value.trim().is_empty()) {
            return Err(wrong(format!("it is the file {path}, which is empty")));
        }
    }
    Ok(all)
}

/// Pipes and inherited descriptors end with this process.
fn is_lasting(path: &Path) -> bool {
    path.is_file() && !["/dev/fd", "/dev/stdin", "/proc"].iter().any(|folder| path.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Secret;
    use crate::folder::Folder;

    const SECRET: &str = "CLUSTER_SECRET";
    const USERS: &str = "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS";

    /// Sets up a peer with a secret, a user and a value of another program in files. Returns the configuration that is
    /// in effect.
    fn set_up(folder: &Folder) -> Configuration {
        let values = [(SECRET, "ab".repeat(32)), (USERS, "ada:lovelace".into()), ("CLUSTER_OF_OTHERS", "x".into())];
        let (mut environment, mut files) = (Environment::default(), VariableFiles::new());
        for (name, value) in values {
            std::fs::write(folder.path().join(name), &value).unwrap();
            files.insert(name.into(), folder.path().join(name).display().to_string());
            environment.set(name, value);
        }
        let mut configuration = Configuration::new();
        let files = configuration.apply_except(&environment, files).unwrap();
        assert_eq!(files.keys().collect::<Vec<_>>(), [USERS, SECRET]);
        std::fs::write(folder.service_json(), configuration.to_text_with(&files)).unwrap();
        configuration.apply(&environment).unwrap();
        configuration
    }

    #[test]
    fn values_stay_in_their_files_and_apply_without_the_variables() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::new(temp.path());

        let in_effect = set_up(&folder);

        let text = std::fs::read_to_string(folder.service_json()).unwrap();
        assert!(!text.contains("abababab") && !text.contains("lovelace"), "{text}");
        assert_eq!(Configuration::saved_secret(&folder), Some(in_effect.cluster.secret.clone()));
        assert_eq!(Configuration::load(&folder, &Environment::default()), Ok(in_effect));
    }

    #[test]
    fn a_peer_does_not_start_if_the_file_of_its_users_is_empty_or_missing() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::new(temp.path());
        set_up(&folder);
        let refused = || Configuration::load(&folder, &Environment::default()).unwrap_err().to_string();

        std::fs::write(temp.path().join(USERS), "\n").unwrap();
        assert!(refused().contains("which is empty"));
        std::fs::remove_file(temp.path().join(USERS)).unwrap();
        assert!(refused().contains("which cannot be read"));
    }

    #[test]
    fn the_secret_of_a_joined_cluster_replaces_the_file() {
        let temp = tempfile::tempdir().unwrap();
        let (folder, secret) = (Folder::new(temp.path()), Secret::new([7; 32]));
        set_up(&folder);

        crate::edit::set_secret(&folder, &secret).unwrap();

        assert_eq!(Configuration::load(&folder, &Environment::default()).unwrap().cluster.secret, secret);
    }
}
