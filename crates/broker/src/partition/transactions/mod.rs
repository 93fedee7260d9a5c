//! The transactional part of a partition's replicated state.
//!
//! A transaction is open in a partition from its first batch until its marker. The first offset of the oldest open
//! transaction limits what `read_committed` consumers may read, and the list of aborted transactions tells them which
//! batches to skip.
//!
//! Invariants:
//! - A producer has at most one open transaction, and does not expire while it has one.
//! - Every marker in the log ends its producer's open transaction, exactly as consumers assume. Repeated markers are
//!   kept out of the log by the sequencer, which compares them with the last ended transaction.
//! - A producer's last ended transaction never goes back, and is forgotten only together with the producer.

mod aborted;
mod encoding;
mod open;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_model::{
    LeaderEpoch, Offset, ProducerId, TransactionMarker, TransactionNumber, TransactionOutcome,
};
use floe_record::{LostMarkers, UncommittedTransaction};

pub(crate) use aborted::AbortedList;
pub use aborted::AbortedTransaction;

/// Where and when a transaction wrote its first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Opening {
    pub(crate) first_offset: Offset,
    /// The log time of the first batch.
    pub(crate) at_ms: i64,
}

/// The last marker that a coordinator wrote for a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ending {
    number: TransactionNumber,
    coordinator_epoch: LeaderEpoch,
}

/// The transactions of one partition. It uses no heap memory if there have been none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transactions {
    open: BTreeMap<ProducerId, Opening>,
    /// The first offsets of the transactions in `open`.
    first_offsets: BTreeSet<Offset>,
    ended: BTreeMap<ProducerId, Ending>,
    pub(crate) aborted: AbortedList,
}

impl Transactions {
    /// Whether there is nothing to store.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty() && self.aborted.is_empty()
    }

    pub(crate) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The open transactions, by producer id.
    pub(crate) fn open(&self) -> impl Iterator<Item = (ProducerId, Opening)> {
        self.open.iter().map(|(id, opening)| (*id, *opening))
    }

    /// The producer's open transaction.
    pub(crate) fn opening_of(&self, id: ProducerId) -> Option<Opening> {
        self.open.get(&id).copied()
    }

    /// The first offset of the oldest open transaction. It can lie below the log start offset.
    pub(crate) fn first_open_offset(&self) -> Option<Offset> {
        self.first_offsets.first().copied()
    }

    /// The number of the producer's last ended transaction, or 0 if none is known.
    pub(crate) fn last_ended(&self, id: ProducerId) -> TransactionNumber {
        let ending = self.ended.get(&id);
        ending.map(|ending| ending.number).unwrap_or_default()
    }

    /// The epoch of the coordinator that wrote the producer's last marker.
    pub(crate) fn coordinator_epoch(&self, id: ProducerId) -> Option<LeaderEpoch> {
        self.ended.get(&id).map(|ending| ending.coordinator_epoch)
    }

    /// Opens a transaction, unless the producer already has one open.
    pub(super) fn begin(&mut self, id: ProducerId, opening: Opening) {
        if let Entry::Vacant(vacant) = self.open.entry(id) {
            vacant.insert(opening);
            self.first_offsets.insert(opening.first_offset);
        }
    }

    /// Applies the marker at `marker_offset`. The transaction need not have written to this partition.
    pub(super) fn end(&mut self, marker: &TransactionMarker, marker_offset: Offset) {
        let producer_id = marker.producer_id;
        if marker.number > self.last_ended(producer_id) {
            let ending = Ending {
                number: marker.number,
                coordinator_epoch: marker.coordinator_epoch,
            };
            self.ended.insert(producer_id, ending);
        }
        let Some(Opening { first_offset, .. }) = self.open.remove(&producer_id) else {
            return;
        };
        self.first_offsets.remove(&first_offset);
        if marker.outcome == TransactionOutcome::Abort {
            self.aborted.push(AbortedTransaction {
                producer_id,
                first_offset,
                marker_offset,
            });
        }
    }

    /// Ends the open transactions whose markers were lost in the gap at `offsets`, or may have been.
    pub(super) fn pass_gap(&mut self, offsets: Range<Offset>, markers: &LostMarkers) {
        let mut aborted = Vec::new();
        for (producer_id, Opening { first_offset, .. }) in self.open.clone() {
            let aborted_at = match markers {
                LostMarkers::None => return,
                LostMarkers::Unknown => Some(offsets.start),
                LostMarkers::Known(listed) => {
                    let found = listed.iter().find(|one| {
                        one.producer_id == producer_id
                            && one.first_offset < offsets.start
                            && offsets.start <= one.marker_offset
                    });
                    found.map(|one| one.marker_offset)
                }
            };
            if aborted_at >= Some(offsets.end) {
                continue;
            }
            self.open.remove(&producer_id);
            self.first_offsets.remove(&first_offset);
            aborted.extend(aborted_at.map(|marker_offset| AbortedTransaction {
                producer_id,
                first_offset,
                marker_offset,
            }));
        }
        aborted.sort_by_key(|one| one.marker_offset);
        for one in aborted {
            self.aborted.push(one);
        }
    }

    /// The transactions that were open at any of `offsets`, and that were aborted later or have not ended.
    pub(crate) fn uncommitted_in(&self, offsets: Range<Offset>) -> Vec<UncommittedTransaction> {
        let aborted = self
            .aborted
            .iter()
            .map(|one| (one.producer_id, one.first_offset, one.marker_offset));
        let open = self
            .open()
            .map(|(id, opening)| (id, opening.first_offset, Offset(i64::MAX)));
        let spanning = aborted
            .chain(open)
            .filter(|&(_, first, end)| first < offsets.end && offsets.start <= end);
        spanning
            .map(
                |(producer_id, first_offset, marker_offset)| UncommittedTransaction {
                    producer_id,
                    first_offset,
                    marker_offset,
                },
            )
            .collect()
    }

    /// Forgets an idle producer. Returns false, and changes nothing, if the producer has an open transaction.
    pub(super) fn forget_idle(&mut self, id: ProducerId) -> bool {
        let is_idle = !self.open.contains_key(&id);
        if is_idle {
            self.ended.remove(&id);
        }
        is_idle
    }

    /// Forgets the open and the aborted transactions, because compacted segments have replaced all of their batches.
    pub(crate) fn forget_all_batches(&mut self) {
        self.open.clear();
        self.first_offsets.clear();
        self.aborted = AbortedList::default();
    }
}

#[cfg(test)]
pub(super) mod tests;
