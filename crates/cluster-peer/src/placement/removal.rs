//! The planner's part in draining and removing a peer.

use super::Planner;
use super::pass::Pass;
use cluster_component::errors::ClusterError;
use cluster_core::allocate::Shortage;
use cluster_core::allocate::facts::Fate;
use cluster_core::allocate::plan::Goal;
use cluster_types::drain::count_waiting;
use cluster_types::{PeerId, Pin, PinType, Waiting};
use futures::StreamExt;
use std::collections::BTreeSet;

/// How many pins of a draining peer are examined for the reasons why they stay.
const EXAMINED_MAX: usize = 1_000;

/// Why pins are still allocated to a draining peer.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    pub(crate) waiting: Vec<Waiting>,
    /// How many of the pins can be moved.
    pub(crate) movable: u64,
    /// Whether too few other peers can take some of them.
    pub(crate) lacks_peers: bool,
}

impl Planner {
    async fn pass_without(&self, peer: PeerId, fate: Fate) -> Result<Pass<'_>, ClusterError> {
        let mut facts = self.roster.facts().await?;
        facts.members.entry(peer).or_default().fate = fate;
        Ok(Pass::new(self, facts))
    }

    /// Moves every pin of a peer to others, also if they are too few. Returns how many were moved.
    pub(crate) async fn remove(&self, peer: PeerId) -> Result<usize, ClusterError> {
        let mut pass = self.pass_without(peer, Fate::Removed).await?;
        let (mut moved, mut pages) = (0, self.pins_of(peer));
        while let Some(page) = pages.next().await {
            moved += self.log_all(pass.moves(page?, Goal::Copies).await?).await?;
        }
        Ok(moved)
    }

    /// Checks that others can take every pin of a peer.
    ///
    /// # Errors
    /// How many pins would be held by fewer peers than their minimum.
    pub(crate) async fn check_removal(&self, peer: PeerId) -> Result<(), ClusterError> {
        let pass = self.pass_without(peer, Fate::Drains).await?;
        let (mut stuck, mut example, mut pages) = (0_usize, None::<Pin>, self.pins_of(peer));
        while let Some(page) = pages.next().await {
            for pin in page? {
                if pass.sketch(&pin, Goal::Copies, 0)?.shortage.is_some() {
                    stuck += 1;
                    example.get_or_insert(pin);
                }
            }
        }
        let mut rest = pass.choice.facts.clone();
        rest.members.retain(|member, facts| *member != peer && facts.fate == Fate::Stays);
        if !pass.choice.facts.of(&peer).is_follower {
            let short = self.needing_more(rest.copies_for_all())?;
            stuck += short.len();
            example = example.or(short.into_iter().next().map(|(pin, _)| pin));
        }
        let Some(Pin { cid, kind, options, .. }) = example else { return Ok(()) };
        let lower = match kind {
            PinType::Shard => format!(
                "lower the copies of the root of {:?} with `pin add --replication N ROOT` (`pin ls --filter meta-pin` lists the roots)",
                options.name
            ),
            _ => "pin again with a lower replication factor".into(),
        };
        let pins = if stuck == 1 { format!("the pin {cid}") } else { format!("{stuck} pins, such as {cid},") };
        Err(ClusterError::Invalid(format!(
            "cannot remove {peer}: {pins} would have fewer copies than the minimum. Add a peer, or {lower}. Nothing was changed"
        )))
    }

    /// Finds out why pins are still allocated to a draining peer.
    pub(crate) async fn examine(&self, peer: PeerId) -> Result<Obstacles, ClusterError> {
        let mut pass = self.pass_without(peer, Fate::Drains).await?;
        let problem = self.roster.quorum().await?.problem();
        let mut obstacles = Obstacles::default();
        let mut examined = 0;
        let mut pages = self.pins_of(peer);
        while examined < EXAMINED_MAX
            && let Some(page) = pages.next().await
        {
            let page = page?;
            examined += page.len();
            for (pin, plan) in pass.plans(page, Goal::Copies).await? {
                obstacles.lacks_peers |= plan.shortage.is_some();
                let reason = plan.shortage.map(too_few).or_else(|| problem.clone());
                obstacles.movable += u64::from(reason.is_none());
                let reason = reason.as_deref().unwrap_or("other members are about to take them");
                count_waiting(&mut obstacles.waiting, reason, pin.cid);
            }
        }
        Ok(obstacles)
    }

    /// For peers that unpin a CID as soon as it is allocated to others: allocates their pins to others, too. Returns
    /// the pins of a page that have enough others already, without those peers, and counts the rest in `waiting`.
    pub(crate) async fn duplicate(
        &self,
        leaving: &BTreeSet<PeerId>,
        page: Vec<Pin>,
        waiting: &mut Vec<Waiting>,
    ) -> Result<Vec<Pin>, ClusterError> {
        let mut facts = self.roster.facts().await?;
        leaving.iter().for_each(|peer| facts.members.entry(*peer).or_default().fate = Fate::Drains);
        let (mut pass, mut short, mut ready) = (Pass::new(self, facts), Vec::new(), Vec::new());
        for pin in page {
            let mut others = pin.clone();
            others.allocations.retain(|holder| !leaving.contains(holder));
            let facts = &pass.choice.facts;
            let stays = |holder: &&PeerId| facts.of(holder).is_usable();
            let needed = cluster_types::copies::needed(pin.options.replication_factor_min);
            if facts.stores(others.allocations.iter().filter(stays)) >= needed {
                ready.push(others);
            } else {
                short.push(pin);
            }
        }
        let mut moves = Vec::new();
        for (pin, plan) in pass.plans(short, Goal::Copies).await? {
            if let Some(shortage) = plan.shortage {
                count_waiting(waiting, &too_few(shortage), pin.cid);
                continue;
            }
            count_waiting(waiting, "other peers are about to fetch them", pin.cid);
            // First, because allocations are cut at their end.
            let staying = plan.allocations.into_iter().filter(|peer| !leaving.contains(peer));
            let allocations =
                pin.allocations.iter().copied().filter(|peer| leaving.contains(peer)).chain(staying).collect();
            moves.push((pin, allocations));
        }
        self.log_with_majority(moves).await?;
        Ok(ready)
    }
}

/// The reason why pins cannot be moved.
fn too_few(Shortage { needed, available, .. }: Shortage) -> String {
    format!(
        "too few other peers ({available} of {needed}) can take them: add a peer or more space, or pin them again with a lower replication \
         factor (for sharded content, its root)"
    )
}
