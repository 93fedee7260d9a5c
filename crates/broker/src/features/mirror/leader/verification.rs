//! Reads a partition and its source side by side, for `floe mirror verify`.
//!
//! Invariant: memory does not depend on the partition's size. If too many keys are pending, they are split over more passes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Bound, PartitionError, SourcePartition};
use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_rpc::{MirrorProgress, MirrorVerification};
use futures::FutureExt as _;

use super::comparison::{Comparison, Difference, ONLY_THERE};
use super::fault::Fault;
use super::{Mirrored, copy};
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

    /// Takes the batches that begin in `offsets`, or earlier. A log can start inside a batch, which the other side has not
    /// read as long as the range is empty.
    fn take(&mut self, offsets: Range<Offset>) -> Vec<StampedBatch> {
        let count = self
            .batches
            .partition_point(|it| it.base_offset().max(offsets.start) < offsets.end);
        self.batches.drain(..count).collect()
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
    let is_needed = !is_equal || before.needs_verification && !is_current;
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
        let source_start = copy::bound(&link, &source, Bound::Start).await?;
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
        let (mut compared, mut failures) = (self.start, 0);
        // A later record at the source can still explain a pending one.
        while compared < self.end
            || (!comparison.pending.is_empty() && self.source_end.is_none_or(|it| compared < it))
        {
            let outcome = self.read(compared).await;
            let reached = match self.here.next >= self.end {
                true => self.there.next,
                false => self.here.next.min(self.there.next),
            };
            failures = if reached > compared
                || self
                    .source_end
                    .is_some_and(|it| reached >= it.max(self.end))
            {
                0
            } else {
                failures + 1
            };
            match outcome {
                Ok(()) if failures == 0 => {}
                Ok(()) if failures == ATTEMPTS => {
                    return Ok(Err((
                        compared,
                        "the source has no stable records from here on",
                    )));
                }
                Err(fault) if fault.is_stop() || failures == ATTEMPTS => return Err(fault),
                Ok(()) | Err(_) => {
                    self.source = None;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
            let (here, there, offsets) = (
                self.here.take(self.start..reached),
                self.there.take(self.start..reached),
                self.start..self.end,
            );
            let work = self
                .mirroring
                .core
                .env
                .spawn
                .blocking(move || comparison.add(here, there, &offsets).map(|()| comparison));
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
        let mut response = link
            .fetch(
                self.mirroring,
                &partition.leader.addr,
                &[(partition.clone(), from)],
                Duration::ZERO,
            )
            .await?;
        let (fetched, _memory) = match response.pop().unwrap_or(Err(PartitionError::NoLeader)) {
            Err(PartitionError::OutOfRange) => {
                self.start = self
                    .start
                    .max(copy::bound(link, partition, Bound::Start).await?);
                (self.here.next, self.there.next) =
                    (self.here.next.max(self.start), from.max(self.start));
                return Ok(());
            }
            outcome => outcome?,
        };
        let stable = fetched.stable;
        // A log that ends at 0 has no batch that the first one could overlap.
        let copied = copy::convert(self.mirroring, fetched, Offset::ZERO, from).await?;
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
