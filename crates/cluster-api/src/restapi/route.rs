//! The table of routes. It finds the route of a request by the rules of the reference.

use super::parameters::{DOWNLOAD, SCOPE, TOKEN, backup, feed, job, peer, pin, search, trash};
pub(super) use crate::common::table::Found;
use crate::common::table::{
    self,
    Part::{self, Any, Is, Namespace, Rest},
};
use http::Method;

// The names are those of the reference's handlers. The order is the one in which the reference tries its routes: it
// decides between 404 and 405. A route that changes something refuses `dry-run`, unless its parameters include that.
table::routes! {
    Backups: GET [Is("backups")] ADMIN,
    BackupCreate: POST [Is("backups")] ADMIN takes [backup::CREATE],
    BackupVerify: POST [Is("backups"), Is("verify")] ADMIN,
    BackupPrune: POST [Is("backups"), Is("prune")] ADMIN only [backup::PRUNE],
    BackupRestore: POST [Is("backups"), Is("restore")] ADMIN only [backup::RESTORE, search::CONDITIONS],
    Jobs: GET [Is("jobs")] READ,
    JobCancel: DELETE [Is("jobs"), Any] ADMIN,
    VerifyJob: POST [Is("jobs"), Is("verify")] ADMIN only [job::VERIFY],
    BackupJob: POST [Is("jobs"), Is("backup")] ADMIN takes [backup::CREATE],
    BackupVerifyJob: POST [Is("jobs"), Is("backup_verify")] ADMIN,
    PruneJob: POST [Is("jobs"), Is("prune")] ADMIN only [job::PRUNE],
    RestoreJob: POST [Is("jobs"), Is("restore")] ADMIN only [job::RESTORE, search::CONDITIONS],
    Settings: GET [Is("config")] ADMIN,
    Setting: GET [Is("config"), Any] ADMIN,
    SettingsChange: PATCH [Is("config")] ADMIN,
    Denylist: GET [Is("denylist")] ADMIN,
    DenylistAdd: POST [Is("denylist")] ADMIN,
    DenylistRemove: DELETE [Is("denylist")] ADMIN,
    Invite: POST [Is("invitations")] ADMIN takes [peer::INVITE],
    Users: GET [Is("users")] ADMIN,
    UserAdd: POST [Is("users"), Any] ADMIN,
    UserSet: PATCH [Is("users"), Any] ADMIN,
    UserRemove: DELETE [Is("users"), Any] ADMIN,
    Password: POST [Is("password")] READ_OWN,
    Usage: GET [Is("usage")] READ_OWN,
    Space: GET [Is("health"), Is("space")] READ,
    Du: GET [Is("du")] READ,
    Trash: GET [Is("trash")] READ_OWN only [trash::CONDITIONS, trash::LIST],
    Restore: POST [Is("trash"), Is("restore")] PIN_OWN only [trash::RESTORE, trash::CONDITIONS],
    PinSet: POST [Is("allocations"), Any, Is("options")] PIN_OWN takes [pin::CHANGE],
    CheckPinSet: GET [Is("allocations"), Any, Is("options"), Is("check")] PIN_OWN takes [pin::CHANGE],
    CheckUnpin: GET [Is("allocations"), Any, Is("unpin"), Is("check")] PIN_OWN,
    Changes: GET [Is("changes")] READ_OWN takes [feed::FOLLOW],
    Content: GET [Is("content"), Namespace, Rest] READ_OWN takes [DOWNLOAD],
    Ls: GET [Is("ls"), Namespace, Rest] READ_OWN,
    PinList: POST [Is("pins")] PIN_OWN takes [pin::OPTIONS, pin::PIN, pin::PIN_LIST],
    UnpinList: DELETE [Is("pins")] PIN_OWN takes [pin::UNPIN_LIST],
    Verify: POST [Is("pins"), Any, Is("verify")] PIN,
    Purge: POST [Is("purge"), Any] ADMIN,
    VerifyAll: POST [Is("health"), Is("verify")] ADMIN,
    TokenCreate: POST [Is("tokens")] READ_OWN takes [TOKEN],
    Tokens: GET [Is("tokens")] READ_OWN,
    TokenRevoke: DELETE [Is("tokens"), Any] READ_OWN,
    Id: GET [Is("id")] READ_OWN,
    Version: GET [Is("version")] READ_OWN,
    Peers: GET [Is("peers")] READ,
    PeerAdd: POST [Is("peers")] ADMIN,
    PeerRemove: DELETE [Is("peers"), Any] ADMIN,
    Rebalance: POST [Is("peers"), Is("rebalance")] ADMIN takes [peer::REBALANCE],
    RebalanceProgress: GET [Is("peers"), Is("rebalance")] READ,
    Drain: POST [Is("peers"), Any, Is("drain")] ADMIN,
    DrainCancel: DELETE [Is("peers"), Any, Is("drain")] ADMIN,
    DrainProgress: GET [Is("peers"), Any, Is("drain")] READ,
    Add: POST [Is("add")] PIN_OWN takes [pin::OPTIONS, pin::ADD],
    Allocations: GET [Is("allocations")] READ_OWN takes [search::CONDITIONS, search::SEARCH, search::PINS],
    Allocation: GET [Is("allocations"), Any] READ_OWN takes [search::PIN],
    StatusAll: GET [Is("pins")] READ_OWN takes [search::CONDITIONS, search::SEARCH, search::STATUSES],
    Recover: POST [Is("pins"), Any, Is("recover")] PIN_OWN takes [SCOPE],
    RecoverAll: POST [Is("pins"), Is("recover")] PIN takes [SCOPE],
    Status: GET [Is("pins"), Any] READ_OWN takes [SCOPE],
    Pin: POST [Is("pins"), Any] PIN_OWN takes [pin::OPTIONS, pin::PIN],
    PinPath: POST [Is("pins"), Namespace, Rest] PIN_OWN takes [pin::OPTIONS, pin::PIN],
    Unpin: DELETE [Is("pins"), Any] PIN_OWN,
    UnpinPath: DELETE [Is("pins"), Namespace, Rest] PIN_OWN,
    RepoGc: POST [Is("ipfs"), Is("gc")] ADMIN takes [SCOPE],
    Graph: GET [Is("health"), Is("graph")] READ takes [peer::GRAPH],
    Alerts: GET [Is("health"), Is("alerts")] READ,
    Bandwidth: GET [Is("health"), Is("bandwidth")] READ,
    Metrics: GET [Is("monitor"), Is("metrics"), Any] READ,
    MetricNames: GET [Is("monitor"), Is("metrics")] READ,
    Token: POST [Is("token")] READ_OWN takes [TOKEN],
    Health: GET [Is("health")] ANYONE,
    Ready: GET [Is("health"), Is("ready")] ANYONE,
    Page: GET [Is("")] ANYONE,
    OpenApi: GET [Is("openapi.json")] READ_OWN,
    State: GET [Is("state")] READ,
    StateDigest: GET [Is("state"), Is("digest")] READ,
    Explain: GET [Is("pins"), Any, Is("explain")] READ_OWN,
    Shards: GET [Is("allocations"), Any, Is("shards")] READ_OWN,
    ClusterHealth: GET [Is("health"), Is("cluster")] READ,
    Latency: GET [Is("health"), Is("latency")] READ,
    Indexes: GET [Is("state"), Is("indexes")] READ,
    Session: GET [Is("session")] READ_OWN,
    ApiPage: GET [Is("api")] READ_OWN,
    WebUi: GET [Is("webui")] ANYONE,
    DashboardFile: GET [Is("dashboard"), Any] ANYONE,
}

impl Route {
    /// Whether its answer depends on pins that the client can have changed at another peer. New pins need not wait for those.
    pub(super) fn reads_pinset(self) -> bool {
        let only_adds = matches!(self, Self::Pin | Self::PinPath | Self::Add);
        self.takes_owner() && !only_adds
            || matches!(self, Self::Verify | Self::VerifyAll | Self::VerifyJob | Self::Purge | Self::Du)
    }

    /// Whether the parameter `owner` limits it to the pins of a tenant.
    pub(super) fn takes_owner(self) -> bool {
        let is_about_login = matches!(
            self,
            Self::Password | Self::Token | Self::TokenCreate | Self::Tokens | Self::TokenRevoke | Self::Session
        );
        let is_about_peer = matches!(self, Self::Id | Self::Version | Self::OpenApi | Self::ApiPage);
        self.need().is_some_and(|need| need.admits_tenants) && !is_about_login && !is_about_peer
    }
}

/// All routes: method, path with its variable parts in braces, name.
pub(super) fn all() -> impl Iterator<Item = (&'static Method, String, Route)> {
    let path = |parts: &[Part]| -> String {
        let text = |part: &Part| match part {
            Is(word) => format!("/{word}"),
            Any if matches!(parts[0], Is("peers")) => "/{peer}".into(),
            Any if matches!(parts[0], Is("monitor" | "dashboard" | "users" | "config")) => "/{name}".into(),
            Any if matches!(parts[0], Is("tokens" | "jobs")) => "/{id}".into(),
            Any => "/{cid}".into(),
            Namespace => "/{namespace}".into(),
            Rest => "/{path}".into(),
        };
        parts.iter().map(text).collect()
    };
    ROUTES.iter().map(move |(method, parts, route)| (method, path(parts), *route))
}

/// Finds the route of a decoded path.
pub(super) fn find<'a>(method: &Method, path: &'a str) -> Found<'a, Route> {
    table::find(ROUTES, method, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_found_with_their_argument() {
        assert_eq!(find(&Method::GET, "/id"), Found::Route(Route::Id, ""));
        assert_eq!(find(&Method::POST, "/pins/Qm1"), Found::Route(Route::Pin, "Qm1"));
        assert_eq!(find(&Method::POST, "/pins/recover"), Found::Route(Route::RecoverAll, ""));
        assert_eq!(find(&Method::GET, "/pins/recover"), Found::Route(Route::Status, "recover"));
        assert_eq!(find(&Method::POST, "/pins/Qm1/recover"), Found::Route(Route::Recover, "Qm1"));
        assert_eq!(find(&Method::POST, "/pins/ipfs/recover"), Found::Route(Route::Recover, "ipfs"));
        assert_eq!(find(&Method::POST, "/pins/ipfs/Qm1/a/b"), Found::Route(Route::PinPath, "/ipfs/Qm1/a/b"));
        assert_eq!(find(&Method::DELETE, "/pins/ipns/x"), Found::Route(Route::UnpinPath, "/ipns/x"));
        assert_eq!(find(&Method::POST, "/pins/ipfs"), Found::Route(Route::Pin, "ipfs"));
        assert_eq!(find(&Method::GET, "/monitor/metrics/tag:group"), Found::Route(Route::Metrics, "tag:group"));
    }

    /// These are responses that the reference gave.
    #[test]
    fn other_methods_answer_404_or_405_as_the_reference_does() {
        let expected = [
            (Method::POST, "/id", Found::Nothing),
            (Method::PUT, "/id", Found::MethodNotAllowed),
            (Method::HEAD, "/pins", Found::MethodNotAllowed),
            (Method::GET, "/add", Found::Nothing),
            (Method::DELETE, "/ipfs/gc", Found::MethodNotAllowed),
            (Method::GET, "/ipfs/gc", Found::Nothing),
            (Method::POST, "/health/alerts", Found::Nothing),
            (Method::DELETE, "/health/alerts", Found::MethodNotAllowed),
            (Method::DELETE, "/peers", Found::Nothing),
            (Method::PUT, "/peers", Found::MethodNotAllowed),
            (Method::GET, "/peers/x", Found::Nothing),
            (Method::POST, "/peers/x", Found::Nothing),
            (Method::PUT, "/peers/x", Found::MethodNotAllowed),
            (Method::POST, "/health/graph", Found::Nothing),
            (Method::DELETE, "/health/graph", Found::MethodNotAllowed),
            (Method::POST, "/health", Found::MethodNotAllowed),
            (Method::DELETE, "/health", Found::MethodNotAllowed),
            (Method::GET, "/nowhere", Found::Nothing),
            (Method::PUT, "/nowhere", Found::Nothing),
            (Method::GET, "/pins/ipfs/Qm1", Found::Nothing),
        ];
        for (method, path, found) in expected {
            assert_eq!(find(&method, path), found, "{method} {path}");
        }
    }

    #[test]
    fn a_reader_can_change_nothing_but_its_own_password_and_tokens() {
        let for_readers = all().filter(|(method, _, route)| {
            !method.is_safe() && route.need().is_none_or(|need| need.role == cluster_types::access::Role::Read)
        });
        assert_eq!(
            for_readers.map(|(.., route)| route).collect::<Vec<_>>(),
            [Route::Password, Route::TokenCreate, Route::TokenRevoke, Route::Token]
        );
    }
}
