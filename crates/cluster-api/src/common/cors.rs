//! CORS: the rules for cross-origin requests from browsers.

use super::answer::{self, Answer};
use super::config::{ApiConfig, Kind};
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

const TRUE: HeaderValue = HeaderValue::from_static("true");
const STAR: HeaderValue = HeaderValue::from_static("*");

/// The CORS rules. The configuration has the same meaning as in the reference.
pub(super) struct Cors {
    origins: Vec<String>,
    all_origins: bool,
    methods: Vec<String>,
    headers: Vec<String>,
    all_headers: bool,
    exposed: Option<HeaderValue>,
    credentials: bool,
    /// Whether reading is refused too, and not only hidden from the page by the browser.
    refuses_reads: bool,
    max_age_secs: i64,
}

impl Cors {
    /// As in the reference, an empty list of a file stands for a default. If a key `is_setting`, it allows nothing.
    pub(super) fn new<K: Kind>(config: &ApiConfig<K>, is_setting: impl Fn(&str) -> bool) -> Self {
        let or = |key: &str, given: &[String], default: &[&str]| -> Vec<String> {
            if given.is_empty() && !is_setting(key) {
                default.iter().map(|t| (*t).to_owned()).collect()
            } else {
                given.to_vec()
            }
        };
        let lower = |list: Vec<String>| -> Vec<String> { list.iter().map(|t| t.to_lowercase()).collect() };
        let any: &[&str] = if config.login.is_strict() { &[] } else { &["*"] };
        let origins = or("cors_allowed_origins", &config.cors_allowed_origins, any);
        let headers = lower(or(
            "cors_allowed_headers",
            &config.cors_allowed_headers,
            &["accept", "content-type", "x-requested-with"],
        ));
        Self {
            all_origins: origins.iter().any(|o| o == "*"),
            origins: lower(origins),
            methods: or("cors_allowed_methods", &config.cors_allowed_methods, &["GET", "POST", "HEAD"]),
            all_headers: headers.iter().any(|h| h == "*"),
            headers,
            exposed: (!config.cors_exposed_headers.is_empty())
                .then(|| HeaderValue::try_from(config.cors_exposed_headers.join(", ")).ok())
                .flatten(),
            credentials: config.cors_allow_credentials,
            refuses_reads: config.login.is_strict(),
            max_age_secs: config.cors_max_age.0 / 1_000_000_000,
        }
    }

    /// Answers a preflight request. Returns `None` for any other request.
    pub(super) fn preflight(&self, method: &Method, headers: &HeaderMap) -> Option<Answer> {
        let wanted = headers.get(ACCESS_CONTROL_REQUEST_METHOD).filter(|v| !v.is_empty())?;
        if method != Method::OPTIONS {
            return None;
        }
        let mut response = answer::bare(StatusCode::NO_CONTENT);
        let out = response.headers_mut();
        let vary = "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
        out.insert(VARY, HeaderValue::from_static(vary));
        let wanted_headers = headers.get(ACCESS_CONTROL_REQUEST_HEADERS);
        let allowed = self.allows_method(wanted) && wanted_headers.is_none_or(|list| self.allows_headers(list));
        let Some(origin) = headers.get(ORIGIN).filter(|o| allowed && self.allows_origin(o)) else {
            return Some(response);
        };
        out.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.origin_for(origin));
        out.insert(ACCESS_CONTROL_ALLOW_METHODS, wanted.clone());
        if let Some(list) = wanted_headers {
            out.insert(ACCESS_CONTROL_ALLOW_HEADERS, list.clone());
        }
        if self.credentials {
            out.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
        }
        if self.max_age_secs > 0 {
            out.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(self.max_age_secs));
        }
        Some(response)
    }

    /// Whether a state-changing request is allowed. Browsers send simple requests for any page, and only hide the
    /// response from it. So the request must come from a page of this server, or from an allowed origin; clients other
    /// than browsers need not send an origin.
    ///
    /// As Go's `http.CrossOriginProtection`.
    pub(super) fn lets_in(&self, method: &Method, headers: &HeaderMap) -> bool {
        let origin = headers.get(ORIGIN);
        let is_own = match headers.get("sec-fetch-site") {
            Some(site) => site == "same-origin" || site == "none",
            None => origin.is_none_or(|origin| is_host(origin, headers.get(HOST))),
        };
        method.is_safe() && !(self.refuses_reads && origin.is_some())
            || is_own
            || (self.allows(method) && origin.is_some_and(|origin| self.allows_origin(origin)))
    }

    fn allows(&self, method: &Method) -> bool {
        *method == Method::OPTIONS || self.methods.iter().any(|allowed| allowed == method.as_str())
    }

    /// Adds the CORS headers to the response to an ordinary request.
    pub(super) fn decorate(&self, method: &Method, origin: Option<&HeaderValue>, out: &mut HeaderMap) {
        out.append(VARY, HeaderValue::from_static("Origin"));
        let Some(origin) = origin.filter(|o| self.allows(method) && self.allows_origin(o)) else { return };
        out.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.origin_for(origin));
        if let Some(exposed) = &self.exposed {
            out.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
        if self.credentials {
            out.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
        }
    }

    fn origin_for(&self, origin: &HeaderValue) -> HeaderValue {
        if self.all_origins { STAR } else { origin.clone() }
    }

    fn allows_method(&self, method: &HeaderValue) -> bool {
        method == "OPTIONS" || self.methods.iter().any(|m| method == m.as_str())
    }

    /// The list must have the form that browsers send: lower case, sorted, separated by commas.
    fn allows_headers(&self, list: &HeaderValue) -> bool {
        let Ok(text) = list.to_str() else { return false };
        let names: Vec<&str> = text.split(',').map(str::trim).filter(|n| !n.is_empty()).collect();
        self.all_headers || (names.is_sorted() && names.iter().all(|n| self.headers.iter().any(|h| h == n)))
    }

    fn allows_origin(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        let origin = origin.to_lowercase();
        self.all_origins || self.origins.iter().any(|allowed| matches_origin(allowed, &origin))
    }
}

/// Whether an origin, such as `http://host:9094`, is of this host.
fn is_host(origin: &HeaderValue, host: Option<&HeaderValue>) -> bool {
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    origin.zip(host).is_some_and(|((_, origin), host)| host == origin)
}

/// An allowed origin can contain one `*`, which stands for any text, also for an empty one.
fn matches_origin(allowed: &str, origin: &str) -> bool {
    match allowed.split_once('*') {
        None => allowed == origin,
        Some((head, tail)) => {
            origin.len() >= head.len() + tail.len() && origin.starts_with(head) && origin.ends_with(tail)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restapi::RestApiConfig;
    use cluster_component::config::{Document, Environment};

    #[test]
    fn the_default_allows_get_from_any_origin() {
        let cors = Cors::new(&RestApiConfig::default(), |_| false);
        let origin = HeaderValue::from_static("http://page.example");
        let (mut get, mut post) = (HeaderMap::new(), HeaderMap::new());

        cors.decorate(&Method::GET, Some(&origin), &mut get);
        cors.decorate(&Method::POST, Some(&origin), &mut post);

        assert_eq!(get.get(ACCESS_CONTROL_ALLOW_ORIGIN), Some(&STAR));
        assert_eq!(get.get(ACCESS_CONTROL_ALLOW_CREDENTIALS), Some(&TRUE));
        assert_eq!(post.get(ACCESS_CONTROL_ALLOW_ORIGIN), None);
        assert_eq!(post.get(VARY), Some(&HeaderValue::from_static("Origin")));
    }

    /// Otherwise a web page could remove pins on a peer that only its visitor can reach.
    #[test]
    fn an_origin_without_write_access_cannot_change_anything() {
        let lets_in = |config: &RestApiConfig, method: Method, asked: &[(&'static str, &'static str)]| {
            let headers =
                asked.iter().map(|(name, value)| ((*name).parse().expect("a name"), HeaderValue::from_static(value)));
            Cors::new(config, |_| false)
                .lets_in(&method, &headers.chain([(HOST, HeaderValue::from_static("peer:9094"))]).collect())
        };
        let config = RestApiConfig::default();
        let elsewhere = ("origin", "http://page.example");

        assert!(!lets_in(&config, Method::POST, &[elsewhere]));
        assert!(!lets_in(&config, Method::DELETE, &[elsewhere, ("sec-fetch-site", "same-site")]));
        assert!(!lets_in(&config, Method::POST, &[("origin", "null")]));
        assert!(lets_in(&config, Method::GET, &[elsewhere]));
        assert!(lets_in(&config, Method::POST, &[]), "a program");
        assert!(lets_in(&config, Method::POST, &[("origin", "http://peer:9094")]), "a page of this server");
        assert!(lets_in(&config, Method::POST, &[elsewhere, ("sec-fetch-site", "same-origin")]), "behind a proxy");

        let open = RestApiConfig { cors_allowed_methods: vec!["POST".into()], ..config };
        assert!(lets_in(&open, Method::POST, &[elsewhere, ("sec-fetch-site", "cross-site")]));
        assert!(!lets_in(&open, Method::DELETE, &[elsewhere, ("sec-fetch-site", "cross-site")]));
    }

    /// Such a section must not get the defaults of new files, which let pages read but not write.
    #[test]
    fn a_section_without_rules_lets_pages_write_without_credentials() {
        let file = Document::parse(r#"{"api": {"restapi": {"http_listen_multiaddress": "/ip4/127.0.0.1/tcp/9094"}}}"#);
        let config = file.and_then(|file| file.load::<RestApiConfig>(&Environment::default())).expect("read").config;
        let mut headers = HeaderMap::new();
        headers.insert(ORIGIN, HeaderValue::from_static("http://page.example"));
        headers.insert(ACCESS_CONTROL_REQUEST_METHOD, HeaderValue::from_static("POST"));

        let answer = Cors::new(&config, |_| false).preflight(&Method::OPTIONS, &headers).expect("a preflight request");

        assert_eq!(answer.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN), Some(&STAR));
        assert_eq!(answer.headers().get(ACCESS_CONTROL_ALLOW_CREDENTIALS), None);
    }

    #[test]
    fn a_wildcard_in_an_origin_matches_any_text() {
        assert!(matches_origin("http://*.example.com", "http://a.example.com"));
        assert!(matches_origin("http://*.example.com", "http://.example.com"));
        assert!(!matches_origin("http://*.example.com", "http://example.com"));
        assert!(!matches_origin("ab*ba", "aba"));
    }
}
