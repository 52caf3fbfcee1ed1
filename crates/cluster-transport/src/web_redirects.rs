//! `GET` requests of a [`WebClient`] that follow redirects.

use crate::WebClient;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderMap, Request, Response};
use hyper::body::{Body, Incoming};
use percent_encoding::percent_decode_str;
use url::Url;

/// The maximum number of redirects, as in Go's client.
const REDIRECTS_MAX: usize = 10;

/// Which redirects a request follows. An origin is a scheme, a host and a port.
#[derive(Debug)]
pub enum Redirects<'a, B> {
    /// Up to 10, to any server.
    Anywhere,
    /// Up to 10, within the origin of the request, so that no other server gets its headers. The query stays, even if
    /// the server drops it.
    SameOrigin,
    /// Up to `max`. Other origins are reached with another client, such as a [restricted](WebClient::restricted) one.
    Through {
        /// The client for other origins.
        client: &'a WebClient<B>,
        /// The maximum number of redirects.
        max: usize,
    },
}

/// Why [`WebClient::get`] has no response.
#[derive(Debug, thiserror::Error)]
pub enum GetError {
    /// The URL cannot be part of a request.
    #[error("{0}")]
    Invalid(http::Error),
    /// A server did not respond. The text is the innermost reason.
    #[error("{}", crate::root_cause(.0))]
    Request(hyper_util::client::legacy::Error),
    /// The target of a redirect is not a URL.
    #[error("a redirect to {0}: {1}")]
    InvalidLocation(String, url::ParseError),
    /// A redirect to this location leaves the origin, which the policy forbids.
    #[error("a redirect to another server: {0}")]
    OtherOrigin(String),
    /// There were more redirects than this.
    #[error("stopped after {0} redirects")]
    TooManyRedirects(usize),
}

impl<B> WebClient<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Default + Send + Unpin + 'static,
{
    /// Sends `GET` with these headers, and returns the first response that is not a redirect, whatever its status. `url`
    /// is then the last URL that was requested, without its login, also after an error.
    ///
    /// A login in the URL is sent as basic authentication. As in Go's client, it is kept only by redirects that name no
    /// host.
    ///
    /// # Errors
    /// When a request fails, or a redirect cannot be followed.
    pub async fn get(
        &self,
        url: &mut Url,
        headers: &HeaderMap,
        redirects: Redirects<'_, B>,
    ) -> Result<Response<Incoming>, GetError> {
        let origin = url.origin();
        let (others, max) = match redirects {
            Redirects::Anywhere => (Some(self), REDIRECTS_MAX),
            Redirects::SameOrigin => (None, REDIRECTS_MAX),
            Redirects::Through { client, max } => (Some(client), max),
        };
        let mut next = url.clone();
        for _ in 0..=max {
            url.clone_from(&next);
            let mut request = Request::builder();
            if let Some(login) = take_login(url) {
                request = request.header(AUTHORIZATION, login);
            }
            let mut request = request.uri(url.as_str()).body(B::default()).map_err(GetError::Invalid)?;
            request.headers_mut().extend(headers.clone());
            let client = others.filter(|_| url.origin() != origin).unwrap_or(self);
            let response = client.request(request).await.map_err(GetError::Request)?;
            let Some(location) = response.headers().get(LOCATION).filter(|_| response.status().is_redirection()) else {
                return Ok(response);
            };
            let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
            next = next.join(&location).map_err(|error| GetError::InvalidLocation(location.clone(), error))?;
            if others.is_none() {
                if next.origin() != origin {
                    return Err(GetError::OtherOrigin(location));
                }
                next.set_query(url.query());
            }
        }
        Err(GetError::TooManyRedirects(max))
    }
}

/// Removes user and password from a URL, and returns them as the value of an `Authorization` header.
fn take_login(url: &mut Url) -> Option<String> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    // This fails only for URLs without a host, which have no login either.
    let _cannot_fail = url.set_username("").and_then(|()| url.set_password(None));
    Some(format!("Basic {}", STANDARD.encode(percent_decode_str(&login).collect::<Vec<u8>>())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web_tls;
    use hyper_util::client::legacy::connect::HttpConnector;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    /// A server that redirects `/to/X` to `X` and `/loop` to itself, and answers other paths with 204.
    fn server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head[0].split([' ', '?']).nth(1).unwrap();
                let status = match path.strip_prefix("/to/").or((path == "/loop").then_some(path)) {
                    Some(location) => format!("302 Found\r\nLocation: {location}\r\nContent-Length: 0"),
                    None => "204 No Content".to_owned(),
                };
                write!(&stream, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").unwrap();
            }
        });
        origin
    }

    /// The last URL.
    async fn get(url: String, redirects: Redirects<'_, String>) -> Result<String, String> {
        let mut url: Url = url.parse().unwrap();
        let response =
            WebClient::direct(HttpConnector::new(), web_tls).get(&mut url, &HeaderMap::new(), redirects).await;
        response.map(|_| url.into()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn the_policy_decides_whether_a_redirect_can_leave_the_origin() {
        let [first, second] = [(); 2].map(|()| server());
        let away = || format!("{first}/to/{second}/there");
        let restricted = WebClient::restricted(HttpConnector::new(), web_tls, |_| false);
        let through = || Redirects::Through { client: &restricted, max: 2 };

        assert_eq!(get(away(), Redirects::Anywhere).await, Ok(format!("{second}/there")));
        assert_eq!(
            get(away(), Redirects::SameOrigin).await,
            Err(format!("a redirect to another server: {second}/there"))
        );
        assert_eq!(get(away(), through()).await, Err("127.0.0.1 is in a private network".into()));
        assert_eq!(get(format!("{first}/to//there"), through()).await, Ok(format!("{first}/there")));
        assert_eq!(get(format!("{first}/loop"), through()).await, Err("stopped after 2 redirects".into()));
    }

    #[tokio::test]
    async fn only_a_request_that_stays_within_its_origin_keeps_its_query() {
        let origin = server();
        let url = || format!("{origin}/to//there?a=1");

        assert_eq!(get(url(), Redirects::SameOrigin).await, Ok(format!("{origin}/there?a=1")));
        assert_eq!(get(url(), Redirects::Anywhere).await, Ok(format!("{origin}/there")));
    }
}
