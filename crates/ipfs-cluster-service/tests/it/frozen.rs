//! A peer whose process is frozen: its connections stay open, and nothing is answered.

use crate::crdt_cluster::{ALONE, all_see, can_choose, holders, places, talkative, until};
use crate::peer::Peer;
use crate::pins::cid;
use crate::place::Place;
use serde_json::json;

#[test]
fn proc_requests_skip_and_name_a_frozen_peer_until_it_answers_again() {
    let _alone = ALONE.blocking_lock();
    // The frozen peer stays a member with valid metrics for the whole test.
    let places = places(3, |file| {
        talkative(file);
        file["cluster"]["monitor_ping_interval"] = json!("5m");
        for informer in file["informer"].as_object_mut().expect("a section").values_mut() {
            informer["metric_ttl"] = json!("10m");
        }
    });
    let peers: Vec<Peer> = places.iter().map(Place::start).collect();
    all_see(&peers, 2);
    let (asked, id, everywhere) = (&peers[0], &places[2].id, cid(0).to_string());
    can_choose(asked, 3);
    let output = |args: &[&str]| {
        let run = asked.ctl(args);
        assert_eq!(run.code, 0, "{run:?}");
        run.stdout
    };
    output(&["pin", "add", "--wait", &everywhere]);

    peers[2].signal("STOP");
    let health = asked.ctl(&["health"]).stdout;
    assert!(health.contains(&format!("peer3 ({id}) does not answer")), "{health}");

    // A call that has waited fails with another text.
    let skipped = format!("{id} does not answer: requests skip it");
    for args in [&["status"][..], &["status", &everywhere], &["recover", &everywhere], &["peers", "ls"]] {
        let answer = output(args);
        assert_eq!(answer.matches(&skipped).count(), 1, "{args:?}: {answer}");
    }
    output(&["add", places[0].path().join("service.json").to_str().expect("a path")]);
    assert!(asked.hear("cannot send added blocks").contains(&skipped));
    let is_allocated = |number, copies| {
        let cid = cid(number).to_string();
        output(&["pin", "add", "--no-status", "--replication", copies, &cid]);
        output(&["pin", "ls", &cid]).contains(id)
    };
    assert!(!(1..=8).any(|number| is_allocated(number, "2")));
    assert!(is_allocated(9, "3"), "there are too few others");

    peers[2].signal("CONT");
    until(asked, &["status", &everywhere], |status| holders(status).len() == 3);
}
