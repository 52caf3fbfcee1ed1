//! Who has removed a pin, and how it comes back.

use super::{Member, becomes, cluster, text};
use crate::crdt_cluster::ALONE;
use crate::tree;
use serde_json::{Value, json};

fn fields(values: &[Value], names: &[&str]) -> Vec<String> {
    values.iter().map(|value| names.iter().map(|name| text(&value[name])).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn proc_what_a_user_has_removed_is_restored_at_another_peer_as_it_was() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let [first, second] = cluster(consensus);
        let ([ada, ann, bob], pia) = (first.add_team(), first.add_user("pia", json!({})));
        let at =
            |member: &Member| format!("replication=1&user-allocations={}&meta-key=value&expire-in=9h", member.place.id);
        let cids = [(&ann, &first, "one"), (&ada, &second, "two"), (&bob, &first, "three")]
            .map(|(login, holder, name)| first.upload(login, &format!("name={name}&{}", at(holder)), name.as_bytes()));
        becomes(|| second.cids(&ada).len(), 3);
        first.ask(&bob, &format!("DELETE /pins/{}", cids[2])).one();
        let export = || first.ask(&ada, "GET /allocations?requests=true").lines();
        let before = export();
        cids[..2].iter().for_each(|cid| drop(first.ask(&pia, &format!("DELETE /pins/{cid}")).one()));
        becomes(|| second.cids(&ada).len(), 0);

        assert_eq!(fields(&first.events(&ann, "pin.added", 1), &["user"]), ["ann"]);
        assert_eq!(first.ask(&ada, &format!("POST /pins/{}?owner=anne", cids[0])).status, 400);
        let by_pia = format!("pia {}", pia.split('_').nth(1).unwrap());
        assert_eq!(fields(&second.events(&ann, "pin.removed", 1), &["user", "token"]), [by_pia]);
        assert_eq!(second.ask(&ada, "POST /trash/restore?all=true&dry-run=true").lines().len(), 3);
        let restored = second.ask(&ada, "POST /trash/restore?user=pia&since=1h").lines();
        assert_eq!(fields(&restored, &["content", "error"]), ["stored "; 2]);
        becomes(export, before);
        assert_eq!(second.ask(&ann, &format!("GET /content/ipfs/{}", cids[0])).text(), "one");
        let ids = [&first, &second].map(|member| fields(&member.events(&ann, "pin.added", 2), &["id"]));
        assert!(ids[0] == ids[1] && ids[0][0] != ids[0][1], "{ids:?}");

        first.ask(&ada, "POST /ipfs/gc").one();
        assert_eq!(
            fields(&second.ask(&ada, "POST /trash/restore?all=true").lines(), &["name", "content"]),
            ["three gone"]
        );
    }
}

#[test]
fn proc_expired_and_sharded_pins_are_restored_after_a_kill() {
    let ([mut member], content) = (cluster("crdt"), tree::bytes(1, 1_000_000));
    member.upload("", "expire-in=3s", b"brief");
    member.upload("", "shard=true&shard-size=600000&name=large", &content);
    let root = text(&member.ask("", "GET /allocations?filter=meta-pin").one()["cid"]);
    let shards = member.ask("", &format!("GET /allocations/{root}/shards")).lines().len();
    member.ask("", &format!("DELETE /pins/{root}")).one();
    becomes(|| member.cids("").len(), 0);
    member.peer.kill();
    member.peer = member.peer.again();

    let restored = member.ask("", "POST /trash/restore?all=true").lines();
    assert_eq!(fields(&restored, &["content", "error"]), ["stored "; 2]);
    assert_eq!(
        (restored.iter().filter(|pin| pin["was_expired"] == true).count(), member.cids("").len()),
        (1, shards + 3)
    );
    member.ask("", "POST /ipfs/gc").one();
    assert!(member.ask("", &format!("GET /content/ipfs/{root}")).body == content);
}

#[test]
fn proc_a_change_keeps_the_options_that_it_does_not_name() {
    let [member] = cluster("crdt");
    let cid = member.upload("", "name=old&meta-a=1&meta-b=2&expire-in=9h", b"content");
    let mut expected = member.ask("", &format!("GET /allocations/{cid}")).one();
    for (query, changed) in [
        ("name=new", json!({"name": "new"})),
        ("meta-c=3&unset-meta=a", json!({"metadata": {"b": "2", "c": "3"}})),
        (
            "replication-min=1",
            json!({"replication_factor_min": 1, "replication_factor_max": 1, "allocations": [member.place.id]}),
        ),
        ("expire-at=never", json!({"expire_at": "0001-01-01T00:00:00Z"})),
        ("name=lost&replication=5", json!({})),
        ("name=lost&mode=direct", json!({})),
    ] {
        let status = member.ask("", &format!("POST /allocations/{cid}/options?{query}")).status;
        expected.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        assert_eq!(
            (status == 200, &member.ask("", &format!("GET /allocations/{cid}")).one()),
            (changed != json!({}), &expected),
            "{query}"
        );
    }
}
