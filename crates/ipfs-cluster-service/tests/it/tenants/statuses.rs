//! The lists of a tenant's pins by their status.

use super::{becomes, call, cluster, text};
use crate::pins::cid;
use cluster_types::Cid;

#[test]
fn proc_a_tenant_lists_only_their_own_unfinished_pins_under_their_own_names() {
    let [member] = cluster("crdt");
    let [ada, ann, bob] = member.add_team();
    member.upload(&ann, "name=complete", b"content");
    for (login, item, name) in [(&ada, 0, "shared"), (&ann, 0, "mine"), (&bob, 1, "other")] {
        member.ask(login, &format!("POST /pins/{}?name={name}", cid(item))).one();
    }

    for query in ["", "&local=true"] {
        let names = |login: &str| {
            let listed = member.ask(login, &format!("GET /pins?filter=queued,pinning,error{query}")).lines();
            Vec::from_iter(listed.iter().map(|status| text(&status["name"])))
        };
        becomes(|| [names(&ann), names(&bob)], [["mine"], ["other"]]);
    }
}

#[test]
fn proc_counts_by_status_are_right_with_many_pins_and_when_their_holder_stops() {
    let [member, mut holder] = cluster("crdt");
    let [ada, ann, _] = member.add_team();
    // These CIDs contain their blocks.
    let inline = (0..=u8::MAX).map(|byte| Cid::from_bytes(&[1, 0x55, 0, 1, byte]).expect("a CID"));
    let list: String = inline.chain((0..3).map(cid)).map(|cid| format!("{cid}\n")).collect();
    call(member.rest, &ann, &format!("POST /pins?replication=1&user-allocations={}", holder.place.id), list).lines();
    let counts = |login: &str| {
        let count =
            |status| call(member.service, login, &format!("GET /pins?status={status}"), "").one()["count"].take();
        let at_rest_api = member.ask(login, "GET /allocations?status=pinned&count=true").one()["count"].take();
        [at_rest_api, count("pinned"), count("queued,pinning,failed"), count("queued,pinning,pinned,failed")]
    };

    becomes(|| [counts(&ann), counts(&ada)], [[256, 256, 3, 259]; 2]);
    holder.peer.kill();

    assert_eq!([counts(&ann), counts(&ada)], [[0, 0, 259, 259]; 2]);
}
