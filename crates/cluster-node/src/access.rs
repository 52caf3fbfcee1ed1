//! Which users guard which port, and the warnings about ports that nobody guards.

use crate::choice::ConnectorChoice;
use crate::config::Configuration;
use cluster_api::common::{ApiConfig, Kind};
use cluster_component::errors::StartError;
use cluster_http::access::{Configured, Guard, Login, Users, is_local};
use cluster_types::Multiaddr;
use std::path::Path;
use std::sync::Arc;

/// All users of a peer.
pub(crate) struct Guards {
    pub(crate) users: Arc<Users>,
    pub(crate) of_rest: Option<Arc<Configured>>,
    pub(crate) of_pinsvc: Option<Arc<Configured>>,
}

/// A port at which the pinset can be changed.
struct Port {
    section: &'static str,
    addresses: Vec<Multiaddr>,
    login: Login,
    has_users: bool,
}

impl Guards {
    pub(crate) fn open(configuration: &Configuration, folder: &Path, users: Users) -> Result<Self, StartError> {
        let (of_rest, of_pinsvc) =
            (configured(&configuration.restapi, folder)?, configured(&configuration.pinsvcapi, folder)?);
        Ok(Self { users: Arc::new(users), of_rest, of_pinsvc })
    }

    /// The guard of a port whose section has these users. Those of the Pinning Service API were not meant to manage the
    /// cluster, so they count at other ports only while these would be open otherwise.
    pub(crate) fn guard(&self, login: Login, own: Option<&Arc<Configured>>) -> Guard {
        let lent = |users: &Option<Arc<Configured>>| users.clone().filter(|_| login.is_strict());
        Guard::new(Arc::clone(&self.users), login, own.cloned().or_else(|| lent(&self.of_rest)), lent(&self.of_pinsvc))
    }
}

impl Configuration {
    /// Makes any users guard all ports, and keeps web pages out.
    pub fn guard_all_ports(&mut self) {
        self.restapi.iter_mut().for_each(|api| (api.login, api.cors_allowed_origins) = (Login::Any, Vec::new()));
        self.pinsvcapi.iter_mut().for_each(|api| (api.login, api.cors_allowed_origins) = (Login::Any, Vec::new()));
        self.ipfsproxy.iter_mut().for_each(|proxy| proxy.login = Login::Any);
    }

    /// Whether an API needs a login also while the cluster has no users.
    pub(crate) fn needs_own_login(&self) -> bool {
        let ports =
            [self.restapi.as_ref().map(|api| port(api, self)), self.pinsvcapi.as_ref().map(|api| port(api, self))];
        ports.iter().flatten().any(|port| port.has_users || port.login == Login::Required)
    }

    /// A warning for each port that needs no login, if other machines can reach it, or if other ports do need one.
    pub(crate) fn open_ports(&self, cluster_has_users: bool) -> Vec<String> {
        let proxy = self.ipfsproxy.as_ref().map(|proxy| Port {
            section: "ipfsproxy",
            addresses: proxy.listen_addresses().unwrap_or_default(),
            login: proxy.login,
            has_users: false,
        });
        let ports: Vec<Port> = [
            self.restapi.as_ref().map(|api| port(api, self)),
            proxy,
            self.pinsvcapi.as_ref().map(|api| port(api, self)),
        ]
        .into_iter()
        .flatten()
        .collect();
        let has_users = cluster_has_users || ports.iter().any(|port| port.has_users);
        let is_guarded = |port: &Port| match port.login {
            Login::Section => port.has_users,
            Login::Cluster => port.has_users || cluster_has_users,
            Login::Any => has_users,
            Login::Required => true,
        };
        let fix =
            if has_users { "set its `login` to `any`" } else { "run `ipfs-cluster-ctl user add NAME --role admin`" };
        let warning = |Port { section, addresses, .. }: &Port| {
            let open: Vec<String> =
                addresses.iter().filter(|address| has_users || !is_local(address)).map(Multiaddr::to_string).collect();
            (!open.is_empty()).then(|| {
                format!(
                    "api.{section} is open: whoever reaches {} can unpin everything without a login ({fix})",
                    open.join(" or ")
                )
            })
        };
        ports
            .iter()
            .filter(|port| !is_guarded(port))
            .filter_map(warning)
            .chain(self.open_gateway().filter(|_| has_users))
            .collect()
    }

    fn open_gateway(&self) -> Option<String> {
        let ConnectorChoice::Embedded(node) = &self.connector else { return None };
        let address = node.gateway().filter(|address| !node.gateway_login && !is_local(address))?;
        Some(format!(
            "the gateway is open: whoever reaches {address} can read any content by its CID (to require a login, set `gateway_login`)"
        ))
    }
}

fn port<K: Kind>(api: &ApiConfig<K>, configuration: &Configuration) -> Port {
    let over_libp2p = api.own_host().ok().flatten().into_iter().flat_map(|host| host.listen);
    let over_libp2p = over_libp2p.filter(|address| !configuration.is_cluster_port(address));
    let addresses = api.listen_addresses().unwrap_or_default().into_iter().chain(over_libp2p).collect();
    Port { section: K::KEY, addresses, login: api.login, has_users: api.has_users() }
}

fn configured<K: Kind>(api: &Option<ApiConfig<K>>, folder: &Path) -> Result<Option<Arc<Configured>>, StartError> {
    let users = api.as_ref().map_or(Ok(None), |api| api.configured(folder));
    Ok(users.map_err(|reason| StartError { component: K::KEY, reason })?.map(Arc::new))
}
