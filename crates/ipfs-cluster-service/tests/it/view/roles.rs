//! Users, roles and tokens.

use super::{ask, lone, send};
use crate::peer::{CtlRun, ctl};
use crate::pins::cid;
use crate::place::read;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::io::BufRead;

/// All passwords are `secret`.
pub(super) fn add_users(file: &mut Value) {
    for api in ["restapi", "pinsvcapi"] {
        file["api"][api]["basic_auth_credentials"] = json!({"ada": "secret"});
        file["api"][api]["users"] = json!({
            "pia": {"password": "$2y$04$u83WeH98pjEFyVJpmjkQguraSC3jOrREd.BkhD/PZyNPMJ4Qlovm.", "role": "pin"},
            "rex": {"password": "secret", "role": "read"},
        });
    }
}

fn basic(user: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:secret")))
}

fn bearer(answer: (u16, Value)) -> String {
    format!("Authorization: Bearer {}\r\n", answer.1["token"].as_str().expect("a token"))
}

#[test]
fn proc_a_role_allows_its_routes_by_password_and_by_token() {
    let (place, peer) = lone(&[], add_users);
    let requests = ["GET /", "GET /id", &format!("POST /pins/{}", cid(1)), "POST /ipfs/gc"];
    let statuses = |login: &str| requests.map(|request| ask(&peer.api, request, login).0);

    assert_eq!([statuses(""), statuses(&basic("nobody"))], [[200, 401, 401, 401]; 2]);
    for (user, expected) in [("rex", [200, 200, 403, 403]), ("pia", [200, 200, 200, 403]), ("ada", [200; 4])] {
        let [signed, random] =
            ["POST /token", "POST /tokens"].map(|request| bearer(ask(&peer.api, request, &basic(user))));
        assert_eq!([basic(user), signed, random].map(|login| statuses(&login)), [expected; 3], "{user}");
    }
    assert_eq!(statuses(&bearer(ask(&peer.api, "POST /token?role=read", &basic("ada")))), [200, 200, 403, 403]);
    assert_eq!(statuses(&bearer(ask(&peer.api, "POST /token?lifetime=1ns", &basic("ada"))))[1], 401);
    for lifetime in ["0s", "87600h"] {
        let (_, answer) = ask(&peer.api, &format!("POST /token?lifetime={lifetime}"), &basic("ada"));
        let claims = answer["token"].as_str().and_then(|token| token.split('.').nth(1)).expect("a signed token");
        let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).expect("base64")).expect("JSON");
        let tomorrow = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() + 25 * 60 * 60;
        assert!(claims["exp"].as_u64().is_some_and(|end| end < tomorrow), "{lifetime}: {claims}");
    }
    let limited = bearer(ask(&peer.api, "POST /tokens?role=read", &basic("ada")));
    assert_eq!(statuses(&limited), [200, 200, 403, 403]);
    assert_eq!(["POST /token", "POST /tokens"].map(|request| ask(&peer.api, request, &limited).0), [403; 2]);
    assert_eq!(ask(&peer.api, "POST /tokens?role=admin", &basic("pia")).0, 403);
    assert_eq!(statuses(&bearer(ask(&peer.api, "POST /tokens?lifetime=1ns", &basic("ada"))))[1], 401);
    assert_eq!(peer.last_said(|line| line.contains("ERROR")), None, "these are errors of the client");

    let service = read(place.path().join("service.json"))["api"]["pinsvcapi"]["http_listen_multiaddress"].clone();
    let unpin = format!("DELETE /pins/{}", cid(1));
    assert_eq!(["rex", "pia"].map(|user| ask(service.as_str().unwrap(), &unpin, &basic(user)).0), [403, 202]);
}

#[test]
fn proc_a_token_lasts_through_restarts_until_it_is_revoked_or_the_password_changes() {
    let (place, mut peer) = lone(&[], add_users);
    let [first, second] =
        ["first", "second"].map(|name| peer.ctl(&["-f", "--basic-auth", "pia:secret", "token", "create", name]).stdout);
    peer.kill();
    peer = peer.again();
    let by = |user: &str, args: &[&str]| peer.ctl(&[&["-f", "--basic-auth", &format!("{user}:secret")], args].concat());
    assert_eq!(["ada", "pia", "rex"].map(|user| by(user, &["token", "ls"]).stdout.lines().count()), [2, 2, 0]);
    assert!(!std::fs::read_to_string(place.path().join("restapi-tokens.json")).unwrap().contains(&first.trim()[20..]));
    let mut feed = send(&peer.api, "GET /changes", &format!("Authorization: Bearer {}\r\n", first.trim()))
        .lines()
        .map_while(Result::ok);
    assert!(feed.any(|line| line.contains("heartbeat")));

    assert_eq!(ask(&peer.api, &format!("DELETE /tokens/{}", &first[6..18]), &basic("rex")).0, 404);
    assert_eq!(by("ada", &["token", "rm", "first"]).code, 0);
    assert_eq!(
        [&first, &second].map(|token| peer.ctl(&["-f", "--token", token, "pin", "add", &cid(1).to_string()]).code),
        [2, 0]
    );
    assert!(!feed.any(|line| line.contains("pin.added")), "a revoked token reads no more events");

    peer.kill();
    place.configure(&[], |file| file["api"]["restapi"]["users"]["pia"]["password"] = json!("another"));
    assert_eq!(peer.again().ctl(&["-f", "--token", &second, "id"]).code, 2);
}

/// Otherwise somebody who tries a token for reading would act with the password in their environment.
#[test]
fn proc_a_password_wins_against_a_token_only_as_a_flag_against_a_variable() {
    let (_place, peer) = lone(&[], add_users);
    let token = peer.ctl(&["-f", "--basic-auth", "rex:secret", "token", "create", "reading"]).stdout;
    let logins = [("--basic-auth", "CLUSTER_CREDENTIALS", "ada:secret"), ("--token", "CLUSTER_TOKEN", token.trim())];
    let may_collect = |as_flags: [bool; 2]| {
        let mut command = ctl();
        for ((flag, variable, value), is_flag) in logins.into_iter().zip(as_flags) {
            if is_flag {
                command.args([flag, value])
            } else {
                command.env(variable, value)
            };
        }
        CtlRun::of(command.args(["-f", "--host", &peer.api, "ipfs", "gc"])).code == 0
    };

    assert_eq!(
        [[true, false], [true, true], [false, true], [false, false]].map(may_collect),
        [true, false, false, false]
    );
}
