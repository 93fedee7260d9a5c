//! Searches the log beyond the last stable offset for the records that belong to no open or aborted transaction.
//!
//! Invariants:
//! - A search sees the open and the aborted transactions of one moment.
//! - A search is complete, or fails with a retriable error at its deadline. A retry continues where it stopped.
//! - A search holds one read of the log and the keys of one page.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use floe_journal::ReadError;
use floe_model::{Offset, ProducerId};
use floe_record::StampedBatch;
use floe_rpc::{KeySelection, Latest, Payload};
use tokio::sync::SemaphorePermit;

use super::{CATCH_UP_LIMIT, records};
use crate::error::Error;
use crate::features::tables::Tables;
use crate::features::tables::decoding::KeyedRecord;
use crate::features::tables::replica::IndexedReplica;
use crate::features::tables::searches::{SearchProgress, TailKeys};
use crate::features::tables::tail::{Run, TailSummary, WINDOW_BYTES, hash_of};
use crate::partition::{StableView, read_failure};

pub(super) struct TailSearch<'a> {
    tables: &'a Tables,
    replica: &'a IndexedReplica,
    request: Arc<Latest>,
    deadline: Duration,
    view: StableView,
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The hashes of the named keys.
    hashes: Vec<u32>,
    /// The runs that may have a selected key.
    runs: Vec<Run>,
    /// The offsets for which the summary had no memory.
    rest: Range<Offset>,
}

impl<'a> TailSearch<'a> {
    /// Brings the summary up to the high watermark, and selects what must be read. Named keys must be sorted.
    pub(super) async fn plan(
        tables: &'a Tables,
        replica: &'a IndexedReplica,
        request: &Latest,
    ) -> Result<Self, Error> {
        let deadline = tables.core.env.clock.now() + CATCH_UP_LIMIT;
        let mut summary = replica.tail.lock().await;
        let (view, open) = replica.partition.view_with_open();
        summary.forget_before(view.last_stable_offset);

        let hashes = match &request.selection {
            KeySelection::Keys(keys) => keys.iter().map(|key| hash_of(key)).collect(),
            KeySelection::Prefix(_) => Vec::new(),
        };
        let mut search = Self {
            tables,
            replica,
            request: Arc::new(request.clone()),
            deadline,
            rest: summary.end()..view.high_watermark,
            view,
            open,
            hashes,
            runs: Vec::new(),
        };

        search.summarize(&mut summary).await?;
        search.rest.start = summary.end();

        let is_prefix = matches!(request.selection, KeySelection::Prefix(_));
        let may_match = |run: &&Run| is_prefix || search.hashes.iter().any(|hash| run.has(*hash));
        search.runs = summary.runs().filter(may_match).cloned().collect();
        Ok(search)
    }

    /// The open transactions that may have written a selected key, with their first offsets.
    pub(super) fn open_writers(&self) -> Vec<(ProducerId, Offset)> {
        let mut writers = BTreeSet::new();
        for run in &self.runs {
            let last_offset = Offset(run.offsets.end.0 - 1);
            if let Some(producer) = run.producer
                && self.is_open(run.producer, last_offset)
            {
                writers.insert(producer);
            }
        }

        // Any open transaction may have written to the offsets that the summary does not cover.
        let is_summary_incomplete = !self.rest.is_empty();
        self.open
            .iter()
            .map(|(id, first)| (*id, *first))
            .filter(|(id, _)| is_summary_incomplete || writers.contains(id))
            .collect()
    }

    /// How many offsets the summary does not cover.
    pub(super) fn unsummarized_offsets(&self) -> i64 {
        self.rest.end - self.rest.start
    }

    /// Finds the keys. If that fails, it keeps the progress for a retry.
    pub(super) async fn finish(mut self) -> Result<TailKeys, Error> {
        let paused = &self.tables.indexes.paused_searches;
        let partition = &self.replica.partition;
        let mut progress = paused.get(partition, &self.request);
        progress.set_open(&self.open);

        self.runs.sort_by_key(|run| Reverse(run.offsets.end));
        let scanned = self.scan_all(&mut progress).await;

        paused.remove(partition, &self.request);
        if let Err(error) = scanned {
            paused.insert(partition, self.request, progress);
            return Err(error);
        }
        Ok(progress.found)
    }

    /// Reads the selected runs, newest first, and skips those whose keys have a later record.
    async fn scan_all(&self, progress: &mut SearchProgress) -> Result<(), Error> {
        self.scan(self.rest.clone(), progress).await?;

        // The runs of different producers overlap, and a scan covers all producers.
        let mut scanned_from = self.rest.start;
        for run in &self.runs {
            if !self.is_open(run.producer, run.offsets.start)
                && self.may_be_newer(run, &progress.found)
            {
                let end = run.offsets.end.min(scanned_from);
                self.scan(run.offsets.start..end, progress).await?;
                scanned_from = scanned_from.min(run.offsets.start);
            }
        }
        Ok(())
    }

    /// Whether the run may have a newer record of a selected key than the one found so far.
    fn may_be_newer(&self, run: &Run, found: &TailKeys) -> bool {
        let KeySelection::Keys(keys) = &self.request.selection else {
            return true;
        };

        keys.iter()
            .zip(&self.hashes)
            .filter(|(_, hash)| run.has(**hash))
            .any(|(Payload(key), _)| match found.keys.get(key) {
                Some(known) => known.offset < run.offsets.end,
                None => true,
            })
    }

    /// Whether the producer's record at `offset` belongs to a transaction that is still open.
    fn is_open(&self, producer: Option<ProducerId>, offset: Offset) -> bool {
        producer
            .and_then(|id| self.open.get(&id))
            .is_some_and(|first| *first <= offset)
    }

    /// Adds the hashes of each batch's keys to the summary, up to the high watermark or until its memory runs out.
    async fn summarize(&self, summary: &mut TailSummary) -> Result<(), Error> {
        while summary.end() < self.view.high_watermark {
            let (mut batches, _turn) = self.read(summary.end()).await?;
            for aborted in self.view.aborted.listed_for(&batches) {
                summary.forget_aborted(
                    aborted.producer_id,
                    &(aborted.first_offset..aborted.marker_offset),
                );
            }
            self.view.aborted.hide_in(&mut batches);

            for batch in batches {
                let producer = producer_of(&batch);
                let size_bytes = batch.size_bytes();
                let offsets = batch.base_offset()..batch.next_offset();
                let hashes = self.hashes_of(batch).await?;

                let memory = &self.tables.indexes.tail_memory;
                if !summary.push(Run::new(producer, offsets, hashes), size_bytes, memory) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn hashes_of(&self, batch: StampedBatch) -> Result<Vec<u32>, Error> {
        let offsets = batch.base_offset()..batch.next_offset();
        let add = |hashes: &mut Vec<u32>, record: &KeyedRecord| {
            hashes.push(hash_of(&record.key));
            ControlFlow::Continue(())
        };
        records::fold(
            &self.tables.core,
            batch,
            offsets,
            |_, _| true,
            Vec::new(),
            add,
        )
        .await
    }

    /// Adds the committed records of the selected keys in `offsets` to `progress`, skipping what it has already scanned.
    async fn scan(
        &self,
        offsets: Range<Offset>,
        progress: &mut SearchProgress,
    ) -> Result<(), Error> {
        let from = self.request.from.unwrap_or_default();
        let start = offsets.start.max(self.view.last_stable_offset).max(from);
        let mut next = progress.skip_scanned(start);

        while next < offsets.end {
            let (mut batches, _turn) = self.read(next).await?;
            self.view.aborted.hide_in(&mut batches);

            for batch in batches {
                let wanted = next..offsets.end;
                next = batch.next_offset();
                if wanted.is_empty() || self.is_open(producer_of(&batch), batch.base_offset()) {
                    continue;
                }

                let request = Arc::clone(&self.request);
                let is_selected = move |_, key: &[u8]| selects(&request, key);
                let add = |progress: &mut SearchProgress, record: &KeyedRecord| {
                    progress.found.insert(record);
                    ControlFlow::Continue(())
                };

                // A failure loses all progress, so no scanned range is left without its records.
                let taken = std::mem::take(progress);
                let core = &self.tables.core;
                *progress = records::fold(core, batch, wanted, is_selected, taken, add).await?;
            }

            next = progress.skip_scanned(next.min(offsets.end));
            progress.mark_scanned(start..next);
        }
        Ok(())
    }

    /// Reads at least one batch. The caller holds the permit while it decodes the batches.
    async fn read(&self, from: Offset) -> Result<(Vec<StampedBatch>, SemaphorePermit<'a>), Error> {
        let partition = &self.replica.partition;
        let unfinished = Error::BehindTransaction(self.view.last_stable_offset);

        floe_env::yield_to_ready_tasks().await;
        let turn = self.tables.indexes.tail_reads.acquire().await;
        let turn = turn.map_err(|_| Error::ShuttingDown)?;
        if self.tables.core.env.clock.now() > self.deadline {
            return Err(unfinished);
        }

        match Box::pin(partition.read(from, WINDOW_BYTES, self.view.high_watermark)).await {
            Ok(batches) if !batches.is_empty() => Ok((batches, turn)),
            // Retention or compaction has overtaken the search.
            Ok(_) | Err(ReadError::OffsetOutOfRange { .. }) => Err(unfinished),
            Err(error) => Err(read_failure(partition, &error)),
        }
    }
}

fn producer_of(batch: &StampedBatch) -> Option<ProducerId> {
    let header = batch.header();
    if header.is_transactional() {
        Some(header.producer_id)
    } else {
        None
    }
}

fn selects(request: &Latest, key: &[u8]) -> bool {
    match &request.selection {
        KeySelection::Keys(keys) => keys.binary_search_by(|named| named[..].cmp(key)).is_ok(),
        KeySelection::Prefix(prefix) => {
            key.starts_with(prefix) && Some(key) > request.after.as_deref()
        }
    }
}
