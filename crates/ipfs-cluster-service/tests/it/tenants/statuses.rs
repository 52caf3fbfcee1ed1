//! The lists of a tenant's pins by their status.

use super::{becomes, cluster, text};
use crate::pins::cid;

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
