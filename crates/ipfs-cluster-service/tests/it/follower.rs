//! A follower of three peers: it pins what they pin, cannot change the pinset, and does not accept requests for a
//! garbage collection.

use crate::content::add;
use crate::embedded::disk_bytes;
use crate::peer::{Peer, ctl, look_again, sibling_program};
use crate::pins::{cid, named};
use crate::place::{Place, read};
use crate::raft_cluster::{has_all, start_all, three};
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::FakeKubo;
use cluster_types::{Cid, PeerId, PinOptions};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// The follower program.
fn follow() -> Command {
    let mut command = Command::new(sibling_program("ipfs-cluster-follow"));
    command.env_clear().env("CLUSTER_MDNSINTERVAL", "0s").env("CLUSTER_LISTENMULTIADDRESS", "/ip4/127.0.0.1/tcp/0");
    command
}

/// Serves this text for every request. Returns its URL.
pub(crate) fn serve(text: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/template.json", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let _the_question = stream.read(&mut [0; 4096]).expect("asked");
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", text.len());
            stream.write_all((head + &text).as_bytes()).expect("answered");
        }
    });
    url
}

/// A running follower. It is killed at the end of the test.
struct Follower {
    child: Child,
    socket: PathBuf,
}

impl Follower {
    fn start(folder: &Path, url: &str, kubo: &FakeKubo, args: &[&str]) -> Self {
        let mut command = follow();
        command.arg("--config").arg(folder).args(["tc", "run", "--init", url]).args(args).env("HOME", folder);
        command.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", kubo.multiaddr());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(folder.join("log")).expect("created"));
        Self { child: command.spawn().expect("it starts"), socket: folder.join("tc/api-socket") }
    }

    /// Runs the command-line tool against the follower. Returns all output, and whether it succeeded.
    fn ctl(&self, args: &[&str]) -> (String, bool) {
        let mut command = ctl();
        let output = command.args(["--host", &format!("/unix/{}", self.socket.display())]).args(args).output_in_time();
        let output = output.expect("the tool runs");
        let text = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&text).into_owned(), output.status.success())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}

fn until<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(seen) => look_again(begun, format_args!("{what}: {seen}")),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_follower_replicates_three_peers_and_is_excluded_from_their_gc() {
    let places = three("crdt");
    let mut peers = start_all(&places);
    let mut template = read(places[0].path().join("service.json"));
    template["cluster"]["peer_addresses"] = json!(places.iter().map(|place| &place.address).collect::<Vec<_>>());
    template.as_object_mut().expect("an object").remove("api");
    let (home, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
    let follower = Follower::start(home.path(), &serve(template.to_string()), &kubo, &[]);

    for number in 0..9u8 {
        let peer = &peers[usize::from(number % 3)];
        peer.client().pin(&cid(number), &named("for all")).await.expect("pinned");
    }
    peers.iter().for_each(|peer| has_all(peer, 9));
    until("the follower has everything", || match follower.ctl(&["pin", "ls"]).0 {
        text if text.lines().count() == 9 => Ok(()),
        text => Err(text),
    });
    let (said, done) = follower.ctl(&["pin", "add", &cid(50).to_string()]);
    assert!(!done && said.contains("follower mode"), "{said}");

    let id = read(home.path().join("tc/identity.json"))["id"].as_str().expect("an id").to_owned();
    let members: Vec<&String> = places.iter().map(|place| &place.id).chain([&id]).collect();
    until("all four are members", || match peers[0].ctl(&["peers", "ls"]).stdout {
        text if members.iter().all(|id| text.contains(&format!("{id} |"))) => Ok(()),
        text => Err(text),
    });
    let collected: Value = until("garbage is collected", || {
        let run = peers[0].ctl(&["--enc", "json", "ipfs", "gc"]);
        serde_json::from_str(&run.stdout).map_err(|error| format!("{error}: {}{}", run.stdout, run.stderr))
    });
    let by_peer = collected["peer_map"].as_object().expect("by peer");
    assert!(by_peer.len() == 3 && !by_peer.contains_key(&id), "gc included the follower: {collected}");
    let (said, done) = follower.ctl(&["ipfs", "gc", "--local"]);
    assert!(done, "the follower can run gc itself: {said}");

    let rare = cid(60).to_string();
    places.iter().for_each(|place| _ = place.kubo.world().missing.insert(rare.clone()));
    peers[0].ctl(&["pin", "add", &rare]);
    crate::embedded::until(&peers[0], &rare, "PINNED");
    let waited = peers[0].ctl(&["pin", "add", "--wait", "--wait-limit", "1", "--wait-timeout", "3s", &rare]);
    assert!(waited.stderr.contains("deadline exceeded"), "the copy of the follower has ended the wait: {waited:?}");
    for peer in &mut peers {
        assert!(peer.stop().success());
    }
}

/// Number of files in the cluster, and their size in bytes. Together they are larger than the follower's storage.
const FILES: u8 = 60;
const FILE_BYTES: usize = 100_000;
/// Number of files that all peers should pin. The others are allocated to one peer, which is not the follower.
const FOR_ALL: u8 = 15;
const ROOM: u64 = 3_000_000;

/// The follower's list: the number of pins with each status and name.
fn listed(folder: &Path) -> BTreeMap<(String, String), usize> {
    let mut command = follow();
    let output = command.arg("--config").arg(folder).args(["tc", "list"]).env("HOME", folder).output_in_time();
    let mut found = BTreeMap::new();
    for line in String::from_utf8_lossy(&output.expect("it runs").stdout).lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        *found.entry((words.next().unwrap_or_default(), words.skip(1).collect())).or_default() += 1;
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_follower_collects_neither_a_replaced_version_nor_a_removed_pin_to_make_room() {
    let place = Place::new(&["--embedded"], "127.0.0.1");
    place.configure(&[], |_| ());
    let mut template = read(place.path().join("service.json"));
    template["cluster"]["peer_addresses"] = json!([place.address]);
    template.as_object_mut().expect("an object").remove("api");
    let peer = Peer::start(place.path());
    let (home, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
    let follower = Follower::start(home.path(), &serve(template.to_string()), &kubo, &["--space", "1MB"]);
    let id: PeerId = until("it answers", || match follower.ctl(&["id"]) {
        (said, true) => said.split(' ').next().and_then(|id| id.parse().ok()).ok_or(said),
        (said, false) => Err(said),
    });
    let at_follower = PinOptions {
        replication_factor_min: 1,
        replication_factor_max: 1,
        user_allocations: Some(vec![id]),
        ..named("old")
    };
    let client = peer.client();
    let add_file = async |seed: u64, size: usize| {
        let path = home.path().join("file");
        std::fs::write(&path, crate::tree::bytes(seed, size)).expect("written");
        add(&client, &path).await
    };
    let is_pinned = |cid: &Cid| match follower.ctl(&["status", &cid.to_string()]) {
        (said, true) if said.contains("PINNED") && !said.contains("UNPINNED") => Ok(()),
        (said, _) => Err(said),
    };
    let [replaced, removed] = [add_file(1, 10_000).await, add_file(2, 10_000).await];
    until("it can get pins", || match peer.ctl(&["health", "metrics", "freespace"]).stdout {
        said if said.contains(&id.to_string()) => Ok(()),
        said => Err(said),
    });
    for cid in [replaced, removed] {
        client.pin(&cid, &at_follower).await.expect("pinned");
        until("the follower has it", || is_pinned(&cid));
    }
    let said = peer.ctl(&["config", "set", "unpin_grace", "48h"]).stderr;
    assert!(said.contains("followers use only the published configuration"), "{said}");
    let mut collected = 0;
    until("only the follower has them", || {
        let said = peer.ctl(&["ipfs", "gc", "--local"]).stdout;
        collected += said.matches("- baf").count();
        if collected == 2 { Ok(()) } else { Err(said) }
    });
    let absent = cid(1);
    client.pin(&absent, &PinOptions { pin_update: Some(replaced), ..at_follower.clone() }).await.expect("pinned");
    for cid in [replaced, removed] {
        client.unpin(&cid).await.expect("unpinned");
        until("the follower has unpinned it", || is_pinned(&cid).err().map(drop).ok_or(String::new()));
    }

    add_file(3, 2_000_000).await;
    until("it has given up what does not fit", || {
        match std::fs::read_to_string(home.path().join("log")).expect("read") {
            log if log.contains("garbage collection finished") => Ok(()),
            log => Err(log),
        }
    });

    for (seed, cid) in [(1, replaced), (2, removed)] {
        client.pin(&cid, &at_follower).await.expect("pinned");
        until("the follower still has it", || is_pinned(&cid));
        let path = home.path().join(cid.to_string());
        let (said, is_read) = follower.ctl(&["get", "-o", path.to_str().expect("text"), &cid.to_string()]);
        assert!(is_read, "{seed}: {said}");
        assert_eq!(std::fs::read(path).expect("read"), crate::tree::bytes(seed, 10_000));
    }
}

/// A follower of the reference pins everything, or fills its disk with incomplete pins.
#[tokio::test(flavor = "multi_thread")]
async fn proc_a_follower_with_little_space_holds_as_many_complete_pins_as_fit() {
    let place = Place::new(&["--embedded"], "127.0.0.1");
    place.configure(&[], |_| ());
    let mut template = read(place.path().join("service.json"));
    template["cluster"]["peer_addresses"] = json!([place.address]);
    template.as_object_mut().expect("an object").remove("api");
    let mut peer = Peer::start(place.path());
    let files = tempfile::tempdir().expect("a folder");
    for number in 0..FILES {
        let path = files.path().join(number.to_string());
        std::fs::write(&path, crate::tree::bytes(u64::from(number), FILE_BYTES)).expect("written");
        let root = add(&peer.client(), &path).await;
        let (name, factor) = if number < FOR_ALL { ("all", -1) } else { ("one", 1) };
        let options = PinOptions { replication_factor_min: factor, replication_factor_max: factor, ..named(name) };
        peer.client().pin(&root, &options).await.expect("pinned");
    }

    let (home, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
    let url = serve(template.to_string());
    let start = || {
        let follower = Follower::start(home.path(), &url, &kubo, &["--space", "3MB"]);
        // Until it is running, `list` reads its datastore, which it needs for itself.
        until("it answers", || match follower.ctl(&["id"]) {
            (_, true) => Ok(()),
            (said, false) => Err(said),
        });
        follower
    };
    let most = ROOM as usize / FILE_BYTES;
    let is_full = || {
        let found = listed(home.path());
        let count = |status: &str, name: &str| found.get(&(status.into(), name.into())).copied().unwrap_or_default();
        let pinned = count("pinned", "all") + count("pinned", "one");
        let settled = count("pinned", "all") == usize::from(FOR_ALL)
            && pinned + count("remote", "one") == usize::from(FILES)
            && (most * 3 / 4..=most).contains(&pinned);
        if settled { Ok(pinned) } else { Err(format!("{found:?}")) }
    };
    let follower = start();
    let found = until("three quarters of the room are used, and the rest is left to others", is_full);
    // While a garbage collection copies the remaining blocks, they exist twice.
    until("the room is not exceeded", || match disk_bytes(&home.path().join("tc")) {
        bytes if bytes <= ROOM => Ok(()),
        bytes => Err(bytes.to_string()),
    });

    // After a restart, it still has what it had pinned.
    drop(follower);
    let _follower = start();
    until("it holds as much again", || match is_full()? {
        now if now >= found => Ok(()),
        now => Err(format!("{now:?}")),
    });
    assert!(peer.stop().success());
}
