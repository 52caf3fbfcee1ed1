//! A second libp2p host, for one API that strangers may reach. It does not use the cluster's secret, has its own key,
//! and takes no part in the cluster.

use crate::options::Serve;
use async_trait::async_trait;
use cluster_component::component::Component;
use cluster_component::errors::StartError;
use cluster_component::tasks::TaskScope;
use cluster_transport::{Callee, CalleeOptions};
use cluster_types::{Multiaddr, PeerId};
use libp2p_identity::Keypair;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;

/// The options of an [`ApiHost`].
pub struct ApiHostOptions {
    /// Its private key, which also determines its peer ID.
    pub key: Keypair,
    /// The addresses to listen on.
    pub listen: Vec<Multiaddr>,
    /// The name of the configuration key that contains the addresses, for error messages.
    pub setting: String,
    /// The protocol of the streams that it accepts.
    pub protocol: &'static str,
    /// Serves these streams.
    pub serve: Serve,
}

impl fmt::Debug for ApiHostOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiHostOptions").field("listen", &self.listen).finish_non_exhaustive()
    }
}

/// A libp2p host that serves one API.
pub struct ApiHost {
    id: PeerId,
    addresses: Vec<Multiaddr>,
    /// What is needed to start it. `None` once it was started.
    unstarted: Mutex<Option<(Callee, Serve)>>,
}

impl fmt::Debug for ApiHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiHost").field("id", &self.id).field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl ApiHost {
    /// Starts to listen, but answers nobody before it is started.
    ///
    /// # Errors
    /// When it cannot listen on any address.
    pub async fn bind(options: ApiHostOptions) -> Result<Self, StartError> {
        let ApiHostOptions { key, listen, setting, protocol, serve } = options;
        let callee = Callee::bind(CalleeOptions { key, secret: None, listen, protocol, setting }).await;
        let callee = callee.map_err(|reason| StartError { component: "libp2p host of an API", reason })?;
        let (id, addresses) = (callee.id(), callee.addresses());
        Ok(Self { id, addresses, unstarted: Mutex::new(Some((callee, serve))) })
    }

    /// Returns its peer ID.
    #[must_use]
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// Returns the addresses that it listens on, without its peer ID.
    #[must_use]
    pub fn addresses(&self) -> &[Multiaddr] {
        &self.addresses
    }

    fn take(&self) -> Option<(Callee, Serve)> {
        self.unstarted.lock().take()
    }
}

#[async_trait]
impl Component for ApiHost {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let Some((mut callee, serve)) = self.take() else {
            return Err(StartError { component: "libp2p host of an API", reason: "it was already started".into() });
        };
        let inner = tasks.clone();
        tasks.spawn_until_stopped("libp2p host of an API", async move {
            loop {
                let (peer, stream, share) = callee.next().await;
                let served = serve(peer, Box::new(stream));
                inner.spawn_isolated(
                    "stream",
                    inner.until_stopped(Box::pin(async move {
                        let _share = share;
                        served.await;
                    })),
                );
            }
        });
        Ok(())
    }

    async fn shutdown(&self) {
        // The task ends with its task scope. If the host was never started, this closes what it has opened.
        drop(self.take());
    }
}
