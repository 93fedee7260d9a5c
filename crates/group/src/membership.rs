//! The interface between a coordinator and the state machine of one group, for all protocols.
//!
//! The coordinator passes in events and performs the actions that the state machine returns.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{FencingToken, Generation, TopicIdPartition};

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
    /// Time passed; due at [`Membership::next_deadline_ms`].
    Tick,
    /// The cluster metadata committed the proposal. Carries the current generation and the token of
    /// each owned partition. Partitions of deleted topics have no token.
    ProposalCommitted(Generation, BTreeMap<TopicIdPartition, FencingToken>),
    /// The cluster metadata did not confirm the proposal or could not be read.
    ProposalFailed(Failure),
    /// The result of `ReadRecord`. If the group has no record, this is an empty one with the
    /// group's generation.
    RecordRead(Record),
    /// The offsets log applied the fence.
    FenceApplied(Generation),
    /// The offsets log did not confirm the fence.
    FenceFailed(Failure),
}

/// The reason why a proposal or a fence was not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This node is no longer the coordinator: the metadata has a newer coordinator epoch, or the
    /// offsets log has another leader or a newer fence. The step is not retried.
    NotCoordinator,
    /// The outcome is unknown because of a timeout, a missing controller, or an unexpected
    /// generation (which an earlier attempt may have caused). The group reads its record and
    /// retries.
    Unknown,
}

/// An action for the coordinator. Actions must be performed in the order in which they are
/// returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the response to a request. Each request gets exactly one.
    Answer(Ticket, Result<Answer, MemberRefusal>),
    /// Propose to metadata, then send `ProposalCommitted` or `ProposalFailed`.
    Propose(Proposal),
    /// Propose to the offsets log, then send `FenceApplied` or `FenceFailed`.
    Fence(Fence),
    /// Read the group's up-to-date record from the cluster metadata, confirmed by the controller.
    /// Then send `RecordRead`, or `ProposalFailed` if the read fails.
    ReadRecord,
    /// Another node is now the coordinator, so drop this membership.
    Close,
}

/// Whether a client that is not a member can commit offsets for the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandaloneCommits {
    /// The group is fenced as empty, so such commits can be proposed.
    Ready,
    /// The group is not fenced as empty yet. Send `PrepareStandalone` once, and check again after
    /// later events.
    Pending,
    /// The group has members: refuse them.
    HasMembers,
}

/// One group on its coordinator.
pub trait Membership: Send {
    /// Restores the group from the record that the previous coordinator stored in the cluster
    /// metadata. The group is fenced first, and each member then gets a full session timeout.
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action>;

    /// Handles one event and returns the resulting actions.
    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action>;

    /// The latest time at which the coordinator must send `Tick`.
    fn next_deadline_ms(&self) -> Option<u64>;

    /// The replication state of the group's membership changes.
    fn replication(&self) -> &Replication;

    /// Whether this state can be dropped without loss, because the group has no members and no
    /// pending joins.
    fn is_vacant(&self) -> bool;

    /// The number of members.
    fn member_count(&self) -> usize;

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
