//! Tests each rule.

use super::*;

const DEFAULTS: DefaultFactors = DefaultFactors { min: -1, max: -1 };

fn now() -> Timestamp {
    Timestamp::from_unix(1_000, 0)
}

fn pin(min: i32, max: i32) -> Pin {
    let options = PinOptions { replication_factor_min: min, replication_factor_max: max, ..PinOptions::default() };
    Pin::new("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID"), options)
}

fn refused(pin: Pin, existing: Option<&Pin>) -> String {
    prepare(pin, existing, DEFAULTS, now()).expect_err("refused").to_string()
}

#[test]
fn factors_are_checked_in_the_reference_s_order() {
    assert_eq!(refused(pin(3, 2), None), "cluster.replication_factor_min is larger than max");
    assert_eq!(refused(pin(-3, 2), None), "cluster.replication_factor_min is wrong");
    assert_eq!(refused(pin(-3, -2), None), "cluster.replication_factor_min is wrong");
    assert_eq!(refused(pin(-1, 2), None), "cluster.replication_factor_min and max must be -1 when one of them is");
    let ready = prepare(pin(0, 0), None, DefaultFactors { min: 1, max: 2 }, now()).expect("ready");
    assert_eq!((ready.options.replication_factor_min, ready.options.replication_factor_max), (1, 2));
    assert_eq!(ready.timestamp, now());
}

#[test]
fn one_factor_is_enough_whatever_the_defaults_are() {
    let alone = [(1, 0), (4, 0), (-1, 0), (0, 1), (0, 4), (0, -1)];
    let with = |defaults| {
        alone.map(|(min, max)| {
            let options = prepare(pin(min, max), None, defaults, now()).expect("ready").options;
            (options.replication_factor_min, options.replication_factor_max)
        })
    };

    assert_eq!(with(DEFAULTS), [(1, 1), (4, 4), (-1, -1), (1, 1), (4, 4), (-1, -1)]);
    assert_eq!(with(DefaultFactors { min: 2, max: 3 }), [(1, 3), (4, 4), (-1, -1), (1, 1), (2, 4), (-1, -1)]);
    assert_eq!(refused(pin(-2, 0), None), "cluster.replication_factor_min is wrong");
}

#[test]
fn a_pin_that_has_expired_is_refused() {
    let mut late = pin(1, 1);
    late.options.expire_at = Timestamp::from_unix(999, 0);
    assert_eq!(refused(late, None), "pin.ExpireAt set before current time");
}

#[test]
fn a_recursive_pin_does_not_become_direct_and_a_direct_one_may_become_recursive() {
    let recursive = pin(1, 1);
    let mut direct = pin(1, 1);
    direct.options.mode = PinMode::Direct;
    direct.max_depth = 0;
    assert!(refused(direct.clone(), Some(&recursive)).starts_with("cannot repin a CID which is already pinned"));
    assert!(prepare(recursive, Some(&direct), DEFAULTS, now()).is_ok());
}

#[test]
fn an_update_copies_everything_but_name_and_expiry() {
    let mut existing = pin(2, 3);
    existing.options.name = "old".into();
    let to: Cid = "QmW3J3czdUzxRaaN31Gtu5T1U5br3t631b8AHdvxHdsHWg".parse().expect("a CID");

    let updated = update(&existing, to, None, &PinOptions::default(), now()).expect("updated");
    assert_eq!((updated.cid, updated.options.name.as_str()), (to, "old"));
    assert_eq!(updated.options.pin_update, Some(existing.cid));
    assert_eq!(updated.options.replication_factor_max, 3);

    existing.kind = PinType::Shard;
    assert_eq!(
        update(&existing, to, None, &PinOptions::default(), now()).expect_err("refused").to_string(),
        "this pin type cannot be updated"
    );
    assert!(check_unpin(&existing).is_err());
}

#[test]
fn an_update_onto_a_pin_shortens_its_life_only_if_asked_and_never_makes_it_direct() {
    let later = |secs| Timestamp::from_unix(now().unix_secs() + secs, 0);
    let target = pin(1, 1);
    let mut source = pin(1, 1);
    source.options.expire_at = later(5);
    let end = |source: &Pin, expire_at| {
        let request = PinOptions { expire_at, ..PinOptions::default() };
        update(source, target.cid, Some(&target), &request, now()).map(|pin| pin.options.expire_at)
    };

    assert_eq!([Timestamp::ZERO, later(9)].map(|asked| end(&source, asked)), [Ok(Timestamp::ZERO), Ok(later(9))]);
    source.options.mode = PinMode::Direct;
    source.max_depth = 0;
    let updated = update(&source, target.cid, Some(&target), &PinOptions::default(), now()).expect("updated");
    assert_eq!((updated.options.mode, updated.max_depth), (PinMode::Recursive, -1));
}

#[test]
fn a_pin_above_the_size_limit_is_refused_also_as_an_update() {
    let mut large = pin(-1, -1);
    large.options.metadata = Some([("notes".to_owned(), "x".repeat(PIN_BYTES_MAX - 100))].into_iter().collect());
    let stored = prepare(large.clone(), None, DEFAULTS, now()).expect("below the limit");

    large.options.name = "n".repeat(100);

    let refusal = update(&stored, stored.cid, None, &large.options, now()).expect_err("refused").to_string();
    assert!(refusal.contains("have 524305 bytes, and the limit is 524288"), "{refusal}");
    assert_eq!(refused(large, None), refusal);
}

#[test]
fn a_root_can_renew_its_list_although_another_owner_has_pinned_that_recursively() {
    let cid = cluster_testkit::chance::numbered_cid;
    let list = sharded::list(cid(0), cid(1), &PinOptions::default());
    let combined =
        Pin { max_depth: -1, options: PinOptions { mode: PinMode::Recursive, ..list.options.clone() }, ..list.clone() };

    assert_eq!(check_change(&list, &combined), Ok(()));
}

#[test]
fn an_extended_request_keeps_the_greater_of_each_factor_and_its_kind() {
    let with = |(replication_factor_min, replication_factor_max)| {
        let options = PinOptions { replication_factor_min, replication_factor_max, ..PinOptions::default() };
        Pin::new(cluster_testkit::chance::numbered_cid(0), options)
    };
    let extended = |own, new| requests::kept(own, &with(new), cluster_types::Purpose::Extend, Timestamp::ZERO);

    for (one, other, both) in [((1, 3), (2, 2), (2, 3)), ((-1, -1), (2, 2), (-1, -1))] {
        let mut both = with(both);
        both.options.keep_minimum(2);
        for (own, new) in [(one, other), (other, one)] {
            let [mut raised, mut uploaded] = [with(own), with(own)];
            requests::raise(&mut raised, &with(new));
            requests::extend(&mut uploaded, &with(new), false);
            assert_eq!([extended(with(own), new).unwrap(), raised, uploaded], std::array::repeat::<_, 3>(both.clone()));
        }
    }
    for (partial, both) in [((0, 0), (1, 2)), ((3, 0), (3, 3)), ((0, 3), (1, 3)), ((0, -1), (-1, -1))] {
        assert_eq!(extended(with((1, 2)), partial), Some(with(both)));
    }
    assert_eq!(extended(Pin { kind: PinType::Meta, ..with((1, 1)) }, (2, 2)), None);
}

#[test]
fn an_update_takes_over_no_expiry_that_has_passed() {
    let mut source = pin(1, 1);
    source.options.expire_at = Timestamp::from_unix(now().unix_secs() - 1, 0);

    assert!(update(&source, source.cid, None, &PinOptions::default(), now()).is_err());
    assert!(update(&source, source.cid, Some(&pin(1, 1)), &PinOptions::default(), now()).is_ok());
}

#[test]
fn a_shard_keeps_the_minimum_of_each_root_whichever_labels_it_shows() {
    let shard = |name: &str, needed| {
        let mut options = PinOptions { name: name.into(), replication_factor_min: -1, ..PinOptions::default() };
        options.keep_minimum(needed);
        sharded::shard(cluster_testkit::chance::numbered_cid(0), 0, None, 0, &options)
    };

    for (first, later) in [(2, 1), (1, 2)] {
        let mut requests = cluster_types::Requests::shared(shard("first", first));
        sharded::relabel(&mut requests, &shard("later", later));
        assert_eq!(requests.pin(), Some(shard("later", first)));
    }
}
