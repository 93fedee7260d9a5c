//! Gives each mirrored partition that this node leads the job that the metadata asks for: to copy, or to end the mirror.
//!
//! Invariant: a partition's job starts only after the previous one has been dropped, so nothing is copied after the end.

mod comparison;
mod copy;
mod fault;
mod tail;
mod trims;
mod verification;

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{PartitionError, SourcePartition};
use floe_metadata::{MirroredTopic, State};
use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_rpc::MirrorProgress;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::fault::Fault;
use super::Mirroring;
use super::link::Link;
use crate::error::Error;
use crate::partition::{Control, MirrorState, MirrorStep, Partition};

const END_RETRY: Duration = Duration::from_millis(20);
/// A failure may have been caused by a layout of this age.
const LAYOUT_AGE_MAX: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Copy,
    End,
    /// The mirror has ended, and only its status is kept.
    Rest,
}

/// What the metadata asks of a partition's leader.
#[derive(Clone, Copy)]
struct Duty {
    goal: Goal,
    generation: u64,
}

/// The job that a partition should have on this node.
struct Wanted {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    duty: Duty,
}

impl Wanted {
    /// Returns `None` unless this node leads the partition, and has a duty for it.
    fn of(mirroring: &Mirroring, state: &State, group: RaftGroupId) -> Option<Self> {
        let partition = mirroring.core.partitions.by_group(group)?;
        let epoch = partition.serving_epoch().ok()?;
        let duty = duty_of(state, &partition, &partition.mirror_state())?;
        Some(Self {
            partition,
            epoch,
            duty,
        })
    }

    /// Whether the replica, the leader epoch and the generation are still the same.
    fn continues(&self, old: &MirroredPartition) -> bool {
        Arc::ptr_eq(&self.partition, &old.partition)
            && self.epoch == old.epoch
            && self.duty.generation == old.generation
    }
}

/// A partition during one generation of its mirror and one leader epoch.
pub(super) struct MirroredPartition {
    pub(super) partition: Arc<Partition>,
    epoch: LeaderEpoch,
    generation: u64,
    /// When this node took it over, by the cluster's clock.
    pub(super) since_ms: i64,
    /// The part of the progress that is not replicated.
    live: Mutex<MirrorProgress>,
    /// Since when nothing can be copied, by the monotonic clock.
    pub(super) failing_since: Mutex<Option<Duration>>,
    /// The end of the latest final gap that was skipped. It is locked while the need for a verification changes because of it.
    gap_end: tokio::sync::Mutex<Offset>,
    /// Cancelled when the epoch or the generation is over.
    over: CancellationToken,
}

/// The task of a partition, which ends when this value is dropped.
pub(super) struct Job {
    pub(super) mirrored: Arc<MirroredPartition>,
    goal: Goal,
    /// Held by the running task, and passed on to the next job.
    turn: Arc<tokio::sync::Mutex<()>>,
    _task: DropGuard,
}

impl MirroredPartition {
    pub(super) fn progress(&self) -> MirrorProgress {
        // The end is read first, so that it cannot include what producers have written after the cutover.
        let end = self.partition.log().high_watermark();
        let mut state = self.partition.mirror_state();
        if state.generation != self.generation {
            state = MirrorState::default();
        }

        MirrorProgress {
            end: state.cutover.unwrap_or(end),
            has_ended: state.cutover.is_some(),
            has_caught_up: state.has_caught_up,
            skipped: state.skipped,
            needs_verification: state.needs_verification,
            ..self.live.lock().clone()
        }
    }

    async fn commit(&self, step: MirrorStep) -> Result<(), Error> {
        self.partition
            .control_in(self.epoch, Control::Mirror(self.generation, step))
            .await
    }

    /// Stops the partition for good, because the source differs from this offset on.
    async fn diverge(&self, offset: Offset) -> Fault {
        match self.commit(MirrorStep::Diverged(offset)).await {
            Ok(()) => Fault::Diverged(offset),
            Err(error) => Fault::Local(error),
        }
    }

    fn record(&self, state: &State) -> Result<MirroredTopic, Error> {
        let record = state.mirrors().topic(&self.partition.key.topic_id);
        record
            .filter(|record| record.generation == self.generation)
            .cloned()
            .ok_or(Error::UnknownTopicOrPartition)
    }

    /// Finds the partition at the source, and checks that the cluster and the topic are still the same.
    async fn locate(&self, mirroring: &Mirroring) -> Result<(Arc<Link>, SourcePartition), Fault> {
        let state = mirroring.core.metadata.state();
        let record = self.record(&state)?;
        let name = record
            .mirror
            .as_ref()
            .ok_or(Error::UnknownTopicOrPartition)?;
        let mirror = state
            .mirrors()
            .get(name)
            .ok_or(Error::UnknownTopicOrPartition)?;

        let link = mirroring.link(name)?;
        let layout = link.source.layout(LAYOUT_AGE_MAX).await?;
        if layout.cluster_id != mirror.source_cluster {
            return Err(Fault::OtherCluster);
        }

        let topic = self.partition.topic.clone();
        if layout.unusable.contains_key(topic.as_str()) {
            return Err(PartitionError::NoLeader.into());
        }
        let found = layout.topics.get(&topic).ok_or(Fault::Deleted)?;
        if record.source_id.is_some() && found.id != record.source_id {
            return Err(Fault::Recreated);
        }

        let index = self.partition.key.partition.0;
        let leader = found.leaders.get(index as usize).ok_or(Fault::Deleted)?;
        let partition = SourcePartition {
            topic,
            topic_id: record.source_id,
            index: index.cast_signed(),
            leader: leader.clone().ok_or(PartitionError::NoLeader)?,
        };
        Ok((link, partition))
    }

    /// See [`floe_kafka_client::Source::doubt_layout`].
    fn doubt_layout(&self, mirroring: &Mirroring) {
        if let Ok(record) = self.record(&mirroring.core.metadata.state())
            && let Some(name) = &record.mirror
            && let Ok(link) = mirroring.link(name)
        {
            link.source.doubt_layout();
        }
    }

    /// Ends the mirror once no copied batch is in flight, which opens the partition to producers.
    async fn end(&self) {
        while self.partition.settled_end(self.epoch).is_err()
            || self.commit(MirrorStep::End).await.is_err()
        {
            tokio::time::sleep(END_RETRY).await;
        }
    }
}

/// Compares the phase in the metadata with the partition's `own` state.
fn duty_of(state: &State, partition: &Partition, own: &MirrorState) -> Option<Duty> {
    let mirrors = state.mirrors();
    let topic = match mirrors.topic(&partition.key.topic_id) {
        Some(topic) if topic.generation >= own.generation => topic,
        // This node's metadata is not stale, so a recovery has lost the generation.
        _ if own.is_active() && own.generation <= mirrors.last_generation() => {
            return Some(Duty {
                goal: Goal::End,
                generation: own.generation,
            });
        }
        _ => return None,
    };

    let has_ended =
        !own.is_active() && (own.generation == topic.generation || topic.cutover().is_some());
    if has_ended && topic.mirror.is_none() {
        return None;
    }

    let goal = if has_ended {
        Goal::Rest
    } else if topic.is_promoted() {
        Goal::End
    } else {
        Goal::Copy
    };
    Some(Duty {
        goal,
        generation: topic.generation,
    })
}

/// Starts, replaces or stops the job of a partition, so that it is the wanted one.
fn reconcile(mirroring: &Arc<Mirroring>, state: &State, group: RaftGroupId) {
    let mut jobs = mirroring.jobs.lock();
    let wanted = Wanted::of(mirroring, state, group);
    if let Some(wanted) = &wanted
        && let Some(job) = jobs.get(&group)
        && wanted.continues(&job.mirrored)
        && wanted.duty.goal == job.goal
    {
        return;
    }

    // If only the goal changes, the progress and a running verification are kept.
    let mut turn = Arc::default();
    let mut kept = None;
    if let Some(old) = jobs.remove(&group) {
        match &wanted {
            Some(wanted) if wanted.continues(&old.mirrored) => kept = Some(old.mirrored),
            Some(_) | None => old.mirrored.over.cancel(),
        }
        turn = old.turn;
    }

    let Some(wanted) = wanted else {
        return;
    };
    let goal = wanted.duty.goal;
    let mirrored = kept.unwrap_or_else(|| {
        Arc::new(MirroredPartition {
            partition: wanted.partition,
            epoch: wanted.epoch,
            generation: wanted.duty.generation,
            since_ms: mirroring.core.clock.wall_ms(),
            live: Mutex::default(),
            failing_since: Mutex::default(),
            gap_end: tokio::sync::Mutex::default(),
            over: CancellationToken::new(),
        })
    });
    jobs.insert(group, Job::start(mirroring, mirrored, goal, turn));
}

impl Job {
    fn start(
        mirroring: &Arc<Mirroring>,
        mirrored: Arc<MirroredPartition>,
        goal: Goal,
        turn: Arc<tokio::sync::Mutex<()>>,
    ) -> Self {
        let token = mirrored.over.child_token();
        let work = Self::run(
            Arc::clone(mirroring),
            Arc::clone(&mirrored),
            goal,
            Arc::clone(&turn),
        );
        mirroring
            .core
            .spawn_until_stop(token.clone().run_until_cancelled_owned(work).map(drop));

        Self {
            mirrored,
            goal,
            turn,
            _task: token.drop_guard(),
        }
    }

    async fn run(
        mirroring: Arc<Mirroring>,
        mirrored: Arc<MirroredPartition>,
        goal: Goal,
        turn: Arc<tokio::sync::Mutex<()>>,
    ) {
        let _turn = turn.lock().await;

        match goal {
            Goal::Copy => Box::pin(copy::run(&mirroring, &mirrored)).await,
            Goal::End => mirrored.end().await,
            Goal::Rest => {}
        }
    }
}

/// Schedules the partitions that a change of the mirrors may concern. Runs until the future is dropped.
pub(super) async fn follow_metadata(mirroring: Arc<Mirroring>) {
    let mut metadata = mirroring.core.metadata.clone();
    let mut mirrors = Arc::clone(metadata.seen().mirrors());
    let mut known = Arc::default();

    loop {
        if mirrors.last_generation() > 0 && !Arc::ptr_eq(&known, &mirrors) {
            let visits = mirroring.core.partitions.for_each(|partition| {
                if mirrors.topic(&partition.key.topic_id).is_some()
                    || partition.state().lock().mirror.is_some()
                {
                    mirroring.changed.now(partition.group());
                }
            });
            visits.await;
        }

        mirroring
            .links
            .lock()
            .retain(|name, _| mirrors.get(name).is_some());

        known = mirrors;
        mirrors = Arc::clone(metadata.changed().await.mirrors());
    }
}

/// Visits the scheduled partitions. Runs until the future is dropped.
pub(super) async fn run(mirroring: Arc<Mirroring>) {
    loop {
        for group in mirroring.changed.take_due(0) {
            reconcile(&mirroring, &mirroring.core.metadata.state(), group);
        }
        mirroring.changed.wait(0, Duration::MAX).await;
    }
}

impl Mirroring {
    /// The partition, if this node leads it and it has a job.
    pub(super) fn mirrored(&self, group: RaftGroupId) -> Option<Arc<MirroredPartition>> {
        let mirrored = Arc::clone(&self.jobs.lock().get(&group)?.mirrored);
        if mirrored.partition.serving_epoch() != Ok(mirrored.epoch) {
            return None;
        }
        Some(mirrored)
    }

    pub(super) fn leader_progress(
        &self,
        group: RaftGroupId,
        generation: u64,
    ) -> Option<MirrorProgress> {
        let mirrored = self.mirrored(group)?;
        if mirrored.generation != generation {
            return None;
        }
        Some(mirrored.progress())
    }
}
