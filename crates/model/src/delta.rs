//! The difference between two maps, for log entries that change a small part of a large value.
//!
//! Invariant: this type is part of the log formats.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The keys whose values have changed, each with its new value, or with `None` if it was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapDelta<K, V>(Vec<(K, Option<V>)>);

impl<K: Ord + Clone, V: PartialEq + Clone> MapDelta<K, V> {
    /// What turns `old` into `new`.
    #[must_use]
    pub fn between(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Self {
        let removed = old.keys().filter(|key| !new.contains_key(key));
        let mut changes: Vec<_> = removed.map(|key| (key.clone(), None)).collect();

        for (key, value) in new {
            if old.get(key) != Some(value) {
                changes.push((key.clone(), Some(value.clone())));
            }
        }
        Self(changes)
    }

    /// Returns the changed map. Applying the same delta again changes nothing.
    #[must_use]
    pub fn applied_to(self, mut map: BTreeMap<K, V>) -> BTreeMap<K, V> {
        for (key, value) in self.0 {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delta_has_only_the_changes_and_can_be_repeated() {
        let old = BTreeMap::from([(1, "kept"), (2, "removed"), (3, "old")]);
        let new = BTreeMap::from([(1, "kept"), (3, "new"), (4, "added")]);

        let delta = MapDelta::between(&old, &new);
        assert_eq!(delta.0, [(2, None), (3, Some("new")), (4, Some("added"))]);
        assert_eq!(delta.clone().applied_to(old), new);
        assert_eq!(delta.applied_to(new.clone()), new);
    }
}
