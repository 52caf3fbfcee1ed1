//! Tries every route of every port, from the tables of routes, with every kind of login.

use super::{Member, becomes, call, form, open, password, text, use_kubo};
use cluster_testkit::RealKubo;
use cluster_types::access::Role;
use serde_json::{Value, json};

/// In the name, the metadata and the content of what `ann` has.
const PRIVATE: &str = "annsprivate";

struct Route {
    port: u16,
    /// With variables in braces.
    request: String,
    /// The role, and whether tenants are admitted.
    need: Option<(Role, bool)>,
}

fn routes(member: &Member, admin: &str, kubo: Option<&RealKubo>) -> Vec<Route> {
    let mut all = Vec::new();
    for (path, operations) in member.ask(admin, "GET /openapi.json").one()["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let need = operation["x-role"]
                .as_str()
                .map(|role| (role.parse().expect("a role"), operation["x-tenants"] == true));
            all.push(Route { port: member.rest, request: format!("{} {path}", method.to_uppercase()), need });
        }
    }
    for (method, path, need) in cluster_node::pinning_routes() {
        all.push(Route {
            port: member.service,
            request: format!("{method} {path}"),
            need: need.map(|need| (need.role, need.admits_tenants)),
        });
    }
    let listed = kubo.map_or_else(
        || "ipfs repo gc\nipfs key gen\nipfs config\nipfs block rm".into(),
        |kubo| kubo.ask(&["commands"]),
    );
    let others = listed.lines().map(|line| (line.trim_start_matches("ipfs ").replace(' ', "/"), (Role::Admin, false)));
    let table =
        cluster_node::proxy_permissions().map(|(command, need)| (command.to_owned(), (need.role, need.admits_tenants)));
    for (command, need) in std::collections::BTreeMap::from_iter(others.chain(table)) {
        all.push(Route {
            port: member.proxy,
            request: format!("POST /api/v0/{command}?arg={{cid}}&timeout=1s"),
            need: Some(need),
        });
    }
    let gateway = member.peer.gateway.iter().flat_map(|url| url.rsplit(':').next()?.parse().ok());
    all.extend(gateway.map(|port| Route { port, request: "GET /ipfs/{cid}".into(), need: Some((Role::Read, true)) }));
    all
}

pub(super) fn filled(request: &str, cid: &str) -> String {
    let values = [
        ("{cid}", cid),
        ("{path}", cid),
        ("{id}", cid),
        ("{namespace}", "ipfs"),
        ("{name}", "nobody"),
        ("{peer}", "x"),
    ];
    values.iter().fold(request.replace("{cid}/{path}", cid), |request, (name, value)| request.replace(name, value))
}

fn each_login_gets_what_the_table_says(member: &Member, routes: &[Route], has_kubo: bool) {
    let mut users = vec![("ada", Role::Admin, false), ("bob", Role::Pin, true)];
    for (name, role, tenant) in [("pia", Role::Pin, false), ("rex", Role::Read, false), ("tim", Role::Read, true)] {
        member.add_user(name, json!({"role": role, "tenant": tenant}));
        users.push((name, role, tenant));
    }
    let cid = member.upload(&password("ada"), "", b"of all");
    for Route { port, request, need } in routes {
        let status = |login: &str| {
            Some(open(*port, login, &filled(request, &cid), b"").0).filter(|status| matches!(status, 401 | 403))
        };
        assert_eq!(["", "Bearer ipfsc_000000000000000000_0"].map(status), [need.map(|_| 401); 2], "{request}");
        for &(name, role, tenant) in &users {
            let is_allowed = need.is_none_or(|(least, admits_tenants)| role >= least && (admits_tenants || !tenant));
            if tenant && is_allowed {
                member.ask(&password("ada"), &format!("POST /pins/{cid}?owner={name}")).one();
            }
            // Those would stop the daemon, change its configuration, or never end.
            if !(has_kubo && *port == member.proxy && role == Role::Admin && *need == Some((role, false))) {
                assert_eq!(status(&password(name)), (!is_allowed).then_some(403), "{name}: {request}");
            }
        }
    }
}

/// `ann` has one CID alone, one in common with `bob`, and one in the trash.
fn no_route_shows_or_changes_another_tenants_pins(member: &Member, routes: &[Route], ann: &str, bob: &str) {
    let upload = |content: &str| member.upload(ann, &format!("name={PRIVATE}&meta-key={PRIVATE}"), content.as_bytes());
    let [own, common, removed] = [PRIVATE, "common", "removed"].map(upload);
    member.ask(ann, &format!("DELETE /pins/{removed}")).one();
    let of_ann = || {
        ["GET /allocations", "GET /trash", "GET /usage", "GET /tokens"].map(|request| member.ask(ann, request).lines())
    };
    let before = of_ann();
    let queries = [
        "",
        "local=true",
        "requests=true",
        "sort=name&status=pinned",
        "cids={cid}",
        "cid={cid}",
        "all=true",
        "owner=ann",
        "user=ann",
        "name=x",
        "type=all&names=true",
    ];
    for Route { port, request, .. } in
        routes.iter().filter(|route| route.need.is_none_or(|need| need.1) && route.request != "GET /changes")
    {
        for (cid, query) in [&own, &common].into_iter().flat_map(|cid| queries.map(|query| (cid, query))) {
            // Whoever knows a CID can pin it, and then has it too.
            if member.cids(bob) != [common.clone()] {
                call(member.rest, bob, "DELETE /pins", member.cids(bob).join("\n"));
                member.ask(bob, &format!("POST /pins/{common}")).one();
            }
            let request = filled(&format!("{request}{}{query}", if request.contains('?') { '&' } else { '?' }), cid);
            let body = if request.starts_with("GET") || *port == member.proxy {
                String::new()
            } else {
                json!({"cid": cid}).to_string()
            };
            let shown = call(*port, bob, &request, body).text();
            assert!(
                ![PRIVATE, &removed, "\"ann\"", "user:ann"].iter().any(|private| shown.contains(private)),
                "{request}: {shown}"
            );
        }
    }
    for (port, request, body) in [
        (member.rest, format!("POST /pins/{common}?pin-update={own}"), Vec::new()),
        (member.proxy, format!("POST /api/v0/pin/update?arg={own}&arg={common}"), Vec::new()),
        (member.proxy, format!("POST /api/v0/cat?arg=/ipfs/{common}/../{own}"), Vec::new()),
        (member.proxy, format!("POST /api/v0/cat/{own}?arg={common}"), Vec::new()),
        (member.proxy, format!("POST /api/v0/cat?arg={common}"), form(own.as_bytes())),
    ] {
        assert!(!call(port, bob, &request, body).text().contains(PRIVATE), "{request}");
    }
    assert_eq!(member.ask(bob, "GET /allocations?count=true").one()["count"], 1);
    assert_eq!(call(member.service, bob, "GET /pins", "").one()["count"], 1);
    assert_eq!(of_ann(), before);

    let last = upload("last");
    let seen: Vec<Value> = member.events(ann, "pin.added,pin.changed,pin.removed,request", 5);
    assert_eq!(
        seen.iter().map(|event| text(&event["cid"])).collect::<Vec<_>>(),
        [own, common, removed.clone(), removed, last]
    );
}

fn try_all(kubo: Option<&RealKubo>) {
    let member = Member::start(&[], &[], |file| {
        file["ipfs_connector"]["embedded"]["gateway_login"] = json!(true);
        use_kubo(file, kubo);
    });
    let [ada, ann, bob] = member.add_team();
    let mut routes = routes(&member, &ada, kubo);
    routes.retain(|route| kubo.is_none() || route.port == member.proxy);
    no_route_shows_or_changes_another_tenants_pins(&member, &routes, &ann, &bob);
    each_login_gets_what_the_table_says(&member, &routes, kubo.is_some());
}

#[test]
fn proc_every_route_of_every_port_admits_only_its_users() {
    try_all(None);
}

#[test]
fn proc_every_command_of_a_real_kubo_admits_only_its_users() {
    if let Some(kubo) = RealKubo::start("none") {
        try_all(Some(&kubo));
    }
}

#[test]
fn proc_a_tenant_works_with_the_command_line_of_kubo() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let member = Member::start(&[], &[], |file| use_kubo(file, Some(&kubo)));
    let ([_, ann, _], api) = (member.add_team(), format!("--api=/ip4/127.0.0.1/tcp/{}", member.proxy));
    let cid = kubo.add(&[&api, "--api-auth=basic:ann:secret"], b"hers").to_string();
    let token = ann.replace("Bearer ", "--api-auth=bearer:");
    assert_eq!([kubo.ask(&[&api, &token, "cat", &cid]), kubo.ask(&[&api, &token, "pin", "ls", "-q"])], ["hers", &cid]);
    becomes(|| member.usage(&ann), json!([1, 12]));
    becomes(|| member.peer.last_said(|line| line.contains("/api/v0/cat") && line.contains("ann")).is_some(), true);
    assert_eq!(member.peer.last_said(|line| line.contains("api-auth")), None);
    for option in ["pin=false", "to-files=/x", "nocopy=true", "shard=true", "inline=true&inline-limit=100"] {
        assert!(call(member.proxy, &ann, &format!("POST /api/v0/add?{option}"), form(b"x")).status >= 400, "{option}");
    }
}

#[test]
fn proc_an_update_at_the_proxy_removes_the_old_request_of_a_tenant() {
    let [member] = super::cluster("crdt");
    let [admin, ann, _] = member.add_team();
    let old = member.upload(&ann, "", b"old");
    let new = member.upload(&admin, "", b"new");

    let updated = call(member.proxy, &ann, &format!("POST /api/v0/pin/update?arg={old}&arg={new}"), "");

    assert_eq!(updated.one()["Pins"], json!([old, new]));
    becomes(|| member.cids(&ann), [new]);
}
