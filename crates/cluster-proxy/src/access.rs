//! The IPFS daemon or the embedded node of this peer, for the requests that a command of the cluster makes there.

use super::forward::Upstream;
use super::node::Node;
use super::request::ProxyRequest;
use super::service::Backend;
use http::HeaderMap;
use std::sync::Arc;

/// A [`Backend`] that is used on behalf of one client.
#[derive(Clone)]
pub(super) enum Access {
    /// A daemon, with the headers of the client.
    Daemon(Arc<(Upstream, HeaderMap)>),
    Node(Node),
}

impl Access {
    pub(super) fn new(backend: &Backend, request: &ProxyRequest) -> Self {
        match backend {
            Backend::Daemon(daemon) => Self::Daemon(Arc::new((daemon.0.clone(), request.parts.headers.clone()))),
            Backend::Node(node) => Self::Node(Arc::clone(node)),
        }
    }
}
