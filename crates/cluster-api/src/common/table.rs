//! Tables of routes, written with [`routes!`], and the search for the route of a request, by the rules of the
//! reference.

use http::Method;

/// A segment of a route's path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part {
    /// Exactly this segment.
    Is(&'static str),
    /// Any segment that is not empty.
    Any,
    /// `ipfs`, `ipns` or `ipld`.
    Namespace,
    /// The rest of the path, with its slashes.
    Rest,
}

/// A row of the table: the method, the path, and the route.
pub(crate) type Row<R> = (Method, &'static [Part], R);

/// Declares the routes of an API, each as `Name: METHOD [parts of its path] NEED`: the enum `Route`, and the table
/// `ROUTES` in the same order. `NEED` is a constant of `Need`, or `ANYONE` for routes that contain no data.
///
/// A row can end with `takes [groups of parameters]`, or with `only [groups]` if it refuses unknown and empty ones.
macro_rules! routes {
    (@need ANYONE) => { None };
    (@need $need:ident) => { Some(::cluster_http::access::Need::$need) };
    (@parameters) => { $crate::common::table::routes!(@parameters takes []) };
    (@parameters takes $groups:tt) => { $crate::common::parameter::Parameters { groups: &$groups, is_strict: false } };
    (@parameters only $groups:tt) => { $crate::common::parameter::Parameters { groups: &$groups, is_strict: true } };
    ($( $route:ident: $method:ident [$( $part:expr ),*] $role:ident $( $rule:ident $groups:tt )?, )*) => {
        /// The routes of this API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Route {
            $( $route, )*
        }

        impl Route {
            /// Its name in metrics, traces and the description of the API.
            pub(super) fn name(self) -> &'static str {
                match self {
                    $( Self::$route => stringify!($route), )*
                }
            }

            /// What it requires of a user, if the API has users.
            pub(super) fn need(self) -> Option<::cluster_http::access::Need> {
                match self {
                    $( Self::$route => $crate::common::table::routes!(@need $role), )*
                }
            }

            /// Its query parameters.
            pub(super) fn parameters(self) -> $crate::common::parameter::Parameters {
                match self {
                    $( Self::$route => const { $crate::common::table::routes!(@parameters $( $rule $groups )?) }, )*
                }
            }
        }

        const ROUTES: &[$crate::common::table::Row<Route>] = &[
            $( (::http::Method::$method, &[$( $part ),*], Route::$route), )*
        ];
    };
}

pub(crate) use routes;

/// The result of the search for a route.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found<'a, R> {
    /// This route, and the variable part of the path: a CID, a name, or a path with its namespace.
    Route(R, &'a str),
    /// There is no such path.
    Nothing,
    /// The path exists, but not for this method.
    MethodNotAllowed,
}

/// Finds the route of a decoded path.
pub(crate) fn find<'a, R: Copy>(rows: &[Row<R>], method: &Method, path: &'a str) -> Found<'a, R> {
    let mut mismatch = false;
    for (route_method, pattern, route) in rows {
        match (matches(path, pattern), method == route_method) {
            (Some(argument), true) => return Found::Route(*route, argument),
            (Some(_), false) => mismatch = true,
            (None, true) => mismatch = false,
            (None, false) => {}
        }
    }
    if mismatch { Found::MethodNotAllowed } else { Found::Nothing }
}

/// Returns the variable part of the path, or `None` if the path does not match the pattern.
fn matches<'a>(path: &'a str, pattern: &[Part]) -> Option<&'a str> {
    let mut rest = path.strip_prefix('/')?;
    let mut argument = "";
    for (i, part) in pattern.iter().enumerate() {
        let last = i + 1 == pattern.len();
        if matches!(part, Part::Rest) {
            return Some(argument_with_rest(path, argument));
        }
        let (segment, after) = match rest.split_once('/') {
            Some((segment, after)) if !last => (segment, after),
            None if last => (rest, ""),
            _ => return None,
        };
        match part {
            Part::Is(word) if segment != *word => return None,
            Part::Any if segment.is_empty() => return None,
            Part::Namespace if !matches!(segment, "ipfs" | "ipns" | "ipld") => return None,
            Part::Is(_) => {}
            _ => argument = segment,
        }
        rest = after;
    }
    Some(argument)
}

/// Returns the path from its namespace on: `/ipfs/…`.
fn argument_with_rest<'a>(path: &'a str, namespace: &str) -> &'a str {
    let at = path.find(&format!("/{namespace}/")).unwrap_or(0);
    &path[at..]
}
