//! Asks every route that changes something for a dry run. The routes come from the tables of the three APIs.

use super::{Member, becomes, call, form, password, text};
use cluster_types::access::Role;
use serde_json::{Value, json};

/// Queries that ask for a dry run.
const CLEAR: [&str; 4] = ["dry-run=true", "dry-run=1", "dry-run=TRUE", "dry-run=t&dry-run=True"];

/// Queries that could mean one.
const UNCLEAR: [&str; 7] = [
    "dry-run",
    "dry-run=",
    "dry-run=yes",
    "dry-run=%zz",
    "dry-run=false&dry-run=true",
    "dry-run=true&dry-run=false",
    "dry_run=true",
];

/// A request that would change something without `dry-run`.
struct Change {
    port: u16,
    /// Ends with `?` or `&`.
    request: String,
    body: Vec<u8>,
    has_dry_run: bool,
}

/// `cid` is pinned, and `token` is the ID of a token.
fn changes(member: &Member, admin: &str, cid: &str, token: &str) -> Vec<Change> {
    let peer = text(&member.ask(admin, "GET /id").one()["id"]);
    let change = |port, request: String, has_dry_run| {
        let query = match request.as_str() {
            "POST /backups/prune" => "keep=1&".into(),
            "POST /trash/restore" => "all=true&".into(),
            _ if port == member.proxy => format!("arg={cid}&pin=true&"),
            _ if request.ends_with("/options") => "name=changed&".into(),
            _ => String::new(),
        };
        let body = match request.as_str() {
            _ if request.ends_with("/add") || request.ends_with("/put") => form(b"new"),
            "POST /pins" | "DELETE /pins" | "POST /pins/{id}" => json!({"cid": cid}).to_string().into_bytes(),
            _ => Vec::new(),
        };
        let request = request.replace("/tokens/{id}", &format!("/tokens/{token}"));
        let request = super::routes::filled(&request.replace("{peer}", &peer).replace("{name}", "bob"), cid);
        Change { port, request: format!("{request}?{query}"), body, has_dry_run }
    };
    let mut all = Vec::new();
    for (path, operations) in member.ask(admin, "GET /openapi.json").one()["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations").iter().filter(|row| row.0 != "get") {
            let parameters = operation["parameters"].as_array().expect("parameters");
            let has_dry_run = parameters.iter().any(|parameter| parameter["name"] == "dry-run");
            all.push(change(member.rest, format!("{} {path}", method.to_uppercase()), has_dry_run));
        }
    }
    for (method, path, _) in cluster_node::pinning_routes().filter(|(method, ..)| !method.is_safe()) {
        all.push(change(member.service, format!("{method} {path}"), false));
    }
    let listed = cluster_node::proxy_permissions().filter(|(_, need)| need.role > Role::Read).map(|row| row.0);
    for command in listed.chain(["repo/gc", "block/rm", "key/gen"]) {
        all.push(change(member.proxy, format!("POST /api/v0/{command}"), false));
    }
    all
}

/// Everything that a route can change.
fn state(member: &Member, admin: &str) -> Vec<Vec<Value>> {
    let lists = ["allocations?requests=true", "trash", "users", "tokens", "backups", "peers/rebalance", "state/digest"];
    let of_rest = lists.map(|list| member.ask(admin, &format!("GET /{list}")));
    let of_node = ["key/list", "files/stat?arg=/"];
    let of_node = of_node.map(|command| call(member.proxy, admin, &format!("POST /api/v0/{command}"), ""));
    of_rest.iter().chain(&of_node).map(super::Reply::lines).collect()
}

#[test]
fn proc_every_route_that_changes_something_honors_a_dry_run_or_refuses_it() {
    let backups = tempfile::tempdir().expect("a folder");
    let member = Member::start(&[], &[], |file| file["maintenance"]["backup"] = json!({"location": backups.path()}));
    member.add_team();
    let admin = password("ada");
    let token = text(&member.ask(&admin, "POST /tokens").one()["id"]);
    let [pinned, removed] = ["pinned", "removed"].map(|content| member.upload(&admin, "", content.as_bytes()));
    for cid in [&pinned, &removed] {
        becomes(|| member.statuses(&admin, cid), ["pinned"]);
    }
    for _ in 0..2 {
        assert_eq!(member.ask(&admin, "POST /backups").one()["type"], "done");
    }
    member.ask(&admin, &format!("DELETE /pins/{removed}")).one();
    becomes(|| member.ask(&admin, "GET /trash").lines().len(), 1);
    let changes = changes(&member, &admin, &pinned, &token);
    let before = state(&member, &admin);

    for Change { port, request, body, has_dry_run } in &changes {
        for query in CLEAR.iter().chain(&UNCLEAR) {
            let reply = call(*port, &admin, &format!("{request}{query}"), body);
            let text = reply.text();
            if *has_dry_run && CLEAR.contains(query) {
                assert_eq!(reply.status, 200, "{request}{query}: {text}");
            } else {
                assert!(reply.status == 400 && text.contains("dry-run"), "{request}{query}: {} {text}", reply.status);
            }
        }
        assert_eq!(state(&member, &admin), before, "{request}");
    }

    // The state would have shown a change: without the parameter, the same requests make one. A single peer has
    // nothing to rebalance.
    let mut honored: Vec<&Change> = changes.iter().filter(|change| change.has_dry_run).collect();
    honored.retain(|change| !change.request.starts_with("POST /peers/rebalance"));
    assert_eq!(honored.len(), 4);
    for Change { port, request, body, .. } in honored {
        // Both restores need a pin that is missing.
        member.ask(&admin, &format!("DELETE /pins/{removed}"));
        becomes(|| member.ask(&admin, "GET /trash").lines().is_empty(), false);
        let before = state(&member, &admin);
        call(*port, &admin, &format!("{request}dry-run=0"), body).lines();
        assert_ne!(state(&member, &admin), before, "{request}");
    }
}
