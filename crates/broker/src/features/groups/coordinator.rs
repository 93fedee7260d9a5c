//! The task of a group coordinator, which runs the membership protocols of the groups in one offsets
//! partition.
//!
//! The coordinator is active while its replica leads the offsets partition. It keeps membership in memory and
//! stores each generation in the metadata, from which the next coordinator restores the groups.
//!
//! Invariants:
//! - A coordinator commits its epoch to the metadata before it loads any group. From then on the metadata
//!   refuses changes from earlier coordinators.
//! - A group's fence is in the offsets log before its members receive a response.

mod admission;
mod loaded_groups;
mod members;
mod proposal;
mod report;
mod restores;
mod silence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use floe_group::{Action, Event, StandaloneCommits, Ticket, TopicShape, Topics, offsets};
use floe_metadata::{
    Command, LayoutChanges, LayoutCursor, MetadataRefusal, State, offsets_partition_of,
};
use floe_model::{GroupName, LeaderEpoch, MembershipKind, TopicId, TopicName};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::loaded_groups::LoadedGroups;
use self::members::Occupancy;
use self::silence::Silence;
use super::{Groups, deleted_topics};
use crate::core::Core;
use crate::error::{Error, RetryCause, StateKind};
use crate::features::groups::handle::Coordinator;
use crate::features::groups::request::{CoordinatorRequest, MemberReply};
use crate::metadata::{Budget, METADATA_TIMEOUT, ProposalError};
use crate::offsets_partition::{OffsetsPartitionState, OffsetsReplica, Reply, refuse_until};

/// The pause after a failed attempt to commit the coordinator's epoch.
const EPOCH_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Starts the group coordinator task for this node's replica of an offsets partition. The task runs until the node
/// stops or the replica is reopened.
pub(crate) fn start(
    groups: &Arc<Groups>,
    replica: Arc<OffsetsReplica>,
    state: &OffsetsPartitionState,
) {
    let core = &groups.core;
    let replaced = replica.replaced.clone();
    let budget = core.budget(StateKind::Offsets);

    let (coordinator, requests) = groups.coordinators.insert(|mailbox| Coordinator {
        core: Arc::clone(core),
        replica,
        state: Arc::clone(&state.groups),
        silent: Arc::clone(&state.silent),
        groups_bytes: AtomicU64::new(0),
        offsets_budget: budget,
        vacancies: Mutex::default(),
        mailbox,
    });

    let running = run(Arc::clone(groups), coordinator, requests);
    core.spawn_until_stop(async move {
        let _replaced = replaced.run_until_cancelled(running).await;
    });
}

/// Acts as the group coordinator while the local replica leads its offsets partition, and refuses requests at all other
/// times.
async fn run(
    groups: Arc<Groups>,
    coordinator: Arc<Coordinator>,
    mut requests: mpsc::Receiver<CoordinatorRequest>,
) {
    let replica = &coordinator.replica;
    let refuse = CoordinatorRequest::refuse;

    while let Some(epoch) = refuse_until(replica.leadership_begins(), &mut requests, refuse).await {
        let end = tokio::select! {
            () = replica.leadership_ends(epoch) => continue,
            end = serve(&groups, &coordinator, epoch, &mut requests) => end,
        };

        match end {
            // A newer coordinator exists, but the local replica has not learned yet that it has lost the leadership.
            End::Fenced => {
                refuse_until(replica.leadership_ends(epoch), &mut requests, refuse).await
            }
            End::Again => {}
            End::Closed => return,
        }
    }
}

/// Why the group coordinator stopped serving although the local replica still leads the offsets partition.
enum End {
    /// The metadata contains a newer coordinator epoch, so another coordinator has taken over.
    Fenced,
    /// One of this coordinator's proposals was refused as outdated. The coordinator must commit its epoch to the
    /// metadata again, to find out whether another coordinator has replaced it.
    Again,
    /// The mailbox is closed.
    Closed,
}

/// Commits this coordinator's epoch, then coordinates until it learns that another node may have taken over.
async fn serve(
    groups: &Arc<Groups>,
    coordinator: &Arc<Coordinator>,
    epoch: LeaderEpoch,
    requests: &mut mpsc::Receiver<CoordinatorRequest>,
) -> End {
    let core = &groups.core;
    if !commit_epoch(core, coordinator.replica.index, epoch, requests).await {
        return End::Fenced;
    }

    let mut active = ActiveCoordinator::begin(groups, coordinator, epoch).await;
    let mut metadata = core.metadata.clone();
    loop {
        active.publish_usage();
        let deadline = active.groups.next_deadline_ms();
        let silence_due_ms = active.silence.due_ms();

        tokio::select! {
            biased;
            Some((group, event)) = active.proposals.next() => active.dispatch(&group, event),
            Some(written) = active.silence.writing.next() => active.silence_written(written),
            () = sleep_until(core, silence_due_ms) => active.write_silence(),
            request = requests.recv() => match request {
                Some(request) => active.handle(request),
                None => return End::Closed,
            },
            state = metadata.changed() => active.metadata_changed(&state),
            () = sleep_until(core, deadline) => active.tick(),
        }

        if active.must_step_down {
            return End::Again;
        }
    }
}

/// Commits the coordinator's epoch to metadata, and returns whether metadata accepted it.
async fn commit_epoch(
    core: &Core,
    offsets_partition: u32,
    epoch: LeaderEpoch,
    requests: &mut mpsc::Receiver<CoordinatorRequest>,
) -> bool {
    let command = Command::CoordinatorEpoch {
        offsets_partition,
        epoch,
    };

    loop {
        let proposed = core.controller.propose(&command, METADATA_TIMEOUT);
        tokio::pin!(proposed);
        let outcome = loop {
            tokio::select! {
                outcome = &mut proposed => break outcome,
                Some(request) = requests.recv() => request.refuse(Error::CoordinatorLoading),
            }
        };

        match outcome {
            Ok(_) => return true,
            Err(ProposalError::Refused(MetadataRefusal::CoordinatorFenced { .. })) => return false,
            Err(error) => {
                tracing::warn!(offsets_partition, %error, "failed to commit the coordinator's epoch; retrying");
                tokio::time::sleep(EPOCH_RETRY_PAUSE).await;
            }
        }
    }
}

async fn sleep_until(core: &Core, deadline_ms: Option<u64>) {
    match deadline_ms {
        Some(deadline_ms) => {
            let left_ms = deadline_ms.saturating_sub(now_ms(core));
            tokio::time::sleep(Duration::from_millis(left_ms)).await;
        }
        None => std::future::pending().await,
    }
}

fn now_ms(core: &Core) -> u64 {
    u64::try_from(core.env.clock.now().as_millis()).unwrap_or(u64::MAX)
}

struct ActiveCoordinator {
    core: Arc<Core>,
    feature: Arc<Groups>,
    coordinator: Arc<Coordinator>,
    epoch: LeaderEpoch,
    groups: LoadedGroups,
    budget: Budget,
    layout: LayoutCursor,
    /// The pending proposals to the metadata log and to the log of committed offsets. Each future returns the name of a
    /// consumer group and the event to pass to that group.
    proposals: FuturesUnordered<BoxFuture<'static, (GroupName, Event)>>,
    /// Offset commits from clients that are not group members. Each commit waits until the coordinator is certain that
    /// the consumer group has no members.
    standalone: BTreeMap<GroupName, Vec<Reply<()>>>,
    /// The requests of members that are waiting for a response.
    waiting: BTreeMap<Ticket, MemberReply>,
    next_ticket: u64,
    next_warning_ms: u64,
    silence: Silence,
    /// Whether another coordinator may have taken over.
    must_step_down: bool,
}

impl ActiveCoordinator {
    /// Takes over the groups of the previous coordinator. Groups with members are loaded at once, so that the
    /// sessions of failed members time out. Other groups are loaded on first use.
    async fn begin(
        groups: &Arc<Groups>,
        coordinator: &Arc<Coordinator>,
        epoch: LeaderEpoch,
    ) -> Self {
        let core = &groups.core;
        let state = core.metadata.state();
        let mut active = Self {
            core: Arc::clone(core),
            feature: Arc::clone(groups),
            coordinator: Arc::clone(coordinator),
            epoch,
            groups: LoadedGroups::default(),
            budget: core.budget(StateKind::Groups),
            layout: LayoutCursor::default(),
            proposals: FuturesUnordered::new(),
            standalone: BTreeMap::new(),
            waiting: BTreeMap::new(),
            next_ticket: 0,
            next_warning_ms: 0,
            silence: Silence::default(),
            must_step_down: false,
        };
        active.follow_topics(&state);

        let mut occupied = Vec::new();
        for (name, record) in state.groups() {
            let is_coordinated_here = offsets_partition_of(name) == coordinator.replica.index;
            if is_coordinated_here && !record.members.is_empty() {
                occupied.push((name.clone(), record.kind));
            }
        }

        for (name, kind) in occupied {
            active.load(&name, kind, &state);
            // Loading many groups at once would delay the node's heartbeats.
            tokio::task::yield_now().await;
        }

        active.begin_silence(&state);
        active.forget_topics(coordinator.topics_gone_from(&state));
        active
    }

    /// Deletes the committed offsets of deleted topics, unless a restore may need them. A topic is created before anyone
    /// commits offsets for it, so a topic with offsets that is missing from the metadata has really been deleted.
    fn forget_topics(&self, topic_ids: BTreeSet<TopicId>) {
        let topic_ids = deleted_topics::unneeded(&self.core.metadata.state(), topic_ids);
        if topic_ids.is_empty() {
            return;
        }

        self.feature.note_deletions();

        let coordinator = Arc::clone(&self.coordinator);
        let epoch = self.epoch;
        self.core.spawn_until_stop(async move {
            let command = offsets::Command::ForgetTopics { topic_ids };
            if let Err(failure) = coordinator.command(epoch, &command).await {
                // The next coordinator tries again.
                tracing::debug!(%failure, "failed to delete the offsets of deleted topics");
            }
        });
    }

    fn tick(&mut self) {
        for name in self.groups.due(now_ms(&self.core)) {
            self.dispatch(&name, Event::Tick);
            self.unload_if_unused(&name);
        }
    }

    /// Passes an event to a group and executes the resulting actions. Does nothing if the group has been
    /// unloaded.
    fn dispatch(&mut self, name: &GroupName, event: Event) {
        let now_ms = now_ms(&self.core);
        let room_bytes = self.room_bytes();
        let level = self.core.metadata.state().level();
        let Some(actions) = self.groups.on_event(name, now_ms, room_bytes, level, event) else {
            return;
        };

        self.execute(name, actions);
        self.answer_standalone(name);
    }

    /// Sends a group's responses, and starts its reads and writes, whose results return to the group as events.
    fn execute(&mut self, name: &GroupName, actions: Vec<Action>) {
        for action in actions {
            self.warn_about(name, &action);

            let feature = Arc::clone(&self.feature);
            let coordinator = Arc::clone(&self.coordinator);
            let name = name.clone();
            let epoch = self.epoch;

            match action {
                Action::Answer(ticket, answer) => {
                    if let Some(answer) = self.silence.unless_held(ticket, answer)
                        && let Some(reply) = self.waiting.remove(&ticket)
                    {
                        // The member may have stopped waiting.
                        drop(reply.send(answer.map_err(Error::Group)));
                    }
                }
                Action::Propose(proposed) => self.proposals.push(Box::pin(async move {
                    let event = proposal::propose(&feature, name.clone(), epoch, proposed).await;
                    (name, event)
                })),
                Action::Fence(fence) => self.proposals.push(Box::pin(async move {
                    let event = proposal::fence(&coordinator, epoch, fence).await;
                    (name, event)
                })),
                Action::ReadRecord => self.proposals.push(Box::pin(async move {
                    let event = proposal::read(&feature.core, &name).await;
                    (name, event)
                })),
                Action::Close => self.must_step_down = true,
            }
        }
    }

    fn metadata_changed(&mut self, state: &State) {
        let index = self.coordinator.replica.index;
        if let Some(recorded) = state.offsets_partition(index)
            && recorded.coordinator_epoch > self.epoch
        {
            self.must_step_down = true;
            return;
        }

        if !self.layout.is_at(state) {
            self.follow_topics(state);
        }
    }

    /// Informs the consumer groups about the topics that were created, deleted or given more partitions since the last
    /// call.
    fn follow_topics(&mut self, state: &State) {
        let mut topics = Topics::clone(self.groups.topics());
        let mut names: Vec<TopicName> = match self.layout.advance(state) {
            LayoutChanges::Unknown => {
                let present = state.topics().map(|topic| &topic.name);
                topics.keys().chain(present).cloned().collect()
            }
            LayoutChanges::Only { topics, .. } => topics.into_values().collect(),
        };
        self.core.count_examined(names.len());

        // Update the topics, and keep the names of those that have really changed.
        let mut deleted = BTreeSet::new();
        names.retain(|name| {
            let former = topics.get(name).copied();
            if let Some(former) = former
                && state.topic(&former.topic_id).is_none()
            {
                deleted.insert(former.topic_id);
            }

            let shape = shape_of(state, name);
            if let Some(shape) = shape {
                topics.insert_mut(name.clone(), shape);
            } else {
                topics.remove_mut(name);
            }
            former != shape
        });
        self.forget_topics(deleted);

        if names.is_empty() {
            return;
        }

        let affected = self.groups.set_topics(topics, &names);
        self.core.count_examined(affected.len());
        for name in affected {
            self.dispatch(&name, Event::Tick);
        }
    }

    fn handle(&mut self, request: CoordinatorRequest) {
        match request {
            CoordinatorRequest::Member {
                group,
                request,
                reply,
            } => self.handle_member_request(&group, *request, reply),
            CoordinatorRequest::Standalone { group, reply } => {
                self.prepare_standalone(&group, reply);
            }
            CoordinatorRequest::Describe { group, reply } => {
                drop(reply.send(self.describe(&group)))
            }
            CoordinatorRequest::Readership {
                group,
                topics,
                reply,
            } => drop(reply.send(self.readership(&group, &topics))),
            CoordinatorRequest::Readers { topic, reply } => {
                drop(reply.send(Ok(self.readers(&topic))));
            }
            CoordinatorRequest::List { reply } => drop(reply.send(Ok(self.list()))),
            CoordinatorRequest::Rejoin { group, generation } => {
                self.dispatch(&group, Event::Rejoin(generation));
            }
            CoordinatorRequest::Forget { group } => {
                // Unload the deleted group, unless a member has joined since the deletion. If the group stays loaded,
                // the controller refuses the group's next proposal, and the group then reads its new generation from
                // the metadata.
                if self.is_vacant(&group) {
                    self.groups.remove(&group);
                }
            }
        }
    }

    fn is_vacant(&self, name: &GroupName) -> bool {
        let group = self.groups.get(name);
        group.is_some_and(|group| group.is_vacant())
    }

    /// Removes a consumer group from memory if the group is empty and has no stored state, so that a refused join
    /// leaves nothing behind.
    fn unload_if_unused(&mut self, name: &GroupName) {
        if self.is_vacant(name) && !self.standalone.contains_key(name) && !self.is_recorded(name) {
            self.groups.remove(name);
        }
    }

    /// Whether the consumer group is in memory, in the metadata, or in the log of committed offsets.
    fn is_known(&self, name: &GroupName) -> bool {
        self.groups.contains(name) || self.is_recorded(name)
    }

    fn is_recorded(&self, name: &GroupName) -> bool {
        self.core.metadata.state().group(name).is_some()
            || self.coordinator.state.lock().fenced(name).is_some()
    }

    /// Loads a consumer group into memory with the membership protocol that the group used last. Does nothing if the
    /// group is already loaded.
    fn load_as_recorded(&mut self, name: &GroupName) -> Result<(), Error> {
        if self.groups.contains(name) {
            return Ok(());
        }

        let state = self.core.metadata.state();
        // Kafka treats a group that only stores offsets as a classic group with an empty protocol type.
        let kind = state
            .group(name)
            .map_or(MembershipKind::Classic, |record| record.kind);

        self.find(name, kind).map_err(|occupancy| match occupancy {
            Occupancy::Members => Error::InvalidRequest(None),
            Occupancy::Settling => Error::Retry(RetryCause::GroupChanging),
        })
    }

    /// Prepares a group for an offset commit from a client that is not a member. `answer_standalone` sends the reply.
    fn prepare_standalone(&mut self, name: &GroupName, reply: Reply<()>) {
        // An interrupted deletion can leave a group in memory although its fence has been deleted. Unload such a group
        // first.
        self.unload_if_unused(name);

        let admitted = self.admit_standalone(name);
        if let Err(failure) = admitted.and_then(|()| self.load_as_recorded(name)) {
            drop(reply.send(Err(failure)));
            return;
        }

        self.standalone.entry(name.clone()).or_default().push(reply);
        self.dispatch(name, Event::PrepareStandalone);
    }

    /// Answers the waiting non-members, once it is certain whether the group has members.
    fn answer_standalone(&mut self, name: &GroupName) {
        let Some(group) = self.groups.get(name) else {
            return;
        };

        let outcome = match group.standalone_commits() {
            StandaloneCommits::Pending => return,
            StandaloneCommits::Ready => Ok(()),
            StandaloneCommits::HasMembers => Err(Error::GroupNotEmpty),
        };

        for reply in self.standalone.remove(name).into_iter().flatten() {
            drop(reply.send(outcome.clone()));
        }
    }
}

fn shape_of(state: &State, name: &TopicName) -> Option<TopicShape> {
    state.topic_named(name).map(|topic| TopicShape {
        topic_id: topic.topic_id,
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
    })
}
