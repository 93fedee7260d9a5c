//! Remembers the keys that a watch has reported without a partition, so that it can look them up again later.
//!
//! Invariant: the memory is bounded. If keys had to be left out, the watch starts again when the outage has ended.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use floe_rpc::Latest;

use super::locate::PlacedKey;

/// The named keys of a watch always fit, because they fit into one request.
const BYTES_MAX: usize = 16 << 20;
/// The memory of one entry, without its key.
const ENTRY_BYTES: usize = 80;

#[derive(Default)]
pub(super) struct Unchecked {
    /// The partitions that a lookup has lacked, and that have not responded since.
    pub(super) missing: BTreeSet<u32>,
    /// The partitions with which some of the keys have not been compared, whether they have responded since or not.
    pub(super) uncompared: BTreeSet<u32>,
    pub(super) has_overflowed: bool,
    keys: BTreeMap<Bytes, u32>,
    bytes: usize,
}

impl Unchecked {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_overflowed
    }

    pub(super) fn extend(&mut self, placed: Vec<PlacedKey>) {
        for (partition, key) in placed {
            if let Some(known) = self.keys.get_mut(&key) {
                *known = partition;
            } else if self.bytes + key.len() + ENTRY_BYTES > BYTES_MAX {
                self.has_overflowed = true;
            } else {
                self.bytes += key.len() + ENTRY_BYTES;
                self.keys.insert(Bytes::copy_from_slice(&key), partition);
            }
        }
    }

    /// Removes the keys for one lookup.
    pub(super) fn take_page(&mut self) -> impl Iterator<Item = PlacedKey> {
        let next = || {
            let (key, partition) = self.keys.pop_first()?;
            self.bytes -= key.len() + ENTRY_BYTES;
            Some((partition, key))
        };
        std::iter::from_fn(next).take(Latest::KEYS_MAX)
    }
}
