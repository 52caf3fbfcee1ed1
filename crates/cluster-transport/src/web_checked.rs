//! Connects to web servers only at allowed IP addresses. It resolves a name once, and connects to the result, so the
//! owner of the name cannot change it after the check.

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower_service::Service;

/// How many addresses of a name are tried.
const ADDRESSES_MAX: usize = 4;

#[derive(Clone)]
pub(crate) struct Checked {
    pub(crate) tcp: HttpConnector,
    pub(crate) allows: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
}

impl Checked {
    /// Refuses an IP address that is not allowed. This is all that can be checked if a proxy resolves names.
    pub(crate) fn check_literal(&self, server: &Uri) -> io::Result<()> {
        match host(server).parse() {
            Ok(ip) if !(self.allows)(ip) => Err(refusal(server)),
            _ => Ok(()),
        }
    }

    async fn connect(mut self, server: Uri) -> io::Result<TokioIo<TcpStream>> {
        let found = tokio::net::lookup_host((host(&server), crate::web_proxy::port_of(&server))).await?;
        let allowed: Vec<_> = found.filter(|address| (self.allows)(address.ip())).take(ADDRESSES_MAX).collect();
        let mut failure = refusal(&server);
        for address in allowed {
            match self.tcp.call(format!("http://{address}").parse().map_err(io::Error::other)?).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = io::Error::other(error),
            }
        }
        Err(failure)
    }
}

impl Service<Uri> for Checked {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        Box::pin(self.clone().connect(server))
    }
}

fn host(server: &Uri) -> &str {
    server.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn refusal(server: &Uri) -> io::Error {
    io::Error::other(format!("{} is in a private network", host(server)))
}
