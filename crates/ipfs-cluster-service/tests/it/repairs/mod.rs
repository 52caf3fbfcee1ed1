//! The repairs and restores of the manual, with its commands. The embedded nodes are nearly full, so that they collect
//! garbage by themselves and have no room for each other's content. Each test ends by reading all content.

mod backups;
mod collecting;
mod datastore;
mod kubo;
mod machines;
pub(crate) mod manual;
mod raft;
mod shards;
mod switching;
mod verifying;

use self::manual::Step;
use crate::crdt_cluster::{can_choose, until};
use crate::embedded::{add, get};
use crate::peer::{CtlRun, Peer};
use crate::place::{Place, port_of, read};
use crate::state::state;
use crate::tree;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each peer holds this many files, which take 93% of its space.
const FILES_OF_A_PEER: usize = 4;
const FILE_BYTES: usize = 500_000;
const STORAGE_MAX: usize = FILES_OF_A_PEER * FILE_BYTES * 100 / 93;

struct Cluster {
    consensus: &'static str,
    /// `None`: it is stopped.
    peers: Vec<Option<Peer>>,
    places: Vec<Place>,
    files: Vec<File>,
    /// For backups, and for folders that are moved away.
    shelf: tempfile::TempDir,
}

struct File {
    cid: String,
    content: Vec<u8>,
    holders: Vec<usize>,
}

impl Cluster {
    /// Starts peers, and fills them with files that have so many copies.
    fn filled(consensus: &'static str, peers: usize, copies: usize) -> Self {
        let mut cluster = Self::empty(consensus, peers);
        for first in (0..peers * FILES_OF_A_PEER / copies).map(|number| number % peers) {
            cluster.add((first..first + copies).map(|at| at % peers).collect());
        }
        cluster.wait_until_pinned();
        cluster
    }

    fn empty(consensus: &'static str, peers: usize) -> Self {
        let shelf = tempfile::tempdir().expect("a folder");
        let mut cluster = Self { consensus, peers: Vec::new(), places: Vec::new(), files: Vec::new(), shelf };
        for _ in 0..peers {
            let at = cluster.add_machine();
            let join = if at == 0 { vec![] } else { vec!["--bootstrap", &cluster.places[0].address] };
            cluster.peers[at] = Some(Peer::start_with(cluster.folder(at), &join));
        }
        cluster.peers.iter().flatten().for_each(|peer| can_choose(peer, peers));
        cluster
    }

    /// Sets up a peer that knows no other, and returns its number.
    fn add_machine(&mut self) -> usize {
        let (at, place) = (self.places.len(), Place::new(&["--embedded", "--consensus", self.consensus], "127.0.0.1"));
        place.configure(&[], |file| {
            file["cluster"]["peername"] = json!(format!("peer{at}"));
            file["cluster"]["monitor_ping_interval"] = json!("2s");
            file["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
            file["informer"]["disk"]["metric_ttl"] = json!("5s");
            file["ipfs_connector"].as_object_mut().expect("a section").remove("ipfshttp");
            file["ipfs_connector"]["embedded"]["storage_max"] = json!(format!("{STORAGE_MAX}B"));
        });
        self.places.push(place);
        self.peers.push(None);
        at
    }

    fn add(&mut self, holders: Vec<usize>) {
        let (content, path) = (tree::bytes(self.files.len() as u64 + 1, FILE_BYTES), self.shelf.path().join("file"));
        std::fs::write(&path, &content).expect("written");
        let ids: Vec<_> = holders.iter().map(|at| self.places[*at].id.as_str()).collect();
        let (copies, ids) = (holders.len().to_string(), ids.join(","));
        let args = ["--name", "file", "--replication", &copies, "--allocations", &ids, path.to_str().expect("a path")];
        let cid = add(self.peer(holders[0]), &args);
        self.files.push(File { cid, content, holders });
        if self.files.len() == 1 {
            // A pinset counts as restored only with a pin from before the loss, and the times of pins are whole
            // seconds.
            let now = std::time::UNIX_EPOCH.elapsed().expect("a time after 1970");
            std::thread::sleep(std::time::Duration::from_secs(now.as_secs() + 1) - now);
        }
    }

    fn peer(&self, at: usize) -> &Peer {
        self.peers[at].as_ref().expect("it runs")
    }

    fn running(&self) -> Vec<usize> {
        (0..self.peers.len()).filter(|at| self.peers[*at].is_some()).collect()
    }

    fn folder(&self, at: usize) -> &Path {
        self.places[at].path()
    }

    /// The host and port of a peer's proxy.
    fn proxy(&self, at: usize) -> String {
        let address = read(self.folder(at).join("service.json"))["api"]["ipfsproxy"]["listen_multiaddress"].to_string();
        format!("127.0.0.1:{}", port_of(&address))
    }

    #[track_caller]
    fn ctl(&self, at: usize, args: &[&str]) {
        let run = self.peer(at).ctl(args);
        assert_eq!(run.code, 0, "{run:?}");
    }

    fn stop(&mut self, at: usize) {
        assert!(self.peers[at].take().expect("it runs").stop().success());
    }

    fn kill(&mut self, at: usize) {
        self.peers[at].take().expect("it runs").kill();
    }

    fn stop_all(&mut self) {
        self.running().into_iter().for_each(|at| self.stop(at));
    }

    fn restart(&mut self, at: usize) {
        self.peers[at] = Some(Peer::start(self.folder(at)));
    }

    fn edit(&self, at: usize, change: impl FnOnce(&mut Value)) {
        let path = self.folder(at).join("service.json");
        let mut file = read(path.clone());
        change(&mut file);
        std::fs::write(path, file.to_string()).expect("written");
    }

    /// Runs a command of the manual at a machine.
    #[track_caller]
    fn run(&self, at: usize, step: &Step) {
        let run = self.attempt(at, step);
        assert_eq!(run.code, 0, "{step:?}: {run:?}");
    }

    fn attempt(&self, at: usize, step: &Step) -> CtlRun {
        step.run(self.folder(at), self.peers[at].as_ref().map(|peer| peer.api.as_str()))
    }

    /// Runs a command of the manual that starts a peer. `ADDRESS` is that of the first one that runs.
    fn start(&mut self, at: usize, step: Step) {
        let member = self.peers.iter().position(Option::is_some).map_or("", |member| &self.places[member].address);
        self.peers[at] = Some(step.with("ADDRESS", member).start(self.folder(at)));
    }

    /// Returns the error with which a peer refuses to start.
    fn refusal(&self, at: usize) -> String {
        manual::refusal(self.folder(at))
    }

    /// Saves the pinset of a running peer as `pins.json` in its folder.
    fn export(&self, at: usize) {
        let file = self.folder(at).join("pins.json");
        let output = state(self.folder(at), &["export", "--running", "-f", file.to_str().expect("a path")]);
        assert!(output.status.success(), "{output:?}");
    }

    /// Copies the folder of a peer, which is stopped meanwhile.
    fn back_up(&mut self, at: usize) -> PathBuf {
        let backup = self.shelf.path().join(format!("backup{at}"));
        self.stop(at);
        copy(self.folder(at), &backup);
        self.restart(at);
        backup
    }

    fn wait_until_pinned(&self) {
        for File { cid, holders, .. } in &self.files {
            for peer in holders.iter().filter_map(|at| self.peers[*at].as_ref()) {
                until(peer, &["status", "--local", cid], |status| status.contains(": PINNED"));
            }
        }
    }

    /// Each file must be pinned at its holders, outlive a collection, and be readable at each of them while no other
    /// peer runs.
    fn read_everything(mut self) {
        self.wait_until_pinned();
        for peer in self.peers.iter().flatten() {
            until(peer, &["pin", "ls"], |pins| pins.lines().count() == self.files.len());
            until(peer, &["status", "--filter", "error,queued,pinning"], str::is_empty);
        }
        let running = self.running();
        running.iter().for_each(|at| self.ctl(*at, &["ipfs", "gc", "--local"]));
        running.iter().for_each(|at| self.peer(*at).signal("STOP"));
        for at in running {
            self.peer(at).signal("CONT");
            for File { cid, content, .. } in self.files.iter().filter(|file| file.holders.contains(&at)) {
                assert!(get(self.peer(at), &format!("/ipfs/{cid}")) == *content, "{cid} at peer {at}");
            }
            self.kill(at);
        }
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}
