//! Whether the blocks of the daemon outlive a power failure. `ipfs init` turns their sync off, and no command of Kubo makes up for
//! it.

use super::IpfsHttp;
use cluster_transport::Endpoint;
use serde_json::Value;
use std::net::UdpSocket;
use std::process::Stdio;
use tokio::process::{Child, Command};

#[derive(Default)]
pub(super) struct Syncing {
    /// Whether the daemon syncs, and after how many restarts it has said so.
    answer: parking_lot::Mutex<Option<(u64, bool)>>,
    /// The last process that has synced the machine. No other starts while it hangs.
    process: tokio::sync::Mutex<Option<Child>>,
}

impl IpfsHttp {
    /// The answer counts until the daemon restarts. One that does not show its configuration is not believed to.
    pub(super) async fn is_set_to_sync(&self) -> bool {
        let run = *self.restarts.borrow();
        if let Some((_, syncs)) = self.syncing.answer.lock().filter(|(asked_in, _)| *asked_in == run) {
            return syncs;
        }
        let syncs = match self.daemon.call("config?arg=Datastore.Spec", self.timeout()).await {
            Ok(answer) => serde_json::from_slice(&answer).is_ok_and(|spec| is_synced(&spec)),
            Err(error) if error.refusal().is_some() => false,
            Err(_) => return false,
        };
        if self.syncing.answer.lock().replace((run, syncs)).is_none() && !syncs {
            tracing::warn!(
                "the IPFS daemon is not known to sync its blocks, so a power failure or a failing disk can take its latest ones: stop \
                 it, and set \"sync\": true in its Datastore.Spec"
            );
        }
        syncs
    }

    /// Has the kernel write all file systems, if the daemon shares it. Only Linux waits for that. Another process makes the call,
    /// because any disk of the machine can make it hang.
    pub(super) async fn sync_machine(&self) -> bool {
        if !cfg!(target_os = "linux") || !is_here(self.daemon.endpoint()) {
            return false;
        }
        let mut last = self.syncing.process.lock().await;
        if let Some(earlier) = last.as_mut() {
            let _began_too_early = earlier.wait().await;
        }
        match Command::new("sync").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Ok(process) => last.insert(process).wait().await.is_ok_and(|status| status.success()),
            Err(_) => false,
        }
    }
}

/// Whether a datastore of a specification has the switch of flatfs or badger, and each has it on.
fn is_synced(spec: &Value) -> bool {
    fn switches(value: &Value) -> Vec<bool> {
        match value {
            Value::Array(items) => items.iter().flat_map(switches).collect(),
            Value::Object(fields) => {
                let own = ["sync", "syncWrites"].into_iter().filter_map(|key| fields.get(key)?.as_bool());
                own.chain(fields.values().flat_map(switches)).collect()
            }
            _ => Vec::new(),
        }
    }
    switches(spec).into_iter().reduce(|all, one| all && one) == Some(true)
}

fn is_here(endpoint: &Endpoint) -> bool {
    match endpoint {
        Endpoint::Unix(_) => true,
        Endpoint::Name { host, .. } => host == "localhost",
        Endpoint::Ip(address) => {
            // This sends nothing. The route to an address of this machine begins at that address.
            let source = || {
                let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
                socket.connect(address).and_then(|()| socket.local_addr())
            };
            address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_daemon_syncs_only_if_its_specification_says_so() {
        let with =
            |blocks: Value| json!({"Value": {"mounts": [{"type": "measure", "child": blocks}, {"type": "levelds"}]}});
        let stores =
            [json!({"sync": true}), json!({"syncWrites": true}), json!({"sync": false}), json!({"type": "pebbleds"})];

        assert_eq!(stores.map(|blocks| is_synced(&with(blocks))), [true, true, false, false]);
    }

    #[test]
    fn only_an_address_of_this_machine_is_here() {
        let named =
            |host: &str| Endpoint::Name { host: host.into(), port: 5001, family: cluster_transport::Family::Any };
        let endpoints = [Endpoint::Ip(([127, 0, 0, 2], 5001).into()), named("localhost"), named("ipfs0")];

        assert_eq!(endpoints.each_ref().map(is_here), [true, true, false]);
    }
}
