//! The cleaner's map from each key to the offset of its newest record.
//!
//! The map stores whole keys, so a hash collision cannot make the cleaner remove the wrong record. Keys lie one after
//! the other in one buffer, which costs 12 bytes per key, and an open-addressing table costs another 11 to 21 bytes.
//!
//! Invariant: the map stays within its memory limit, except that it always accepts its first key.

use std::hash::{DefaultHasher, Hasher as _};

use bytes::{Buf as _, BufMut as _};
use floe_model::Offset;

/// The bytes before each key in the buffer: the offset i64 and the key's length u32.
const KEY_HEADER_BYTES: usize = 12;
const SLOTS_MIN: usize = 16;
/// The largest memory limit. Positions in the buffer must fit in 32 bits.
const LIMIT_BYTES_MAX: usize = 2 << 30;

pub(super) struct KeyMap {
    keys: Vec<u8>,
    /// Each used slot holds 32 bits of the key's hash above the key's position in `keys` plus one. A free slot is 0.
    slots: Vec<u64>,
    key_count: usize,
    limit_bytes: usize,
    /// Keeps producers from choosing keys that collide.
    seed: u64,
}

impl KeyMap {
    pub(super) fn new(limit_bytes: usize, seed: u64) -> Self {
        Self {
            keys: Vec::new(),
            slots: vec![0; SLOTS_MIN],
            key_count: 0,
            limit_bytes: limit_bytes.min(LIMIT_BYTES_MAX),
            seed,
        }
    }

    pub(super) fn raise_limit(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes.clamp(self.limit_bytes, LIMIT_BYTES_MAX);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.key_count == 0
    }

    /// The offset that was inserted last for `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let position = self.position(key, self.hash(key))?;
        Some(Offset((&self.keys[position..]).get_i64_le()))
    }

    /// Sets the offset of `key`. Returns `false` and changes nothing if the key is new and does not fit.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        if let Some(position) = self.position(key, hash) {
            (&mut self.keys[position..]).put_i64_le(offset.0);
            return true;
        }
        let is_crowded = 4 * (self.key_count + 1) > 3 * self.slots.len();
        let slot_count = self.slots.len() << usize::from(is_crowded);
        let key_bytes_max = self
            .limit_bytes
            .saturating_sub(slot_count * size_of::<u64>());
        let key_bytes = self.keys.len() + KEY_HEADER_BYTES + key.len();
        if key_bytes > key_bytes_max && !self.is_empty() {
            return false;
        }
        if is_crowded {
            self.keys.shrink_to(key_bytes_max);
            let former = std::mem::replace(&mut self.slots, vec![0; slot_count]);
            for slot in former.into_iter().filter(|slot| *slot != 0) {
                self.place(slot);
            }
        }
        if key_bytes > self.keys.capacity() {
            let capacity = (2 * key_bytes).min(key_bytes_max).max(key_bytes);
            self.keys.reserve_exact(capacity - self.keys.len());
        }
        self.place((u64::from(hash) << 32) | (self.keys.len() as u64 + 1));
        self.keys.put_i64_le(offset.0);
        self.keys.put_u32_le(key.len() as u32);
        self.keys.put_slice(key);
        self.key_count += 1;
        true
    }

    fn hash(&self, key: &[u8]) -> u32 {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.seed);
        hasher.write(key);
        hasher.finish() as u32
    }

    /// The position of `key`'s header in the buffer.
    fn position(&self, key: &[u8], hash: u32) -> Option<usize> {
        let mask = self.slots.len() - 1;
        let probed = (hash as usize & mask..).map(|at| self.slots[at & mask]);
        let used = probed.take_while(|slot| *slot != 0);
        let candidates = used.filter(|slot| slot >> 32 == u64::from(hash));
        let mut positions = candidates.map(|slot| slot as u32 as usize - 1);
        positions.find(|position| {
            let mut rest = &self.keys[position + size_of::<i64>()..];
            rest.get_u32_le() as usize == key.len() && rest.starts_with(key)
        })
    }

    fn place(&mut self, slot: u64) {
        let mask = self.slots.len() - 1;
        let mut at = (slot >> 32) as usize & mask;
        while self.slots[at] != 0 {
            at = (at + 1) & mask;
        }
        self.slots[at] = slot;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_map_is_exact_and_stays_within_its_limit(
            keys in prop::collection::vec(prop::collection::vec(0..3u8, 0..6), 1..400),
            limit_bytes in 200..8000usize,
        ) {
            let (mut map, mut model) = (KeyMap::new(limit_bytes, 7), BTreeMap::new());
            for (offset, key) in (0..).map(Offset).zip(&keys) {
                if map.insert(key, offset) {
                    model.insert(key, offset);
                } else {
                    prop_assert!(!model.is_empty() && !model.contains_key(key));
                }
                prop_assert!(map.keys.capacity() + 8 * map.slots.len() <= limit_bytes);
            }
            for key in &keys {
                prop_assert_eq!(map.get(key), model.get(key).copied());
            }
        }
    }

    #[test]
    fn a_key_larger_than_the_limit_fits_only_alone() {
        let mut map = KeyMap::new(10, 0);
        assert!(map.insert(&[1; 100], Offset(1)));
        assert!(!map.insert(b"", Offset(2)));
        assert!(map.insert(&[1; 100], Offset(3)));
        assert_eq!(map.get(&[1; 100]), Some(Offset(3)));
    }
}
