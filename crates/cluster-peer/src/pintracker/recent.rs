//! A cache of the entries that were inserted last.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// The cache. It has two generations: when the young one is full, it replaces the old one, whose entries are forgotten.
pub(super) struct Recent<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    generation_max: usize,
}

impl<K: Eq + Hash, V> Recent<K, V> {
    /// Returns an empty cache with room for this many entries in each generation.
    pub(super) fn new(generation_max: usize) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), generation_max }
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.young.len() >= self.generation_max {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }

    pub(super) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    /// Removes an entry and returns its latest value.
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        // An earlier value can be in the old generation.
        let (young, old) = (self.young.remove(key), self.old.remove(key));
        young.or(old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_entries_are_kept_and_no_earlier_value_comes_back() {
        let mut recent = Recent::new(10);
        recent.insert(0, "earlier");
        (1..15).for_each(|key| recent.insert(key, "other"));
        recent.insert(0, "latest");

        assert_eq!(recent.get(&0), Some(&"latest"));
        assert_eq!(recent.remove(&0), Some("latest"));
        assert_eq!(recent.get(&0), None);

        (15..100).for_each(|key| recent.insert(key, "other"));
        assert!(recent.young.len() + recent.old.len() <= 20);
        assert!((90..100).all(|key| recent.get(&key).is_some()) && recent.get(&20).is_none());
    }
}
