//! Serves streams that come over libp2p, each like a connection.
//!
//! This module does not know where they come from: whoever has a libp2p host passes them to it.

use super::connection::{AnyHandler, Limits, serve_stream};
use cluster_component::ports::Duplex;
use cluster_component::tasks::TaskScope;
use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// The protocol of these streams.
pub const PROTOCOL: &str = "/libp2p-http";

type Serve = Box<dyn Fn(PeerId, Duplex) -> BoxFuture<'static, ()> + Send + Sync>;

/// Passes libp2p streams to a server. It is made before the server, because a libp2p host must know early who serves a
/// protocol. All clones belong to the same server.
#[derive(Clone, Default)]
pub struct Streams(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// The addresses where peers can open streams. Each ends with the ID of the host.
    addresses: OnceLock<Vec<Multiaddr>>,
    serve: OnceLock<Serve>,
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}

impl Streams {
    /// Sets the addresses where peers can open streams. Each ends with the ID of the host. This must be called once,
    /// before the server is started.
    pub fn reached_at(&self, addresses: Vec<Multiaddr>) {
        let _told_before = self.0.addresses.set(addresses);
    }

    /// The addresses where peers can open streams.
    #[must_use]
    pub fn addresses(&self) -> &[Multiaddr] {
        self.0.addresses.get().map_or(&[], Vec::as_slice)
    }

    /// Serves a stream that `peer` has opened, to its end. While the server does not run, the stream is dropped, which
    /// resets it.
    pub fn serve(&self, peer: PeerId, stream: Duplex) -> BoxFuture<'static, ()> {
        match self.0.serve.get() {
            Some(serve) => serve(peer, stream),
            None => std::future::ready(()).boxed(),
        }
    }

    /// Starts to serve streams, in tasks of this scope. When the scope ends, it waits for responses that are still
    /// being sent.
    pub fn open(&self, limits: Limits, handler: Arc<dyn AnyHandler>, tasks: &TaskScope) {
        let tasks = tasks.clone();
        let serve: Serve = Box::new(move |peer, stream| {
            let (handler, stopping) = (Arc::clone(&handler), tasks.stopping());
            if stopping.is_cancelled() {
                return std::future::ready(()).boxed();
            }
            let (end, ended) = oneshot::channel::<()>();
            tasks.spawn_isolated("http-stream", async move {
                let _end = end;
                serve_stream(stream, peer.to_string().into(), limits, handler, stopping).await;
            });
            // The sender is dropped when the stream has ended. The error that this causes is the signal.
            ended.map(drop).boxed()
        });
        let _opened_before = self.0.serve.set(serve);
    }
}
