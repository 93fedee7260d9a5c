//! Reads a partition and its source side by side, for `floe mirror verify`.
//!
//! Invariants:
//! - Memory does not depend on the partition's size. If too many keys are pending, they are split over more passes.
//! - Empty responses can make a verification fail, but never show a difference.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Bound, OpenTransactions, PartitionError, SourcePartition};
use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_rpc::{MirrorProgress, MirrorVerification};
use futures::FutureExt as _;

use super::MirroredPartition;
use super::comparison::{Comparison, Difference, KeyShard, Mismatch};
use super::fault::Fault;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{Link, Received};
use crate::partition::MirrorStep;

pub(super) const READ_BYTES: usize = 1 << 20;
/// How often in a row a read may fail or make no progress.
const ATTEMPTS: u32 = 25;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// After each series of this many attempts, the source is examined for a gap at its end.
const ATTEMPTS_PER_EXAMINATION: u32 = 5;

/// The batches with records that were read and not compared yet.
#[derive(Default)]
struct Side {
    batches: Vec<StampedBatch>,
    /// The offset at which the next read begins.
    next: Offset,
}

impl Side {
    fn add(&mut self, batches: impl IntoIterator<Item = StampedBatch>) {
        for batch in batches {
            self.next = self.next.max(batch.next_offset());

            let header = batch.header();
            if header.record_count > 0 && !header.is_control() {
                self.batches.push(batch);
            }
        }
    }

    /// Takes the batches that begin before the end of `offsets`. It also keeps one that reaches beyond that end.
    fn take(&mut self, offsets: &Range<Offset>) -> Vec<StampedBatch> {
        let count = self
            .batches
            .partition_point(|batch| batch.base_offset() < offsets.end);
        let taken = self.batches[..count].to_vec();

        self.batches
            .retain(|batch| batch.next_offset() > offsets.end);
        taken
    }
}

enum PassOutcome {
    /// Both sides have the same records, of which there are so many.
    Equal(u64),
    Different(Difference),
    /// The pass was given up, because too many keys were pending.
    TooManyKeys,
}

/// One read of both sides, from their start to the end of the copy.
struct Pass<'a> {
    mirroring: &'a Mirroring,
    mirrored: &'a MirroredPartition,
    source: Option<(Arc<Link>, SourcePartition)>,
    /// The higher of the log start offsets, which can advance during the pass.
    start: Offset,
    end: Offset,
    here: Side,
    there: Side,
    /// The source's last stable offset when the pass reached `end`.
    source_end: Option<Offset>,
    /// Where the gap at the end of the source's log begins, if it has one.
    gap_start: Option<Offset>,
    /// How many reads in a row have made no progress.
    failures: u32,
}

impl Mirroring {
    /// Begins to verify a partition that this node leads, unless it is being verified or has a result with this id.
    pub(in crate::features::mirror) fn verify_locally(
        self: &Arc<Self>,
        group: RaftGroupId,
        id: u64,
    ) {
        let Some(mirrored) = self.mirrored(group) else {
            return;
        };

        if let Some((known_id, result)) = &mirrored.live.lock().verification
            && (*known_id == id || *result == MirrorVerification::Running)
        {
            return;
        }
        mirrored.live.lock().verification = Some((id, MirrorVerification::Running));

        let mirroring = Arc::clone(self);
        let over = mirrored.over.clone();
        let work = async move {
            let _turn = mirroring.verifications.acquire().await;
            let result = verify(&mirroring, &mirrored)
                .await
                .unwrap_or_else(|fault| MirrorVerification::Failed(fault.to_string()));
            mirrored.live.lock().verification = Some((id, result));
        };
        self.core
            .spawn_until_stop(over.run_until_cancelled_owned(work).map(drop));
    }
}

pub(super) fn is_compacted(mirroring: &Mirroring, mirrored: &MirroredPartition) -> bool {
    let state = mirroring.core.metadata.state();
    let partition = &mirrored.partition;
    let topic = state.topic(&partition.key.topic_id);

    topic.is_some_and(|topic| topic.config.requires_keys())
        || partition.compaction_marks().before > Offset::ZERO
}

/// Compares the partition with its source, and stores whether it may be promoted.
async fn verify(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
) -> Result<MirrorVerification, Fault> {
    let before = mirrored.progress();
    let result = compare(mirroring, mirrored, &before).await?;
    let is_equal = matches!(result, MirrorVerification::Equal(_));

    // While the partition is behind, it can still miss tombstones.
    let is_current = before
        .source_end
        .is_some_and(|end| end <= mirrored.progress().end);
    // A gap that was skipped meanwhile has not been read again.
    let gap_end = mirrored.gap_end.lock().await;
    let is_conclusive = is_current && *gap_end <= before.end;

    let is_needed = !is_equal || (before.needs_verification && !is_conclusive);
    if is_needed != before.needs_verification && !before.has_ended {
        mirrored
            .commit(MirrorStep::NeedsVerification(is_needed))
            .await?;
    }

    if !is_equal || before.has_ended {
        return Ok(result);
    }

    // Equal records are no success if the copy has not got to the others.
    if before.is_stopped
        && let Some(why) = before.fault
    {
        return Ok(MirrorVerification::Failed(why));
    }
    if !before.has_caught_up {
        return Ok(MirrorVerification::Failed(
            "its initial copy is not complete".to_owned(),
        ));
    }
    Ok(result)
}

/// Compares the records below `before.end`.
async fn compare(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    before: &MirrorProgress,
) -> Result<MirrorVerification, Fault> {
    // A lower log start offset at the source counts only if the copy is in doubt. It can also mean that another replica leads there.
    if before.needs_verification && !before.has_ended {
        let start = mirrored.partition.log_start_offset();
        let (link, source) = mirrored.locate(mirroring).await?;
        let source_start = link.source.bound(&source, Bound::Start).await?;
        if source_start < start {
            return Ok(MirrorVerification::Different(
                source_start,
                Mismatch::OnlyThere.to_string(),
            ));
        }
    }

    compare_range(mirroring, mirrored, Offset::ZERO..before.end).await
}

/// The first of `offsets` at which the sides differ in a way that compaction does not explain.
pub(super) async fn first_difference(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    offsets: Range<Offset>,
) -> Result<Option<Offset>, Fault> {
    if let MirrorVerification::Different(offset, _) =
        compare_range(mirroring, mirrored, offsets).await?
    {
        return Ok(Some(offset));
    }
    Ok(None)
}

/// Compares the records at `offsets`, in as many passes as the pending keys need.
async fn compare_range(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    offsets: Range<Offset>,
) -> Result<MirrorVerification, Fault> {
    let is_compacted = is_compacted(mirroring, mirrored);
    let mut shards = vec![KeyShard::default()];
    let mut equal = 0;
    while let Some(keys) = shards.pop() {
        let start = offsets.start.max(mirrored.partition.log_start_offset());
        let mut pass = Pass {
            mirroring,
            mirrored,
            source: None,
            start,
            end: offsets.end,
            here: Side::default(),
            there: Side::default(),
            source_end: None,
            gap_start: None,
            failures: 0,
        };
        let comparison = Comparison {
            is_compacted,
            keys,
            ..Comparison::default()
        };

        match pass.run(comparison).await? {
            PassOutcome::Equal(count) => equal = count,
            PassOutcome::TooManyKeys => shards.extend(keys.halves()),
            PassOutcome::Different(Difference { offset, reason }) => {
                // A gap was only inferred from empty responses.
                if pass.gap_start.is_some_and(|start| start <= offset) {
                    return Err(PartitionError::NoRecords(offset).into());
                }
                return Ok(MirrorVerification::Different(offset, reason.to_string()));
            }
        }
    }
    Ok(MirrorVerification::Equal(equal))
}

impl Pass<'_> {
    async fn run(&mut self, mut comparison: Comparison) -> Result<PassOutcome, Fault> {
        let core = &self.mirroring.core;
        let mut compared = self.start;

        // A later record at the source can still explain a pending one.
        while compared < self.end
            || (!comparison.pending.is_empty() && self.source_end.is_none_or(|end| compared < end))
        {
            let reached = match self.advance(compared).await {
                Err(Fault::Source(PartitionError::OutOfRange)) => {
                    let reason = Mismatch::BeyondSourceEnd;
                    return Ok(PassOutcome::Different(Difference::at(compared, reason)));
                }
                outcome => outcome?,
            };

            let offsets = compared.max(self.start)..reached;
            let here = self.here.take(&offsets);
            let there = self.there.take(&offsets);
            let end = self.end;

            let work = core.decoders.blocking(move || {
                comparison
                    .add(here, there, &offsets, end)
                    .map(|()| comparison)
            });
            comparison = match work.await.map_err(|_| Error::ShuttingDown)? {
                Ok(comparison) => comparison,
                Err(difference) => return Ok(PassOutcome::Different(difference)),
            };
            if comparison.has_overflowed {
                return Ok(PassOutcome::TooManyKeys);
            }
            compared = compared.max(reached);
        }

        let first = comparison
            .pending
            .into_values()
            .filter(|difference| difference.offset >= self.start)
            .min();
        Ok(match first {
            Some(difference) => PassOutcome::Different(difference),
            None => PassOutcome::Equal(comparison.equal),
        })
    }

    /// Reads until both sides are beyond `compared`, or at their ends. Returns the offset up to which both were read.
    async fn advance(&mut self, compared: Offset) -> Result<Offset, Fault> {
        self.failures = 0;
        loop {
            let outcome = self.read(compared).await;
            let reached = if self.here.next >= self.end {
                self.there.next
            } else {
                self.here.next.min(self.there.next)
            };
            let is_at_end = self
                .source_end
                .is_some_and(|end| reached >= end.max(self.end));

            let fault = match outcome {
                Err(fault) if fault.is_stop() => return Err(fault),
                _ if reached > compared || is_at_end => return Ok(reached),
                Err(fault) => fault,
                Ok(()) => PartitionError::NoRecords(compared).into(),
            };
            self.failures += 1;
            if self.failures == ATTEMPTS {
                return Err(fault);
            }

            self.source = None;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads on each side that has nothing beyond `compared`.
    async fn read(&mut self, compared: Offset) -> Result<(), Fault> {
        let fetching = &self.mirroring.fetching;
        let partition = &self.mirrored.partition;

        self.start = self.start.max(partition.log_start_offset());
        for side in [&mut self.here, &mut self.there] {
            side.next = side.next.max(self.start);
        }

        if self.there.next <= compared {
            self.read_source().await?;
        }

        while self.here.next <= compared.max(self.start) && self.here.next < self.end {
            let offsets = self.here.next.max(self.start)..self.end;
            match fetching
                .read_range(partition, offsets, READ_BYTES, Isolation::HideAborted)
                .await?
            {
                Ok(batches) => self.here.add(batches),
                Err(load) => load.ended().await,
            }
        }
        Ok(())
    }

    /// Fetches the source's next batches, or moves both sides past the records that it has deleted.
    async fn read_source(&mut self) -> Result<(), Fault> {
        let (link, partition) = match &self.source {
            Some(known) => known,
            None => self
                .source
                .insert(self.mirrored.locate(self.mirroring).await?),
        };

        let from = self.there.next;
        let mut gap_end = None;
        if (self.failures + 1).is_multiple_of(ATTEMPTS_PER_EXAMINATION) {
            gap_end = Box::pin(link.final_gap(self.mirroring, partition, from)).await;
        }

        let wanted = [(partition.clone(), from)];
        let mut response = link
            .fetch(self.mirroring, &partition.leader.addr, &wanted)
            .await?;
        let Received {
            mut fetched,
            memory: _memory,
        } = match response.pop().unwrap_or(Err(PartitionError::NoLeader)) {
            Err(PartitionError::OutOfRange) => {
                let start = link.source.bound(partition, Bound::Start).await?;
                if start <= from {
                    return Err(PartitionError::OutOfRange.into());
                }

                self.start = self.start.max(start);
                self.here.next = self.here.next.max(start);
                self.there.next = start;
                return Ok(());
            }
            outcome => outcome?,
        };

        // The source must have, and have decided, every offset that was copied.
        if (fetched.end..self.end).contains(&from) {
            return Err(PartitionError::OutOfRange.into());
        }
        if (fetched.stable..self.end).contains(&from) {
            return Err(PartitionError::Unstable.into());
        }
        if fetched.records.is_empty() && gap_end == Some(fetched.stable) {
            fetched.is_gap = true;
            self.gap_start.get_or_insert(from);
        }

        let stable = fetched.stable;
        // A log that ends at 0 has no batch that the first one could overlap.
        let copied = self
            .mirroring
            .convert(fetched, Offset::ZERO, from, OpenTransactions::default())
            .await?;
        self.there
            .add(copied.runs.into_iter().flat_map(|run| run.batches));
        if self.there.next >= self.end {
            self.source_end.get_or_insert(stable);
        }

        match copied.fault {
            // The mirror has stopped at this batch too.
            Some(_) if self.there.next >= self.end => self.source_end = Some(self.there.next),
            Some(fault) => return Err(fault.into()),
            None => {}
        }
        Ok(())
    }
}
