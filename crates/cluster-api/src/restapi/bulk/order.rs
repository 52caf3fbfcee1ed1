//! Lets the lines for one CID take effect in their order, while those for different CIDs run at the same time.

use super::LINES_AT_ONCE;
use cluster_types::Cid;
use std::collections::HashMap;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// The end of the last line for each CID.
#[derive(Default)]
pub(super) struct LineOrder(HashMap<Cid, oneshot::Receiver<()>>);

/// The place of a line. The next one for its CID begins when this is dropped.
pub(super) struct Turn {
    earlier: Option<oneshot::Receiver<()>>,
    _end: oneshot::Sender<()>,
}

impl LineOrder {
    pub(super) fn next(&mut self, cid: Cid) -> Turn {
        // At least a third of these have ended.
        if self.0.len() >= LINES_AT_ONCE * 3 / 2 {
            self.0.retain(|_, end| end.try_recv() == Err(TryRecvError::Empty));
        }
        let (_end, ended) = oneshot::channel();
        Turn { earlier: self.0.insert(cid, ended), _end }
    }
}

impl Turn {
    pub(super) async fn wait(&mut self) {
        if let Some(earlier) = self.earlier.take() {
            let _it_is_only_dropped = earlier.await;
        }
    }
}
