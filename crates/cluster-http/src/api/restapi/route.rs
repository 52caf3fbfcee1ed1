//! The table of routes. It finds the route of a request by the rules of the reference.

pub(super) use crate::api::common::table::Found;
use crate::api::common::table::{
    self,
    Part::{self, Any, Is, Namespace, Rest},
};
use http::Method;

// The names are those of the reference's handlers. The order is the one in which the reference tries its routes: it decides
// between 404 and 405.
table::routes! {
    Id: GET [Is("id")],
    Version: GET [Is("version")],
    Peers: GET [Is("peers")],
    PeerAdd: POST [Is("peers")],
    PeerRemove: DELETE [Is("peers"), Any],
    Rebalance: POST [Is("peers"), Is("rebalance")],
    RebalanceProgress: GET [Is("peers"), Is("rebalance")],
    Drain: POST [Is("peers"), Any, Is("drain")],
    DrainCancel: DELETE [Is("peers"), Any, Is("drain")],
    DrainProgress: GET [Is("peers"), Any, Is("drain")],
    Add: POST [Is("add")],
    Allocations: GET [Is("allocations")],
    Allocation: GET [Is("allocations"), Any],
    StatusAll: GET [Is("pins")],
    Recover: POST [Is("pins"), Any, Is("recover")],
    RecoverAll: POST [Is("pins"), Is("recover")],
    Status: GET [Is("pins"), Any],
    Pin: POST [Is("pins"), Any],
    PinPath: POST [Is("pins"), Namespace, Rest],
    Unpin: DELETE [Is("pins"), Any],
    UnpinPath: DELETE [Is("pins"), Namespace, Rest],
    RepoGc: POST [Is("ipfs"), Is("gc")],
    Graph: GET [Is("health"), Is("graph")],
    Alerts: GET [Is("health"), Is("alerts")],
    Bandwidth: GET [Is("health"), Is("bandwidth")],
    Metrics: GET [Is("monitor"), Is("metrics"), Any],
    MetricNames: GET [Is("monitor"), Is("metrics")],
    Token: POST [Is("token")],
    Health: GET [Is("health")],
    Ready: GET [Is("health"), Is("ready")],
    Page: GET [Is("")],
    OpenApi: GET [Is("openapi.json")],
    StateDigest: GET [Is("state"), Is("digest")],
    Explain: GET [Is("pins"), Any, Is("explain")],
    ClusterHealth: GET [Is("health"), Is("cluster")],
}

/// The name of the route of a request, or `none` if there is no such route.
pub(super) fn name(method: &Method, path: &str) -> &'static str {
    match find(method, path) {
        Found::Route(route, _) => route.name(),
        Found::Nothing | Found::MethodNotAllowed => "none",
    }
}

/// All routes: method, path with its variable parts in braces, name.
pub(super) fn all() -> impl Iterator<Item = (&'static Method, String, Route)> {
    let path = |parts: &[Part]| -> String {
        let text = |part: &Part| match part {
            Is(word) => format!("/{word}"),
            Any if matches!(parts[0], Is("peers")) => "/{peer}".into(),
            Any if matches!(parts[0], Is("monitor")) => "/{name}".into(),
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
}
