//! One pass of the log cleaner over one partition, in bounded steps that the caller can throttle or abandon.
//!
//! A pass first drops the compacted segments that lie below the log start offset. It then maps each key of the dirty
//! records to its newest offset, until the map is full. Finally it rewrites the compacted segments and copies the
//! mapped part of the Raft log, leaving out superseded records and expired tombstones. If the map became full, the next
//! pass continues from there. Passes that share their memory [start with a part of it](CleanerPass::allow_key_map).
//!
//! Invariant: a pass reads only applied records, and fails instead of skipping records that it cannot read.

use std::sync::Arc;

use floe_model::Offset;
use floe_record::StampedBatch;

use crate::RaftGroupLog;
use crate::compacted::filter::{IsAborted, RecordFilter, map_keys};
use crate::compacted::key_map::KeyMap;
use crate::compacted::manifest::Coverage;
use crate::compacted::rewrite::Rewrite;
use crate::compacted::store::{CompactionError, SegmentSet};
use crate::log::core::RaftGroupCore;
use crate::log::read::first_offset;

/// How many bytes one step reads.
const STEP_BYTES: usize = 512 << 10;
/// How many bytes one step reads in a hurry. Each step waits for threads and for a sync, which is slow on a busy node.
const URGENT_STEP_BYTES: usize = 4 << 20;

/// What the cleaner may remove. The offsets must come from committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerRequest {
    /// Records below this offset supersede older records of their keys. It must be the end of a batch.
    pub before: Offset,
    /// Tombstones below this offset have expired.
    pub tombstones_before: Offset,
    /// The records below this offset are deleted.
    pub log_start_offset: Offset,
    /// The size up to which the surviving records are merged into one segment.
    pub segment_bytes: u64,
    /// Records are not merged into one segment if their append times differ by more than this. Retention by age deletes
    /// whole segments, so unlimited merging would keep old records forever.
    pub merge_span_ms: i64,
    /// The memory limit of the map of keys.
    pub key_map_bytes: usize,
}

/// The work of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerStep {
    /// The bytes that the step read.
    pub read_bytes: u64,
    /// The bytes that the step added to new segments.
    pub written_bytes: u64,
    /// Whether the step changed the partition's compacted segments.
    pub has_committed: bool,
}

/// A pass in progress. Dropping it abandons the work since its last commit.
pub struct CleanerPass {
    group: Arc<RaftGroupCore>,
    request: CleanerRequest,
    phase: Phase,
    step_bytes: usize,
    /// The part of the request's `key_map_bytes` that the map may use so far.
    allowed_bytes: usize,
    last_offset: Option<Offset>,
    is_aborted: IsAborted,
}

enum Phase {
    Start,
    Map(Mapping),
    Rewrite(Box<Rewrite>),
    Done,
}

struct Mapping {
    /// The set from which the pass started.
    set: Arc<SegmentSet>,
    coverage: Coverage,
    newest: KeyMap,
    position: Offset,
    /// Whether the key at `position` did not fit into the allowed memory.
    needs_memory: bool,
}

impl RaftGroupLog {
    /// Whether a pass with this request would change anything.
    #[must_use]
    pub fn needs_cleaning(&self, request: &CleanerRequest) -> bool {
        let group = self.core();
        match group.stored_set() {
            Some(set) => {
                without_deleted(group, &set, request).is_some() || has_work(group, &set, request)
            }
            None => has_work(group, &SegmentSet::empty(), request),
        }
    }

    /// Starts a pass of the cleaner. Only one pass at a time can succeed on a log.
    #[must_use]
    pub fn clean(&self, request: CleanerRequest) -> CleanerPass {
        CleanerPass {
            group: self.core().clone(),
            request,
            phase: Phase::Start,
            last_offset: None,
            step_bytes: STEP_BYTES,
            allowed_bytes: request.key_map_bytes,
            is_aborted: Arc::new(|_: &StampedBatch| false),
        }
    }
}

impl CleanerPass {
    /// Makes the pass remove the batches of aborted transactions, which also supersede nothing. Call it before the
    /// first step. Every transaction that has a batch below the request's `before` must have ended.
    pub fn set_aborted(
        &mut self,
        is_aborted: impl Fn(&StampedBatch) -> bool + Send + Sync + 'static,
    ) {
        self.is_aborted = Arc::new(is_aborted);
    }

    /// Makes the pass keep the partition's last record, which is at `offset`, even if it has no key.
    pub fn keep_last(&mut self, offset: Offset) {
        self.last_offset = Some(offset);
    }

    /// Selects large steps, which finish the pass sooner, or small ones, which delay the journal's writes less.
    pub fn set_urgent(&mut self, is_urgent: bool) {
        self.step_bytes = if is_urgent {
            URGENT_STEP_BYTES
        } else {
            STEP_BYTES
        };
    }

    /// Sets how much of the request's `key_map_bytes` the map may use so far. After the first step, this can only grow.
    pub fn allow_key_map(&mut self, allowed_bytes: usize) {
        self.allowed_bytes = allowed_bytes.min(self.request.key_map_bytes);
    }

    /// Whether the last step has filled a map that may still grow. The pass has then written no segment yet, and makes no
    /// progress until it is [allowed](Self::allow_key_map) more memory.
    #[must_use]
    pub fn needs_memory(&self) -> bool {
        matches!(&self.phase, Phase::Map(mapping) if mapping.needs_memory)
    }

    /// Performs the next step. Returns `None` once the pass has ended. `now_ms` is the current wall time.
    ///
    /// # Errors
    /// The pass ends at its first error. Its earlier commits remain.
    pub async fn step(&mut self, now_ms: i64) -> Result<Option<CleanerStep>, CompactionError> {
        let mut step = CleanerStep::default();
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Start => self.start(&mut step).await?,
            Phase::Map(mapping) => self.map(mapping, &mut step).await?,
            Phase::Rewrite(mut rewrite) => {
                let has_more = rewrite.step(now_ms, self.step_bytes, &mut step).await?;
                if has_more {
                    Phase::Rewrite(rewrite)
                } else {
                    Phase::Done
                }
            }
            Phase::Done => return Ok(None),
        };
        Ok(Some(step))
    }

    /// Drops the segments below the log start offset, and begins to map keys if there is anything to clean.
    async fn start(&self, step: &mut CleanerStep) -> Result<Phase, CompactionError> {
        let group = &self.group;
        let request = &self.request;

        let mut set = group.compacted_log().files.lock().current.clone();
        if let Some(rest) = without_deleted(group, &set, request) {
            set = group.commit_set(&set, rest).await?;
            step.has_committed = true;
        }
        if !has_work(group, &set, request) {
            return Ok(Phase::Done);
        }

        let coverage = starting_coverage(group, &set, request);
        let seed = group
            .node()
            .map_or(0, |node| node.meta.now().identity.incarnation.0);
        Ok(Phase::Map(Mapping {
            position: coverage.clean_before.max(request.log_start_offset),
            newest: KeyMap::new(self.allowed_bytes, seed),
            needs_memory: false,
            set,
            coverage,
        }))
    }

    /// Adds the keys of the next batches to the map. The rewrite follows when all are mapped or the map is full.
    async fn map(
        &self,
        mut mapping: Mapping,
        step: &mut CleanerStep,
    ) -> Result<Phase, CompactionError> {
        let from = mapping.position;
        let before = self.request.before;
        if from >= before {
            let clean_before = mapping.coverage.clean_before;
            return Ok(self.rewrite(mapping, before.max(clean_before), before));
        }

        let mut batches = self
            .group
            .fetch_compacted(from, self.step_bytes, before)
            .await?;
        mapping.position = match batches.last() {
            Some(last) => last.next_offset(),
            // Only compacted segments have gaps.
            None if before <= mapping.coverage.end => before,
            None => return Err(CompactionError::Superseded),
        };
        step.read_bytes = size_bytes(&batches);

        batches.retain(|batch| !(self.is_aborted)(batch));
        mapping.newest.raise_limit(self.allowed_bytes);
        let mapped = self.group.run_blocking(move |_| {
            let refused = map_keys(&mut mapping.newest, &batches, from);
            Ok((mapping, refused))
        });
        let (mut mapping, refused) = mapped.await?;

        mapping.needs_memory = refused.is_some() && self.allowed_bytes < self.request.key_map_bytes;
        match refused {
            Some((offset, _)) if mapping.needs_memory => {
                mapping.position = offset;
                Ok(Phase::Map(mapping))
            }
            Some((offset, batch_end)) => Ok(self.rewrite(mapping, offset, batch_end)),
            None => Ok(Phase::Map(mapping)),
        }
    }

    /// Starts the rewrite once the records below `mapped_before` are mapped. It copies the Raft log up to `copy_end`.
    fn rewrite(&self, mapping: Mapping, mapped_before: Offset, copy_end: Offset) -> Phase {
        let filter = RecordFilter {
            newest: mapping.newest,
            mapped_before,
            tombstones_before: removable_before(&mapping.coverage, &self.request),
            log_start_offset: self.request.log_start_offset,
            last_offset: self.last_offset,
            is_aborted: self.is_aborted.clone(),
        };

        let rewrite = Rewrite::new(
            self.group.clone(),
            self.request,
            filter,
            mapping.set,
            mapping.coverage,
            copy_end,
        );
        Phase::Rewrite(Box::new(rewrite))
    }
}

pub(super) fn size_bytes(batches: &[StampedBatch]) -> u64 {
    batches.iter().map(|batch| batch.size_bytes() as u64).sum()
}

/// The set without the segments that hold only deleted records, or `None` if there is nothing to drop.
fn without_deleted(
    group: &RaftGroupCore,
    set: &SegmentSet,
    request: &CleanerRequest,
) -> Option<SegmentSet> {
    let start = request.log_start_offset;
    if set.coverage.first_offset >= set.coverage.end {
        return None;
    }
    if set.coverage.end <= start || group.readable_set().is_none() {
        return Some(SegmentSet::empty());
    }

    let deleted = set
        .segments
        .partition_point(|segment| segment.summary.next_offset <= start);
    let first_offset = set.segments[..deleted].last()?.summary.next_offset;
    Some(SegmentSet {
        coverage: Coverage {
            first_offset,
            clean_before: set.coverage.clean_before.max(first_offset),
            ..set.coverage.clone()
        },
        segments: set.segments[deleted..].to_vec(),
    })
}

/// The coverage of `set`, or that of a first pass if `set` covers nothing.
fn starting_coverage(
    group: &RaftGroupCore,
    set: &SegmentSet,
    request: &CleanerRequest,
) -> Coverage {
    if set.coverage.first_offset < set.coverage.end {
        return set.coverage.clone();
    }

    let first_stored = first_offset(&group.lock());
    Coverage::starting_at(first_stored.max(request.log_start_offset))
}

/// The offset below which a pass removes tombstones.
fn removable_before(coverage: &Coverage, request: &CleanerRequest) -> Offset {
    // A tombstone must stay until an earlier pass has removed the older records of its key.
    let deduplicated_before = coverage.clean_before.min(coverage.unfiltered_from);
    request.tombstones_before.min(deduplicated_before)
}

/// Whether the log has dirty records or expired tombstones that a pass can handle now.
fn has_work(group: &RaftGroupCore, set: &SegmentSet, request: &CleanerRequest) -> bool {
    let coverage = starting_coverage(group, set, request);
    // A replica that has received its segments from the leader first catches up with their end.
    if coverage.end.max(request.before) > group.lock().applied.next_offset {
        return false;
    }

    let has_dirty_records = request.before > coverage.clean_before.max(request.log_start_offset);
    if has_dirty_records {
        return true;
    }

    let expired_before = removable_before(&coverage, request);
    set.segments
        .iter()
        .any(|segment| segment.summary.first_tombstone < expired_before)
}
