//! Folders of peers that will form a cluster. They have the same secret, and their addresses are known before they run.

use crate::machines::Machines;
use crate::peer::{Peer, READY, init_by, service};
use cluster_testkit::disk::Disk;
use cluster_testkit::kubo::FakeKubo;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

pub(crate) const SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The folder of a peer, and its address for others.
pub(crate) struct Place {
    folder: tempfile::TempDir,
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) kubo: FakeKubo,
    /// Its disk, if that can fail.
    pub(crate) disk: Option<Disk>,
    /// The machine on which the peer runs, if it is not this one.
    machine: Option<(Arc<Machines>, String)>,
}

/// Reads a JSON file.
pub(crate) fn read(path: PathBuf) -> Value {
    serde_json::from_str(&std::fs::read_to_string(path).expect("there")).expect("JSON")
}

/// The first TCP port in a multiaddr.
pub(crate) fn port_of(address: &str) -> u16 {
    let after = address.split("/tcp/").nth(1).expect("a TCP address");
    after.split(|c: char| !c.is_ascii_digit()).next().expect("a part").parse().expect("a port")
}

impl Place {
    /// Creates a folder by `init` with these arguments. The peer will listen on this address of the loopback interface.
    pub(crate) fn new(args: &[&str], ip: &str) -> Self {
        Self::made_by(service(), args, ip)
    }

    /// The same, with another program, which may be the reference's.
    pub(crate) fn made_by(program: Command, args: &[&str], ip: &str) -> Self {
        let (folder, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
        // Peers whose daemons have one ID would count as one copy.
        kubo.world().id = Some(cluster_types::PeerId::random().to_string());
        init_by(program, folder.path(), &kubo, args);
        let chosen = read(folder.path().join("service.json"))["cluster"]["listen_multiaddress"].to_string();
        let port = port_of(&chosen);
        let id = read(folder.path().join("identity.json"))["id"].as_str().expect("an id").to_owned();
        Self { folder, address: format!("/ip4/{ip}/tcp/{port}/p2p/{id}"), id, kubo, disk: None, machine: None }
    }

    /// Lets the peer run on this machine. The test and the daemon reach it through sockets in its folder.
    pub(crate) fn on(mut self, machines: &Arc<Machines>, name: &str) -> Self {
        self.kubo.listen_also(&self.path().join("kubo.sock"));
        self.machine = Some((Arc::clone(machines), name.to_owned()));
        self
    }

    /// Starts the peer.
    pub(crate) fn start(&self) -> Peer {
        let mut program = service();
        program.envs(self.disk.iter().flat_map(Disk::variables));
        let program = match &self.machine {
            // It is alone in its network, unlike those of the tests that run at the same time.
            Some((machines, name)) => machines.on(name, program.env_remove("CLUSTER_MDNSINTERVAL")),
            None => program,
        };
        Peer::start_by(program, self.path(), &[], READY)
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Configures the common secret, the fixed port and the addresses of these other peers. `set` changes further
    /// settings.
    pub(crate) fn configure(&self, others: &[String], set: impl FnOnce(&mut Value)) {
        let path = self.path().join("service.json");
        let mut file = read(path.clone());
        let listen = self.address.split("/p2p/").next().expect("an address");
        file["cluster"]["secret"] = json!(SECRET);
        file["cluster"]["listen_multiaddress"] = json!([listen]);
        file["cluster"]["peer_addresses"] = json!(others);
        file["cluster"]["mdns_interval"] = json!("0s");
        if self.machine.is_some() {
            let socket = |name: &str| json!(format!("/unix{}", self.path().join(name).display()));
            file["api"]["restapi"]["http_listen_multiaddress"] = socket("api.sock");
            file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = socket("kubo.sock");
        }
        set(&mut file);
        std::fs::write(path, file.to_string()).expect("written");
    }
}
