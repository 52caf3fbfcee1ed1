//! The HTTP APIs of a peer: those whose sections are in the configuration, and the gateway of an embedded IPFS node.
//! Register new ones here.

use crate::access::Guards;
use crate::choice::ConnectorChoice;
use crate::config::Configuration;
use crate::folder::Folder;
use crate::wiring::{Base, answer_streams, failed, with_peer_id};
use cluster_api::common::{self, ApiConfig, Kind};
use cluster_api::metrics::{MetricsApi, Sources};
use cluster_api::{pinsvcapi, restapi};
use cluster_component::component::{Adder, Api, Component};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_gateway::{Gateway, GatewayOptions};
use cluster_http::access::{Login, Users};
use cluster_http::server::{STREAMS_PROTOCOL, Streams};
use cluster_net::{ApiHost, ApiHostOptions};
use cluster_otlp::Traces;
use cluster_proxy::{self as ipfsproxy, IpfsProxy};
use cluster_types::Multiaddr;
use futures::FutureExt;
use std::sync::Arc;

/// The APIs. They listen already, but answer nobody before they are started.
#[derive(Default)]
pub(crate) struct Apis {
    pub(crate) list: Vec<Arc<dyn Api>>,
    /// The components that they need: the users, and the libp2p hosts of single APIs.
    pub(crate) hosts: Vec<Arc<dyn Component>>,
    /// The address of the gateway, if there is one.
    pub(crate) gateway: Option<Multiaddr>,
}

/// What the APIs need, besides the [`Base`].
pub(crate) struct Parts {
    pub(crate) adder: Arc<dyn Adder>,
    /// The content of an embedded node, if there is one.
    pub(crate) content: Option<Arc<dyn Content>>,
    /// The address at which the gateway should listen, and what it serves.
    pub(crate) gateway: Option<(Multiaddr, Arc<dyn Content>)>,
}

impl Apis {
    /// # Errors
    /// When one of them cannot listen.
    pub(crate) async fn bind(
        configuration: &Configuration,
        folder: &Folder,
        base: &Base,
        parts: Parts,
    ) -> Result<Self, StartError> {
        let (mut apis, folder) = (Self::default(), folder.path());
        let Parts { adder, content, gateway } = parts;
        let (rpc, clock) = (|| base.rpc.clone(), || Arc::clone(&base.clock));
        let (metrics, tracer) = (|| Arc::clone(&base.metrics), || base.tracer.clone());
        let users = Users::new(rpc(), clock(), folder, configuration.bootstrap.clone());
        let guards = Guards::open(configuration, folder, users)?;
        apis.hosts.push(Arc::clone(&guards.users) as _);
        let warnings = warnings(configuration, Arc::clone(&guards.users));
        let with = |guard, streams| common::Parts {
            rpc: rpc(),
            clock: clock(),
            guard,
            warnings: Arc::clone(&warnings),
            metrics: metrics(),
            tracer: tracer(),
            streams,
            settings: base.settings.clone(),
        };
        if let Some((address, content)) = gateway
            && let ConnectorChoice::Embedded(node) = &configuration.connector
        {
            let guard = guards.guard(Login::Required, None);
            let options = GatewayOptions {
                caught_up: Some(async move { guard.can_lack_records().map(drop).await }.boxed().shared()),
                users: Some(Arc::clone(&guards.users)),
                domains: node.gateway_domains.clone(),
                dnslink: node.gateway_dnslink,
                guard: node.gateway_login.then(|| guards.guard(Login::Required, None)),
            };
            let gateway = Gateway::bind(&address, options, content, metrics(), tracer()).await?;
            apis.gateway = gateway.listen_addrs().pop();
            apis.list.push(Arc::new(gateway));
        }
        if let Some(config) = &mut configuration.restapi.clone() {
            if config.pinning_url.is_empty() {
                config.pinning_url = configuration.pinsvcapi.as_ref().and_then(ApiConfig::url).unwrap_or_default();
            }
            let streams = apis.bind_host(config, configuration).await?.or_else(|| base.streams.clone());
            let api = restapi::bind(
                config,
                folder,
                Arc::clone(&adder),
                apis.gateway.as_ref(),
                with(guards.guard(config.login, guards.of_rest.as_ref()), streams),
            )
            .await?;
            apis.list.push(Arc::new(api));
        }
        if let Some(config) = &configuration.ipfsproxy {
            let (rpc, clock, metrics, tracer) = (rpc(), clock(), metrics(), tracer());
            let connector_has_credentials = matches!(&configuration.connector, ConnectorChoice::IpfsHttp(daemon) if !daemon.node_authorization.is_empty());
            let parts = ipfsproxy::Parts {
                rpc,
                guard: guards.guard(config.login, None),
                adder,
                clock,
                content,
                connector_has_credentials,
                metrics,
                tracer,
            };
            apis.list.push(Arc::new(IpfsProxy::bind(config, folder, parts).await?));
        }
        if let Some(config) = &configuration.pinsvcapi {
            let streams = apis.bind_host(config, configuration).await?;
            apis.list.push(Arc::new(
                pinsvcapi::bind(config, folder, with(guards.guard(config.login, guards.of_pinsvc.as_ref()), streams))
                    .await?,
            ));
        }
        if configuration.metrics.enable_stats {
            apis.list.push(Arc::new(MetricsApi::bind(&configuration.metrics, metric_sources(base)).await?));
        }
        Ok(apis)
    }

    /// Creates the API's own libp2p host, if its section asks for one. Returns the streams that arrive there.
    async fn bind_host<K: Kind>(
        &mut self,
        config: &ApiConfig<K>,
        configuration: &Configuration,
    ) -> Result<Option<Streams>, StartError> {
        let own = config.own_host().map_err(|error| failed(K::KEY, error.message))?;
        let Some(mut own) = own else { return Ok(None) };
        // The reference binds both with `SO_REUSEPORT`, and the kernel then gives each connection to one of them at random.
        for address in own.listen.extract_if(.., |address| configuration.is_cluster_port(address)) {
            tracing::warn!(
                "{}.libp2p_listen_multiaddress: {address} is ignored, because cluster.listen_multiaddress uses that port \
                 (to serve the API over libp2p, choose another port)",
                K::KEY
            );
        }
        if own.listen.is_empty() {
            return Ok(None);
        }
        let streams = Streams::default();
        let options = ApiHostOptions {
            key: own.key,
            listen: own.listen,
            setting: format!("{}.libp2p_listen_multiaddress", K::KEY),
            protocol: STREAMS_PROTOCOL,
            serve: answer_streams(streams.clone()),
        };
        let host = ApiHost::bind(options).await?;
        streams.reached_at(with_peer_id(host.addresses(), host.id()));
        self.hosts.push(Arc::new(host));
        Ok(Some(streams))
    }
}

/// Logs the open ports, and returns them together with the unknown variables. The first user of the cluster closes them.
fn warnings(configuration: &Configuration, users: Arc<Users>) -> common::Warnings {
    configuration.open_ports(users.exist()).iter().for_each(|warning| tracing::warn!("{warning}"));
    let lists =
        [false, true].map(|has_users| [configuration.open_ports(has_users), configuration.warnings.clone()].concat());
    Arc::new(move || lists[usize::from(users.exist())].clone())
}

fn metric_sources(base: &Base) -> Sources {
    let store = Arc::clone(&base.store);
    let lost = |traces: Arc<Traces>| Arc::new(move || (traces.dropped(), traces.rejected())) as _;
    Sources {
        metrics: Arc::clone(&base.metrics),
        rpc: base.rpc.clone(),
        clock: Arc::clone(&base.clock),
        workers: base.tasks.workers().clone(),
        store_bytes: Arc::new(move || store.disk_bytes()),
        spans_lost: base.traces.clone().map(lost),
    }
}
