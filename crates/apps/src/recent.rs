//! A map that remembers the recently used entries, within a total weight.
//!
//! Entries live in two generations. When the young one has half of the weight, it replaces the old one.

use std::collections::HashMap;
use std::hash::Hash;

pub(crate) struct Recent<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    young_weight: usize,
    weight_max: usize,
}

impl<K: Clone + Eq + Hash, V: Clone> Recent<K, V> {
    pub(crate) fn new(weight_max: usize) -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            young_weight: 0,
            weight_max,
        }
    }

    /// A key must always have the same weight.
    pub(crate) fn get(&mut self, key: &K, weight: usize) -> Option<V> {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }

        let value = self.old.remove(key)?;
        self.insert(key.clone(), value.clone(), weight);
        Some(value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V, weight: usize) {
        if self.young.insert(key, value).is_none() {
            self.young_weight += weight;
        }

        if self.young_weight >= self.weight_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.young_weight = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_in_use_outlives_any_number_of_others() {
        let mut recent = Recent::new(20);
        recent.insert(0, "used", 2);

        for key in 1..100 {
            recent.insert(key, "other", 2);
            assert_eq!(recent.get(&0, 2), Some("used"));
            assert!(recent.young.len() + recent.old.len() <= 10);
        }
        assert_eq!(recent.get(&1, 2), None);
    }
}
