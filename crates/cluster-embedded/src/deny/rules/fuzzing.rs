//! Checks that hold for the reader of denylists, whatever it gets.

use super::{Root, Rules};

const CID: &str = "bafkreid7gpqhtjk7g47gdy4mnj3z6zquug5xnoefz33qndkfaqcppe55nm";

/// Lists with each kind of rule.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let plain = format!("version: 1\n---\n/ipfs/{CID}/a%20b* hint:x\n!/ipns/example.org/a+b\n/any/where\n# text\n");
    let hashed = format!("//QmNLei78zWmzUdbeRB3CiUfAizWUrbeeZh5K1rhAQKCh51\r\n-//{}\r\n", "5a".repeat(32));
    vec![plain.into_bytes(), hashed.into_bytes()]
}

/// # Panics
/// When earlier lines make a list ignore a rule at its end.
pub fn check(bytes: &[u8]) {
    let list = [b"# in UTF-8\n", bytes, b"\n/ipfs/", CID.as_bytes()].concat();
    let Ok(rules) = Rules::parse(&list[..], &mut |_, _| {}) else { return };
    rules.of_path(&Root::named("example.org"), "a b");
    assert!(rules.of_block(&CID.parse().expect("a CID")).is_some_and(|verdict| !verdict.allows));
}

#[test]
fn fuzz_denylists() {
    cluster_testkit::mutate::fuzz("the reader of denylists", &samples(), check);
}
