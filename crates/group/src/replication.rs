//! Replicates a group's decision: first a proposal to metadata, then a fence with the result in the
//! offsets log. Only then do members hear of it.
//!
//! A step whose outcome is unknown is tried again after a pause.
//!
//! Invariant: at most one proposal or fence is on its way, so that an unknown outcome can be found
//! out by reading. The fence in force changes here only, after metadata and the offsets log have it.

use std::collections::BTreeMap;

use floe_model::{
    FencingToken, Generation, GroupName, MemberId, MemberRecord, MembershipKind, PartitionOwner,
    TopicIdPartition,
};

use crate::offsets::Fence;
use crate::{Action, Event, Failure};

/// Pause before an unconfirmed step is tried again.
const RETRY_MS: u64 = 100;

/// A group as metadata has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The generation.
    pub generation: Generation,
    /// Name of the way to assign; empty without members.
    pub protocol: String,
    /// Its members.
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// Classic: every member's assignment; empty until the leader has sent them.
    pub assignments: BTreeMap<MemberId, Vec<u8>>,
    /// Native: who owns what.
    pub owners: BTreeMap<TopicIdPartition, PartitionOwner>,
}

/// A change of the group's record in metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// The next generation.
    Rebalance {
        /// The generation it replaces.
        expected: Generation,
        /// How the group coordinates.
        kind: MembershipKind,
        /// Name of the way to assign; empty without members.
        protocol: String,
        /// The members of the new generation.
        members: BTreeMap<MemberId, MemberRecord>,
        /// Native: who is to own what.
        owners: BTreeMap<TopicIdPartition, MemberId>,
    },
    /// Classic: what the leader assigned; every member is named.
    Assignments {
        /// The generation.
        generation: Generation,
        /// Opaque bytes.
        assignments: BTreeMap<MemberId, Vec<u8>>,
    },
    /// Classic: a static member came back under another id.
    Replacement {
        /// The generation.
        generation: Generation,
        /// The id that is out.
        former: MemberId,
        /// The id in its place.
        heir: MemberId,
        /// The member as the next coordinator is to find it.
        record: MemberRecord,
    },
}

impl Record {
    /// Whether the proposal passed. Nobody else can have changed the record under this coordinator's
    /// epoch, so what fits the proposal is the proposal.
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

    /// Whether the proposal may still pass. Repeating it is then safe: it cannot pass twice.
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

/// What is on its way.
#[derive(Clone, Debug)]
enum Step {
    /// Nothing.
    Idle,
    /// The first fence of a restored group.
    Loading,
    /// To metadata, and then a fence where it changes who may commit.
    Proposed {
        proposal: Proposal,
        fence: Option<Fence>,
    },
    /// In metadata, on its way to the offsets log.
    Fencing { proposal: Proposal, fence: Fence },
    /// Another node coordinates.
    Closed,
}

/// A stage that the replication of a decision has reached.
#[derive(Clone, Debug)]
pub(crate) enum Milestone {
    /// The fence of a restored group is in force.
    Loaded,
    /// Metadata has the proposal. So does the offsets log, if it changes who may commit.
    Done(Proposal),
    /// Another node coordinates.
    Closed,
}

/// How far the decisions of a group are replicated.
#[derive(Clone, Debug)]
pub struct Replication {
    /// In metadata and, but for a group that loads, in the offsets log.
    fence: Fence,
    /// The offsets log has a fence from this coordinator.
    is_fenced: bool,
    wants_standalone: bool,
    step: Step,
    /// When to find out what became of the step.
    retry_at_ms: Option<u64>,
}

impl Replication {
    /// Starts a group without members. `generation` is 0 for a group that never existed, or
    /// the last one of a deleted group.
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

    /// Fences what metadata has, before anything else.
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
                expected, members, ..
            } => Some(Fence {
                group: self.fence.group.clone(),
                generation: next(*expected),
                kind: self.fence.kind,
                members: epochs(members),
                // Metadata gives them out.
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

    /// Handles the outcome of the step in flight and returns the milestone that it reaches.
    pub(crate) fn on_event(
        &mut self,
        now_ms: u64,
        event: Event,
        actions: &mut Vec<Action>,
    ) -> Option<Milestone> {
        match event {
            Event::Question(..) | Event::TopicsChanged(_) => {}
            Event::PrepareStandalone => self.wants_standalone = true,
            Event::Tick => actions.extend(self.retry(now_ms)),
            Event::ProposalCommitted(generation, tokens) => match &self.step {
                Step::Proposed {
                    fence: Some(fence), ..
                } if fence.generation != generation => self.doubt(now_ms),
                _ => return self.committed(tokens, actions),
            },
            Event::RecordRead(record) => {
                if let Step::Proposed { proposal, .. } = &self.step {
                    match () {
                        () if record.has(proposal) => {
                            return self.committed(record.tokens(), actions);
                        }
                        () if record.awaits(proposal) => {
                            actions.push(Action::Propose(proposal.clone()));
                        }
                        () => return self.close(),
                    }
                }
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

    /// Whether the step happened is not known.
    fn doubt(&mut self, now_ms: u64) {
        if !self.is_idle() && !self.is_closed() {
            self.retry_at_ms = Some(now_ms.saturating_add(RETRY_MS));
        }
    }

    /// After a proposal, reads metadata to see whether it passed. A fence is simply sent again, because
    /// applying it twice changes nothing.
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

    /// The generation that members hear of: metadata and the fence have it.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.fence.generation
    }

    /// How the group coordinates.
    #[must_use]
    pub fn kind(&self) -> MembershipKind {
        self.fence.kind
    }

    /// The epoch in which the offsets log takes commits of a member.
    pub(crate) fn epoch_of(&self, member_id: &MemberId) -> Option<i32> {
        self.fence.members.get(member_id).copied()
    }

    /// The proof that the owner of each partition has.
    pub(crate) fn tokens(&self) -> &BTreeMap<TopicIdPartition, FencingToken> {
        &self.fence.tokens
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle)
    }

    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.step, Step::Loading)
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.step, Step::Closed)
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether a group without members needs a fence that says so.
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
    members.iter().map(epoch).collect()
}

#[cfg(test)]
pub(crate) mod tests;
