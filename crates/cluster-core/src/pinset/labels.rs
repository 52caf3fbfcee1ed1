//! The labels of a followed name: the pin name and the metadata that its versions get. They pass from one version to the
//! next, so they change together with a request, and survive exports. A version with labels of its own has those of the name
//! in its entry: a stored pin, in base64url after [`WORD_LABELS`]. The last start also [records](super::following) them, because its
//! version can be removed, or lose against a lookup.

use super::follow::{is_about_following, unfollowed};
use cluster_types::follow::{Followed, KEY_PREFIX, WORD_LABELS};
use cluster_types::{Pin, PinOptions, minimum};
use data_encoding::BASE64URL_NOPAD;

/// A pin with the labels that the name has given a version, whatever a client has changed since.
#[must_use]
pub fn given_to(version: &Pin, path: &str) -> Pin {
    let remembered = || {
        let entry = version.options.metadata.as_ref()?.get(&format!("{KEY_PREFIX}{path}"))?;
        let word = entry.split(' ').find_map(|word| word.strip_prefix(WORD_LABELS))?;
        Pin::from_proto(&BASE64URL_NOPAD.decode(word.as_bytes()).ok()?, Some(version.cid)).ok()
    };
    remembered().unwrap_or_else(|| version.clone())
}

/// Call this after a request has got other labels. If it is a version, its entry keeps those of the name from `before`.
pub fn remember(request: &mut Pin, before: &Pin) {
    let own = only_labels(request);
    for (path, _) in Followed::all(&before.options) {
        let given = only_labels(&given_to(before, path));
        let stored = (given != own).then(|| Pin::new(request.cid, given).to_proto());
        let word = stored.map(|stored| format!("{WORD_LABELS}{}", BASE64URL_NOPAD.encode(&stored)));
        let entry = request.options.metadata.get_or_insert_default().entry(format!("{KEY_PREFIX}{path}")).or_default();
        let others = entry.split(' ').filter(|word| !word.starts_with(WORD_LABELS));
        *entry = Vec::from_iter(others.chain(word.as_deref())).join(" ");
    }
}

/// Gives a version the labels of another pin. It keeps its entry.
pub fn copy(version: &mut Pin, from: &Pin) {
    let labels = only_labels(from);
    let metadata = version.options.metadata.get_or_insert_default();
    metadata.retain(|key, _| is_about_following(key) || key == minimum::KEY);
    metadata.extend(labels.metadata.into_iter().flatten());
    version.options.name = labels.name;
}

/// What is recorded of a version that a client has asked for: the labels of the name, and its entry.
#[must_use]
pub fn of_start(version: &Pin, path: &str, entry: Followed) -> Pin {
    let mut start = Pin::new(version.cid, only_labels(&given_to(version, path)));
    entry.set(&mut start.options, path);
    start
}

/// Whether a lookup has made this version without knowing the labels of this start, and no client has set others.
#[must_use]
pub fn has_missed(version: &Pin, start: &Pin, path: &str) -> bool {
    let number = |pin: &Pin| Followed::of(&pin.options, path).map(|entry| entry.version);
    let is_late = version.options.pin_update.is_some() && number(version) >= number(start);
    is_late && !are_same(version, start) && are_same(version, &given_to(version, path))
}

/// Whether two pins have the same labels.
#[must_use]
pub fn are_same(one: &Pin, other: &Pin) -> bool {
    only_labels(one) == only_labels(other)
}

fn only_labels(pin: &Pin) -> PinOptions {
    let mut options = unfollowed(pin.clone()).options;
    options.keep_minimum(1);
    let PinOptions { name, metadata, .. } = options;
    PinOptions { name, metadata: metadata.filter(|all| !all.is_empty()), ..PinOptions::default() }
}

#[cfg(test)]
mod tests {
    use super::super::terms::Terms;
    use super::*;
    use cluster_testkit::contract::pin;
    use proptest::prelude::*;

    const PATH: &str = "/ipns/name";

    proptest! {
        #[test]
        fn the_labels_of_a_name_outlast_all_changes_of_a_version(names in prop::collection::vec(".{0,3}", 1..5)) {
            let mut version = pin(1, &names[0]);
            Followed::default().set(&mut version.options, PATH);
            let given = only_labels(&version);
            for name in names {
                let before = version.clone();
                version.options.metadata.get_or_insert_default().insert("mark".into(), name.clone());
                version.options.name = name;
                remember(&mut version, &before);
                Terms::remember(&mut version);
                Terms::of(&version, &Followed::default()).raise(&mut version, PATH);

                prop_assert_eq!(&only_labels(&given_to(&version, PATH)), &given);
            }
        }

        #[test]
        fn no_word_makes_a_version_one_of_another_name(bytes in prop::collection::vec(any::<u8>(), 0..40), end in ".?") {
            let mut version = pin(1, "site");
            let entry = format!("{WORD_LABELS}{}{end}", BASE64URL_NOPAD.encode(&bytes));
            version.options.metadata = Some([(format!("{KEY_PREFIX}{PATH}"), entry)].into());

            let given = given_to(&version, PATH);
            copy(&mut version, &given);

            prop_assert!(Followed::all(&version.options).map(|(path, _)| path).eq([PATH]));
        }
    }
}
