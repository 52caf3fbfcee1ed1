//! Logins work at every peer and port as soon as they are made, and stop working for good.

use super::{Member, becomes, cluster, open, password};
use crate::crdt_cluster::ALONE;
use crate::peer::{CtlRun, service};
use serde_json::json;
use std::io::BufRead;

fn revoke(member: &Member, admin: &str, token: &str) {
    member.ask(admin, &format!("DELETE /tokens/{}", token.split('_').nth(1).expect("an ID"))).one();
}

#[test]
fn proc_a_login_works_at_every_peer_and_port_until_it_is_revoked() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let [first, second] = cluster(consensus);
        assert_eq!((second.at_each_port(""), first.ask("", "POST /users/pia").status), ([200; 3], 400));
        let [ada, ann, bob] = first.add_team();
        becomes(
            || [&ann, &bob, &password("ann"), ""].map(|login| second.at_each_port(login)),
            [[200; 3], [200; 3], [200; 3], [401; 3]],
        );
        assert_eq!(second.ask(&ada, "DELETE /users/ada").status, 409);

        let (_, feed) = open(second.rest, &bob, "GET /changes", b"");
        revoke(&first, &ada, &bob);
        first.set_user("ann", &json!({"password": "another"}));
        becomes(|| [&ann, &bob, &password("ann")].map(|login| second.at_each_port(login)), [[401; 3]; 3]);
        assert_eq!(feed.lines().map_while(Result::ok).take(2).count(), 1, "it ends before its second heartbeat");
    }
}

#[test]
fn proc_no_change_at_a_peer_that_was_cut_off_undoes_a_revocation() {
    let _alone = ALONE.blocking_lock();
    let [mut first, mut second] = cluster("crdt");
    let ([ada, _, bob], pia) = (first.add_team(), first.add_user("pia", json!({})));
    becomes(|| second.at_each_port(&pia), [200; 3]);
    assert!(second.peer.stop().success());
    first.ask(&ada, "DELETE /users/ann").one();
    revoke(&first, &ada, &bob);
    first.set_user("pia", &json!({"role": "read"}));
    assert!(first.peer.stop().success());

    second.peer = second.peer.again();
    ["ann", "bob", "pia"].iter().for_each(|name| second.set_user(name, &json!({"quota_pins": 9})));
    let ann = second.token("ann");
    first.peer = first.peer.again();

    for member in [&first, &second] {
        let limited = json!({"name": "pia", "role": "read", "tenant": true, "quota_bytes": null, "quota_pins": 9});
        becomes(|| member.ask(&ada, "GET /users").one()[2].take(), limited);
        assert_eq!([&ann, &bob, &password("ann")].map(|login| member.at_each_port(login)), [[401; 3]; 3]);
    }
}

#[test]
fn proc_a_peer_without_the_records_lets_nobody_in() {
    let _alone = ALONE.blocking_lock();
    let [mut first] = cluster("crdt");
    first.add_user("ada", json!({"role": "admin"}));
    let joiner = Member::start(&[], &["--bootstrap", &first.place.address], |_| {});
    assert_eq!(joiner.at_each_port(""), [401; 3]);
    drop(joiner);

    first.peer.kill();
    assert_eq!(CtlRun::of(service().arg("-c").arg(first.place.path()).args(["state", "cleanup", "--force"])).code, 0);
    first.peer = first.peer.again();
    assert_eq!(first.at_each_port(""), [401; 3]);
}
