//! The second half of a cleaner pass: filters the compacted segments and then the Raft log into new segments.
//!
//! Each new segment is committed on its own, so a pass needs free disk space for only one segment.
//!
//! Invariants:
//! - Segments are rewritten oldest first, and each commit replaces whole segments.
//! - The last batch before the end of the compacted segments is kept even if it has lost all its records. Otherwise a
//!   consumer's position could never reach the end of an idle partition.
//! - The pass counts as finished only in its last commit.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use floe_model::Offset;
use floe_record::StampedBatch;

use crate::RaftGroupLog;
use crate::compacted::cleaner::{CleanerRequest, CleanerStep, size_bytes};
use crate::compacted::filter::RecordFilter;
use crate::compacted::manifest::Coverage;
use crate::compacted::output::Output;
use crate::compacted::segment::Segment;
use crate::compacted::store::{CompactionError, SegmentSet};
use crate::log::core::RaftGroupCore;

/// A range of records to filter.
#[derive(Clone)]
struct Input {
    offsets: Range<Offset>,
    appended_ms: Range<i64>,
    /// The compacted segment that holds the records, or `None` if they are in the Raft log.
    segment: Option<Arc<Segment>>,
    /// Whether a segment that the pass leaves unchanged lies between the previous input and this one.
    follows_unchanged: bool,
}

pub(super) struct Rewrite {
    group: Arc<RaftGroupCore>,
    request: CleanerRequest,
    filter: Arc<RecordFilter>,
    /// The current set. A commit fails if another operation has replaced it.
    set: Arc<SegmentSet>,
    coverage: Coverage,
    inputs: VecDeque<Input>,
    /// The records below this offset are filtered.
    position: Offset,
    output: Option<Output>,
    /// The last batch below `position`, if it has lost all its records.
    emptied_last: Option<StampedBatch>,
    copy_end: Offset,
}

impl Rewrite {
    pub(super) fn new(
        group: Arc<RaftGroupCore>,
        request: CleanerRequest,
        filter: RecordFilter,
        set: Arc<SegmentSet>,
        coverage: Coverage,
        copy_end: Offset,
    ) -> Self {
        let has_mapped = filter.mapped_before > coverage.clean_before;
        let (mut inputs, mut follows_unchanged) = (VecDeque::new(), false);
        for segment in &set.segments {
            let summary = &segment.summary;
            let may_be_superseded = has_mapped && summary.base_offset < filter.mapped_before;
            let is_input = may_be_superseded || summary.first_tombstone < filter.tombstones_before;
            inputs.extend(is_input.then(|| Input {
                offsets: summary.base_offset..summary.next_offset,
                appended_ms: summary.first_appended_at_ms..summary.last_appended_at_ms,
                segment: Some(segment.clone()),
                follows_unchanged,
            }));
            follows_unchanged = !is_input;
        }
        let mut start = coverage.end;
        for range in RaftGroupLog::new(group.clone()).dirty_ranges(start) {
            let end = range.offsets.end.min(copy_end);
            inputs.extend((start < end).then(|| Input {
                offsets: start..end,
                appended_ms: range.last_appended_at_ms..range.last_appended_at_ms,
                segment: None,
                follows_unchanged: std::mem::take(&mut follows_unchanged),
            }));
            start = start.max(end);
        }
        Self {
            group,
            request,
            filter: Arc::new(filter),
            set,
            position: Offset(-1),
            coverage,
            inputs,
            output: None,
            emptied_last: None,
            copy_end,
        }
    }

    /// Filters the next batches, up to `step_bytes`. Returns `false` after the last commit.
    pub(super) async fn step(
        &mut self,
        now_ms: i64,
        step_bytes: usize,
        step: &mut CleanerStep,
    ) -> Result<bool, CompactionError> {
        let Some(input) = self.inputs.front().cloned() else {
            if self.position.max(self.coverage.end) < self.copy_end {
                return Err(CompactionError::Superseded);
            }
            self.coverage.forget_passes(self.filter.tombstones_before);
            self.coverage.finish_pass(self.filter.mapped_before, now_ms);
            self.commit(step).await?;
            return Ok(false);
        };
        if self.position <= input.offsets.start {
            if self.ends_before(&input) {
                self.commit(step).await?;
            }
            self.position = input.offsets.start;
        }
        let (batches, read_end) = self.read(&input, step_bytes).await?;
        step.read_bytes = size_bytes(&batches);
        let (filter, has_batches) = (self.filter.clone(), !batches.is_empty());
        let filtered = self
            .group
            .run_blocking(move |_| Ok(filter.apply(batches)))
            .await?;
        step.written_bytes = size_bytes(&filtered.kept);
        if input.segment.is_none() && self.would_overflow(step.written_bytes) {
            self.commit(step).await?;
        }
        let new = || Output::new(self.position, input.appended_ms.clone());
        let mut output = self.output.take().unwrap_or_else(new);
        if output.size_bytes() == 0 {
            output.appended_ms = input.appended_ms.clone();
        }
        if !filtered.kept.is_empty() {
            output.appended_ms.end = output.appended_ms.end.max(input.appended_ms.end);
        }
        output.first_tombstone = output.first_tombstone.min(filtered.first_tombstone);
        let output = output.extend(&self.group, filtered.kept, step_bytes / 2);
        self.output = Some(output.await?);
        self.coverage.unfiltered_from = self.coverage.unfiltered_from.min(filtered.unfiltered_from);
        if has_batches {
            self.emptied_last = filtered.emptied_last;
        }
        self.position = read_end;
        if read_end >= input.offsets.end {
            self.inputs.pop_front();
        }
        Ok(true)
    }

    /// Reads the next batches of `input`, and returns them with the offset up to which `input` has been read.
    async fn read(
        &self,
        input: &Input,
        max_bytes: usize,
    ) -> Result<(Vec<StampedBatch>, Offset), CompactionError> {
        let (from, end) = (self.position, input.offsets.end);
        let batches = match &input.segment {
            Some(segment) => {
                let read = segment.read(&self.group, move |file| file.fetch(from, max_bytes, end));
                read.await?
            }
            None => self.group.fetch(from, max_bytes, end).await?,
        };
        match batches.last().map(StampedBatch::next_offset) {
            Some(read_end) => Ok((batches, read_end)),
            None if input.segment.is_some() => Ok((batches, end)),
            None => Err(CompactionError::Superseded),
        }
    }

    /// Whether the current output must be committed before `input` begins.
    fn ends_before(&self, input: &Input) -> bool {
        let Some(output) = &self.output else {
            return false;
        };
        let span_ms = input
            .appended_ms
            .end
            .saturating_sub(output.appended_ms.start);
        let input_bytes = input
            .segment
            .as_ref()
            .map_or(0, |one| one.summary.len_bytes);
        input.follows_unchanged
            || self.would_overflow(input_bytes)
            || (output.size_bytes() > 0 && span_ms > self.request.merge_span_ms)
    }

    fn would_overflow(&self, more_bytes: u64) -> bool {
        let size_bytes = self.output.as_ref().map_or(0, Output::size_bytes);
        size_bytes > 0 && more_bytes > 0 && size_bytes + more_bytes > self.request.segment_bytes
    }

    /// Replaces the segments that the current output covers, and records the progress.
    async fn commit(&mut self, step: &mut CleanerStep) -> Result<(), CompactionError> {
        let mut segments = self.set.segments.clone();
        let (end, emptied_last) = (self.position, self.emptied_last.take());
        if let Some(mut output) = self.output.take() {
            if let Some(last) = emptied_last.filter(|_| end >= self.coverage.end) {
                output.push(&last);
            }
            let base_offset = output.base_offset;
            let first = segments.partition_point(|one| one.summary.next_offset <= base_offset);
            let after = segments.partition_point(|one| one.summary.base_offset < end);
            let segment = output.finish(&self.group, end).await?;
            segments.splice(first..after, segment);
            self.coverage.end = self.coverage.end.max(end);
        }
        let coverage = self.coverage.clone();
        self.set = self
            .group
            .commit_set(&self.set, SegmentSet { coverage, segments })
            .await?;
        step.has_committed = true;
        Ok(())
    }
}
