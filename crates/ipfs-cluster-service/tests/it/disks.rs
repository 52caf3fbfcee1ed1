//! Peers whose disks are full, fail, are slow or flip bits.

use crate::limits::{response, send};
use crate::peer::{DEADLINE, Peer, READY, init_with, service};
use crate::pins::{cid, named};
use crate::place::Place;
use crate::raft_cluster::pin_until;
use cluster_client::upload::{Take, entries_of};
use cluster_client::{Client, Upload};
use cluster_testkit::OutputInTime as _;
use cluster_testkit::disk::{Disk, DiskFault};
use cluster_testkit::kubo::FakeKubo;
use cluster_types::AddParams;
use std::path::Path;
use std::time::{Duration, Instant};

/// Starts a peer with a single async thread, so that any wait on it shows.
fn start(home: &Path, kubo: &FakeKubo, consensus: &str, disk: &Disk) -> Peer {
    init_with(home, kubo, &["--consensus", consensus]);
    let mut program = service();
    program.envs(disk.variables()).env("TOKIO_WORKER_THREADS", "1");
    Peer::start_by(program, home, &[], READY)
}

#[tokio::test]
async fn proc_a_peer_with_a_full_or_failing_disk_serves_reads_names_the_fault_and_recovers() {
    let Some(disk) = Disk::build() else { return };
    for consensus in ["crdt", "raft"] {
        let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
        let mut peer = start(home.path(), &kubo, consensus, &disk);
        pin_until(&peer, 0, DEADLINE).await;
        for (number, fault, cause) in
            [(1, DiskFault::Full, "is full"), (2, DiskFault::FailingSyncs, "Input/output error")]
        {
            disk.set(Some(fault));
            for _ in 0..3 {
                let refused = peer.client().pin(&cid(9), &named("p")).await.expect_err("refused").to_string();
                assert!(refused.contains(cause), "{consensus}: {refused}");
            }
            for read in [&["pin", "ls"][..], &["status"]] {
                let run = peer.ctl(read);
                assert!(run.code == 0 && run.stdout.contains(&cid(0).to_string()), "{consensus}: {run:?}");
            }
            let export = service()
                .arg("--config")
                .arg(home.path())
                .args(["state", "export", "--running"])
                .output_in_time()
                .expect("it runs");
            assert!(String::from_utf8_lossy(&export.stdout).contains(&cid(0).to_string()), "{consensus}: {export:?}");
            let readiness = || response(send(&peer.api, "GET /health/ready", "", 0));
            // A write that has succeeded counts for a second.
            let deadline = Instant::now() + DEADLINE;
            let is_last = |answer: &String| answer.contains(cause) || Instant::now() > deadline;
            let unready = std::iter::repeat_with(readiness).find(is_last).expect("it has no end");
            assert!(unready.contains(" 503 ") && unready.contains(cause), "{consensus}: {unready}");
            disk.set(None);
            pin_until(&peer, number, DEADLINE).await;
            assert!(readiness().contains(" 204 "), "{consensus}");
        }

        peer.kill();

        let listed = peer.again().ctl(&["pin", "ls"]).stdout;
        assert!((0..3).all(|number| listed.contains(&cid(number).to_string())), "{consensus}: {listed}");
    }
}

#[tokio::test]
async fn proc_a_peer_answers_while_a_sync_hangs() {
    let Some(disk) = Disk::build() else { return };
    for consensus in ["crdt", "raft"] {
        disk.set(None);
        let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
        let peer = start(home.path(), &kubo, consensus, &disk);
        let client = peer.client();
        assert_eq!(peer.ctl(&["pin", "add", "--wait", &cid(1).to_string()]).code, 0);
        disk.set(Some(DiskFault::Slow(10 * DEADLINE)));

        let reading = async {
            let begun = Instant::now();
            while begun.elapsed() < Duration::from_secs(2) {
                // The tracker writes that the daemon has lost this pin.
                kubo.world().recursive.clear();
                let _waits_for_the_disk =
                    tokio::time::timeout(Duration::from_millis(200), client.status(&cid(1), true)).await;
                client.version().await.expect("an answer");
                client.allocation(&cid(1)).await.expect("an answer");
            }
        };
        // Order: the change must begin first.
        tokio::select! {
            biased;
            _ = pin_until(&peer, 2, DEADLINE) => panic!("{consensus}: acknowledged without a sync"),
            read = tokio::time::timeout(DEADLINE, reading) => read.expect("reads do not wait for the disk"),
        }
    }
}

/// Any file will do for an add.
const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");

/// Sends requests that read and write the datastore and the blocks, and does not care about their answers.
async fn use_the_disk(client: Client, number: u8) {
    let (cid, options, params) = (cid(number), named("p"), AddParams::default());
    let _answers = tokio::join!(
        client.pin(&cid, &options),
        client.unpin(&cid),
        client.status(&cid, false),
        client.recover(&cid, false),
        client.allocations("all"),
        client.recover_all(false),
        client.cluster_health(),
        client.state_info(),
        client.repo_gc(true),
        client.add(Upload::new(entries_of(Path::new(MANIFEST), Take::default()).expect("a file")), &params),
    );
}

#[tokio::test]
async fn proc_a_peer_answers_while_the_disk_of_its_data_and_its_logs_hangs() {
    let Some(disk) = Disk::build() else { return };
    for consensus in ["crdt", "raft"] {
        let place = Place::new(&["--embedded", "--consensus", consensus], "127.0.0.1");
        let (log, requests) = (place.path().join("log"), place.path().join("requests"));
        let mut program = service();
        program.envs(disk.variables()).env("TOKIO_WORKER_THREADS", "1");
        program
            .env("GOLOG_OUTPUT", "stderr+file")
            .env("GOLOG_FILE", &log)
            .env("CLUSTER_RESTAPI_HTTPLOGFILE", &requests);
        let mut peer = Peer::start_by(program, place.path(), &[], READY);
        pin_until(&peer, 0, DEADLINE).await;

        disk.set(Some(DiskFault::Hanging));

        let client = peer.client();
        for number in 0..20 {
            tokio::spawn(use_the_disk(peer.client(), number));
            for _ in 0..10 {
                tokio::time::timeout(DEADLINE, client.version()).await.expect(consensus).expect("an answer");
            }
        }
        disk.set(None);
        pin_until(&peer, 100, DEADLINE).await;
        assert!(peer.stop().success());
        assert_eq!(std::fs::read_to_string(requests).expect("read").matches("GET /version").count(), 200);
    }
}

#[tokio::test]
async fn proc_a_flipped_bit_among_acknowledged_changes_keeps_the_peer_from_starting() {
    let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
    let mut peer = Peer::with(home.path(), &kubo);
    for number in 0..40 {
        pin_until(&peer, number, DEADLINE).await;
    }
    peer.kill();
    let path = home.path().join("fjall/0.jnl");
    let mut journal = std::fs::read(&path).expect("read");
    let at = journal.windows(32).position(|bytes| bytes == [20; 32]).expect("the CID of a pin");
    journal[at] ^= 1;
    std::fs::write(&path, &journal).expect("written");

    let refused = service().arg("--config").arg(home.path()).arg("daemon").output_in_time().expect("it runs");

    let said = String::from_utf8_lossy(&refused.stderr);
    let (_, rest) = said.split_once("0.jnl is damaged at byte ").unwrap_or_else(|| panic!("{said}"));
    assert!(!refused.status.success() && rest.contains("restore a backup"), "{said}");

    // The last resort of docs/operations/recovery.md.
    let length: usize = rest.split(',').next().and_then(|number| number.parse().ok()).expect("a number");
    std::fs::write(&path, &journal[..length]).expect("written");
    let export =
        service().arg("--config").arg(home.path()).args(["state", "export"]).output_in_time().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&export.stdout).lines().count(), 20);
}
