//! Content from the web, which is passed on while it is fetched.

use crate::transport::{get_reason, web_client};
use bytes::Bytes;
use cluster_transport::Redirects;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use http_body_util::BodyExt;
use std::io;
use url::Url;

/// Fetches the content of a URL.
pub(crate) fn fetch(url: Url) -> BoxStream<'static, io::Result<Bytes>> {
    futures::stream::once(open(url)).try_flatten().boxed()
}

async fn open(mut url: Url) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
    let response = web_client().get(&mut url, &HeaderMap::new(), Redirects::Anywhere).await;
    let response =
        response.map_err(|error| io::Error::other(format!("Get \"{url}\": {}", get_reason(&url, &error))))?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("got non-2XX status code {}: {url}", response.status().as_u16())));
    }
    Ok(response.into_body().into_data_stream().map_err(io::Error::other).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    /// A server with the paths `/content`, `/once` (redirects to `/content`), `/ever` (redirects to itself) and
    /// `/secret` (for `me` with the password `p@ss`). It answers 404 for all others.
    fn serve() -> Url {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("bound"));
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let asked = lines.next().unwrap_or_default();
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let is_known = head.iter().any(|line| line.eq_ignore_ascii_case("authorization: Basic bWU6cEBzcw=="));
                let answer = match asked.split(' ').nth(1) {
                    Some("/content") => "200 OK\r\nContent-Length: 5\r\n\r\nhello",
                    Some("/secret") if is_known => "200 OK\r\nContent-Length: 5\r\n\r\nhello",
                    Some("/once") => "302 Found\r\nLocation: content\r\nContent-Length: 0\r\n\r\n",
                    Some("/ever") => "302 Found\r\nLocation: /ever\r\nContent-Length: 0\r\n\r\n",
                    _ => "404 Not Found\r\nContent-Length: 0\r\n\r\n",
                };
                let head = answer.replacen("\r\n", "\r\nConnection: close\r\n", 1);
                let _the_client_may_be_gone = (&stream).write_all(format!("HTTP/1.1 {head}").as_bytes());
            }
        });
        url.parse().expect("a URL")
    }

    async fn content(url: Url) -> Result<Vec<u8>, String> {
        let chunks: Vec<Bytes> = fetch(url).try_collect().await.map_err(|error| error.to_string())?;
        Ok(chunks.concat())
    }

    #[tokio::test]
    async fn fetching_follows_redirects_and_fails_on_error_statuses() {
        let url = serve();
        let at = |path: &str| url.join(path).expect("a URL");

        assert_eq!(content(at("content")).await, Ok(b"hello".to_vec()));
        assert_eq!(content(at("once")).await, Ok(b"hello".to_vec()));
        let error = content(at("ever")).await.unwrap_err();
        assert!(error.ends_with("stopped after 10 redirects"), "{error}");
        let error = content(at("nowhere")).await.unwrap_err();
        assert_eq!(error, format!("got non-2XX status code 404: {url}nowhere"));

        // The password is sent, and never shown in errors.
        let with_user = |user: &str, path: &str| {
            url.as_str().replace("//", &format!("//{user}@")).parse::<Url>().expect("a URL").join(path).expect("a URL")
        };
        assert_eq!(content(with_user("me:p%40ss", "secret")).await, Ok(b"hello".to_vec()));
        let error = content(with_user("me:wrong", "secret")).await.unwrap_err();
        assert_eq!(error, format!("got non-2XX status code 404: {url}secret"));
        let error = content(with_user("me:p%40ss", "ever")).await.unwrap_err();
        assert_eq!(error, format!("Get \"{url}ever\": stopped after 10 redirects"));
    }
}
