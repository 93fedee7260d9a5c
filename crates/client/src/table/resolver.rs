//! Makes a watch agree with a get about the keys that have records in several partitions.
//!
//! A watch of a prefix cannot remember all its keys. It looks each changed key up in the other partitions instead, and
//! if the key is there too, reports the result of a get in place of the change.
//!
//! Invariants:
//! - A watch runs one lookup at a time, so a later report is never based on an earlier read.
//! - A lookup is final only if the watch follows every partition, so each later change causes another lookup.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use floe_model::{Offset, PartitionIndex};

use super::locate::{PlacedKey, request_chunks};
use super::{Change, Table};
use crate::{Error, Message};

/// The memory for suppressing repeated reports. Beyond it, a record may be reported once per partition of its key.
const REPORTED_BYTES_MAX: usize = 4 << 20;
/// The memory of one remembered report, without its key.
const ENTRY_BYTES: usize = 96;

/// Stands for the partition of a key that must be looked up in all partitions.
pub(super) const NO_PARTITION: u32 = u32::MAX;

/// The current value of each key that is in several partitions.
pub(super) type Winners = BTreeMap<Bytes, Option<Message>>;

/// Gets those of the changed keys that also have a record in another partition.
pub(super) async fn find_winners(
    mut table: Table,
    mut changed: Vec<PlacedKey>,
) -> Result<Winners, Error> {
    table.is_linearizable = true;
    let rivals = table.newest_elsewhere(&changed).await?;
    changed.retain(|(_, key)| rivals.contains_key(key));
    drop(rivals);
    get_winners(&table, &changed).await
}

/// Like [`find_winners`], but does without the `missing` partitions and other unavailable ones, and returns all of them.
pub(super) async fn find_reachable_winners(
    mut table: Table,
    mut changed: Vec<PlacedKey>,
    mut missing: BTreeSet<u32>,
) -> Result<(Winners, BTreeSet<u32>), Error> {
    table.is_linearizable = true;
    let rivals = table.search_elsewhere(&changed, Some(&mut missing)).await?;
    changed.retain(|(_, key)| rivals.contains_key(key));
    drop(rivals);
    if missing.is_empty() {
        // The partition of a change has not been asked yet, and may have failed since it sent the change.
        let hasty = table.clone().timeout(table.outage_after());
        match Box::pin(get_winners(&hasty, &changed)).await {
            Err(error) if error.is_retriable() => {}
            winners => return Ok((winners?, missing)),
        }
    }
    for (partition, _) in &mut changed {
        *partition = NO_PARTITION;
    }
    let newest = table.search_elsewhere(&changed, Some(&mut missing)).await?;
    if missing.is_empty() {
        return Ok((Box::pin(get_winners(&table, &changed)).await?, missing));
    }
    let live = |(key, one): (Bytes, Message)| (key, one.value.is_some().then_some(one));
    Ok((newest.into_iter().map(live).collect(), missing))
}

async fn get_winners(table: &Table, changed: &[PlacedKey]) -> Result<Winners, Error> {
    let mut winners = Winners::new();
    for chunk in request_chunks(changed) {
        let keys: Vec<_> = chunk.into_iter().map(|(_, key)| key).collect();
        let found = table.get_keys(keys.clone(), false).await?.records;
        winners.extend(keys.into_iter().zip(found));
    }
    Ok(winners)
}

#[derive(Default)]
pub(super) struct Resolver {
    /// The result of the lookup for the changes that are being reported.
    pub(super) winners: Winners,
    /// The last report of each key that is in several partitions. `None` stands for a deletion.
    reported: BTreeMap<Bytes, Option<(PartitionIndex, Offset)>>,
    reported_bytes: usize,
}

impl Resolver {
    /// Whether the key was in several partitions when it was last reported.
    pub(super) fn is_duplicated(&self, key: &Bytes) -> bool {
        self.reported.contains_key(key)
    }

    /// What to report for a change of `key` in one partition. `is_initial` is set for a record that the watch has found
    /// when it began.
    pub(super) fn resolve(
        &mut self,
        key: Bytes,
        change: Change,
        is_initial: bool,
    ) -> Option<Change> {
        let entry_bytes = key.len() + ENTRY_BYTES;
        let last = self.reported.remove(&key);
        self.reported_bytes -= last.map_or(0, |_| entry_bytes);
        let Some(winner) = self.winners.get(&key) else {
            return Some(change);
        };
        let position = winner.as_ref().map(|one| (one.partition, one.offset));
        if self.reported_bytes + entry_bytes <= REPORTED_BYTES_MAX {
            if is_initial && winner.is_none() && last.is_none() {
                // The key was deleted before the watch began.
                return None;
            }
            self.reported.insert(Bytes::copy_from_slice(&key), position);
            self.reported_bytes += entry_bytes;
        }
        (last != Some(position))
            .then(|| winner.clone().map_or(Change::Deleted(key), Change::Record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_reports_are_suppressed_within_the_memory_limit() {
        let mut resolver = Resolver::default();
        for number in 0..5 {
            let key = Bytes::from(vec![number; 1 << 20]);
            resolver.winners = [(key.clone(), None)].into();
            let mut reports = || {
                resolver
                    .resolve(key.clone(), Change::Deleted(key.clone()), false)
                    .is_some()
            };
            assert_eq!((reports(), reports()), (true, number >= 3));
        }
        assert_eq!(resolver.reported.len(), 3);
    }
}
