//! Gaps: what `floe log repair` puts in the place of unreadable entries and batches, from feature level 10 on.
//!
//! A Raft log cannot skip an index, so each lost entry is replaced by one with the same index. The last replacement of
//! a range is a `Data` entry whose *gap batches* cover the lost offsets. The others are `Control` entries without a
//! body.
//!
//! A gap batch is a control batch without a producer and without records. Its payload says what became of the
//! transactions that were open before it. It is big-endian: kind u8 (0 no marker was lost, 1 unknown, 2 known), and for
//! kind 2 any number of {producer id i64, first offset i64, marker offset i64}.
//!
//! Invariant: clients never receive a gap batch, because they would take its payload for records.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use crate::filter::{NO_TIMESTAMP, assemble};
use crate::header::CONTROL;
use crate::{BatchHeader, Entry, EntryBody, StampedBatch};

const NO_MARKER: u8 = 0;
const UNKNOWN: u8 = 1;
const KNOWN: u8 = 2;

/// What is known about the transaction markers that were lost in a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostMarkers {
    /// The gap held no marker, so all open transactions continue.
    None,
    /// Any open transaction may have been aborted in the gap, so all of them count as aborted.
    Unknown,
    /// Every transaction that was open within the gap has committed, in the gap or later, except for these.
    Known(Vec<UncommittedTransaction>),
}

/// A transaction that was aborted or has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncommittedTransaction {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its abort marker, or the highest offset if it has not ended.
    pub marker_offset: Offset,
}

/// Builds the gap batches for `offsets`. One batch covers fewer than 2^31 offsets.
#[must_use]
pub fn gap_batches(
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
    markers: &LostMarkers,
) -> Vec<StampedBatch> {
    let (payload, mut batches, mut next) = (encode(markers), Vec::new(), offsets.start);
    while next < offsets.end {
        let count = i32::try_from(offsets.end - next).unwrap_or(i32::MAX);
        batches.push(assemble(&header(next, count, epoch, CONTROL), &payload));
        next = next + i64::from(count);
    }
    batches
}

/// Decodes a batch. Returns `None` if it is not a gap batch.
#[must_use]
pub fn read_gap(batch: &StampedBatch) -> Option<LostMarkers> {
    if !batch.is_gap() {
        return None;
    }
    let payload = batch.payload();
    Some(match &payload[..] {
        [NO_MARKER] => LostMarkers::None,
        [KNOWN, listed @ ..] => {
            let decode = |fields: &[u8; 24]| {
                let mut fields = &fields[..];
                UncommittedTransaction {
                    producer_id: ProducerId(fields.get_i64()),
                    first_offset: Offset(fields.get_i64()),
                    marker_offset: Offset(fields.get_i64()),
                }
            };
            LostMarkers::Known(listed.as_chunks().0.iter().map(decode).collect())
        }
        _ => LostMarkers::Unknown,
    })
}

/// The batch that a client receives instead of a gap batch. It has no records and covers the same offsets.
#[must_use]
pub fn gap_for_client(gap: &StampedBatch) -> StampedBatch {
    let count = gap.header().last_offset_delta.saturating_add(1);
    assemble(
        &header(gap.base_offset(), count, gap.leader_epoch(), 0),
        &[],
    )
}

impl StampedBatch {
    /// Whether this batch takes the place of lost records. Every other control batch has a producer.
    #[must_use]
    pub fn is_gap(&self) -> bool {
        let header = self.header();
        header.is_control() && !header.has_producer() && !self.payload().is_empty()
    }
}

impl EntryBody {
    /// The body of a lost entry whose offsets, if it had any, are covered by a later gap batch.
    pub const LOST: Self = Self::Control(Bytes::new());
}

impl Entry {
    /// Whether this entry takes the place of one that is partly or completely lost.
    #[must_use]
    pub fn is_gap(&self) -> bool {
        self.body == EntryBody::LOST || self.batches().iter().any(StampedBatch::is_gap)
    }

    /// Fits the replacement of a lost entry to a log that ends at offset `base`, because that log has the first
    /// entries of the lost range. Returns `false`, and changes nothing, if this is no such replacement.
    pub fn narrow_gap(&mut self, base: Offset) -> bool {
        let is_lost = self.is_gap() && self.batches().iter().all(StampedBatch::is_gap);
        let end = self.next_offset();
        if !is_lost || base < self.base_offset {
            return false;
        }
        if let Some(first) = self.batches().first() {
            if base > end {
                return false;
            }
            // A payload holds for any part of its own offsets, but not for those of another batch.
            let markers = read_gap(first).filter(|_| first.next_offset() == end);
            let markers = markers.unwrap_or(LostMarkers::Unknown);
            let batches = gap_batches(base..end, first.leader_epoch(), &markers);
            self.body = match batches.is_empty() {
                true => EntryBody::LOST,
                false => EntryBody::Data(batches),
            };
        }
        self.base_offset = base;
        true
    }
}

fn encode(markers: &LostMarkers) -> Vec<u8> {
    match markers {
        LostMarkers::None => vec![NO_MARKER],
        LostMarkers::Unknown => vec![UNKNOWN],
        LostMarkers::Known(listed) => {
            let mut out = vec![KNOWN];
            for one in listed {
                out.put_i64(one.producer_id.0);
                out.put_i64(one.first_offset.0);
                out.put_i64(one.marker_offset.0);
            }
            out
        }
    }
}

pub(crate) fn header(
    base_offset: Offset,
    count: i32,
    epoch: LeaderEpoch,
    attributes: i16,
) -> BatchHeader {
    BatchHeader {
        base_offset,
        batch_length: 0,
        leader_epoch: epoch,
        magic: 2,
        crc: 0,
        attributes,
        last_offset_delta: count - 1,
        base_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: Sequence(-1),
        record_count: 0,
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LogIndex, Term, to_hex};

    use super::*;
    use crate::{BATCH_HEADER_BYTES, hidden};

    fn known() -> LostMarkers {
        LostMarkers::Known(vec![UncommittedTransaction {
            producer_id: ProducerId(7),
            first_offset: Offset(3),
            marker_offset: Offset(12),
        }])
    }

    fn gap(markers: &LostMarkers) -> StampedBatch {
        gap_batches(Offset(10)..Offset(15), LeaderEpoch(2), markers).remove(0)
    }

    #[test]
    fn a_gap_batch_has_these_bytes() {
        let body = [
            "0020",             // attributes
            "00000004",         // last offset delta
            "ffffffffffffffff", // base timestamp
            "ffffffffffffffff", // max timestamp
            "ffffffffffffffff", // producer id
            "ffff",             // producer epoch
            "ffffffff",         // base sequence
            "00000000",         // record count
            "02",               // kind
            "0000000000000007", // producer id
            "0000000000000003", // first offset
            "000000000000000c", // marker offset
        ];
        assert_eq!(to_hex(gap(&known()).body()), body.concat());
        for (markers, kind) in [
            (LostMarkers::None, 0),
            (LostMarkers::Unknown, 1),
            (known(), 2),
        ] {
            assert_eq!(gap(&markers).payload()[0], kind);
            assert_eq!(read_gap(&gap(&markers)), Some(markers));
        }
    }

    #[test]
    fn a_client_gets_an_empty_batch_with_the_same_offsets() {
        let served = gap_for_client(&gap(&known()));
        assert_eq!(
            served.base_offset()..served.next_offset(),
            Offset(10)..Offset(15)
        );
        assert_eq!(served.size_bytes(), BATCH_HEADER_BYTES);
        assert!(served.crc_is_valid() && !served.header().is_control());
        assert!(!served.is_gap() && !hidden(&served).is_gap());
    }

    #[test]
    fn a_long_gap_takes_several_batches() {
        let batches = gap_batches(Offset(1)..Offset(1 << 32), LeaderEpoch(1), &known());
        assert_eq!(batches.len(), 3);
        assert_eq!(batches[2].next_offset(), Offset(1 << 32));
    }

    #[test]
    fn a_gap_shrinks_to_what_a_log_lacks() {
        let entry = Entry {
            term: Term(2),
            index: LogIndex(4),
            base_offset: Offset(10),
            appended_at_ms: 0,
            body: EntryBody::Data(vec![gap(&known())]),
        };
        for base in [12, 15] {
            let mut narrowed = entry.clone();
            assert!(narrowed.narrow_gap(Offset(base)) && narrowed.is_gap());
            assert!(
                narrowed
                    .batches()
                    .iter()
                    .all(|gap| read_gap(gap) == Some(known()))
            );
            narrowed.verify_offsets(Offset(base)).unwrap();
            assert_eq!(narrowed.next_offset(), Offset(15));
        }
        let mut entry = entry;
        assert!(!entry.narrow_gap(Offset(9)));
        assert!(!entry.narrow_gap(Offset(16)));
    }
}
