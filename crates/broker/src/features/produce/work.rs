//! Estimates the CPU time of validation, so that a thread can stop before it has done too much (ADR 86).
//!
//! The estimates are nanoseconds on a 2 GHz core with ordinary records. They read no clock, so the simulator stays
//! deterministic, and a preempted thread decides like any other.
//!
//! Invariant: no size that compressed data declares is trusted. Decompression stops where a strict budget ends.

use floe_record::{Compression, StampedBatch};

const BATCH_NS: usize = 500;
const RECORD_NS: usize = 10;
const SCHEMA_LOOKUP_NS: usize = 100;
/// Gzip and zstd build their code tables for each batch.
const TABLES_NS: usize = 5_000;
const ENCODER_NS: usize = 20_000;
const CHECKSUMMED_BYTES_PER_NS: usize = 16;
const DECOMPRESSED_BYTES_PER_NS: usize = 2;
/// Decompression that is cut short is wasted, so it begins only if the budget allows this compression ratio.
const AFFORDABLE_RATIO_MIN: usize = 8;

/// The budget does not cover the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OverBudget;

/// The work that a thread may do for one request without interruption.
pub(super) struct WorkBudget {
    limit_ns: usize,
    spent_ns: usize,
    is_strict: bool,
}

impl WorkBudget {
    /// A budget that refuses the step that would exceed it.
    pub(super) fn strict(limit_ns: usize) -> Self {
        Self {
            limit_ns,
            spent_ns: 0,
            is_strict: true,
        }
    }

    /// A budget that completes each batch that it begins, so that it makes progress with batches of any size.
    pub(super) fn whole_batches(limit_ns: usize) -> Self {
        Self {
            is_strict: false,
            ..Self::strict(limit_ns)
        }
    }

    pub(super) fn spent_ns(&self) -> usize {
        self.spent_ns
    }

    /// Pays for the work that follows from a batch's header, and returns the size to which it may be decompressed.
    pub(super) fn begin_batch(
        &mut self,
        batch: &StampedBatch,
        compression: Compression,
    ) -> Result<usize, OverBudget> {
        if self.spent_ns >= self.limit_ns {
            return Err(OverBudget);
        }

        let size_bytes = batch.size_bytes();
        let input_ns = match compression {
            Compression::None => size_bytes / CHECKSUMMED_BYTES_PER_NS,
            Compression::Lz4 | Compression::Snappy => size_bytes,
            Compression::Zstd => TABLES_NS + 4 * size_bytes,
            Compression::Gzip => TABLES_NS + 8 * size_bytes,
        };
        let records_ns = RECORD_NS.saturating_mul(batch.offset_count() as usize);
        self.spend(records_ns.saturating_add(BATCH_NS + input_ns))?;

        if !self.is_strict || compression == Compression::None {
            return Ok(usize::MAX);
        }

        let affordable_bytes = (self.limit_ns - self.spent_ns) * DECOMPRESSED_BYTES_PER_NS;
        if affordable_bytes < size_bytes * AFFORDABLE_RATIO_MIN {
            return Err(OverBudget);
        }
        Ok(affordable_bytes)
    }

    pub(super) fn note_decompressed(&mut self, size_bytes: usize) {
        self.spent_ns = self
            .spent_ns
            .saturating_add(size_bytes / DECOMPRESSED_BYTES_PER_NS);
    }

    pub(super) fn note_schema_lookups(&mut self, count: usize) {
        self.spent_ns = self.spent_ns.saturating_add(count * SCHEMA_LOOKUP_NS);
    }

    /// Pays for decoding `size_bytes` of records into values, and for compressing them again if that is required.
    pub(super) fn begin_decoding(
        &mut self,
        size_bytes: usize,
        recompress: Option<Compression>,
    ) -> Result<(), OverBudget> {
        let cost_ns = match recompress {
            None | Some(Compression::None) => 4 * size_bytes,
            Some(Compression::Lz4 | Compression::Snappy | Compression::Zstd) => {
                ENCODER_NS + 8 * size_bytes
            }
            Some(Compression::Gzip) => ENCODER_NS + 32 * size_bytes,
        };
        self.spend(cost_ns)
    }

    /// Spends the rest, after work of unknown size.
    pub(super) fn exhaust(&mut self) {
        self.spent_ns = self.spent_ns.max(self.limit_ns);
    }

    fn spend(&mut self, cost_ns: usize) -> Result<(), OverBudget> {
        let spent_ns = self.spent_ns.saturating_add(cost_ns);
        if self.is_strict && spent_ns > self.limit_ns {
            return Err(OverBudget);
        }

        self.spent_ns = spent_ns;
        Ok(())
    }
}
