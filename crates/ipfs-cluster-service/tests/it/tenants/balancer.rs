//! Tenants with real Kubos use `ipfs pin remote` through nginx, which gives each request to the next peer.

use super::{Member, becomes, use_kubo};
use crate::crdt_cluster::{ALONE, can_choose};
use crate::peer::free_port;
use crate::reverse_proxies::{Running, installed, set_up_nginx};
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::RealKubo;
use serde_json::json;
use std::process::{Command, Stdio};

#[test]
fn proc_two_tenants_pin_from_their_kubos_through_nginx_while_a_peer_is_killed() {
    let _alone = ALONE.blocking_lock();
    let Some(nginx) = installed("nginx") else { return };
    let Some(kubos) = (0..5).map(|_| RealKubo::start("none")).collect::<Option<Vec<_>>>() else { return };
    let mut members = Vec::<Member>::new();
    for kubo in &kubos[2..] {
        let join: Vec<&str> = members.iter().flat_map(|member| ["--bootstrap", &member.place.address]).collect();
        members.push(Member::start(&[], &join, |file| use_kubo(file, Some(kubo))));
    }
    members.iter().for_each(|member| can_choose(&member.peer, 3));
    let (folder, port, mut command) = (tempfile::tempdir().unwrap(), free_port(), Command::new(nginx));
    let servers: String = members.iter().map(|member| format!("server 127.0.0.1:{};", member.service)).collect();
    let site = format!(
        "upstream peers {{ {servers} }} server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://peers; }} }}"
    );
    set_up_nginx(&mut command, folder.path(), &site);
    let _nginx = Running(command.stderr(Stdio::null()).spawn().unwrap());
    becomes(|| std::net::TcpStream::connect(("127.0.0.1", port)).is_ok(), true);

    let [_, logins @ ..] = members[0].add_team();
    for (kubo, login) in kubos.iter().zip(&logins) {
        kubo.run(&[
            "pin",
            "remote",
            "service",
            "add",
            "team",
            &format!("http://127.0.0.1:{port}"),
            login.trim_start_matches("Bearer "),
        ]);
    }
    let remote = |tenant: usize, args: &[&str]| {
        kubos[tenant].ask(&[&["--timeout=60s", "pin", "remote"], args, &["--service=team"]].concat())
    };
    let pin = |tenant: usize, name: &str, seed| {
        let cid = kubos[tenant].add(&["--raw-leaves"], &tree::bytes(seed, 100_000)).to_string();
        assert!(remote(tenant, &["add", "--name", name, &cid]).contains("pinned"));
        cid
    };
    let common = [pin(0, "hers", 1), pin(1, "his", 1)];
    members[0].peer.kill();
    let later = pin(0, "later", 2);
    remote(0, &["rm", "--cid", &common[0]]);

    for (tenant, cid, name, seed) in [(0, &later, "later", 2), (1, &common[1], "his", 1)] {
        becomes(|| remote(tenant, &["ls"]), format!("{cid}\tpinned\t{name}"));
        for member in &members[1..] {
            becomes(|| member.usage(&logins[tenant]), json!([1, 100_000]));
            assert!(
                member.ask(&logins[tenant], &format!("GET /content/ipfs/{cid}")).body == tree::bytes(seed, 100_000)
            );
        }
    }
    members[1].set_user("bob", &json!({"quota_pins": 1}));
    let refused = kubos[1].command(&["pin", "remote", "add", "--service=team", &later]).output_in_time().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("1 of 1 pins"), "{refused:?}");
}
