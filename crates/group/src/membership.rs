//! The interface between a coordinator and the state machine of one group, for all protocols.
//!
//! The coordinator passes in events and performs the actions that the state machine returns.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{FencingToken, Generation, Level, MembershipKind, TopicIdPartition};

use crate::offsets::Fence;
use crate::{
    Answer, CONSUMER, Description, GroupState, MemberRefusal, MemberRequest, Proposal, Record,
    Replication, Ticket, Topics,
};

/// An input to a group's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A request from a member. It is answered exactly once, immediately or later.
    Request(Ticket, MemberRequest),
    /// Topics were created or deleted, or gained partitions.
    TopicsChanged(Arc<Topics>),
    /// A client that is not a member wants to commit offsets. See
    /// [`Membership::standalone_commits`].
    PrepareStandalone,
    /// The classic members with this generation must rejoin, so that they read the committed offsets again.
    Rejoin(Generation),
    /// Time passed; due at [`Membership::next_deadline_ms`].
    Tick,
    /// The cluster metadata committed the proposed membership change. The event carries the current generation,
    /// and the fencing token of each partition that has an owner. Partitions of deleted topics have no token.
    ProposalCommitted(Generation, BTreeMap<TopicIdPartition, FencingToken>),
    /// The cluster metadata did not confirm the proposed membership change, or the group's record could not be
    /// read.
    ProposalFailed(Failure),
    /// The result of the `ReadRecord` action: the group's record in the cluster metadata. If the metadata has
    /// no record for the group, the event carries an empty record with the group's generation.
    RecordRead(Record),
    /// The offsets log applied the fence.
    FenceApplied(Generation),
    /// The offsets log did not confirm the fence, the log entry that lists which members may commit offsets.
    FenceFailed(Failure),
}

impl Event {
    /// Whether this is a classic heartbeat or a commit. They are frequent, and change no member.
    pub(crate) fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Request(_, MemberRequest::Heartbeat(_) | MemberRequest::Commit(..))
        )
    }
}

/// The reason why a write to the cluster metadata (a proposal) or to the offsets log (a fence) was not
/// confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This node is no longer the group's coordinator, so the write is not retried. Either the cluster metadata has a
    /// newer coordinator epoch, or the offsets log has another leader or a newer fence.
    NotCoordinator,
    /// It is unknown whether the write took effect. The cause is a timeout, a missing controller, or an
    /// unexpected generation, which an earlier attempt of the same write may have created. The group reads its
    /// record from the cluster metadata and retries.
    Unknown,
}

/// An action for the coordinator. Actions must be performed in the order in which they are
/// returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the response to a request. Each request gets exactly one.
    Answer(Ticket, Result<Answer, MemberRefusal>),
    /// Propose this membership change to the cluster metadata, and report the result to the group with the
    /// event `ProposalCommitted` or `ProposalFailed`.
    Propose(Proposal),
    /// Append this fence to the offsets log, and report the result to the group with the event `FenceApplied` or
    /// `FenceFailed`.
    Fence(Fence),
    /// Read the group's record from the cluster metadata, after the controller confirms that the metadata is up
    /// to date. Report the result to the group with the event `RecordRead`, or `ProposalFailed` if the read
    /// fails.
    ReadRecord,
    /// Drop this group's in-memory state, because another node is now the group's coordinator.
    Close,
}

/// Whether a client that is not a member can commit offsets for the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandaloneCommits {
    /// The offsets log records that the group has no members, so commits from non-members can be proposed.
    Ready,
    /// The offsets log does not record yet that the group has no members. The coordinator must send the event
    /// `PrepareStandalone` once, and check again after later events.
    Pending,
    /// The group has members: refuse them.
    HasMembers,
}

/// One group on its coordinator.
pub trait Membership: Send {
    /// Restores the group from the record that the previous coordinator stored in the cluster metadata. The group first
    /// writes a fence to the offsets log. After that write, each member gets a full session timeout.
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action>;

    /// Handles one event and returns the resulting actions.
    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action>;

    /// When the coordinator must send `Tick`. The group may then find that heartbeats have extended every session.
    fn next_deadline_ms(&self) -> Option<u64>;

    /// The replication state of the group's membership changes.
    fn replication(&self) -> &Replication;

    /// The group's protocol. During a change of protocol, the stored group still has the former one.
    fn kind(&self) -> MembershipKind {
        self.replication().kind()
    }

    /// Whether the coordinator can drop the group's in-memory state without losing anything, because the group
    /// has no members and no pending joins.
    fn is_vacant(&self) -> bool;

    /// The number of members.
    fn member_count(&self) -> usize;

    /// The estimated memory of the group's members and their assignments.
    fn size_bytes(&self) -> usize;

    /// How much a request would add to [`Membership::size_bytes`] if the group accepted it.
    fn growth_bytes(&self, request: &MemberRequest) -> usize;

    /// Sets how much memory the group may take for partitions that it has not assigned so far. Only groups whose
    /// partitions the coordinator assigns can grow without a request.
    fn set_room(&mut self, _room_bytes: usize) {}

    /// Sets the cluster's feature level. A new group assumes the newest.
    fn set_level(&mut self, _level: Level) {}

    /// How many subscribed partitions have no owner, because the budget or the group's record has no room for them.
    fn omitted_partitions(&self) -> usize {
        0
    }

    /// The group's state.
    fn state(&self) -> GroupState;

    /// The protocol type, or empty if it is unknown.
    fn protocol_type(&self) -> &str {
        CONSUMER
    }

    /// Whether any member subscribes to the topic. A subscription that cannot be parsed counts as
    /// matching every topic.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// Describes the group and its members.
    fn describe(&self) -> Description;

    /// Whether a client that is not a member can commit offsets now.
    fn standalone_commits(&self) -> StandaloneCommits {
        let replication = self.replication();
        match self.member_count() {
            0 if replication.is_idle() && replication.is_fenced() => StandaloneCommits::Ready,
            0 => StandaloneCommits::Pending,
            _ if replication.is_loading() => StandaloneCommits::Pending,
            _ => StandaloneCommits::HasMembers,
        }
    }
}
