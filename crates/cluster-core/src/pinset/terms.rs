//! The terms on which a name is followed: how long its versions live, with how many copies, and how many are kept. They
//! are a record of the name, because a client can change or remove each single version.

use cluster_types::follow::{Followed, KEEP_MAX, KEY_PREFIX};
use cluster_types::{Cid, Owner, Pin, PinMode, PinOptions, Requests, Timestamp};

/// What a client has asked for all versions of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// How many complete versions stay pinned.
    pub keep: u32,
    /// In Unix seconds. `None`: never.
    expires: Option<i64>,
    copies_min: i32,
    copies_max: i32,
    /// The minimum next to factors of -1, or else 1.
    copies_kept: usize,
    max_depth: i32,
}

impl Terms {
    /// The terms of a version.
    #[must_use]
    pub fn of(request: &Pin, followed: &Followed) -> Self {
        let options = &request.options;
        Self {
            keep: followed.keep,
            expires: (!options.expire_at.is_zero()).then(|| options.expire_at.unix_secs()),
            copies_min: options.replication_factor_min,
            copies_max: options.replication_factor_max,
            copies_kept: if request.is_everywhere() { options.copies_needed() } else { 1 },
            max_depth: request.max_depth,
        }
    }

    /// The terms that the name has given a version, whatever a client has changed since.
    #[must_use]
    pub fn given_to(request: &Pin, path: &str, followed: &Followed) -> Self {
        Self::remembered(request, path).unwrap_or_else(|| Self::of(request, followed))
    }

    /// The same, only if a client has changed them.
    #[must_use]
    pub fn remembered(request: &Pin, path: &str) -> Option<Self> {
        Self::parse(request.options.metadata.as_ref()?.get(&format!("{KEY_PREFIX}{path}"))?.as_bytes())
    }

    /// Call this before a client changes the terms of a request. If that is a version, its entry keeps the present ones:
    /// exports and backups have no records.
    pub fn remember(request: &mut Pin) {
        let entries = Vec::from_iter(Followed::all(&request.options).map(|(path, entry)| (path.to_owned(), entry)));
        for (path, followed) in entries {
            let terms = Self::given_to(request, &path, &followed);
            set_entry(request, &path, followed, Some(terms));
        }
    }

    /// Changes how many versions the entry of this one keeps.
    pub fn set_keep(request: &mut Pin, path: &str, keep: u32) {
        let entry = Followed::of(&request.options, path).unwrap_or_default();
        set_entry(request, path, Followed { keep, ..entry }, Self::remembered(request, path));
    }

    /// The terms that satisfy both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let cid = Cid(Default::default());
        let mut both = self.request(cid);
        super::requests::raise(&mut both, &other.request(cid));
        Self::of(&both, &Followed { keep: self.keep.max(other.keep), ..Followed::default() })
    }

    fn request(&self, cid: Cid) -> Pin {
        let mut options = PinOptions {
            expire_at: self.expires.map_or(Timestamp::ZERO, |secs| Timestamp::from_unix(secs, 0)),
            replication_factor_min: self.copies_min,
            replication_factor_max: self.copies_max,
            mode: PinMode::from_max_depth(self.max_depth),
            ..PinOptions::default()
        };
        options.keep_minimum(self.copies_kept);
        Pin { max_depth: self.max_depth, ..Pin::new(cid, options) }
    }

    /// Gives a version of the name at least these terms. It keeps what it has beyond them, and the sign that a client has
    /// changed it.
    pub fn raise(&self, request: &mut Pin, path: &str) {
        let entry = Followed::of(&request.options, path).unwrap_or_default();
        let remembered = Self::remembered(request, path).map(|_| *self);
        let mut asked = self.request(request.cid);
        entry.set(&mut asked.options, path);
        let mut both = Requests::shared(request.clone());
        both.by_owner.insert(Owner::followed(path), asked);
        *request = both.merged().expect("there are requests");
        set_entry(request, path, Followed { keep: entry.keep.max(self.keep), ..entry }, remembered);
    }

    /// The stored form, such as `keep=3 min=2 max=3 depth=-1 expires=1800000000`.
    #[must_use]
    pub fn text(&self) -> String {
        format!("keep={}{}", self.keep, self.words())
    }

    /// The words that the entry of a version lacks, each after a space.
    fn words(&self) -> String {
        let expires = self.expires.map(|secs| format!(" expires={secs}")).unwrap_or_default();
        let kept = if self.copies_kept > 1 { format!(" needs={}", self.copies_kept) } else { String::new() };
        format!(" min={} max={} depth={}{expires}{kept}", self.copies_min, self.copies_max, self.max_depth)
    }

    /// Reads the stored form. Unknown words are ignored.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        let word = |name: &str| text.split(' ').find_map(|word| word.strip_prefix(name));
        let terms = Self {
            keep: word("keep=")?.parse::<u32>().ok()?.clamp(1, KEEP_MAX),
            expires: word("expires=").map(str::parse).transpose().ok()?,
            copies_min: word("min=")?.parse().ok()?,
            copies_max: word("max=")?.parse().ok()?,
            copies_kept: word("needs=").and_then(|kept| kept.parse().ok()).unwrap_or(1).max(1),
            max_depth: word("depth=")?.parse().ok()?,
        };
        super::check_factors(terms.copies_min, terms.copies_max).is_ok().then_some(terms)
    }
}

fn set_entry(request: &mut Pin, path: &str, followed: Followed, remembered: Option<Terms>) {
    followed.set(&mut request.options, path);
    let entry = request.options.metadata.get_or_insert_default().entry(format!("{KEY_PREFIX}{path}"));
    entry.or_default().extend(remembered.map(|terms| terms.words()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::contract::pin;
    use proptest::prelude::*;

    const PATH: &str = "/ipns/name";

    fn terms(text: &str) -> Terms {
        Terms::parse(text.as_bytes()).expect("terms")
    }

    #[test]
    fn a_version_gets_the_most_of_its_own_terms_and_those_of_its_name() {
        let mut version = Pin { max_depth: 0, ..pin(1, "site") };
        version.options.expire_at = Timestamp::from_unix(50, 0);
        (version.options.replication_factor_min, version.options.replication_factor_max) = (1, 4);
        Followed { keep: 1, version: 7, by: None }.set(&mut version.options, PATH);

        terms("keep=3 min=2 max=3 depth=-1 expires=100").raise(&mut version, PATH);
        terms("keep=2 min=1 max=1 depth=0 expires=70").raise(&mut version, PATH);

        let entry = Followed::of(&version.options, PATH).expect("a version");
        assert_eq!(Terms::of(&version, &entry).text(), "keep=3 min=2 max=4 depth=-1 expires=100");
        assert_eq!((version.options.name.as_str(), entry.version), ("site", 7));
        assert!(super::super::follow::is_exclusive(&version));
    }

    #[test]
    fn the_next_version_has_the_life_that_the_latest_had_before_a_client_shortened_it() {
        let mut latest = terms("keep=1 min=1 max=1 depth=-1").request(pin(1, "").cid);
        Followed::default().set(&mut latest.options, PATH);
        Terms::remember(&mut latest);
        latest.options.expire_at = Timestamp::from_unix(50, 0);

        let next =
            super::super::follow::next_version(&latest, pin(2, "").cid, PATH, Followed::default(), Timestamp::ZERO);

        assert_eq!(next.options.expire_at, Timestamp::ZERO);
    }

    #[test]
    fn a_version_that_a_client_has_changed_remembers_the_new_terms_of_its_name() {
        let mut version = terms("keep=1 min=1 max=1 depth=-1").request(pin(1, "").cid);
        Followed::default().set(&mut version.options, PATH);
        Terms::remember(&mut version);

        terms("keep=3 min=2 max=2 depth=-1").raise(&mut version, PATH);
        Terms::set_keep(&mut version, PATH, 2);

        assert_eq!(Terms::remembered(&version, PATH), Some(terms("keep=2 min=2 max=2 depth=-1")));
    }

    #[test]
    fn a_minimum_stays_next_to_every_peer() {
        let both = terms("keep=1 min=-1 max=-1 depth=-1").and(terms("keep=1 min=2 max=3 depth=-1"));
        let mut version = pin(1, "site");

        terms(&both.text()).raise(&mut version, PATH);

        assert_eq!(both.text(), "keep=1 min=-1 max=-1 depth=-1 needs=2");
        assert_eq!((version.is_everywhere(), version.options.copies_needed()), (true, 2));
    }

    proptest! {
        #[test]
        fn any_terms_that_can_be_read_are_read_back_unchanged(
            text in "(keep=-?[0-9]{1,3} min=-?[0-2] max=-?[1-3] depth=-?[01])?( (expires=)?-?[0-9]{0,20})?.{0,3}",
        ) {
            if let Some(terms) = Terms::parse(text.as_bytes()) {
                terms.raise(&mut pin(1, "site"), PATH);
                prop_assert_eq!(Terms::parse(terms.text().as_bytes()), Some(terms));
            }
        }
    }
}
