//! docs/operations/backup.md: clusters are backed up to a real S3 server or to a folder, and restored. Each test ends by comparing
//! all bytes.

mod bucket;
mod folder;
mod garage;
mod kubo;
mod nodes;
mod relay;
mod shared;

use crate::crdt_cluster::{can_choose, until};
use crate::embedded::{add, get};
use crate::peer::{CtlRun, Peer, READY, service};
use crate::place::Place;
use crate::tree;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

/// The variables of a peer that has a backup location.
type Variables = Vec<(&'static str, String)>;

/// The bytes of files, by their paths at a gateway.
type Files = BTreeMap<String, Vec<u8>>;

/// Peers with embedded nodes. Only the first has a backup location. Dropping it deletes their folders.
struct Cluster {
    peers: Vec<Peer>,
    places: Vec<Place>,
    variables: Variables,
}

impl Cluster {
    fn start(consensus: &str, count: usize, variables: &Variables) -> Self {
        let mut cluster = Self { peers: Vec::new(), places: Vec::new(), variables: variables.clone() };
        for at in 0..count {
            let place = Place::new(&["--embedded", "--consensus", consensus], "127.0.0.1");
            place.configure(&[], |file| {
                file["cluster"]["peername"] = json!(format!("peer{at}"));
                file["informer"]["disk"]["metric_ttl"] = json!("10s");
                file["ipfs_connector"].as_object_mut().expect("a section").remove("ipfshttp");
            });
            cluster.peers.push(match cluster.places.first() {
                None => start(place.path(), variables),
                Some(first) => Peer::start_with(place.path(), &["--bootstrap", &first.address]),
            });
            cluster.places.push(place);
        }
        can_choose(&cluster.peers[0], count);
        cluster
    }

    fn restart_first(&mut self) {
        self.peers[0].kill();
        self.peers[0] = start(self.places[0].path(), &self.variables);
        can_choose(&self.peers[0], self.peers.len());
    }

    /// Runs `ipfs-cluster-ctl` at the first peer, and returns its output.
    #[track_caller]
    fn ctl(&self, code: i32, line: &str) -> String {
        let CtlRun { stdout, .. } = expect(code, self.peers[0].ctl(&line.split(' ').collect::<Vec<_>>()));
        stdout
    }

    /// Runs a command of `backup`, and returns its last report.
    #[track_caller]
    fn totals(&self, command: &str) -> Value {
        values(&self.ctl(0, &format!("--enc json backup {command}"))).pop().expect("a report")
    }

    fn add(&self, seed: u64, bytes: usize, options: &str) -> Files {
        let (file, content) = (tempfile::NamedTempFile::new().expect("a file"), tree::bytes(seed, bytes));
        std::fs::write(&file, &content).expect("written");
        [(format!("/ipfs/{}", self.add_path(file.path(), options)), content)].into()
    }

    fn add_path(&self, path: &Path, options: &str) -> String {
        let args: Vec<&str> = options.split(' ').chain(["--wait", path.to_str().expect("a path")]).collect();
        add(&self.peers[0], &args)
    }

    /// Adds content of each kind to three peers. The first peer has only a part of it.
    fn fill(&self) -> Files {
        let folder = tempfile::tempdir().expect("a folder");
        let written = tree::write(folder.path());
        let root = self
            .add_path(&folder.path().join("tree"), "--name=tree --replication=1 --allocations=peer1 --cid-version=1");
        let path = |name: &str| format!("/ipfs/{root}{}", name["tree".len()..].replace(' ', "%20"));
        let mut files: Files = written.into_iter().map(|(name, bytes)| (path(&name), bytes)).collect();
        files.extend(self.add(11, 600_000, "--name=twice --replication=2 --allocations=peer1,peer2 --metadata=a=b"));
        files.extend(self.add(12, 300_000, "--name=everywhere"));
        files.extend(self.add(13, 1_000_000, "--name=sharded --replication=1 --shard --shard-size=300000"));
        // This CID contains its block.
        self.ctl(0, "pin add --wait bafkqablimvwgy3y");
        files.insert("/ipfs/bafkqablimvwgy3y".into(), b"hello".into());
        files
    }

    /// The files must be pinned, outlive a garbage collection, and have these bytes.
    fn compare(&self, files: &Files) {
        until(&self.peers[0], &["status", "--filter", "error,queued,pinning,unexpectedly_unpinned"], str::is_empty);
        self.ctl(0, "ipfs gc");
        for (path, bytes) in files {
            assert!(get(&self.peers[0], path) == *bytes, "{path}");
        }
    }
}

fn start(folder: &Path, variables: &Variables) -> Peer {
    let mut program = service();
    program.envs(variables.iter().cloned());
    Peer::start_by(program, folder, &[], READY)
}

fn in_folder(folder: &Path) -> Variables {
    vec![("CLUSTER_BACKUP_LOCATION", folder.display().to_string())]
}

#[track_caller]
fn expect(code: i32, run: CtlRun) -> CtlRun {
    assert_eq!(run.code, code, "{run:?}");
    run
}

fn values(text: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(|value| value.expect("JSON")).collect()
}

fn cid_of(files: &Files) -> &str {
    &files.keys().next().expect("a file")["/ipfs/".len()..]
}
