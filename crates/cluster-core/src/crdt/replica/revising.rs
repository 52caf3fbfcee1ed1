//! Two parts of a cluster can seal the same generation. The second seal may list nodes without a stamp that the first
//! does not, and that are merged here. The peers of the other part ignore these nodes, and their removals name only the
//! copies. So the additions of these nodes are dropped here too.

use super::pages;
use super::repeating::Removals;
use super::{Step, pinset_change};
use crate::crdt::keys::{NodeNumber, Role, has_role, row_key};
use crate::crdt::stamp::Purpose;
use cluster_types::store::StoreError;
use std::collections::BTreeMap;

impl Step<'_> {
    /// Drops the additions of the listed nodes in the page that begins at this number. The nodes stay: others link to
    /// them.
    pub(super) fn revise(&mut self, from: NodeNumber) -> Result<(), StoreError> {
        let history = &mut self.replica.history;
        let page = pages::nodes(self.store, from..NodeNumber::MAX, history.page_rows())?;
        history.durable.revising = page.last().map(|last| last.number + 1);
        let mut listed = BTreeMap::<&String, Vec<NodeNumber>>::new();
        for stored in page.iter().filter(|stored| !has_role(stored.number, Role::Stub)) {
            // A node that is only in the seal's range of heights may have no copies.
            if history.seen.lists_unstamped(&stored.block, &stored.node.delta) {
                for element in &stored.node.delta.elements {
                    listed.entry(&element.key).or_default().push(stored.number);
                }
            }
        }
        let mut cleanup = Removals::new();
        for (text, mut gone) in listed {
            let key = row_key(text);
            let Some(row) = self.merge.row(&key)? else { continue };
            gone.retain(|adder| row.adders.contains(adder));
            if !gone.is_empty() {
                cleanup.insert(text.clone(), self.merge.tombstones_of(&gone, text)?);
                self.changes.extend(self.merge.forget((key, text), row, &gone)?.and_then(pinset_change));
            }
        }
        // Peers that do not forget can get these nodes at any time.
        self.remove_all(cleanup, Purpose::Cleanup)
    }
}
