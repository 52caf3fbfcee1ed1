//! A client that puts an uploaded file into a folder: it pins the folder, and then unpins the file. The block of the folder is
//! at another peer than the file, and faults can keep its holder from fetching them.

use super::cluster::copies;
use super::peer::Peer;
use super::uploads::{self, Uploads};
use cluster_component::component::{IpfsConnector, Pins as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Block;
use cluster_testkit::Scheduler;
use cluster_types::{Cid, Pin, PinOptions};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;

/// The numbers of the files begin here, above those of other clients.
const FIRST_FILE: u8 = 200;

#[derive(Default)]
pub(super) struct Folders {
    calls: u8,
    /// The files whose folders were acknowledged.
    owed: Arc<Mutex<Vec<u8>>>,
}

pub(super) fn folder_of(entry: Cid) -> Block {
    let node = dag::shard::node(&[*entry]);
    Block::verified(Cid(node.cid), node.data)
}

impl Folders {
    /// The file is at the peer `at`, the block of the folder at the next one, and the holder of the folder is the third.
    pub(super) fn call(&mut self, scheduler: &Scheduler, members: &[Peer], at: usize) {
        let [first, second, third] = [0, 1, 2].map(|step| &members[(at + step) % members.len()]);
        let Some((cluster, node)) = first.cluster().zip(second.node.as_ref().and_then(|node| node.running.clone()))
        else {
            return;
        };
        let item = FIRST_FILE + self.calls;
        self.calls += 1;
        scheduler.note(|| format!("peer {at} puts file {item} into a folder"));
        let [of_file, of_folder] =
            [first, third].map(|peer| PinOptions { user_allocations: Some(vec![peer.id]), ..copies(1) });
        let adder = first.adder();
        let owed = Arc::clone(&self.owed);
        let folder = folder_of(uploads::root(item));
        let pin = Pin::new(folder.cid, of_folder);
        let (stored, is_stored) = futures::channel::oneshot::channel();
        let direct = Pin { max_depth: 0, ..pin.clone() };
        // As `ipfs dag put` and `ipfs pin add --recursive=false` at that node.
        second.serve(scheduler, async move {
            let _lease = node.lease();
            if node.block_put(stream::iter([Ok(folder)]).boxed()).await.is_ok() && node.pin(&direct, None).await.is_ok()
            {
                let _the_client_can_be_gone = stored.send(());
            }
        });
        let calls = async move {
            is_stored.await.map_err(|_| ClusterError::Shutdown)?;
            Uploads::default().add(adder, item, of_file, true).await?;
            cluster.pin(pin).await?;
            owed.lock().push(item);
            cluster.unpin(&uploads::root(item)).await
        };
        first.serve(scheduler, async move { drop(calls.await) });
    }

    pub(super) fn check_content(&self, peers: &[Peer]) -> Result<(), String> {
        let lost = self.owed.lock().iter().copied().find(|item| !uploads::is_stored(*item, peers));
        lost.map_or(Ok(()), |item| Err(format!("file {item} is lost, although its folder is pinned")))
    }
}
