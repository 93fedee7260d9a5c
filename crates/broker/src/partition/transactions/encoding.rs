//! The encoding of the transactional section of a partition's state.
//!
//! Layout, little-endian: three lists, each with a count u32. Open transactions: {producer id i64, first offset i64,
//! log time of the first batch i64}. Last markers: {producer id i64, transaction sequence number u64, coordinator epoch
//! i32}. Aborted transactions, in the order of their markers: {producer id i64, first offset i64, marker offset i64}.

use bytes::{Buf as _, BufMut as _};
use floe_model::{LeaderEpoch, Offset, ProducerId, TransactionNumber};

use super::{AbortedList, AbortedTransaction, Ending, Opening, Transactions};

impl Transactions {
    /// Encodes the transactions with `aborted` in the place of their own list.
    pub(crate) fn encode(&self, aborted: &AbortedList) -> Vec<u8> {
        let mut out = Vec::new();
        put_count(&mut out, self.open.len());
        for (id, opening) in &self.open {
            out.put_i64_le(id.0);
            out.put_i64_le(opening.first_offset.0);
            out.put_i64_le(opening.at_ms);
        }
        put_count(&mut out, self.ended.len());
        for (id, ending) in &self.ended {
            out.put_i64_le(id.0);
            out.put_u64_le(ending.number.0);
            out.put_i32_le(ending.coordinator_epoch.0);
        }
        put_count(&mut out, aborted.len());
        for aborted in aborted.iter() {
            out.put_i64_le(aborted.producer_id.0);
            out.put_i64_le(aborted.first_offset.0);
            out.put_i64_le(aborted.marker_offset.0);
        }
        out
    }

    /// Returns `None` if the bytes are truncated or have a remainder.
    pub(crate) fn decode(mut rest: &[u8]) -> Option<Self> {
        let mut transactions = Self::default();
        for _ in 0..rest.try_get_u32_le().ok()? {
            let id = ProducerId(rest.try_get_i64_le().ok()?);
            let opening = Opening {
                first_offset: Offset(rest.try_get_i64_le().ok()?),
                at_ms: rest.try_get_i64_le().ok()?,
            };
            transactions.begin(id, opening);
        }
        for _ in 0..rest.try_get_u32_le().ok()? {
            let id = ProducerId(rest.try_get_i64_le().ok()?);
            let ending = Ending {
                number: TransactionNumber(rest.try_get_u64_le().ok()?),
                coordinator_epoch: LeaderEpoch(rest.try_get_i32_le().ok()?),
            };
            transactions.ended.insert(id, ending);
        }
        for _ in 0..rest.try_get_u32_le().ok()? {
            transactions.aborted.push(AbortedTransaction {
                producer_id: ProducerId(rest.try_get_i64_le().ok()?),
                first_offset: Offset(rest.try_get_i64_le().ok()?),
                marker_offset: Offset(rest.try_get_i64_le().ok()?),
            });
        }
        rest.is_empty().then_some(transactions)
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("a partition keeps fewer than 2^32 transactions"));
}
