//! What every [`Consensus`] must do at one peer; what several peers must agree on is tested by each component's own
//! simulation.

use super::{check_edited, cid, edits, pin};
use crate::eventually;
use cluster_component::component::{Basis, Decision, Verdict};
use cluster_component::component::{Consensus, Leadership, PinsetChange};
use cluster_component::errors::ConsensusError;
use cluster_types::Owner;
use cluster_types::request::RECORD_BYTES_MAX;
use cluster_types::{Edit, PeerId};
use futures::{FutureExt, StreamExt};
use std::sync::Arc;

/// A started consensus of one peer.
pub struct Subject {
    /// The component, started.
    pub consensus: Arc<dyn Consensus>,
    /// Its peer.
    pub me: PeerId,
}

impl std::fmt::Debug for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subject").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Runs the suite.
///
/// # Panics
/// When the component violates the contract.
pub async fn run(subject: &Subject) {
    let consensus = &subject.consensus;
    consensus.ready().await.expect("ready");
    assert!(consensus.trusts(&subject.me), "a peer trusts itself");
    assert!(consensus.peers().await.expect("members").contains(&subject.me));
    assert_ne!(consensus.leadership(), Leadership::Electing, "ready means that changes can be ordered");

    trust_can_change(&**consensus);
    changes_are_visible_and_published(&**consensus).await;
    // The default of `log_edits` has neither records nor owners.
    if !matches!(
        consensus.log_edits(vec![Edit::Record(String::new(), None)]).await,
        Err(ConsensusError::Unsupported(_))
    ) {
        run_edits(&**consensus).await;
    }
    run_decisions(&**consensus).await;
    many_at_once_are_all_there(consensus).await;
    consensus.wait_for_sync().await.expect("in sync");

    assert!(consensus.clean().await.is_err(), "a running consensus cannot be cleaned");
    consensus.shutdown().await;
    assert_eq!(consensus.log_pin(pin(1, "late")).await, Err(ConsensusError::NotRunning));
    assert_eq!(consensus.log_unpin(&cid(1)).await, Err(ConsensusError::NotRunning));
}

/// Runs the part of the suite for a consensus with requests and records. Its pinset must be empty.
///
/// # Panics
/// When the component violates the contract.
pub async fn run_edits(consensus: &dyn Consensus) {
    let steps = edits();
    for (step, edits) in steps.iter().enumerate() {
        consensus.log_edits(edits.clone()).await.expect("logged");
        consensus.wait_for_sync().await.expect("in sync");
        check_edited(&*consensus.state(), &steps[..=step]);
    }
    let too_large = Edit::Record("a/3".into(), Some(vec![0; RECORD_BYTES_MAX + 1]));
    consensus.log_edits([&steps[1][..], &[too_large]].concat()).await.expect_err("a record is too large");
    check_edited(&*consensus.state(), &steps);
    decisions_can_depend_on_records(consensus).await;
}

async fn decisions_can_depend_on_records(consensus: &dyn Consensus) {
    let records = || consensus.state().records("decided/").expect("read");
    let empty = Basis::of_records("decided/", &records());
    let record = |item: u64, value| Edit::Record(format!("decided/{item}"), value);
    let first = |item| {
        Decision::new(
            vec![empty.clone()],
            vec![record(item, Some(vec![1])), Edit::Request(Owner::SHARED, pin(item, "first"))],
        )
    };

    assert_eq!(consensus.log_decisions(vec![first(8), first(9)]).await, Ok(vec![Verdict::Applied, Verdict::Outdated]));
    assert_eq!(consensus.log_decisions(vec![first(9)]).await, Ok(vec![Verdict::Outdated]));

    consensus.wait_for_sync().await.expect("in sync");
    assert_eq!(records(), [("decided/8".into(), vec![1])].into());
    assert_eq!([8, 9].map(|item| consensus.state().contains(&cid(item))), [Ok(true), Ok(false)]);
    consensus.log_edits(vec![record(8, None), Edit::Unpin(cid(8))]).await.expect("removed");
}

/// Runs the part of the suite for decisions. It leaves the pinset as it was.
///
/// # Panics
/// When the component violates the contract.
pub async fn run_decisions(consensus: &dyn Consensus) {
    let basis = |item| Basis::of(cid(item), &consensus.state().requests(&cid(item)).expect("read"));
    let present = || basis(9);
    let name = || consensus.state().get(&cid(9)).expect("read").map(|pin| pin.options.name);
    let naming = |basis, name| Decision::new(vec![basis], vec![Edit::Request(Owner::SHARED, pin(9, name))]);
    let unpinning = |basis| Decision::new(vec![basis], vec![Edit::Unpin(cid(9))]);
    let unpinned = present();

    let verdicts = consensus.log_decisions(vec![naming(unpinned.clone(), "first"), naming(unpinned, "second")]).await;
    assert_eq!((verdicts, name()), (Ok(vec![Verdict::Applied, Verdict::Outdated]), Some("first".into())));

    let first = present();
    consensus.log_pin(pin(9, "renewed")).await.expect("pinned");
    let verdicts = consensus.log_decisions(vec![unpinning(first.clone())]).await;
    assert_eq!((verdicts, name()), (Ok(vec![Verdict::Outdated]), Some("renewed".into())));

    let verdicts = consensus.log_decisions(vec![naming(first.clone(), "late"), unpinning(present())]).await;
    assert_eq!((verdicts, name()), (Ok(vec![Verdict::Outdated, Verdict::Applied]), None));

    let pinned = || [8, 9].map(|item| consensus.state().contains(&cid(item)).expect("read"));
    let edits = || vec![Edit::Request(Owner::SHARED, pin(9, "moved")), Edit::Unpin(cid(8))];
    let moving = |bases| consensus.log_decisions(vec![Decision::new(bases, edits())]);
    let absent = basis(8);
    consensus.log_pin(pin(8, "old")).await.expect("pinned");
    for bases in [vec![absent, present()], vec![basis(8), first]] {
        assert_eq!((moving(bases).await, pinned()), (Ok(vec![Verdict::Outdated]), [true, false]));
    }
    assert_eq!((moving(vec![basis(8), present()]).await, pinned()), (Ok(vec![Verdict::Applied]), [false, true]));
    consensus.log_decisions(vec![unpinning(present())]).await.expect("unpinned");
}

fn trust_can_change(consensus: &dyn Consensus) {
    let [peer, stranger] = [PeerId::random(), PeerId::random()];
    consensus.trust(peer);
    assert!(consensus.trusts(&peer));
    consensus.distrust(&peer);
    assert!(
        !consensus.trusts(&peer) || consensus.trusts(&stranger),
        "this peer stays trusted only if all peers are trusted"
    );
}

async fn changes_are_visible_and_published(consensus: &dyn Consensus) {
    let mut changes = consensus.changes();

    consensus.log_pin(pin(1, "one")).await.expect("pinned");
    assert_eq!(consensus.state().get(&cid(1)).map(|pin| pin.map(|pin| pin.options.name)), Ok(Some("one".into())));
    consensus.log_pin(pin(1, "other")).await.expect("pinned again");
    assert_eq!(consensus.state().get(&cid(1)).map(|pin| pin.map(|pin| pin.options.name)), Ok(Some("other".into())));
    consensus.log_unpin(&cid(1)).await.expect("unpinned");
    assert_eq!(consensus.state().contains(&cid(1)), Ok(false));
    consensus.log_unpin(&cid(1)).await.expect("unpinning a missing pin succeeds");

    // Changes are hints: either the last change must arrive, or a `Resync`.
    let mut gone = false;
    eventually("the unpin is published", || {
        while let Some(Some(change)) = changes.next().now_or_never() {
            gone = matches!(&change, PinsetChange::Unpinned(of) if *of == cid(1)) || change == PinsetChange::Resync;
        }
        gone
    })
    .await;
}

async fn many_at_once_are_all_there(consensus: &Arc<dyn Consensus>) {
    let orders = (100..400).map(|number| {
        let consensus = Arc::clone(consensus);
        async move { consensus.log_pin(pin(number, "many")).await }
    });
    for done in futures::future::join_all(orders).await {
        done.expect("pinned");
    }
    assert_eq!(consensus.state().len(), Ok(300));
}
