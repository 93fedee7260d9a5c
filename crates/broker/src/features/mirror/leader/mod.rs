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

use floe_kafka_client::SourcePartition;
use floe_metadata::{MirroredTopic, State};
use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_rpc::MirrorProgress;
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

/// A partition during one generation of its mirror and one leader epoch.
pub(super) struct Mirrored {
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
    pub(super) mirrored: Arc<Mirrored>,
    goal: Goal,
    /// Held by the running task, and passed on to the next job.
    turn: Arc<tokio::sync::Mutex<()>>,
    _task: DropGuard,
}

impl Mirrored {
    pub(super) fn progress(&self) -> MirrorProgress {
        // The end is read first, so that it cannot include what producers have written after the cutover.
        let end = self.partition.log().high_watermark();
        let state = Some(self.partition.mirror_state())
            .filter(|it| it.generation == self.generation)
            .unwrap_or_default();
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
        let committed = self.commit(MirrorStep::Diverged(offset)).await;
        committed.map_or_else(Fault::Local, |()| Fault::Diverged(offset))
    }

    fn record(&self, state: &State) -> Result<MirroredTopic, Error> {
        let record = state.mirrors().topic(&self.partition.key.topic_id);
        record
            .filter(|it| it.generation == self.generation)
            .cloned()
            .ok_or(Error::UnknownTopicOrPartition)
    }

    /// Finds the partition at the source, and checks that the cluster and the topic are still the same.
    async fn locate(&self, mirroring: &Mirroring) -> Result<(Arc<Link>, SourcePartition), Fault> {
        let state = mirroring.core.metadata.state();
        let record = self.record(&state)?;
        let mirror = record
            .mirror
            .as_ref()
            .and_then(|name| Some((name, state.mirrors().get(name)?)));
        let (name, mirror) = mirror.ok_or(Error::UnknownTopicOrPartition)?;
        let link = mirroring.link(name)?;
        let (layout, topic) = (
            link.source.layout(LAYOUT_AGE_MAX).await?,
            self.partition.topic.clone(),
        );
        if layout.cluster_id != mirror.source_cluster {
            return Err(Fault::OtherCluster);
        }
        if layout.unusable.contains_key(topic.as_str()) {
            return Err(floe_kafka_client::PartitionError::NoLeader.into());
        }
        let found = layout.topics.get(&topic).ok_or(Fault::Deleted)?;
        if record.source_id.is_some() && found.id != record.source_id {
            return Err(Fault::Recreated);
        }
        let index = self.partition.key.partition.0;
        let leader = found
            .leaders
            .get(index as usize)
            .ok_or(Fault::Deleted)?
            .clone();
        let leader = leader.ok_or(floe_kafka_client::PartitionError::NoLeader)?;
        Ok((
            link,
            SourcePartition {
                topic,
                topic_id: record.source_id,
                index: index.cast_signed(),
                leader,
            },
        ))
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

    async fn end(&self) {
        while self.partition.settled_end(self.epoch).is_err()
            || self.commit(MirrorStep::End).await.is_err()
        {
            tokio::time::sleep(END_RETRY).await;
        }
    }
}

/// What a leader has to do, and in which generation.
fn goal_of(state: &State, partition: &Partition, own: &MirrorState) -> Option<(Goal, u64)> {
    let mirrors = state.mirrors();
    let Some(topic) = mirrors
        .topic(&partition.key.topic_id)
        .filter(|it| it.generation >= own.generation)
    else {
        // Unless this node's metadata is stale, a recovery has lost the generation.
        return (own.is_active() && own.generation <= mirrors.last_generation())
            .then_some((Goal::End, own.generation));
    };
    let has_ended =
        !own.is_active() && (own.generation == topic.generation || topic.cutover().is_some());
    match (has_ended, topic.is_promoted()) {
        (true, _) => topic
            .mirror
            .is_some()
            .then_some((Goal::Rest, topic.generation)),
        (false, true) => Some((Goal::End, topic.generation)),
        (false, false) => Some((Goal::Copy, topic.generation)),
    }
}

fn visit(mirroring: &Arc<Mirroring>, state: &State, group: RaftGroupId) {
    let (core, mut jobs) = (&mirroring.core, mirroring.jobs.lock());
    let wanted = core.partitions.by_group(group).and_then(|partition| {
        let (epoch, (goal, generation)) = (
            partition.serving_epoch().ok()?,
            goal_of(state, &partition, &partition.mirror_state())?,
        );
        Some((partition, epoch, goal, generation))
    });
    let is_same = |old: &Mirrored| {
        wanted.as_ref().is_some_and(|it| {
            Arc::ptr_eq(&it.0, &old.partition) && (it.1, it.3) == (old.epoch, old.generation)
        })
    };
    let (mut turn, mut kept) = (Arc::default(), None);
    if let Some(old) = jobs.remove(&group) {
        match is_same(&old.mirrored) {
            true if wanted.as_ref().is_some_and(|it| it.2 == old.goal) => {
                return drop(jobs.insert(group, old));
            }
            true => kept = Some(old.mirrored),
            false => old.mirrored.over.cancel(),
        }
        turn = old.turn;
    }
    let Some((partition, epoch, goal, generation)) = wanted else {
        return;
    };
    let mirrored = kept.unwrap_or_else(|| {
        Arc::new(Mirrored {
            partition,
            epoch,
            generation,
            since_ms: core.clock.wall_ms(),
            live: Mutex::default(),
            failing_since: Mutex::default(),
            gap_end: tokio::sync::Mutex::default(),
            over: CancellationToken::new(),
        })
    });
    let (token, task) = (
        mirrored.over.child_token(),
        (
            Arc::clone(mirroring),
            Arc::clone(&mirrored),
            Arc::clone(&turn),
        ),
    );
    let work = async move {
        let (mirroring, mirrored, turn) = task;
        let _turn = turn.lock().await;
        match goal {
            Goal::Copy => Box::pin(copy::run(&mirroring, &mirrored)).await,
            Goal::End => mirrored.end().await,
            Goal::Rest => {}
        }
    };
    core.spawn_until_stop(futures::FutureExt::map(
        token.clone().run_until_cancelled_owned(work),
        drop,
    ));
    jobs.insert(
        group,
        Job {
            mirrored,
            goal,
            turn,
            _task: token.drop_guard(),
        },
    );
}

/// Schedules the partitions that a change of the mirrors may concern. Runs until the future is dropped.
pub(super) async fn follow_metadata(mirroring: Arc<Mirroring>) {
    let mut metadata = mirroring.core.metadata.clone();
    let (mut mirrors, mut known) = (Arc::clone(metadata.seen().mirrors()), Arc::default());
    loop {
        if mirrors.last_generation() > 0 && !Arc::ptr_eq(&known, &mirrors) {
            for partition in mirroring.core.partitions.all() {
                if mirrors.topic(&partition.key.topic_id).is_some()
                    || partition.state().lock().mirror.is_some()
                {
                    mirroring.changed.now(partition.group());
                }
            }
        }
        mirroring
            .links
            .lock()
            .retain(|name, _| mirrors.get(name).is_some());
        known = std::mem::replace(&mut mirrors, Arc::clone(metadata.changed().await.mirrors()));
    }
}

/// Visits the scheduled partitions. Runs until the future is dropped.
pub(super) async fn run(mirroring: Arc<Mirroring>) {
    loop {
        for group in mirroring.changed.take_due(0) {
            visit(&mirroring, &mirroring.core.metadata.state(), group);
        }
        mirroring.changed.wait(0, Duration::MAX).await;
    }
}

impl Mirroring {
    /// The partition, if this node leads it and it has a job.
    pub(super) fn mirrored(&self, group: RaftGroupId) -> Option<Arc<Mirrored>> {
        let mirrored = Arc::clone(&self.jobs.lock().get(&group)?.mirrored);
        (mirrored.partition.serving_epoch() == Ok(mirrored.epoch)).then_some(mirrored)
    }

    pub(super) fn progress_here(
        &self,
        group: RaftGroupId,
        generation: u64,
    ) -> Option<MirrorProgress> {
        Some(
            self.mirrored(group)
                .filter(|it| it.generation == generation)?
                .progress(),
        )
    }
}
