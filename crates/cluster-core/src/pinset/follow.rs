//! The versions of a followed name: which pin a new one gets, and when an old one goes.

use cluster_types::follow::{Followed, KEY_PINNED_BEFORE, KEY_PREFIX};
use cluster_types::{Cid, Pin, PinMode, Timestamp};

/// A version that nobody has fetched is given up when it has this many successors.
const UNFETCHED_MAX: usize = 3;

/// How much of a version the peers hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// As many copies as it needs.
    Complete,
    /// Fewer, or some peers did not answer.
    Partial,
    /// All of its peers have answered that they lack it.
    Unfetched,
}

/// Returns for each version, the latest first, whether it goes. A version with any copy goes only when `keep` later
/// ones are complete.
#[must_use]
pub fn superseded(versions: &[Copies], keep: usize) -> Vec<bool> {
    let mut complete = 0;
    let decide = |(later, copies): (usize, &Copies)| {
        let goes = complete >= keep.max(1) || *copies == Copies::Unfetched && (complete > 0 || later >= UNFETCHED_MAX);
        complete += usize::from(*copies == Copies::Complete);
        goes
    };
    versions.iter().enumerate().map(decide).collect()
}

/// The pin of the next version. It has the options and the peers of `template`, so that these fetch only what has
/// changed. If the CID has a pin already, that one keeps its options.
#[must_use]
pub fn next_version(
    template: &Pin,
    cid: Cid,
    existing: Option<Pin>,
    path: &str,
    followed: Followed,
    now: Timestamp,
) -> Pin {
    let mut pin = existing.clone().unwrap_or_else(|| {
        let mut pin = Pin { cid, ..template.clone() };
        pin.options.pin_update = Some(template.cid);
        pin.options.metadata.iter_mut().for_each(|metadata| metadata.retain(|key, _| !is_about_following(key)));
        pin
    });
    if template.options.mode == PinMode::Recursive {
        (pin.options.mode, pin.max_depth) = (PinMode::Recursive, -1);
    }
    pin.timestamp = now;
    share(&mut pin, existing.as_ref());
    followed.set(&mut pin.options, path);
    pin
}

/// Makes a pin that replaces another one keep what that one was needed for: other names, or a user.
pub fn share(pin: &mut Pin, existing: Option<&Pin>) {
    let Some(existing) = existing else { return };
    let (metadata, theirs) = (pin.options.metadata.get_or_insert_default(), existing.options.metadata.iter().flatten());
    metadata.extend(theirs.filter(|(key, _)| is_about_following(key)).map(|(key, value)| (key.clone(), value.clone())));
    if Followed::all(&existing.options).next().is_none() {
        metadata.insert(KEY_PINNED_BEFORE.into(), "true".into());
    }
}

/// What remains of a pin when it is not a version of this name any more. `None`: it is unpinned.
#[must_use]
pub fn released(mut pin: Pin, path: &str) -> Option<Pin> {
    pin.options.metadata.as_mut()?.remove(&format!("{KEY_PREFIX}{path}"));
    if Followed::all(&pin.options).next().is_none() {
        pin.options.metadata.as_mut()?.remove(KEY_PINNED_BEFORE)?;
    }
    Some(pin)
}

/// Whether a pin exists only for one name, so that its options are those of that name.
#[must_use]
pub fn is_exclusive(pin: &Pin) -> bool {
    pin.options.metadata.iter().flatten().filter(|(key, _)| is_about_following(key)).count() == 1
}

fn is_about_following(key: &str) -> bool {
    key.starts_with(KEY_PREFIX) || key == KEY_PINNED_BEFORE
}

#[cfg(test)]
mod tests {
    use super::Copies::{Complete, Partial, Unfetched};
    use super::*;
    use cluster_testkit::contract::{cid, pin};

    #[test]
    fn a_version_with_a_copy_goes_only_when_enough_later_ones_are_complete() {
        assert_eq!(superseded(&[Complete, Complete, Partial], 1), [false, true, true]);
        assert_eq!(superseded(&[Complete, Partial, Complete, Complete], 2), [false, false, false, true]);
        assert_eq!(
            superseded(&[Unfetched, Partial, Unfetched, Unfetched, Partial], 1),
            [false, false, false, true, false]
        );
        assert_eq!(superseded(&[Complete, Unfetched, Complete], 2), [false, true, false]);
    }

    #[test]
    fn a_pin_stays_while_a_user_or_another_name_needs_it() {
        let followed = Followed { keep: 1, version: 2, by: None };
        let next =
            |existing, path| next_version(&pin(1, "site"), cid(2), existing, path, followed, pin(2, "").timestamp);
        let (of_a, users) = (next(None, "/ipns/a.test"), Pin { max_depth: -1, ..pin(2, "mine") });

        assert_eq!((of_a.options.name.as_str(), Followed::of(&of_a.options, "/ipns/a.test")), ("site", Some(followed)));
        assert_eq!(released(of_a.clone(), "/ipns/a.test"), None);
        assert_eq!(released(next(Some(of_a.clone()), "/ipns/b.test"), "/ipns/b.test"), Some(of_a));
        let left = released(next(Some(users), "/ipns/a.test"), "/ipns/a.test").unwrap();
        assert_eq!((left.options.name.as_str(), left.options.metadata.unwrap().len()), ("mine", 0));
    }
}
