//! Reads what a node has added. A row has only the value that wins, so the others come from the blocks of their nodes.

use super::{Merge, read_block, read_node};
use crate::crdt::delta::{Element, Identity};
use crate::crdt::keys::{NodeNumber, Role, has_role, is_change};
use crate::crdt::seen::fingerprint;
use crate::crdt::stamp::{Purpose, Stamp};
use cluster_types::store::StoreError;
use std::collections::BTreeMap;

/// The most bytes of blocks whose additions a merge keeps in memory.
const DECODED_BYTES_MAX: usize = 8 << 20;

/// The height and the value of an addition. The greatest one wins.
pub type Addition = (u64, Vec<u8>);

/// The additions of a node.
pub(super) struct Decoded {
    height: u64,
    stamp: Option<Stamp>,
    /// For each key, the one with the greatest value.
    elements: BTreeMap<String, Element>,
}

impl Merge<'_> {
    /// How many bytes of blocks were read to find values.
    #[must_use]
    pub fn decoded_bytes(&self) -> usize {
        self.decoded_bytes
    }

    /// Returns the [origins](Element::origins) of an addition. Only a late one can have any.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn origins_of(&mut self, adder: NodeNumber, text: &str) -> Result<Vec<Vec<u8>>, StoreError> {
        if !has_role(adder, Role::Late) {
            return Ok(Vec::new());
        }
        Ok(self.decoded(adder)?.elements.get(text).map(Element::origins).unwrap_or_default())
    }

    /// Returns the fingerprint of the value that an addition [replaces](Element::replaced_value).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn replaced_by(&mut self, adder: NodeNumber, text: &str) -> Result<Option<u64>, StoreError> {
        Ok(self.decoded(adder)?.elements.get(text).and_then(Element::replaced_value))
    }

    /// Returns the fingerprint of the value that a node has added.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn fingerprint_of(&mut self, adder: NodeNumber, text: &str) -> Result<Option<u64>, StoreError> {
        Ok(self.best_of(&[adder], text)?.map(|(_, value)| fingerprint(&value)))
    }

    /// Returns the identity of a node's addition.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn identity_of(&mut self, adder: NodeNumber, text: &str) -> Result<Option<Identity>, StoreError> {
        let Decoded { height, stamp, elements } = self.decoded(adder)?;
        let is_derived = matches!(stamp, Some(Stamp { purpose: Purpose::Copy(_) | Purpose::Late, .. }));
        Ok(elements.get(text).map(|element| Identity {
            value: fingerprint(&element.value),
            change_height: if is_derived { element.change_height } else { *height },
        }))
    }

    /// Returns a copy of one of these additions, which has this height and value. It reads no block of a change.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn copy_of(&mut self, adders: &[NodeNumber], text: &str, addition: Addition) -> Result<Element, StoreError> {
        let ((height, value), mut heights) = (addition, Vec::new());
        for &adder in adders.iter().filter(|adder| !is_change(**adder)) {
            let decoded = self.decoded(adder)?;
            let equal = decoded.elements.get(text).filter(|other| decoded.height == height && other.value == value);
            heights.extend(equal.map(|other| other.change_height));
        }
        let change_height = heights.into_iter().max().unwrap_or(height);
        Ok(Element { change_height, ..Element::addition(text.to_owned(), value) })
    }

    /// Returns the addition that wins among those of these nodes.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn best_of(&mut self, adders: &[NodeNumber], text: &str) -> Result<Option<Addition>, StoreError> {
        let mut best = None;
        for adder in adders {
            let Decoded { height, elements, .. } = self.decoded(*adder)?;
            best = best.max(elements.get(text).map(|element| (*height, element.value.clone())));
        }
        Ok(best)
    }

    /// Returns the keys of the elements that a node has added.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn keys_of(&mut self, number: NodeNumber) -> Result<Vec<String>, StoreError> {
        Ok(self.decoded(number)?.elements.keys().cloned().collect())
    }

    /// Returns the stamp of a node.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn stamp_of(&mut self, number: NodeNumber) -> Result<Option<&Stamp>, StoreError> {
        Ok(self.decoded(number)?.stamp.as_ref())
    }

    fn decoded(&mut self, number: NodeNumber) -> Result<&Decoded, StoreError> {
        if !self.decoded.contains_key(&number) {
            self.decode(number)?;
        }
        Ok(&self.decoded[&number])
    }

    fn decode(&mut self, number: NodeNumber) -> Result<(), StoreError> {
        let block = match self.blocks.get(&number) {
            Some(block) => block.clone().into(),
            None => read_block(self.store, number)?,
        };
        if (self.decoded_bytes + block.len()) / DECODED_BYTES_MAX > self.decoded_bytes / DECODED_BYTES_MAX {
            self.decoded.clear();
        }
        self.decoded_bytes += block.len();
        let (delta, mut elements) = (read_node(&block)?.delta, BTreeMap::<_, Element>::new());
        for mut element in delta.elements {
            let greatest = elements.entry(std::mem::take(&mut element.key)).or_default();
            if element.value >= greatest.value {
                *greatest = element;
            }
        }
        self.decoded.insert(number, Decoded { height: delta.priority, stamp: delta.stamp, elements });
        Ok(())
    }
}
