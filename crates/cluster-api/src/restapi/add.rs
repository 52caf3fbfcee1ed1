//! `POST /add`: reads the content, and answers with a line for each entry while it is read.

use super::answer::{self, Answer, JSON};
use super::query::bad_request;
use super::service::{ApiRequest, RestApi};
use cluster_component::errors::ClusterError;
use cluster_http::server::{Ending, RequestBody, is_proxied};
use cluster_http::upload::answer::{as_array, as_lines, as_lines_at_end, later};
use cluster_http::upload::{multipart, sized};
use cluster_types::pin_query;
use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use std::sync::Arc;

pub(super) async fn add(api: &RestApi, request: ApiRequest, body: RequestBody) -> Answer {
    let boundary = match multipart::boundary(&request.headers) {
        Ok(boundary) => boundary,
        Err(wrong) => return bad_request(wrong.0),
    };
    let params = match pin_query::add_params_from_query(&request.query, api.clock.now().wall) {
        Ok(params) => params,
        Err(wrong) => return bad_request(wrong.to_string()),
    };
    if let Err(busy) = request.admission.begin_body().await {
        return answer::refusal(StatusCode::SERVICE_UNAVAILABLE, busy.to_string());
    }
    let turn = match api.adder.turn().await {
        Ok(turn) => turn,
        Err(busy) => return later(answer::error(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())),
    };
    let streamed = params.stream_channels;
    let body = multipart::begun(body, &request.headers).await;
    let added = match Arc::clone(&api.adder).for_caller(&api.rpc) {
        Ok(adder) => sized(adder, &request.headers).add(turn, params, multipart::parts(body, boundary)),
        Err(error) => return answer::failure(&error),
    };
    let failure = |failed: ClusterError| answer::failure(&failed.into());
    let mut response = if streamed {
        let ending = Ending { takes_trailers: request.takes_trailers, empty_trailer: false, last_line: None };
        if !request.takes_trailers && is_proxied(&request.headers) {
            as_lines_at_end(added, ending, |added| answer::line(&added), failure).await
        } else {
            as_lines(added, ending, |added| answer::line(&added), failure).await
        }
    } else {
        as_array(added, |added| cluster_types::json::to_go_json(&added), failure).await
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    // As in the reference: if the body was not read to its end, the connection cannot be used again.
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::Parts;
    use crate::restapi::{RestApiConfig, bind};
    use async_trait::async_trait;
    use cluster_component::component::{AddTurn, Adder, Api, Component, Part};
    use cluster_component::config::Strings;
    use cluster_component::rpc::Rpc;
    use cluster_component::tasks::TaskScope;
    use cluster_component::trace::Tracer;
    use cluster_http::access::{Guard, Login, Users};
    use cluster_testkit::ManualClock;
    use cluster_testkit::tasks::TokioSpawn;
    use cluster_types::{AddParams, Added, PeerId};
    use futures::stream::BoxStream;
    use multiaddr::Protocol;
    use std::path::Path;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    /// An adder that is always busy.
    struct Full;

    #[async_trait]
    impl Adder for Full {
        async fn turn(&self) -> Result<AddTurn, ClusterError> {
            Err(ClusterError::NotReady("retry later"))
        }

        fn add(
            self: Arc<Self>,
            _: AddTurn,
            _: AddParams,
            _: BoxStream<'static, Result<Part, ClusterError>>,
        ) -> BoxStream<'static, Result<Added, ClusterError>> {
            unreachable!("the adder is always busy")
        }
    }

    #[tokio::test]
    async fn a_busy_adder_responds_with_retry_after_without_requesting_the_body() {
        let any_port = Strings(vec!["/ip4/127.0.0.1/tcp/0".into()]);
        let config = RestApiConfig { http_listen_multiaddress: any_port, ..RestApiConfig::default() };
        let (rpc, clock) = (Rpc::new(PeerId::random()), Arc::new(ManualClock::default()));
        let users = Arc::new(Users::new(rpc.clone(), clock.clone(), Path::new("."), Vec::new()));
        let parts = Parts {
            rpc,
            clock,
            guard: Guard::new(users, Login::Section, None, None),
            settings: Default::default(),
            warnings: Arc::new(Vec::new),
            metrics: Arc::default(),
            tracer: Tracer::default(),
            streams: None,
        };
        let api = bind(&config, Path::new("."), Arc::new(Full), None, parts).await.expect("bound");
        let port =
            api.listen_addrs()[0].iter().find_map(|p| if let Protocol::Tcp(port) = p { Some(port) } else { None });
        Arc::new(api).start(&TaskScope::new(Arc::new(TokioSpawn))).await.expect("started");
        let mut client = TcpStream::connect(("127.0.0.1", port.expect("a port"))).await.expect("it listens");

        let form = "Content-Type: multipart/form-data; boundary=x\r\nContent-Length: 1000\r\nExpect: 100-continue";
        client.write_all(format!("POST /add HTTP/1.1\r\nHost: x\r\n{form}\r\n\r\n").as_bytes()).await.expect("sent");
        let mut answer = Vec::new();
        while !answer.contains(&b'}') {
            assert_ne!(client.read_buf(&mut answer).await.expect("read"), 0, "the connection was closed");
        }

        let answer = String::from_utf8_lossy(&answer).to_lowercase();
        assert!(answer.starts_with("http/1.1 503 ") && answer.contains("\r\nretry-after: 30\r\n"), "{answer}");
        assert!(answer.contains("retry later"), "{answer}");
    }
}
