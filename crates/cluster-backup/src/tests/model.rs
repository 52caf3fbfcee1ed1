//! Years of backups, checks and prunes by two peers and a foreign cluster, with wrong clocks, kills, a full location and rotting
//! objects. The oracle knows only what the jobs have reported, and which bytes it has damaged itself.

use super::world::{World, blocks_of, pin};
use crate::catalog::{Catalog, Purpose};
use crate::manifest::{self, PINS};
use crate::restore::reader::Reader;
use crate::retention::Retention;
use crate::verify;
use cluster_testkit::Chance;
use cluster_types::backup::BackupState;
use cluster_types::{Cid, StateEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

const DAY_SECS: i64 = 24 * 3600;
const STEPS: usize = 40;
const FILES: u64 = 8;
const RETENTION: Retention = Retention { last: 2, daily: 0, weekly: 0, monthly: 2, yearly: 3 };

struct Model {
    world: World,
    chance: Chance,
    files: Vec<u8>,
    /// The backups that were reported complete, with their files, in the order in which they ended.
    complete: Vec<(String, Vec<u8>)>,
    /// The blocks whose last good copy has rotted, or was pruned while no backup needed it and another one had rotted.
    lost: BTreeSet<Cid>,
    /// The files of each finished backup, at the last check.
    retained: BTreeMap<String, Vec<u8>>,
    has_rotted: bool,
    /// The files from before the last mass unpin.
    spared: Option<Vec<u8>>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let world = if seed.is_multiple_of(3) { World::with(&[]).encrypted() } else { World::with(&[]) };
        Self {
            world,
            chance: Chance::new(seed),
            files: Vec::new(),
            complete: Vec::new(),
            lost: BTreeSet::new(),
            retained: BTreeMap::new(),
            has_rotted: false,
            spared: None,
        }
    }

    /// A job of one of the peers. Some are killed.
    async fn job(&self) -> Option<(String, Vec<u8>)> {
        let pace = 1 + self.chance.below(10);
        let life = Duration::from_millis(if self.chance.one_in(4) { self.chance.below(60 * pace) } else { 1 << 30 });
        let kind = self.chance.below(7);
        tokio::time::sleep(Duration::from_millis(self.chance.below(100))).await;
        let work = async {
            match kind {
                0..3 => return self.world.create(pace).await.ok().filter(|it| it.state == BackupState::Complete),
                3..6 => drop(self.world.prune_by(pace, RETENTION, true).await),
                _ => drop(verify::run(&self.world.job(pace).0, &self.world.history(), Some(0.5)).await),
            }
            None
        };
        Some((timeout(life, work).await.ok()??.id, self.files.clone()))
    }

    async fn step(&mut self) {
        self.world.now.update(|now| now + self.chance.below(90) as i64 * DAY_SECS);
        if self.chance.one_in(2) {
            self.files = (1..=FILES as u8).filter(|_| self.chance.one_in(2)).collect();
            self.world.set(&self.files);
        }
        let error = if self.chance.one_in(8) { (self.chance.below(2_000) as i64 - 1_000) * DAY_SECS } else { 0 };
        self.world.now.update(|now| now + error);
        match self.chance.below(10) {
            0 => self.world.faults.fill(&self.world.bucket(0)).await,
            1 | 2 => *self.world.faults.quota.lock() = None,
            3 => self.rot().await,
            4 if !self.complete.is_empty() => {
                let stranger = self.world.stranger();
                stranger.set(&[]);
                let _refused = (stranger.create(0).await, stranger.prune(0).await);
            }
            _ => {}
        }
        let (one, other) = futures::join!(self.job(), self.job());
        self.world.now.update(|now| now - error);
        for (id, files) in one.into_iter().chain(other) {
            let earlier = self.complete.last().map(|(_, files)| files);
            if let Some(earlier) = earlier.filter(|earlier| earlier.len() > 2 * files.len()) {
                self.spared = Some(earlier.clone());
            }
            self.complete.push((id, files));
        }
    }

    /// Flips a bit in a pack.
    async fn rot(&mut self) {
        let names = self.world.names("packs").await;
        if names.is_empty() {
            return;
        }
        self.has_rotted = true;
        let before = self.good_blocks().await;
        let flip = |bytes: &mut Vec<u8>| {
            let at = self.chance.place(bytes.len());
            bytes[at] ^= 1;
        };
        self.world.change(&names[self.chance.place(names.len())], flip).await;
        self.lost.extend(&before - &self.good_blocks().await);
    }

    /// Those whose bytes are in a pack. Without its index, their CIDs and lengths must be there too.
    async fn good_blocks(&self) -> BTreeSet<Cid> {
        let indexes = self.world.names("index").await;
        let mut good = BTreeSet::new();
        for name in self.world.names("packs").await {
            let bytes = self.world.bucket(0).read(&name).await.unwrap().unwrap().bytes;
            let has_index = indexes.contains(&name.replace("packs/", "index/").replace(".car", ".idx"));
            let blocks = self.world.blocks.borrow();
            let is_here = |data: &[u8]| bytes.windows(data.len()).any(|window| window == data);
            let is_good =
                |cid: &Cid, data| if has_index { is_here(data) } else { is_here(&dag::car::section(cid, data)) };
            good.extend(blocks.iter().filter(|(cid, data)| is_good(cid, data)).map(|(cid, _)| *cid));
        }
        good
    }

    /// Restores every backup that was reported complete and is still listed.
    async fn check(&mut self) -> Result<(), String> {
        let job = self.world.job(0).0;
        let catalog = Catalog::load(&job, Purpose::Read).await.unwrap();
        let listed = manifest::list(&job.bucket).await.unwrap();
        let mut by_id = BTreeMap::new();
        for backup in listed.iter().filter(|backup| backup.manifest.is_some()) {
            let mut cids = BTreeSet::new();
            for file in backup.files(PINS) {
                let entries = backup.read(&job.bucket, file).await.map_err(|error| error.to_string())?;
                cids.extend(entries.iter().filter_map(StateEntry::cid));
            }
            let reported = self.complete.iter().find(|(id, _)| *id == backup.id);
            if reported.is_some_and(|(_, files)| cids != files.iter().map(|file| pin(*file).cid).collect()) {
                return Err(format!("{} has other pins", backup.id));
            }
            by_id.insert(
                backup.id.clone(),
                Vec::from_iter((1..=FILES as u8).filter(|file| cids.contains(&pin(*file).cid))),
            );
        }
        let retained = Vec::from_iter(by_id.values().cloned());
        self.note_losses(by_id).await;
        let latest = self.complete.last().map(|(_, files)| files);
        if latest.is_some_and(|files| !retained.iter().any(|kept| kept == files)) && self.is_latest_known(&listed) {
            return Err("the latest complete backup is gone".into());
        }
        if self.spared.as_ref().is_some_and(|files| retained.iter().all(|kept| kept.len() * 2 <= files.len())) {
            return Err("no backup from before the mass unpin is left".into());
        }
        for file in BTreeSet::from_iter(retained.concat()) {
            let expected = BTreeMap::from_iter(blocks_of(file));
            if expected.keys().any(|cid| self.lost.contains(cid)) {
                continue;
            }
            let mut reader = Reader::new(&job, &catalog, &pin(file));
            let mut read = BTreeMap::new();
            while let Some(blocks) = reader.next().await.map_err(|error| error.to_string())? {
                read.extend(blocks.into_iter().map(|block| (block.cid, block.data)));
            }
            if read != expected {
                return Err(format!("file {file} cannot be restored: {:?}", reader.lack()));
            }
        }
        Ok(())
    }

    /// A backup that was killed after its manifest is finished without a report, and replaces earlier ones.
    fn is_latest_known(&self, listed: &[manifest::Stored]) -> bool {
        let latest = listed.iter().rfind(|backup| backup.manifest.is_some());
        latest.is_none_or(|latest| self.complete.iter().any(|(id, _)| *id == latest.id))
    }

    /// A new backup relies on a rotten pack until a check has found it. What a backup has needed all the time must stay.
    async fn note_losses(&mut self, retained: BTreeMap<String, Vec<u8>>) {
        let before = std::mem::replace(&mut self.retained, retained);
        if !self.has_rotted {
            return;
        }
        let cids_of =
            |files: &Vec<u8>| Vec::from_iter(files.iter().flat_map(|file| blocks_of(*file)).map(|(cid, _)| cid));
        let throughout = before.iter().filter(|(id, _)| self.retained.contains_key(*id));
        let needed = BTreeSet::from_iter(throughout.flat_map(|(_, files)| cids_of(files)));
        let catalog = Catalog::load(&self.world.job(0).0, Purpose::Read).await.unwrap();
        let all = Vec::from_iter(self.world.blocks.borrow().keys().copied());
        self.lost.extend(all.into_iter().filter(|cid| !needed.contains(cid) && catalog.get(*cid).unwrap().is_some()));
        self.lost = &self.lost - &self.good_blocks().await;
    }
}

/// `CLUSTER_SIM_BACKUPS` sets the number of seeds, and `CLUSTER_SIM_FIRST` the first.
#[tokio::test(start_paused = true)]
async fn sim_what_was_reported_complete_is_restored_years_later() {
    let number = |variable| std::env::var(variable).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("CLUSTER_SIM_FIRST").unwrap_or(0);
    for seed in first..first + number("CLUSTER_SIM_BACKUPS").unwrap_or(6) {
        let mut model = Model::new(seed);
        for step in 0..STEPS {
            model.step().await;
            assert_eq!(model.check().await, Ok(()), "seed {seed}, step {step}");
        }
        assert!(!model.complete.is_empty(), "seed {seed}");
    }
}
