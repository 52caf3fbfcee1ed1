//! The identity of a peer: its private key and peer ID, in `identity.json`, which has the same form as in the
//! reference.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::config::Environment;
use cluster_component::text::{json_problem, read_text_file};
use cluster_types::PeerId;
use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

/// The private key of a peer, and the peer ID that follows from it.
///
/// The text of the key in the file is kept, because some kinds of keys can be read but not written again.
#[derive(Clone)]
pub struct Identity {
    id: PeerId,
    key: Keypair,
    key_text: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("id", &self.id).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct File {
    id: String,
    private_key: String,
}

impl Identity {
    /// Creates a new Ed25519 identity.
    ///
    /// # Errors
    /// When the key cannot be encoded, which does not happen with Ed25519 keys.
    pub fn generate() -> Result<Self, IdentityError> {
        let key = Keypair::generate_ed25519();
        let bytes =
            key.to_protobuf_encoding().map_err(|e| IdentityError(format!("error encoding private_key: {e}")))?;
        Ok(Self { id: key.public().to_peer_id(), key, key_text: STANDARD.encode(bytes) })
    }

    /// Returns the identity that `CLUSTER_ID` and `CLUSTER_PRIVATEKEY` contain, or a new one if neither is set.
    ///
    /// # Errors
    /// As [`from_texts`](Self::from_texts), and when only one of the two is set: with the other half from a new
    /// identity, no peer could start.
    pub fn given_or_new(environment: &Environment) -> Result<Self, IdentityError> {
        match given(environment) {
            (None, None) => Self::generate(),
            (Some(id), Some(key)) => Self::from_texts(id, key),
            _ => Err(IdentityError("set both CLUSTER_ID and CLUSTER_PRIVATEKEY, or neither".into())),
        }
    }

    /// Whether both `CLUSTER_ID` and `CLUSTER_PRIVATEKEY` are set, so that no file is needed.
    #[must_use]
    pub fn is_given(environment: &Environment) -> bool {
        matches!(given(environment), (Some(_), Some(_)))
    }

    /// Reads an identity from its two texts in the file.
    ///
    /// # Errors
    /// When one of them cannot be read, or they do not belong together. The texts are as in the reference.
    pub fn from_texts(id: &str, private_key: &str) -> Result<Self, IdentityError> {
        let id: PeerId =
            cluster_types::peer_id::parse(id).map_err(|e| IdentityError(format!("error decoding cluster ID: {e}")))?;
        let bytes = STANDARD
            .decode(private_key)
            .map_err(|e| IdentityError(format!("error decoding private_key: it is not standard base64: {e}")))?;
        let key = Keypair::from_protobuf_encoding(&bytes)
            .map_err(|e| IdentityError(format!("error parsing private_key ID: {e}")))?;
        if key.public().to_peer_id() != id {
            return Err(IdentityError("identity ID does not match the private_key".into()));
        }
        Ok(Self { id, key, key_text: private_key.to_owned() })
    }

    /// Reads the text of `identity.json`. `CLUSTER_ID` and `CLUSTER_PRIVATEKEY` replace the values in the file.
    ///
    /// # Errors
    /// As [`from_texts`](Self::from_texts), and when the text is not a JSON object.
    pub fn parse(text: &str, environment: &Environment) -> Result<Self, IdentityError> {
        Self::of_file(text)?.with_variables(environment)
    }

    fn of_file(text: &str) -> Result<Self, IdentityError> {
        let invalid = |e| IdentityError(format!("it is not valid JSON: {}", json_problem(text.as_bytes(), 0, &e)));
        let file: File = serde_json::from_str(text).map_err(invalid)?;
        Self::from_texts(&file.id, &file.private_key)
    }

    fn with_variables(self, environment: &Environment) -> Result<Self, IdentityError> {
        let (id, private_key) = given(environment);
        if id.is_none() && private_key.is_none() {
            return Ok(self);
        }
        Self::from_texts(id.unwrap_or(&self.id.to_string()), private_key.unwrap_or(&self.key_text))
            .map_err(|e| IdentityError(format!("{OF_VARIABLES}{e}")))
    }

    /// Reads the identity from an old `service.json`, which contained it in its section `cluster`. Returns `None` if
    /// there is none in it.
    ///
    /// # Errors
    /// When it is invalid.
    pub fn of_old_configuration(service_json: &str) -> Result<Option<Self>, IdentityError> {
        let root: serde_json::Value = serde_json::from_str(service_json).unwrap_or_default();
        let text = |key: &str| root["cluster"][key].as_str().unwrap_or("");
        match (text("id"), text("private_key")) {
            ("", "") => Ok(None),
            (id, private_key) => Self::from_texts(id, private_key).map(Some),
        }
    }

    /// Reads `identity.json`. The file may be missing if `CLUSTER_ID` and `CLUSTER_PRIVATEKEY` contain the identity.
    ///
    /// # Errors
    /// When the file cannot be read or is invalid; the text contains the name of the file.
    pub fn load(path: &Path, environment: &Environment) -> Result<Self, IdentityError> {
        if !path.exists() && Self::is_given(environment) {
            return Self::given_or_new(environment).map_err(|e| IdentityError(format!("{OF_VARIABLES}{e}")));
        }
        let of_file = |reason: &dyn fmt::Display| {
            IdentityError(format!("error loading identity from {}: {reason}", path.display()))
        };
        let text = read_text_file(path).map_err(|error| of_file(&error))?;
        Self::of_file(&text).map_err(|error| of_file(&error))?.with_variables(environment)
    }

    /// Returns the text of `identity.json`.
    #[must_use]
    pub fn to_text(&self) -> String {
        format!("{{\n    \"id\": \"{}\",\n    \"private_key\": \"{}\"\n}}", self.id, self.key_text)
    }

    /// Returns the peer ID.
    #[must_use]
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &Keypair {
        &self.key
    }
}

/// Returns the peer ID and the private key in the environment variables. An empty variable counts as missing, as those
/// of the configuration do.
fn given(environment: &Environment) -> (Option<&str>, Option<&str>) {
    let if_set = |name| environment.get(name).filter(|text| !text.is_empty());
    (if_set("CLUSTER_ID"), if_set("CLUSTER_PRIVATEKEY"))
}

/// The beginning of an error that is caused by the environment variables, and not by the file.
const OF_VARIABLES: &str = "error applying environment variables to the identity: ";

/// What is wrong with an identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct IdentityError(pub String);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn none() -> Environment {
        Environment::default()
    }

    fn with(id: Option<&str>, private_key: Option<&str>) -> Environment {
        let variables = [("CLUSTER_ID", id), ("CLUSTER_PRIVATEKEY", private_key)].into_iter();
        Environment(variables.filter_map(|(name, text)| Some((name.to_owned(), text?.to_owned()))).collect())
    }

    #[test]
    fn an_identity_round_trips() {
        let identity = Identity::generate().expect("generated");

        let again = Identity::parse(&identity.to_text(), &none()).expect("own text");

        assert_eq!(again.id(), identity.id());
        assert_eq!(again.to_text(), identity.to_text());
        assert!(identity.id().to_string().starts_with("12D3KooW"));
    }

    /// Five Ed25519 identities, and an old one with an RSA key.
    #[test]
    fn identities_of_the_reference_are_read_and_written_alike() {
        let recorded: Vec<serde_json::Value> =
            serde_json::from_str(include_str!("../tests/data/identities.json")).expect("JSON");
        for row in &recorded {
            let text = |key: &str| row[key].as_str().expect("a text");
            let identity = Identity::from_texts(text("id"), text("private_key")).expect("a key and its ID");

            assert_eq!(identity.id().to_string(), text("id"));
            let by_cid = Identity::from_texts(text("id_as_cid"), text("private_key"));
            assert_eq!(by_cid.expect("another form of the ID").id(), identity.id());
            if let Ok(key) = identity.key().to_protobuf_encoding() {
                assert_eq!(STANDARD.encode(key), text("private_key"));
            }
        }
        assert_eq!(recorded.len(), 6);
    }

    #[test]
    fn the_id_of_another_key_is_rejected() {
        let (one, two) = (Identity::generate().expect("one"), Identity::generate().expect("two"));

        let error = Identity::from_texts(&one.id().to_string(), &two.key_text).expect_err("refused");
        assert_eq!(error.0, "identity ID does not match the private_key");

        let error = Identity::parse(&one.to_text(), &with(Some(&two.id().to_string()), None)).expect_err("refused");
        assert!(error.0.starts_with("error applying environment variables to the identity: "), "{error}");
    }

    /// Generating the missing half would create an identity that the next start rejects.
    #[test]
    fn a_partial_identity_is_rejected() {
        let own = Identity::generate().expect("generated");
        let (id, key) = (own.id().to_string(), own.key_text.as_str());

        let given_or_new = |id: Option<&str>, key: Option<&str>| Identity::given_or_new(&with(id, key));

        assert_eq!(given_or_new(Some(&id), Some(key)).expect("given").id(), own.id());
        assert!(given_or_new(Some(&id), None).is_err() && given_or_new(None, Some(key)).is_err());
        assert_ne!(given_or_new(None, None).expect("new").id(), own.id());
    }

    /// A compose file passes unset variables as empty. They must not prevent the start.
    #[test]
    fn empty_variables_count_as_unset() {
        let own = Identity::generate().expect("generated");
        let (both, one) = (with(Some(""), Some("")), with(Some(""), None));

        assert!(Identity::given_or_new(&both).is_ok() && Identity::given_or_new(&one).is_ok());
        assert_eq!(Identity::parse(&own.to_text(), &both).expect("its own").id(), own.id());
    }

    #[test]
    fn an_identity_in_variables_needs_no_file() {
        let temp = tempfile::tempdir().expect("temp folder");
        let (path, own) = (temp.path().join("identity.json"), Identity::generate().expect("generated"));
        let id = own.id().to_string();

        let read = Identity::load(&path, &with(Some(&id), Some(&own.key_text))).expect("given");
        assert_eq!(read.to_text(), own.to_text());
        assert!(!path.exists());

        let half = Identity::load(&path, &with(Some(&id), None)).expect_err("no key");
        assert!(half.0.contains("identity.json"), "{half}");
    }

    #[test]
    fn garbage_is_refused_with_the_name_of_the_file() {
        let temp = tempfile::tempdir().expect("temp folder");
        let path = temp.path().join("identity.json");
        std::fs::write(&path, "{").expect("written");

        let error = Identity::load(&path, &none()).expect_err("refused");
        assert!(error.0.contains("identity.json"), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_identity_round_trips_and_a_corrupted_one_is_rejected(
            seed in any::<[u8; 32]>(), at in any::<usize>(), byte in 0x20..0x7f_u8,
        ) {
            let key = Keypair::ed25519_from_bytes(seed).expect("any 32 bytes are a key");
            let text = STANDARD.encode(key.to_protobuf_encoding().expect("written"));
            let identity = Identity::from_texts(&key.public().to_peer_id().to_string(), &text).expect("its own texts");
            let file = identity.to_text();
            let again = Identity::parse(&file, &none()).expect("own text");
            prop_assert_eq!((again.id(), again.to_text()), (identity.id(), file.clone()));

            let mut spoiled = file.clone().into_bytes();
            let at = at % spoiled.len();
            spoiled[at] = byte;
            let spoiled = String::from_utf8(spoiled).expect("ASCII");
            if let Ok(read) = Identity::parse(&spoiled, &none()) {
                prop_assert_eq!(read.id(), identity.id(), "{}", spoiled);
            }
            let _either = (Identity::parse(&file[..at], &none()), Identity::of_old_configuration(&spoiled));
        }
    }
}
