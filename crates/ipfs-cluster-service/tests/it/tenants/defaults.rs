//! Which users of `service.json` guard which port, and who gets in without any.

use super::{Member, call, password};
use crate::peer::{CtlRun, service};
use serde_json::{Value, json};

fn start(login: &str, edit: impl FnOnce(&mut Value)) -> Member {
    Member::start(&[], &[], |file| {
        ["restapi", "ipfsproxy", "pinsvcapi"].iter().for_each(|api| file["api"][api]["login"] = json!(login));
        ["restapi", "pinsvcapi"].iter().for_each(|api| file["api"][api]["cors_allowed_origins"] = json!([]));
        edit(&mut file["api"]);
    })
}

#[test]
fn proc_the_users_of_one_section_guard_the_others_only_if_these_say_so() {
    for (login, anonymous, warnings) in [("cluster", [401, 200, 200], 2), ("any", [401; 3], 0)] {
        let member = start(login, |api| api["restapi"]["basic_auth_credentials"] = json!({"ada": "secret"}));
        assert_eq!(["", &password("ada")].map(|login| member.at_each_port(login)), [anonymous, [200; 3]]);
        let check = CtlRun::of(service().arg("-c").arg(member.place.path()).args(["config", "check"])).stdout;
        let session = member.ask(&password("ada"), "GET /session").text();
        assert_eq!([check, session].map(|text| text.matches("is open").count()), [warnings; 2]);
    }
}

#[test]
fn proc_an_admin_of_the_pinning_service_does_not_manage_the_users_of_the_cluster() {
    let member = start("any", |api| api["pinsvcapi"]["basic_auth_credentials"] = json!({"sam": "secret"}));
    assert_eq!(member.at_each_port(""), [401; 3]);
    call(member.rest, &password("sam"), "POST /users/ada", r#"{"role": "admin"}"#).one();
    assert_eq!(member.at_each_port(&password("sam")), [401, 200, 401]);
    assert_eq!(call(member.service, &password("sam"), "POST /tokens?user=ada", "").status, 403);
}

#[test]
fn proc_without_users_no_web_page_gets_in() {
    let member = start("any", |_| {});
    for (headers, status) in
        [("Host: localhost", 200), ("Host: page.test", 403), ("Host: localhost\r\nOrigin: http://localhost:8080", 403)]
    {
        assert_eq!(member.at_each_port(&format!("\r\n{headers}")), [status; 3], "{headers}");
    }
}
