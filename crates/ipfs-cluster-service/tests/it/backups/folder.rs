//! Backups in a folder: restores into the same cluster, the schedule, and the first version of the format.

use super::{Cluster, Files, cid_of, in_folder, values};
use crate::crdt_cluster::until;
use crate::metrics::until_worker;
use crate::peer::{Peer, free_port};
use crate::tree;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// No peer has its content.
const UNKNOWN: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

fn unpin(cluster: &Cluster, files: &Files) {
    cluster.ctl(0, &format!("pin rm {}", cid_of(files)));
    until(&cluster.peers[0], &["--enc", "json", "ipfs", "gc"], |removed| removed.contains("\"key\""));
}

#[test]
fn proc_a_search_in_an_earlier_backup_restores_only_what_matches() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    assert!(cluster.peers[0].ctl(&["backup", "restore"]).code != 0);
    let [wanted, other, kept] = [(1, "report-1"), (2, "photo"), (3, "report-2")]
        .map(|(seed, name)| cluster.add(seed, 300_000, &format!("--name={name}")));
    let first = values(&cluster.ctl(0, "--enc json backup create")).remove(0);
    [&wanted, &other].into_iter().for_each(|files| unpin(&cluster, files));
    cluster.ctl(0, &format!("pin set --name renamed {}", cid_of(&kept)));
    cluster.totals("create");
    let search = format!("restore --name report --match prefix --at {}", first["started_at"].as_str().expect("a time"));

    for refused in ["--name=photo", "--user=nobody", "--at=2020-01-01", "--backup=x"] {
        assert_eq!(
            values(&cluster.ctl(2, &format!("--enc json backup restore {refused}")))[0]["code"],
            400,
            "{refused}"
        );
    }
    for refused in ["--at=never", "--name=", "--replication=0"] {
        assert!(matches!(cluster.peers[0].ctl(&["backup", "restore", refused]).code, 1 | 2), "{refused}");
    }
    assert!(cluster.ctl(3, &format!("backup {search} --replication 2")).contains("use --replication"));
    assert_eq!(cluster.totals(&format!("{search} --dry-run"))["pins"], 1);
    assert_eq!(cluster.ctl(0, "pin ls").lines().count(), 1);
    let totals = cluster.totals(&search);

    assert_eq!([&totals["pins"], &totals["pins_unchanged"]], [1, 1]);
    let pins = cluster.ctl(0, "pin ls");
    assert!(pins.lines().count() == 2 && pins.contains("| report-1 |") && pins.contains("| renamed |"), "{pins}");
    cluster.compare(&wanted);
}

#[test]
fn proc_no_backup_is_written_to_the_empty_mount_point_of_earlier_ones() {
    let home = tempfile::tempdir().expect("a folder");
    let (folder, away) = (home.path().join("disk"), home.path().join("away"));
    fs::create_dir(&folder).expect("created");
    let cluster = Cluster::start("crdt", 1, &in_folder(&folder));
    cluster.add(1, 1_000, "--name=file");
    cluster.totals("create");
    fs::rename(&folder, away).and_then(|()| fs::create_dir(&folder)).expect("moved");

    assert_ne!(cluster.peers[0].ctl(&["backup", "create"]).code, 0);

    assert!(fs::read_dir(&folder).expect("listed").next().is_none());
    until(&cluster.peers[0], &["health"], |health| health.contains("mount their disk"));
    fs::create_dir(folder.join("backups")).expect("created");
    assert_eq!(cluster.totals("create")["pins"], 1);
}

#[test]
fn proc_a_damaged_block_is_not_restored_and_a_second_restore_completes_its_pin() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = cluster.add(1, 600_000, "--name=file");
    cluster.totals("create");
    unpin(&cluster, &files);
    let pack =
        fs::read_dir(folder.path().join("packs")).expect("there").next().expect("a pack").expect("listed").path();
    let good = fs::read(&pack).expect("read");
    fs::write(&pack, [&good[..300_000], &[!good[300_000]], &good[300_001..]].concat()).expect("written");

    let failed = cluster.ctl(3, "backup restore");

    assert!(
        failed.contains(&format!("FAILED {}", cid_of(&files))) && failed.contains("is damaged in packs/"),
        "{failed}"
    );
    fs::write(&pack, good).expect("written");
    assert_eq!(cluster.totals("restore")["pins"], 1);
    cluster.compare(&files);
}

#[test]
fn proc_health_reports_scheduled_backups_that_fail_or_lack_content() {
    let home = tempfile::tempdir().expect("a folder");
    let folder = home.path().join("disk");
    let port = free_port();
    let schedule = [
        ("CLUSTER_BACKUP_INTERVAL", "1s"),
        ("CLUSTER_BACKUP_KEEP", "2"),
        ("CLUSTER_METRICS_ENABLESTATS", "true"),
        ("CLUSTER_METRICS_PROMETHEUSENDPOINT", &format!("/ip4/127.0.0.1/tcp/{port}")),
    ];
    let variables = [in_folder(&folder), schedule.map(|(name, value)| (name, value.into())).into()].concat();
    let cluster = Cluster::start("crdt", 1, &variables);
    let (peer, files) = (&cluster.peers[0], cluster.add(1, 1_000, "--name=file"));
    until(peer, &["health"], |health| {
        health.starts_with("degraded") && health.contains("no such folder") && health.contains("backup is late")
    });
    until_worker(port, "backup-schedule", (false, true));

    fs::create_dir(&folder).expect("created");
    let first = until(peer, &["backup", "ls"], |list| list.contains("| complete |"));
    until(peer, &["backup", "ls"], |list| list.matches("| complete |").count() >= 2 && !list.contains(&first[..29]));
    until(peer, &["health"], |health| !health.contains("has failed"));
    until_worker(port, "backup-schedule", (true, false));

    cluster.ctl(0, &format!("pin add --no-status {UNKNOWN}"));
    until(peer, &["backup", "ls"], |list| list.matches("| complete | 2 pins |").count() == 2);

    // Nobody knows whether the content of an older pin has arrived, so it counts as lost.
    let pin = serde_json::json!({"cid": UNKNOWN, "type": "pin", "timestamp": "2020-01-01T00:00:00Z"});
    let list = home.path().join("old.json");
    fs::write(
        &list,
        serde_json::json!({"cid": UNKNOWN, "requests": [{"owner": "upload:ann", "pin": pin}]}).to_string(),
    )
    .expect("written");
    cluster.ctl(0, &format!("pin rm --no-status {UNKNOWN}"));
    cluster.ctl(0, &format!("pin add -f {}", list.display()));
    let awaited = cluster_testkit::chance::numbered_cid(1);
    cluster.ctl(0, &format!("pin add --no-status {awaited}"));
    until(peer, &["backup", "ls"], |list| list.contains("| 3 pins"));
    until(peer, &["health"], |health| health.contains("the last backup is incomplete"));
    until_worker(port, "backup-schedule", (true, true));
    drop(cluster);
    let new = Cluster::start("crdt", 1, &in_folder(&folder));
    assert!(new.ctl(3, "backup verify").contains("| INCOMPLETE: lacks content of 1 pin | 3 pins |"));
    let restored = new.ctl(3, "backup restore");
    assert!(restored.contains(&format!("FAILED {UNKNOWN}")), "{restored}");
    assert!(!restored.contains(&format!("FAILED {awaited}")), "{restored}");
    assert!(new.ctl(2, "backup create").contains("belongs to another cluster"));
    assert!(new.ctl(3, "backup create --take-over").contains(&format!("FAILED {UNKNOWN}")));
    new.ctl(0, &format!("pin rm {UNKNOWN}"));
    until(&new.peers[0], &["backup", "create"], |made| made.contains("| complete | 2 pins"));
    new.ctl(0, &format!("pin rm {awaited}"));
    new.compare(&files);
}

#[test]
fn proc_a_backup_of_version_1_is_restored_and_continued() {
    restore_and_continue("1-backup");
}

/// It is encrypted, and has its key in the file `key.txt`.
#[test]
fn proc_a_backup_of_version_2_is_restored_and_continued() {
    restore_and_continue("2-backup");
}

#[test]
fn proc_a_backup_with_indexes_of_version_2_is_restored_and_continued() {
    restore_and_continue("2-backup-index-2");
}

pub(super) fn unpacked(name: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let archive =
        fs::File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/formats/{name}.tar.gz")));
    tar::Archive::new(flate2::read::GzDecoder::new(archive.expect("there"))).unpack(&folder).expect("unpacked");
    folder
}

/// The backup has a file, a sharded file, and the admin `ada`. A tenant has a request for the first file.
fn restore_and_continue(name: &str) {
    let folder = unpacked(name);
    let key = Some(folder.path().join("key.txt")).filter(|key| key.exists());
    let key = Vec::from_iter(key.map(|key| ("CLUSTER_BACKUP_KEYFILE", key.display().to_string())));
    let cluster = Cluster::start("crdt", 1, &[in_folder(folder.path()), key].concat());
    cluster.totals("verify");

    let reports = values(&cluster.ctl(0, "--enc json backup restore"));

    for (name, seed, bytes) in [("file", 1, 1_000), ("sharded", 2, 3_000)] {
        let cid = reports.iter().find(|report| report["name"] == name).and_then(|report| report["cid"].as_str());
        assert!(
            crate::embedded::get(&cluster.peers[0], &format!("/ipfs/{}", cid.expect(name))) == tree::bytes(seed, bytes)
        );
    }
    assert!(cluster.ctl(0, "--force-http --basic-auth ada:pw --owner ann pin ls").contains("| anns |"));
    let next = cluster.ctl(0, "--force-http --basic-auth ada:pw backup create --take-over");
    assert!(next.contains("| complete |") && next.contains("| 0 B new"), "{next}");
}

#[test]
fn proc_a_restore_downloads_the_blocks_that_versions_have_in_common_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let old = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files: Files = (0..10).flat_map(|version| old.add(1, 600_000 + version, "--replication=1")).collect();
    let uploaded = old.totals("create")["bytes"].clone();
    assert!(uploaded.as_u64() < Some(2_000_000), "{uploaded}");
    drop(old);
    let new = Cluster::start("crdt", 2, &in_folder(folder.path()));

    for command in ["restore --dry-run", "restore"] {
        assert_eq!(new.totals(command)["bytes"], uploaded, "{command}");
    }
    new.compare(&files);
}

#[test]
fn proc_a_pin_whose_content_has_never_arrived_is_no_loss_after_a_restore_either() {
    let folder = tempfile::tempdir().expect("a folder");
    let first = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = first.add(1, 1_000, "--name=kept");
    let replaced = first.add(2, 1_000_000, "--name=replaced");
    let between = cluster_testkit::chance::numbered_cid(1).to_string();
    for (old, new) in [(cid_of(&replaced).to_string(), &*between), (between.clone(), UNKNOWN)] {
        first.ctl(0, &format!("pin update --no-status {old} {new}"));
        first.ctl(0, &format!("pin rm --no-status {old}"));
    }
    until(&first.peers[0], &["health"], |health| health.contains("degraded"));
    first.ctl(0, "backup create");
    first.ctl(0, "backup prune --keep 1");
    let second = Cluster::start("crdt", 1, &in_folder(folder.path()));

    let restored = super::expect(0, second.peers[0].ctl(&["backup", "restore"]));

    assert!(format!("{restored:?}").contains("had never arrived"), "{restored:?}");
    until(&second.peers[0], &["backup", "create", "--take-over"], |made| made.contains("| complete | 2 pins"));
    second.ctl(0, "ipfs gc");
    second.ctl(0, &format!("pin add --no-status {}", cid_of(&replaced)));
    second.ctl(0, &format!("pin rm {UNKNOWN}"));
    second.compare(&files);
    second.compare(&replaced);

    damage_packs(folder.path());
    second.ctl(3, &format!("backup restore {UNKNOWN}"));
    fs::remove_dir_all(folder.path().join("packs")).expect("removed");
    second.ctl(3, &format!("backup restore {UNKNOWN}"));
}

#[test]
fn proc_content_that_a_restore_lacks_is_lost_also_in_a_cluster_that_is_older_than_its_pin() {
    let folder = tempfile::tempdir().expect("a folder");
    let [standby, first] = [(); 2].map(|()| Cluster::start("crdt", 1, &in_folder(folder.path())));
    standby.add(1, 1_000, "--name=own");
    until(&standby.peers[0], &["du"], |largest| largest.contains("own"));
    first.add(2, 1_000, "--name=file");
    first.ctl(0, "backup create");
    for name in ["packs", "index"] {
        fs::remove_dir_all(folder.path().join(name)).expect("removed");
    }

    standby.ctl(3, "backup restore");

    let made = standby.ctl(3, "backup create --take-over");
    assert!(made.contains("INCOMPLETE"), "{made}");
}

#[test]
fn proc_health_reports_damage_that_only_a_scheduled_prune_has_met() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let [large, small] = [(1, 900_000), (2, 1_000)].map(|(seed, bytes)| cluster.add(seed, bytes, "--name=file"));
    for files in [&large, &small] {
        cluster.ctl(0, "backup create");
        unpin(&cluster, files);
    }
    for pack in fs::read_dir(folder.path().join("packs")).expect("a folder") {
        let path = pack.expect("an entry").path();
        fs::write(&path, vec![0; fs::read(&path).expect("read").len()]).expect("written");
    }
    cluster.ctl(3, "backup prune --keep 1");

    let settings = "backup.interval 1s backup.check_interval 0 backup.keep 1000";
    cluster.ctl(0, &format!("config set backup.location {} {settings}", folder.path().display()));

    until(&cluster.peers[0], &["health"], |health| health.contains("the last prune has found damage"));
}

#[test]
fn proc_the_backup_that_replaces_a_damaged_pack_replaces_no_regular_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = cluster.add(1, 1_000, "--name=file");
    cluster.ctl(0, &format!("config set backup.location {}", folder.path().display()));
    cluster.ctl(0, "backup create");
    let first = cluster.ctl(0, "backup ls");
    damage_packs(folder.path());
    cluster.ctl(3, "backup verify");

    cluster.ctl(0, "config set backup.interval 24h");
    until(&cluster.peers[0], &["health"], |health| health.starts_with("ok"));
    until(&cluster.peers[0], &["backup", "prune", "--keep", "1"], |said| said.contains("Removed"));

    let list = cluster.ctl(0, "backup ls");
    assert!(list.matches("| complete |").count() == 2 && list.contains(&first[..29]), "{list}");
    cluster.compare(&files);
}

#[test]
fn proc_the_schedule_prunes_while_backups_on_request_leave_it_none_to_make() {
    let folder = tempfile::tempdir().expect("a folder");
    let schedule =
        [("CLUSTER_BACKUP_INTERVAL", "3s"), ("CLUSTER_BACKUP_CHECKINTERVAL", "0s"), ("CLUSTER_BACKUP_KEEP", "1")];
    let variables = [in_folder(folder.path()), schedule.map(|(name, value)| (name, value.into())).into()].concat();
    let cluster = Cluster::start("crdt", 1, &variables);
    cluster.ctl(0, "backup create");
    let first = cluster.ctl(0, "backup ls");

    until(&cluster.peers[0], &["backup", "create"], |_| !folder.path().join("backups").join(&first[..29]).exists());
}

#[test]
fn proc_a_round_prunes_nothing_after_the_schedule_was_ended() {
    let folder = tempfile::tempdir().expect("a folder");
    let variables = [in_folder(folder.path()), vec![("CLUSTER_BACKUP_RATEMAX", "100KB".into())]].concat();
    let cluster = Cluster::start("crdt", 1, &variables);
    cluster.ctl(0, "backup create");
    cluster.add(1, 600_000, "--name=file");
    let kinds = "backup.keep_daily 0 backup.keep_weekly 0 backup.keep_monthly 0 backup.keep_yearly 0";
    cluster.ctl(0, &format!("config set backup.interval 1s backup.keep 1 {kinds}"));
    until(&cluster.peers[0], &["backup", "ls"], |listed| listed.lines().count() == 2);

    cluster.ctl(0, "config set backup.interval 0");

    until(&cluster.peers[0], &["backup", "verify"], |listed| listed.matches("| complete").count() >= 2);
    assert_eq!(cluster.ctl(0, "backup ls").lines().count(), 2);
    assert!(!cluster.ctl(0, "jobs").contains("prune"));
}

#[test]
fn proc_a_direct_pin_does_not_pass_for_the_recursive_one_of_a_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = cluster.add(1, 600_000, "--name=file");
    let cid = cid_of(&files);
    cluster.ctl(0, &format!("pin add --no-status {cid}"));
    cluster.totals("create");
    cluster.ctl(0, &format!("pin rm {cid}"));
    cluster.ctl(0, &format!("pin add --mode direct --wait {cid}"));

    let failed = cluster.ctl(3, "backup restore");

    assert!(failed.contains("only its root block"), "{failed}");
}

#[test]
fn proc_an_expired_pin_returns_if_it_is_asked_for() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = cluster.add(1, 1_000, "--name=file");
    cluster.ctl(0, &format!("pin set --expire-in 10s {}", cid_of(&files)));
    assert_eq!(cluster.totals("create")["pins"], 1);
    until(&cluster.peers[0], &["pin", "ls"], str::is_empty);
    assert_eq!(cluster.totals("restore")["pins_expired"], 1);

    cluster.totals("restore --name file");

    assert!(cluster.ctl(0, "pin ls").contains("Exp: ∞"));
    cluster.compare(&files);
}

/// The members end no pin right after their start.
#[test]
fn proc_a_pin_that_has_expired_and_not_yet_ended_is_restored_for_good() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = Cluster::start("crdt", 2, &in_folder(folder.path()));
    let all = [cluster.add(1, 1_000, "--name=file"), cluster.add(2, 3_000, "--name=sharded --shard")];
    cluster.totals("create");
    all.iter().for_each(|files| drop(cluster.ctl(0, &format!("pin set --expire-in 5s {}", cid_of(files)))));
    let expired_at = Instant::now() + Duration::from_secs(6);
    cluster.peers.iter_mut().for_each(Peer::kill);
    std::thread::sleep(expired_at.saturating_duration_since(Instant::now()));
    cluster.peers[1] = cluster.peers[1].again();
    cluster.restart_first();

    assert_eq!(cluster.totals("restore")["pins"], 2);

    for files in &all {
        assert!(cluster.ctl(0, &format!("pin ls {}", cid_of(files))).contains("Exp: ∞"));
        cluster.compare(files);
    }
}

#[test]
fn proc_a_check_that_cannot_open_a_location_with_backups_is_a_problem() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    cluster.add(1, 1_000, "--name=file");
    cluster.ctl(2, "backup verify");
    until(&cluster.peers[0], &["health"], |health| health.starts_with("ok"));
    cluster.totals("create");
    drop(folder);

    cluster.ctl(2, "backup verify");

    until(&cluster.peers[0], &["health"], |health| health.contains("the last check of backups has failed"));
}

#[test]
fn proc_the_next_backup_does_not_rely_on_a_car_file_that_a_restore_has_found_damaged() {
    let folder = tempfile::tempdir().expect("a folder");
    let old = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = old.add(1, 600_000, "--name=file");
    old.totals("create");
    old.ctl(0, &format!("pin rm {}", cid_of(&files)));
    damage_packs(folder.path());

    old.ctl(3, "backup restore");
    until(&old.peers[0], &["health"], |health| health.contains("CAR files of the backups are damaged"));
    old.add(1, 600_000, "--name=file");
    old.totals("create");

    let new = Cluster::start("crdt", 1, &in_folder(folder.path()));
    new.ctl(0, "backup restore");
    new.compare(&files);
}

#[test]
fn proc_a_version_that_is_restored_by_its_cid_is_an_ordinary_pin_in_a_new_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let old = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = old.add(1, 1_000, "--name=file");
    let cid = cid_of(&files);
    old.ctl(0, &format!("pin add --metadata=follow:/ipns/{}=version=1 {cid}", cluster_types::PeerId::random()));
    old.totals("create");
    let is_version = |order: &str| {
        let new = Cluster::start("crdt", 1, &in_folder(folder.path()));
        new.totals(order);
        new.compare(&files);
        new.ctl(0, &format!("--enc json pin ls {cid}")).contains("follow:")
    };

    assert_eq!(["restore", &format!("restore {cid}")].map(is_version), [true, false]);
}

#[test]
fn proc_a_damaged_node_of_a_shard_is_rebuilt_from_the_index() {
    let (folder, files) = with_damaged(&["shard-pin", "clusterdag-pin"]);
    let new = Cluster::start("crdt", 1, &in_folder(folder.path()));

    new.ctl(3, "backup restore");

    assert!(new.ctl(0, "pin ls --filter meta-pin").contains("file"));
    new.ctl(0, "ipfs gc");
    new.compare(&files);
}

#[test]
fn proc_the_index_of_a_missing_or_empty_pack_gives_back_the_shards() {
    for is_missing in [true, false] {
        let (folder, _) = with_damaged(&[]);
        for pack in fs::read_dir(folder.path().join("packs")).expect("listed").map(|it| it.expect("listed").path()) {
            if is_missing { fs::remove_file(pack) } else { fs::write(pack, "") }.expect("damaged");
        }
        let new = Cluster::start("crdt", 1, &in_folder(folder.path()));

        new.ctl(3, "backup restore");

        assert!(new.ctl(0, "pin ls --filter meta-pin").contains("file"), "{is_missing}");
    }
}

#[test]
fn proc_sharded_content_whose_shard_or_list_is_lost_with_the_index_is_restored_as_a_whole() {
    for (kind, cause) in [("shard-pin", "a shard of it is damaged"), ("clusterdag-pin", "the list of its shards")] {
        let (folder, files) = with_damaged(&[kind]);
        fs::remove_dir_all(folder.path().join("index")).expect("removed");
        let new = Cluster::start("crdt", 1, &in_folder(folder.path()));

        let said = new.ctl(0, "--enc json backup restore");

        assert!(said.contains(&format!("is pinned as a whole, because {cause}")), "{said}");
        new.ctl(0, "ipfs gc");
        new.compare(&files);
    }
}

#[test]
fn proc_sharded_content_that_is_incomplete_as_a_whole_keeps_its_shards() {
    let (folder, _) = with_damaged(&["shard-pin"]);
    damage_packs(folder.path());
    fs::remove_dir_all(folder.path().join("index")).expect("removed");
    let new = Cluster::start("crdt", 1, &in_folder(folder.path()));

    new.ctl(3, "backup restore");

    assert!(new.ctl(0, "pin ls --filter meta-pin").contains("file"));
}

/// A location with a sharded file, in which the node of a pin of each of these kinds is damaged.
fn with_damaged(kinds: &[&str]) -> (tempfile::TempDir, Files) {
    let folder = tempfile::tempdir().expect("a folder");
    let old = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = old.add(1, 600_000, "--name=file --shard --shard-size=300000");
    old.totals("create");
    for kind in kinds {
        let parts = old.ctl(0, &format!("pin ls --filter {kind}"));
        let part: cluster_types::Cid = parts.split(' ').next().and_then(|cid| cid.parse().ok()).expect(&parts);
        for pack in fs::read_dir(folder.path().join("packs")).expect("listed").map(|it| it.expect("listed").path()) {
            let (mut bytes, cid) = (fs::read(&pack).expect("read"), part.to_bytes());
            // The header and the list name it too, and have a zero before it.
            let is_its_section = |at: &usize| bytes[*at..].starts_with(&cid) && bytes[at - 1] != 0;
            if let Some(at) = (1..bytes.len()).find(is_its_section) {
                bytes[at + cid.len() + 10] ^= 1;
                fs::write(pack, bytes).expect("written");
            }
        }
    }
    (folder, files)
}

fn damage_packs(location: &Path) {
    for pack in fs::read_dir(location.join("packs")).expect("listed").map(|entry| entry.expect("listed").path()) {
        let mut bytes = fs::read(&pack).expect("read");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(pack, bytes).expect("written");
    }
}

#[test]
fn proc_a_rebuild_leaves_out_a_denied_block_and_restores_the_others() {
    let folder = tempfile::tempdir().expect("a folder");
    let old = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let site = tempfile::tempdir().expect("a folder");
    ["good", "bad"].into_iter().for_each(|name| fs::write(site.path().join(name), name).expect("written"));
    let root = old.add_path(site.path(), "-r");
    let bad = old.add_path(&site.path().join("bad"), "--name=bad");
    old.ctl(0, &format!("pin rm {bad}"));
    old.totals("create");
    let url = crate::denylist::serve(Arc::new(Mutex::new(bad.clone())));
    old.ctl(0, &format!("deny add --subscribe {url}"));
    old.totals("create");
    let new = Cluster::start("crdt", 1, &in_folder(folder.path()));

    let report = new.ctl(3, "backup restore --settings");

    assert!(report.contains(&format!("incomplete: {bad} is blocked")), "{report}");
    new.ctl(0, "ipfs gc");
    assert_eq!(new.ctl(0, &format!("cat {root}/good")), "good");
    new.ctl(0, &format!("deny rm --subscribe {url}"));
    until(&new.peers[0], &["explain", &bad], |text| !text.contains("is blocked"));
    assert_eq!(new.totals("restore")["pins"], 1);
    assert_eq!(new.ctl(0, &format!("cat {root}/bad")), "bad");
}
