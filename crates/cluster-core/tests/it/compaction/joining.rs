//! A new peer gets the copies of the pins instead of their history.

use super::peer::Peer;

#[test]
fn a_join_continues_after_a_restart_and_at_another_member() {
    let [mut first, mut second, mut newcomer] = [1, 2, 3].map(Peer::new);
    (0..500).for_each(|change| first.pin(&(change % 100).to_string(), &change.to_string()));
    first.1.set_page_rows(10);
    first.compact_alone();
    second.hear(&first);
    // Two for each page of copies, and those that open and seal.
    let nodes = 2 * 10 + 2;
    newcomer.fetch(&first, nodes / 2);
    assert!((30..70).contains(&newcomer.1.pin_count()), "{}", newcomer.1.pin_count());

    newcomer.upgrade(4);
    newcomer.fetch(&second, nodes / 2);

    assert_eq!((newcomer.1.is_walking(), newcomer.1.pin_digest()), (false, first.1.pin_digest()));
}
