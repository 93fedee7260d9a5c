//! Replicates a group's membership changes so that they survive a coordinator failover.
//!
//! A change is first proposed to the cluster metadata. The result is then written to the offsets log as a
//! fence, an entry that lists which members may commit offsets. Members learn of the change only after both
//! writes. A write with an unknown outcome is retried after a pause.
//!
//! Invariants:
//! - At most one proposal or fence is in flight, so reading the group's record is enough to resolve
//!   an unknown outcome.
//! - The coordinator's in-memory copy of the fence changes only in this module, after both the cluster metadata
//!   and the offsets log have stored the change.

use std::collections::BTreeMap;

use floe_model::ordering::CollectMap as _;
use floe_model::{
    FencingToken, Generation, GroupName, MemberId, MemberRecord, MembershipKind, PartitionOwner,
    TopicIdPartition,
};

use crate::offsets::Fence;
use crate::{Action, Event, Failure};

/// The pause before retrying an unconfirmed write to the cluster metadata or the offsets log. An immediate retry would
/// spin during an election, and a long pause would delay the members that wait for the write.
const RETRY_MS: u64 = 100;

/// A group's record in the cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The generation.
    pub generation: Generation,
    /// The name of the assignment protocol, or empty if the group has no members.
    pub protocol: String,
    /// Its members.
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// In a classic group, each member's encoded assignment. Empty until the group leader has sent the
    /// assignments.
    pub assignments: BTreeMap<MemberId, Vec<u8>>,
    /// Native: the owner of each partition.
    pub owners: BTreeMap<TopicIdPartition, PartitionOwner>,
}

/// A membership change that the coordinator proposes for the group's record in the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// The next generation.
    Rebalance {
        /// The generation it replaces.
        expected: Generation,
        /// The group protocol.
        kind: MembershipKind,
        /// The name of the assignment protocol, or empty if the group has no members.
        protocol: String,
        /// The members of the new generation.
        members: BTreeMap<MemberId, MemberRecord>,
        /// Native: the new owner of each partition.
        owners: BTreeMap<TopicIdPartition, MemberId>,
    },
    /// The assignments that the leader of a classic group computed, with an entry for every member.
    Assignments {
        /// The generation.
        generation: Generation,
        /// Opaque bytes.
        assignments: BTreeMap<MemberId, Vec<u8>>,
    },
    /// A restarted static member of a classic group replaces its old member id with a new id.
    Replacement {
        /// The generation.
        generation: Generation,
        /// The old member id.
        former: MemberId,
        /// The new member id.
        heir: MemberId,
        /// The member's record, from which a later coordinator can restore it.
        record: MemberRecord,
    },
}

impl Record {
    /// Whether this group record already contains the change in `proposal`. Only this coordinator can change
    /// the record during its coordinator epoch, so a match proves that the proposal was committed.
    fn has(&self, proposal: &Proposal) -> bool {
        match proposal {
            Proposal::Rebalance {
                expected,
                protocol,
                members,
                owners,
                ..
            } => {
                let mut owned = self.owners.iter();
                self.generation == next(*expected)
                    && (&self.members, &self.protocol) == (members, protocol)
                    && owned.all(|(id, owner)| owners.get(id) == Some(&owner.member_id))
            }
            Proposal::Assignments {
                generation,
                assignments,
            } => self.generation == *generation && self.assignments == *assignments,
            Proposal::Replacement {
                generation, heir, ..
            } => self.generation == *generation && self.members.contains_key(heir),
        }
    }

    /// Whether `proposal` can still be applied to this group record. If so, resending the proposal is safe,
    /// because a proposal cannot be applied twice.
    fn awaits(&self, proposal: &Proposal) -> bool {
        match proposal {
            Proposal::Rebalance { expected, .. } => self.generation == *expected,
            Proposal::Assignments { generation, .. } => {
                self.generation == *generation && self.assignments.is_empty()
            }
            Proposal::Replacement {
                generation, former, ..
            } => self.generation == *generation && self.members.contains_key(former),
        }
    }

    fn tokens(&self) -> BTreeMap<TopicIdPartition, FencingToken> {
        let token = |(&id, owner): (&TopicIdPartition, &PartitionOwner)| (id, owner.token);
        self.owners.iter().map(token).collect()
    }
}

/// The replication step that is in flight.
#[derive(Clone, Debug)]
enum Step {
    /// Nothing.
    Idle,
    /// The first fence of a restored group.
    Loading,
    /// A membership change was proposed to the cluster metadata. If the change affects who may commit offsets,
    /// `fence` is the entry that must be written to the offsets log next.
    Proposed {
        proposal: Proposal,
        fence: Option<Fence>,
    },
    /// The cluster metadata has committed the proposal. The resulting fence has been sent to the offsets log.
    Fencing { proposal: Proposal, fence: Fence },
    /// Another node is now the coordinator.
    Closed,
}

/// A completed stage of replication that the group must act on.
#[derive(Clone, Debug)]
pub(crate) enum Milestone {
    /// Loading is complete: the offsets log has applied the entry that lists the restored group's members (the
    /// fence).
    Loaded,
    /// The membership change is fully replicated. The cluster metadata has committed the change and, if the
    /// change affects who may commit offsets, the offsets log has applied it too.
    Done(Proposal),
    /// Another node is now the coordinator.
    Closed,
}

/// Tracks the replication of one group's membership changes.
#[derive(Clone, Debug)]
pub struct Replication {
    /// The current fence, which lists the members that may commit offsets. It matches the cluster metadata.
    /// Once the group has finished loading, it also matches the offsets log.
    fence: Fence,
    /// Whether the offsets log has applied a fence from this coordinator.
    is_fenced: bool,
    wants_standalone: bool,
    step: Step,
    /// The time at which to retry a write to the cluster metadata or the offsets log whose outcome is unknown.
    retry_at_ms: Option<u64>,
}

impl Replication {
    /// Starts with an empty group. `generation` is 0 for a new group, or the last generation of a
    /// deleted group with the same name.
    pub(crate) fn new(group: GroupName, kind: MembershipKind, generation: Generation) -> Self {
        let fence = Fence {
            group,
            generation,
            kind,
            members: BTreeMap::new(),
            tokens: BTreeMap::new(),
        };
        Self {
            fence,
            is_fenced: false,
            wants_standalone: false,
            step: Step::Idle,
            retry_at_ms: None,
        }
    }

    /// Starts loading a restored group. The returned action writes the generation and members in `record` to
    /// the offsets log as a fence, the entry that determines who may commit offsets.
    pub(crate) fn load(&mut self, record: &Record) -> Action {
        self.fence.generation = record.generation;
        self.fence.members = epochs(&record.members);
        self.fence.tokens = record.tokens();
        self.step = Step::Loading;
        Action::Fence(self.fence.clone())
    }

    /// Starts to replicate a decision.
    pub(crate) fn propose(&mut self, proposal: Proposal, actions: &mut Vec<Action>) {
        let fence = match &proposal {
            Proposal::Rebalance {
                expected,
                kind,
                members,
                ..
            } => Some(Fence {
                group: self.fence.group.clone(),
                generation: next(*expected),
                kind: *kind,
                members: epochs(members),
                // The cluster metadata issues the partitions' fencing tokens when it commits the proposal.
                tokens: BTreeMap::new(),
            }),
            Proposal::Assignments { .. } => None,
            Proposal::Replacement { former, heir, .. } => {
                let mut fence = self.fence.clone();
                fence.members.remove(former);
                fence.members.insert(heir.clone(), 0);
                Some(fence)
            }
        };

        actions.push(Action::Propose(proposal.clone()));
        self.step = Step::Proposed { proposal, fence };
    }

    /// Handles the outcome of the pending write to the cluster metadata or the offsets log. Returns the stage
    /// of replication that this outcome completes, if any.
    pub(crate) fn on_event(
        &mut self,
        now_ms: u64,
        event: Event,
        actions: &mut Vec<Action>,
    ) -> Option<Milestone> {
        match event {
            Event::Request(..) | Event::TopicsChanged(_) | Event::Rejoin(_) => {}
            Event::PrepareStandalone => self.wants_standalone = true,
            Event::Tick => actions.extend(self.retry(now_ms)),
            Event::ProposalCommitted(generation, tokens) => match &self.step {
                Step::Proposed {
                    fence: Some(fence), ..
                } if fence.generation != generation => self.doubt(now_ms),
                _ => return self.committed(tokens, actions),
            },
            Event::RecordRead(record) => {
                let Step::Proposed { proposal, .. } = &self.step else {
                    return None;
                };

                if record.has(proposal) {
                    return self.committed(record.tokens(), actions);
                }
                if !record.awaits(proposal) {
                    return self.close();
                }
                actions.push(Action::Propose(proposal.clone()));
            }
            Event::FenceApplied(generation) => return self.fenced(generation),
            Event::ProposalFailed(Failure::Unknown) | Event::FenceFailed(Failure::Unknown) => {
                self.doubt(now_ms);
            }
            Event::ProposalFailed(Failure::NotCoordinator)
            | Event::FenceFailed(Failure::NotCoordinator) => return self.close(),
        }

        None
    }

    /// Schedules a retry because the outcome of the current step is unknown.
    fn doubt(&mut self, now_ms: u64) {
        if !self.is_idle() && !self.is_closed() {
            self.retry_at_ms = Some(now_ms.saturating_add(RETRY_MS));
        }
    }

    /// Retries the pending write if the retry is due. For a proposal to the cluster metadata, the returned
    /// action reads the group's record to learn whether the proposal was committed. A write to the offsets log
    /// (a fence) is idempotent, so it is simply resent.
    fn retry(&mut self, now_ms: u64) -> Option<Action> {
        self.retry_at_ms.take_if(|at_ms| *at_ms <= now_ms)?;
        match &self.step {
            Step::Loading => Some(Action::Fence(self.fence.clone())),
            Step::Proposed { .. } => Some(Action::ReadRecord),
            Step::Fencing { fence, .. } => Some(Action::Fence(fence.clone())),
            Step::Idle | Step::Closed => None,
        }
    }

    fn committed(
        &mut self,
        tokens: BTreeMap<TopicIdPartition, FencingToken>,
        actions: &mut Vec<Action>,
    ) -> Option<Milestone> {
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Proposed {
                proposal,
                fence: Some(fence),
            } => {
                let fence = Fence { tokens, ..fence };
                actions.push(Action::Fence(fence.clone()));
                self.step = Step::Fencing { proposal, fence };
                None
            }
            Step::Proposed {
                proposal,
                fence: None,
            } => Some(Milestone::Done(proposal)),
            other => {
                self.step = other;
                None
            }
        }
    }

    fn fenced(&mut self, generation: Generation) -> Option<Milestone> {
        let milestone = match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Loading if self.fence.generation == generation => Milestone::Loaded,
            Step::Fencing { proposal, fence } if fence.generation == generation => {
                self.fence = fence;
                Milestone::Done(proposal)
            }
            other => {
                self.step = other;
                return None;
            }
        };
        self.is_fenced = true;
        Some(milestone)
    }

    fn close(&mut self) -> Option<Milestone> {
        self.retry_at_ms = None;
        let former = std::mem::replace(&mut self.step, Step::Closed);
        (!matches!(former, Step::Closed)).then_some(Milestone::Closed)
    }

    /// The latest generation that is fully replicated and may be reported to members.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.fence.generation
    }

    /// The group protocol of the current fence.
    #[must_use]
    pub fn kind(&self) -> MembershipKind {
        self.fence.kind
    }

    /// Returns the member's last fully replicated epoch, which the member's offset commits must carry.
    pub(crate) fn epoch_of(&self, member_id: &MemberId) -> Option<i32> {
        self.fence.members.get(member_id).copied()
    }

    /// The fencing token of each owned partition.
    pub(crate) fn tokens(&self) -> &BTreeMap<TopicIdPartition, FencingToken> {
        &self.fence.tokens
    }

    /// Whether no change is being replicated.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle)
    }

    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.step, Step::Loading)
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.step, Step::Closed)
    }

    /// Whether the offsets log has applied a fence from this coordinator.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether the coordinator must first record in the offsets log that the group is empty, so that
    /// non-members can commit offsets.
    pub(crate) fn must_fence_empty(&self) -> bool {
        self.wants_standalone && !self.is_fenced
    }

    pub(crate) fn retry_at_ms(&self) -> Option<u64> {
        self.retry_at_ms
    }
}

fn next(generation: Generation) -> Generation {
    Generation(generation.0.saturating_add(1))
}

fn epochs(members: &BTreeMap<MemberId, MemberRecord>) -> BTreeMap<MemberId, i32> {
    let epoch = |(id, member): (&MemberId, &MemberRecord)| (id.clone(), member.member_epoch);
    members.iter().map(epoch).collect_map()
}

#[cfg(test)]
pub(crate) mod tests;
