//! `embedded import`: imports CAR files, or the pins of a Kubo, into the repository of a peer that is not running.

use crate::embedded::{disk_bytes, get, init, until};
use crate::peer::{CtlRun, Peer, memory_peak, service};
use crate::tree;
use bytes::Bytes;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::{FakeKubo, Scripted};
use dag::file::{FileBuilder, Options};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Size in bytes of the file whose import is interrupted. It is far larger than the memory that an import can use.
const LARGE: usize = 96 << 20;

/// Maximum bytes of memory that an import can use, in addition to the program's own.
const MEMORY_MAX: u64 = 64 << 20;

/// The path of a CAR file that was recorded from Kubo.
fn recorded(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dag/tests/data/car").join(format!("{name}.car"));
    path.to_str().expect("a path").to_owned()
}

/// Returns the root and a CAR file for these bytes, as Kubo's `add` would create them.
fn car_of(content: &[u8]) -> (String, Vec<u8>) {
    let mut blocks = Vec::new();
    let mut builder = FileBuilder::new(Options { raw_leaves: true, ..Options::default() });
    builder.push(content, &mut |block| blocks.push(block));
    let root = builder.finish(&mut |block| blocks.push(block)).cid;
    let mut car = dag::car::header(&root).to_vec();
    blocks.iter().for_each(|block| car.extend_from_slice(&dag::car::section(&block.cid, &block.data)));
    (root.to_string(), car)
}

/// The blocks of a CAR file with this root, without the header.
fn sections<'a>(root: &str, car: &'a [u8]) -> &'a [u8] {
    &car[header(root).len()..]
}

fn header(root: &str) -> Bytes {
    dag::car::header(&root.parse().expect("a CID"))
}

/// The output of a run.
#[derive(Debug)]
struct Run {
    code: i32,
    roots: Vec<String>,
    stderr: String,
}

fn import_command(folder: &Path, args: &[&str]) -> Command {
    let mut command = service();
    command.arg("--config").arg(folder).args(["embedded", "import"]).args(args);
    command
}

fn import(folder: &Path, args: &[&str]) -> Run {
    let output = import_command(folder, args).output_in_time().expect("the program runs");
    Run {
        code: output.status.code().unwrap_or(-1),
        roots: String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn imported(folder: &Path, args: &[&str]) -> Vec<String> {
    let run = import(folder, args);
    assert_eq!(run.code, 0, "{run:?}");
    run.roots
}

fn written(folder: &Path, name: &str, bytes: &[u8]) -> String {
    let path: PathBuf = folder.join(name);
    std::fs::write(&path, bytes).expect("written");
    path.to_str().expect("a path").to_owned()
}

#[test]
fn proc_roots_of_car_files_are_pinned_kept_and_available_to_the_cluster() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let content = tree::bytes(41, 3_000_000);
    let (root, car) = car_of(&content);
    let made = written(home.path(), "made.car", &car);
    let files = ["dir_nested_v1", "carv2_index_sorted", "dag_cbor", "hamt_small", "multi_root"].map(recorded);
    let args: Vec<&str> = ["--car", &made].into_iter().chain(files.iter().map(String::as_str)).collect();

    let roots = imported(home.path(), &args);
    assert_eq!(roots.len(), 1 + 4 + 2, "{roots:?}");
    assert_eq!(roots[0], root);
    let size = disk_bytes(home.path());
    assert_eq!(imported(home.path(), &args), roots, "again");
    assert_eq!(disk_bytes(home.path()), size, "nothing is written twice");

    let peer = Peer::start(home.path());
    let gc = peer.ctl(&["ipfs", "gc"]);
    assert!(gc.code == 0 && !gc.stdout.contains(&root), "{gc:?}");
    for root in &roots {
        assert_eq!(peer.ctl(&["pin", "add", "--no-status", root]).code, 0);
    }
    roots.iter().for_each(|root| until(&peer, root, "PINNED"));
    assert!(get(&peer, &format!("/ipfs/{root}")) == content, "the content differs");
}

#[test]
fn proc_only_imported_roots_that_the_pinset_lacks_are_listed_and_can_be_unpinned() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let [shared, local] = [1, 2].map(|seed| {
        let file = written(home.path(), "made.car", &car_of(&tree::bytes(seed, 1_000)).1);
        imported(home.path(), &["--car", &file]).remove(0)
    });
    let run = |args: &[&str]| CtlRun::of(service().arg("--config").arg(home.path()).args(args));
    assert_eq!(run(&["embedded", "ls"]).code, 1);
    let peer = Peer::start(home.path());
    assert_eq!(peer.ctl(&["pin", "add", "--wait", &shared]).code, 0);
    drop(peer);

    assert_eq!(run(&["embedded", "rm", &local, &shared]).code, 1);
    assert_eq!(run(&["embedded", "ls"]).stdout.trim(), local);
    assert_eq!(run(&["embedded", "rm", &local]).code, 0);

    let removed = Peer::start(home.path()).ctl(&["ipfs", "gc"]).stdout;
    assert!(removed.contains(&local) && !removed.contains(&shared), "{removed}");
    assert_eq!(run(&["state", "cleanup", "--force"]).code, 0);
    assert_eq!(run(&["embedded", "rm", &shared]).code, 1);
}

#[test]
fn proc_an_imported_root_is_kept_until_a_request_for_all_of_it_takes_its_place() {
    let (places, mut peers) = crate::transfers::cluster(&[&service, &service], |_| {});
    let home = places[1].path();
    assert_eq!(peers[0].ctl(&["pin", "add", "--no-status", "--wait", "bafkqaaa"]).code, 0);
    until(&peers[1], "bafkqaaa", "PINNED");
    peers[1].stop();
    let content = |seed| tree::bytes(seed, if seed == 3 { 1_000 } else { 600_000 });
    let [kept, direct, taken] = [1, 2, 3]
        .map(|seed| imported(home, &["--car", &written(home, "made.car", &car_of(&content(seed)).1)]).remove(0));
    std::fs::remove_dir_all(home.join("fjall")).expect("removed");
    let peer = places[1].start();
    crate::crdt_cluster::until(&peer, &["health"], |health| health.starts_with("ok"));

    for (root, mode) in [(&direct, "direct"), (&taken, "recursive")] {
        assert_eq!(peer.ctl(&["pin", "add", "--wait", "--mode", mode, root]).code, 0);
        assert_eq!(peer.ctl(&["pin", "rm", "--wait", root]).code, 0);
    }
    crate::crdt_cluster::until(&peer, &["ipfs", "gc"], |removed| removed.contains(&taken));

    assert!(get(&peer, &format!("/ipfs/{kept}")) == content(1) && get(&peer, &format!("/ipfs/{direct}")) == content(2));
}

#[test]
fn proc_damage_in_an_imported_root_is_reported_and_a_repeated_import_heals_it() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let content = tree::bytes(1, 600_000);
    let file = written(home.path(), "made.car", &car_of(&content).1);
    let root = imported(home.path(), &["--car", &file]).remove(0);
    rot(home.path(), &content);
    assert_eq!(imported(home.path(), &["--car", &file]).concat(), root);
    let peer = Peer::start(home.path());
    assert!(get(&peer, &format!("/ipfs/{root}")) == content, "the content differs");

    rot(home.path(), &content);

    let verified = peer.ctl(&["verify", "--all"]);
    assert!(verified.code == 3 && format!("{verified:?}").contains(&root), "{verified:?}");
    crate::crdt_cluster::until(&peer, &["health"], |health| health.contains(&format!("imported root {root} lacks")));
}

#[test]
fn proc_an_import_is_read_before_its_pin_counts() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let content = tree::bytes(1, 600_000);
    let root = imported(home.path(), &["--car", &written(home.path(), "made.car", &car_of(&content).1)]).remove(0);
    let peer = Peer::start(home.path());
    rot(home.path(), &content);

    let run = peer.ctl(&["pin", "add", "--wait", "--wait-timeout", "3s", &root]);

    assert!(run.code != 0 && !run.stdout.contains(": PINNED"), "{run:?}");
}

/// Flips a bit in the stored blocks of this content.
fn rot(home: &Path, content: &[u8]) {
    for segment in std::fs::read_dir(home.join("embedded/segments")).expect("listed").flatten() {
        let mut bytes = std::fs::read(segment.path()).expect("read");
        let Some(at) = bytes.windows(32).position(|it| it == &content[1_000..1_032]) else { continue };
        bytes[at] ^= 1;
        std::fs::write(segment.path(), bytes).expect("written");
    }
}

#[test]
fn proc_an_imported_root_stays_until_all_members_say_that_it_has_no_pin() {
    let (places, mut peers) = crate::transfers::cluster(&[&service, &service], |_| {});
    let home = places[1].path();
    peers[1].stop();
    let import = |seed| {
        let file = written(home, "made.car", &car_of(&tree::bytes(seed, 1_000)).1);
        imported(home, &["--car", &file]).remove(0)
    };
    let [wanted, offline, online] = [1, 2, 3].map(import);
    assert_eq!(peers[0].ctl(&["pin", "add", "--no-status", &wanted]).code, 0);
    peers[0].stop();
    let unpinned = CtlRun::of(service().arg("--config").arg(home).args(["embedded", "rm", &wanted, &offline, &online]));
    assert_eq!(unpinned.code, 0, "{unpinned:?}");
    assert_eq!(import(3), online);
    let port = crate::peer::free_port();
    let mut program = service();
    program.env("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", format!("/ip4/127.0.0.1/tcp/{port}"));
    let peer = Peer::start_by(program, home, &[], crate::peer::READY);
    let target = format!("/api/v0/pin/rm?arg={online}");
    let unpin = || crate::pinsvc::ask_with("", port, "POST", &target, &serde_json::Value::Null).0;
    assert_eq!([unpin(), unpin()], [200, 500]);

    let removed = peer.ctl(&["ipfs", "gc", "--local"]).stdout;
    assert!([&wanted, &offline, &online].iter().all(|root| !removed.contains(*root)), "{removed}");

    let _other = places[0].start();
    crate::crdt_cluster::until(&peer, &["ipfs", "gc", "--local"], |removed| {
        removed.contains(&offline) && removed.contains(&online)
    });
    assert!(crate::embedded::get(&peer, &format!("/ipfs/{wanted}")) == tree::bytes(1, 1_000));
}

#[test]
fn proc_invalid_car_files_are_reported_with_the_reason_and_pin_nothing() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let (root, mut car) = car_of(&tree::bytes(42, 1_000_000));
    // One without the last block, which is the root, and one without a leaf.
    let (other_root, other) = car_of(&tree::bytes(43, 262_144));
    let without_root = car[..car.len() - 300].to_vec();
    let without_root = written(home.path(), "without-root.car", &without_root[..whole_sections(&without_root)]);
    let lies = car.len() / 2;
    car[lies] ^= 1;
    let lies = written(home.path(), "lies.car", &car);
    let foreign = [&header(&root)[..], sections(&other_root, &other)].concat();
    let foreign = written(home.path(), "foreign.car", &foreign);
    let empty = written(home.path(), "empty.car", b"");
    let missing_file = home.path().join("not-there.car").to_str().expect("a path").to_owned();

    for (file, reason) in [
        (&without_root, format!("the DAG of {root} is incomplete: block {root} is neither in the import")),
        (&foreign, format!("the DAG of {root} is incomplete: block {root} is neither in the import")),
        (&lies, "mismatch in content integrity".to_owned()),
        (&recorded("wrong_hash"), "mismatch in content integrity".to_owned()),
        (&recorded("truncated_block"), "truncated, or not a CAR file (unexpected EOF)".to_owned()),
        (&recorded("no_roots"), "the file has no roots".to_owned()),
        (&recorded("header_only"), "is incomplete: block".to_owned()),
        (&recorded("version_3"), "not a valid CAR file of version 1 or 2: invalid car version: 3".to_owned()),
        (&recorded("garbage"), "truncated, or not a CAR file".to_owned()),
        (&empty, "it is empty".to_owned()),
        (&missing_file, "no such file".to_owned()),
    ] {
        let run = import(home.path(), &["--car", file]);
        let begin = format!("error importing {file}: ");
        assert!(run.code == 1 && run.roots.is_empty(), "{file}: {run:?}");
        assert!(run.stderr.contains(&begin) && run.stderr.contains(&reason), "{file}: {run:?}");
    }

    // The partial results are garbage.
    assert!(disk_bytes(home.path()) > 500_000);
    let peer = Peer::start(home.path());
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
    assert!(disk_bytes(home.path()) < 1_000, "{} bytes stayed", disk_bytes(home.path()));
}

/// The length of all complete sections within these bytes of a CAR file.
fn whole_sections(car: &[u8]) -> usize {
    let mut at = 0;
    loop {
        let Ok((length, behind)) = unsigned_varint::decode::usize(&car[at..]) else { return at };
        let end = car.len() - behind.len() + length;
        if end > car.len() {
            return at;
        }
        at = end;
    }
}

#[test]
fn proc_a_killed_import_can_be_repeated_and_uses_little_memory() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let content = tree::bytes(44, LARGE);
    let (root, car) = car_of(&content);
    drop(content);
    let mut command = import_command(home.path(), &["--car", "-"]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs");
    let mut input = child.stdin.take().expect("piped");
    input.write_all(&car[..1 << 20]).expect("it reads");
    let before = memory_peak(&child);
    input.write_all(&car[1 << 20..car.len() - (1 << 20)]).expect("it reads");
    if let (Some(before), Some(after)) = (before, memory_peak(&child)) {
        assert!(after - before < MEMORY_MAX, "the import took {} bytes of memory", after - before);
    }
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    let left = disk_bytes(home.path());
    assert!(left > (LARGE as u64) / 10 * 9, "{left}");

    // If the file ends too early, nothing is pinned.
    let file = written(home.path(), "large.car", &car[..car.len() - (1 << 20)]);
    let run = import(home.path(), &["--car", &file]);
    assert!(run.code == 1 && run.roots.is_empty(), "{run:?}");

    let file = written(home.path(), "large.car", &car);
    assert_eq!(imported(home.path(), &["--car", &file]), std::slice::from_ref(&root));
    let all = disk_bytes(home.path());
    assert!(all < LARGE as u64 + (LARGE as u64) / 20, "{all} bytes are there, {left} of them since before");
    let peer = Peer::start(home.path());
    assert!(get(&peer, &format!("/ipfs/{root}")) == tree::bytes(44, LARGE), "the content differs");
}

#[test]
fn proc_a_peer_that_runs_or_has_a_kubo_is_refused() {
    let (home, other) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("home"));
    let kubo = FakeKubo::start();
    crate::peer::init(other.path(), &kubo);
    let run = import(other.path(), &["--car", &recorded("dag_cbor")]);
    assert!(run.code == 1 && run.stderr.contains("this peer has no embedded IPFS node"), "{run:?}");

    init(home.path());
    let _peer = Peer::start(home.path());
    let run = import(home.path(), &["--car", &recorded("dag_cbor")]);
    assert!(run.code == 1 && run.stderr.contains("someone else has the lock"), "{run:?}");

    for (args, reason) in [
        (&["--kubo", "nonsense"][..], "is not a Kubo address: use http://127.0.0.1:5001"),
        (&["--kubo", "http://127.0.0.1:1"], "connection refused"),
    ] {
        let home = tempfile::tempdir().expect("home");
        init(home.path());
        let run = import(home.path(), args);
        assert!(run.code == 1 && run.stderr.contains(reason), "{run:?}");
    }
}

fn exported(kubo: &FakeKubo, root: &str, car: impl Into<Bytes>) {
    let target = format!("POST /api/v0/dag/export?arg={root}&offline=true");
    let answer = Scripted { status: 200, body: car.into(), ..Scripted::default() };
    kubo.world().scripted.insert(target, answer);
}

#[test]
fn proc_pins_of_a_kubo_are_imported_and_failures_are_reported() {
    let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
    init(home.path());
    let ((good, good_car), (lied, lied_car), (gone, _)) =
        (car_of(&tree::bytes(45, 600_000)), car_of(&tree::bytes(46, 600_000)), car_of(b"gone"));
    let (direct, _) = car_of(b"direct");
    exported(&kubo, &good, good_car);
    // The correct root, but blocks of something else.
    let (else_root, else_car) = car_of(b"else");
    let lie = [&header(&lied)[..], sections(&else_root, &else_car)].concat();
    exported(&kubo, &lied, lie);
    kubo.world().recursive.extend([good.clone(), lied.clone(), gone.clone()]);
    kubo.world().direct.insert(direct.clone());
    kubo.world().blocks.insert(direct.clone(), Bytes::from_static(b"direct"));
    let url = format!("http://{}", kubo.address());

    let run = import(home.path(), &["--kubo", &url]);
    assert_eq!(run.code, 1, "{run:?}");
    let sorted = |mut roots: Vec<String>| {
        roots.sort();
        roots
    };
    assert_eq!(sorted(run.roots), sorted(vec![good.clone(), direct.clone()]));
    assert!(
        run.stderr.contains(&format!("{lied} was not imported: the DAG of {lied} is incomplete")),
        "{}",
        run.stderr
    );
    assert!(run.stderr.contains(&format!("{gone} was not imported: ")), "{}", run.stderr);
    assert!(run.stderr.contains("2 pins could not be imported"), "{}", run.stderr);

    // The import is repeated after a correction. Blocks that are here are not fetched again.
    exported(&kubo, &lied, lied_car);
    kubo.world().recursive.remove(&gone);
    let all = sorted(vec![good.clone(), lied.clone(), direct]);
    assert_eq!(sorted(imported(home.path(), &["--kubo", &url])), all);
    assert!(kubo.world().scripted.is_empty());

    let peer = Peer::start(home.path());
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
    assert!(get(&peer, &format!("/ipfs/{good}")) == tree::bytes(45, 600_000));
    assert!(get(&peer, &format!("/ipfs/{lied}")) == tree::bytes(46, 600_000));
}

#[test]
fn proc_shards_of_a_kubo_are_kept_also_if_the_pinset_lacks_them() {
    let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
    init(home.path());
    let naming = dag::hash::Naming { version_1: true, ..dag::hash::Naming::default() };
    let leaf = naming.cid(dag::RAW, b"a leaf");
    let shard = dag::shard::node(&[leaf]);
    kubo.world().recursive.insert(dag::cover::Cover::of(&shard).expect("a shard").root);
    kubo.world().blocks.insert(leaf.to_string(), Bytes::from_static(b"a leaf"));
    kubo.world().blocks.insert(shard.cid.to_string(), shard.data);

    assert_eq!(imported(home.path(), &["--kubo", &format!("http://{}", kubo.address())]), Vec::<String>::new());

    let peer = Peer::start(home.path());
    assert_eq!([peer.ctl(&["ipfs", "gc"]).code, peer.ctl(&["verify", "--all"]).code], [0, 0]);
    assert!(get(&peer, &format!("/ipfs/{leaf}")) == b"a leaf");
}

#[test]
fn proc_a_pin_whose_cid_is_unsupported_fails_the_import() {
    let Some(kubo) = Kubo::start() else { return };
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let root = kubo.run(&["add", "-Q", "--inline", "--inline-limit", "128"], &[7; 100]);

    let run = import(home.path(), &["--kubo", &kubo.api]);

    assert!(run.code == 1 && run.stderr.contains(&format!("{root} was not imported: ")), "{run:?}");
}

#[test]
fn proc_each_part_with_a_placeholder_root_is_read() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let content = tree::bytes(49, 600_000);
    let (root, car) = car_of(&content);
    let placeholder = header("bafkqaaa");
    let parts = [placeholder.to_vec(), [&placeholder, sections(&root, &car)].concat(), header(&root).to_vec()];

    for part in parts {
        imported(home.path(), &["--car", &written(home.path(), "part.car", &part)]);
    }

    assert!(get(&Peer::start(home.path()), &format!("/ipfs/{root}")) == content);
}

/// A real Kubo, offline, in its own folder.
struct Kubo {
    daemon: Child,
    folder: tempfile::TempDir,
    program: PathBuf,
    api: String,
}

impl Kubo {
    /// Returns `None` if the test must be skipped. The output says so then.
    fn start() -> Option<Self> {
        let program = cluster_testkit::RealKubo::program()?;
        let folder = tempfile::tempdir().expect("temp folder");
        let run = |args: &[&str]| {
            let output = command(&program, folder.path()).args(args).output_in_time().expect("ipfs runs");
            assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        };
        run(&["init"]);
        run(&["config", "Addresses.API", "/ip4/127.0.0.1/tcp/0"]);
        run(&["config", "--json", "Addresses.Gateway", "[]"]);
        let mut daemon = command(&program, folder.path());
        let daemon = daemon.args(["daemon", "--offline"]).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut daemon = daemon.spawn().expect("ipfs runs");
        let mut lines = BufReader::new(daemon.stdout.take().expect("piped")).lines().map_while(Result::ok);
        let said: Vec<String> = lines.by_ref().take_while(|line| !line.contains("Daemon is ready")).collect();
        std::thread::spawn(move || lines.for_each(drop));
        let api = said.iter().find_map(|line| line.split_once("RPC API server listening on "));
        let api = api.expect("it serves").1.trim().to_owned();
        Some(Self { daemon, folder, program, api })
    }

    /// Runs a command, and returns its output.
    fn run(&self, args: &[&str], input: &[u8]) -> String {
        let mut command = command(&self.program, self.folder.path());
        let mut child = command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("ipfs runs");
        child.stdin.take().expect("piped").write_all(input).expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        assert!(output.status.success(), "ipfs {args:?}");
        String::from_utf8(output.stdout).expect("text").trim().to_owned()
    }
}

fn command(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.env("IPFS_PATH", folder).env("IPFS_TELEMETRY", "off");
    command
}

impl Drop for Kubo {
    fn drop(&mut self) {
        let _gone = self.daemon.kill();
        let _gone = self.daemon.wait();
    }
}

#[test]
fn proc_pins_of_a_real_kubo_are_imported() {
    let Some(kubo) = Kubo::start() else { return };
    let (home, content) = (tempfile::tempdir().expect("home"), tree::bytes(47, 5_000_000));
    init(home.path());
    let file = kubo.run(&["add", "-Q"], &content);
    let data = kubo.run(&["dag", "put", "--pin"], format!("{{\"to\":{{\"/\":\"{file}\"}}}}").as_bytes());
    let direct = kubo.run(&["add", "-Q", "--pin=false"], b"held by itself");
    kubo.run(&["pin", "add", "--recursive=false", &direct], b"");

    let run = import(home.path(), &["--kubo", &kubo.api]);
    assert_eq!(run.code, 0, "{run:?}");
    for root in [&file, &data, &direct] {
        assert!(run.roots.contains(root), "{root} is missing: {run:?}");
    }
    // A Kubo that has lost a block reports this only late.
    let lost = kubo.run(&["add", "-Q"], &tree::bytes(48, 1_000_000));
    let leaf = kubo.run(&["refs", &lost], b"").lines().last().expect("a leaf").to_owned();
    let key = kubo.run(&["cid", "format", "-f", "%M", "-b", "base32upper", &leaf], b"");
    let name = key.trim_start_matches('B');
    let path =
        kubo.folder.path().join("blocks").join(&name[name.len() - 3..name.len() - 1]).join(format!("{name}.data"));
    std::fs::remove_file(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let run = import(home.path(), &["--kubo", &kubo.api]);
    assert!(run.code == 1 && run.stderr.contains(&format!("{lost} was not imported: ")), "{run:?}");
    assert!(run.roots.contains(&file), "{run:?}");

    let peer = Peer::start(home.path());
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
    assert!(get(&peer, &format!("/ipfs/{file}")) == content, "the content differs");
    assert!(get(&peer, &format!("/ipfs/{direct}")) == b"held by itself");
}
