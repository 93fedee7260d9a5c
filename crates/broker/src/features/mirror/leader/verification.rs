//! Reads a partition and its source side by side, for `floe mirror verify`.
//!
//! Invariants:
//! - Memory does not depend on the partition's size. If too many keys are pending, they are split over more passes.
//! - Empty responses can make a verification fail, but never show a difference.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Bound, PartitionError, SourcePartition};
use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_rpc::{MirrorProgress, MirrorVerification};
use futures::FutureExt as _;

use super::Mirrored;
use super::comparison::{Comparison, Difference, ONLY_THERE};
use super::fault::Fault;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::Link;
use crate::partition::MirrorStep;

const READ_BYTES: usize = 1 << 20;
/// These take about 12 MB.
const PENDING_MAX: usize = 200_000;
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
            self.batches
                .extend(Some(batch).filter(|_| header.record_count > 0 && !header.is_control()));
        }
    }

    /// Takes the batches that begin before the end of `offsets`. It also keeps one that reaches beyond that end.
    fn take(&mut self, offsets: &Range<Offset>) -> Vec<StampedBatch> {
        let count = self
            .batches
            .partition_point(|it| it.base_offset() < offsets.end);
        let taken = self.batches[..count].to_vec();

        self.batches.retain(|it| it.next_offset() > offsets.end);
        taken
    }
}

struct Pass<'a> {
    mirroring: &'a Mirroring,
    mirrored: &'a Mirrored,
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
    pub(in crate::features::mirror) fn verify_here(self: &Arc<Self>, group: RaftGroupId, id: u64) {
        let Some(mirrored) = self.mirrored(group) else {
            return;
        };
        if mirrored
            .live
            .lock()
            .verification
            .as_ref()
            .is_some_and(|it| it.0 == id || it.1 == MirrorVerification::Running)
        {
            return;
        }
        mirrored.live.lock().verification = Some((id, MirrorVerification::Running));
        let (mirroring, over) = (Arc::clone(self), mirrored.over.clone());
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

pub(super) fn is_compacted(mirroring: &Mirroring, mirrored: &Mirrored) -> bool {
    let (state, partition) = (mirroring.core.metadata.state(), &mirrored.partition);
    let topic = state.topic(&partition.key.topic_id);
    topic.is_some_and(|it| it.config.requires_keys())
        || partition.compaction_marks().before > Offset::ZERO
}

/// Compares the partition with its source, and stores whether it may be promoted.
async fn verify(mirroring: &Mirroring, mirrored: &Mirrored) -> Result<MirrorVerification, Fault> {
    let before = mirrored.progress();
    let result = compare(mirroring, mirrored, &before).await?;
    let is_equal = matches!(result, MirrorVerification::Equal(_));
    // While the partition is behind, it can still miss tombstones.
    let is_current = before
        .source_end
        .is_some_and(|it| it <= mirrored.progress().end);
    // A gap that was skipped meanwhile has not been read again.
    let gap_end = mirrored.gap_end.lock().await;
    let is_conclusive = is_current && *gap_end <= before.end;

    let is_needed = !is_equal || (before.needs_verification && !is_conclusive);
    if is_needed != before.needs_verification && !before.has_ended {
        mirrored
            .commit(MirrorStep::NeedsVerification(is_needed))
            .await?;
    }
    Ok(match before.fault.filter(|_| before.is_stopped) {
        _ if !is_equal || before.has_ended => result,
        Some(why) => MirrorVerification::Failed(why),
        None if before.has_caught_up => result,
        None => MirrorVerification::Failed("its initial copy is not complete".to_owned()),
    })
}

async fn compare(
    mirroring: &Mirroring,
    mirrored: &Mirrored,
    before: &MirrorProgress,
) -> Result<MirrorVerification, Fault> {
    // Otherwise a lower log start offset only means that another replica of the source leads now.
    if before.needs_verification && !before.has_ended {
        let (start, (link, source)) = (
            mirrored.partition.log_start_offset(),
            mirrored.locate(mirroring).await?,
        );
        let source_start = link.source.bound(&source, Bound::Start).await?;
        if source_start < start {
            return Ok(MirrorVerification::Different(
                source_start,
                ONLY_THERE.to_owned(),
            ));
        }
    }
    let is_compacted = is_compacted(mirroring, mirrored);
    let (mut shares, mut equal) = (vec![(0, 0)], 0);
    while let Some(keys @ (remainder, bits)) = shares.pop() {
        let start = mirrored.partition.log_start_offset();
        let mut pass = Pass {
            mirroring,
            mirrored,
            source: None,
            start,
            end: before.end,
            here: Side::default(),
            there: Side::default(),
            source_end: None,
            gap_start: None,
            failures: 0,
        };
        match pass
            .run(Comparison {
                is_compacted,
                keys,
                ..Comparison::default()
            })
            .await?
        {
            Ok(Some(count)) => equal = count,
            Ok(None) => shares.extend([(remainder, bits + 1), (remainder | 1 << bits, bits + 1)]),
            Err((offset, _)) if pass.gap_start.is_some_and(|it| it <= offset) => {
                return Err(PartitionError::NoRecords(offset).into());
            }
            Err((offset, how)) => return Ok(MirrorVerification::Different(offset, how.to_owned())),
        }
    }
    Ok(MirrorVerification::Equal(equal))
}

impl Pass<'_> {
    /// Returns the number of equal records, or `None` if too many keys are pending.
    async fn run(
        &mut self,
        mut comparison: Comparison,
    ) -> Result<Result<Option<u64>, Difference>, Fault> {
        let core = &self.mirroring.core;
        let mut compared = self.start;

        // A later record at the source can still explain a pending one.
        while compared < self.end
            || (!comparison.pending.is_empty() && self.source_end.is_none_or(|it| compared < it))
        {
            let reached = match self.advance(compared).await {
                Err(Fault::Source(PartitionError::OutOfRange)) => {
                    return Ok(Err((compared, "the source's log ends before this offset")));
                }
                outcome => outcome?,
            };

            let offsets = compared.max(self.start)..reached;
            let here = self.here.take(&offsets);
            let there = self.there.take(&offsets);
            let end = self.end;

            let work = core.env.spawn.blocking(move || {
                comparison
                    .add(here, there, &offsets, end)
                    .map(|()| comparison)
            });
            comparison = match work.await.map_err(|_| Error::ShuttingDown)? {
                Ok(comparison) if comparison.pending.len() > PENDING_MAX => return Ok(Ok(None)),
                Ok(comparison) => comparison,
                Err(difference) => return Ok(Err(difference)),
            };
            compared = compared.max(reached);
        }
        let first = comparison
            .pending
            .into_values()
            .filter(|it| it.0 >= self.start)
            .min();
        Ok(first.map_or(Ok(Some(comparison.equal)), Err))
    }

    /// Reads until both sides are beyond `compared`, or at their ends. Returns the offset up to which both were read.
    async fn advance(&mut self, compared: Offset) -> Result<Offset, Fault> {
        self.failures = 0;
        loop {
            let outcome = self.read(compared).await;
            let reached = match self.here.next >= self.end {
                true => self.there.next,
                false => self.here.next.min(self.there.next),
            };
            let is_at_end = self
                .source_end
                .is_some_and(|it| reached >= it.max(self.end));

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
        let (mirroring, partition) = (self.mirroring, &self.mirrored.partition);
        self.start = self.start.max(partition.log_start_offset());
        for side in [&mut self.here, &mut self.there] {
            side.next = side.next.max(self.start);
        }
        if self.there.next <= compared {
            self.read_source().await?;
        }
        while self.here.next <= compared.max(self.start) && self.here.next < self.end {
            match mirroring
                .fetching
                .read_range(
                    partition,
                    self.here.next.max(self.start)..self.end,
                    READ_BYTES,
                    Isolation::HideAborted,
                )
                .await?
            {
                Ok(batches) => self.here.add(batches),
                Err(load) => load.ended().await,
            }
        }
        Ok(())
    }

    async fn read_source(&mut self) -> Result<(), Fault> {
        let (link, partition) = match &self.source {
            Some(known) => known,
            None => self
                .source
                .insert(self.mirrored.locate(self.mirroring).await?),
        };
        let from = self.there.next;
        let gap_end = match (self.failures + 1).is_multiple_of(ATTEMPTS_PER_EXAMINATION) {
            true => Box::pin(link.final_gap(self.mirroring, partition, from)).await,
            false => None,
        };

        let wanted = [(partition.clone(), from)];
        let mut response = link
            .fetch(self.mirroring, &partition.leader.addr, &wanted)
            .await?;
        let (mut fetched, _memory) = match response.pop().unwrap_or(Err(PartitionError::NoLeader)) {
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
        let copied = self.mirroring.convert(fetched, Offset::ZERO, from).await?;
        self.there.add(copied.runs.into_iter().flat_map(|it| it.1));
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
