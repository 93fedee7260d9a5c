//! The membership of one group on its coordinator, whatever its kind: events in, actions out.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{FencingToken, Generation, TopicIdPartition};

use crate::offsets::Fence;
use crate::{
    Answer, CONSUMER, Description, GroupState, Proposal, Question, Record, Refusal, Replication,
    Ticket, Topics,
};

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member asks; it is answered exactly once, now or later.
    Question(Ticket, Question),
    /// Topics came, went or grew.
    TopicsChanged(Arc<Topics>),
    /// Somebody wants to commit from outside: see [`Membership::standalone_commits`].
    PrepareStandalone,
    /// Time passed; due at [`Membership::next_deadline_ms`].
    Tick,
    /// Metadata has the proposal: the generation now, and the token of each owned partition. Those
    /// without one have no topic any more.
    ProposalCommitted(Generation, BTreeMap<TopicIdPartition, FencingToken>),
    /// Metadata did not confirm the proposal, or could not be read.
    ProposalFailed(Failure),
    /// The answer to `ReadRecord`: the record, or an empty one at the group's generation.
    RecordRead(Record),
    /// The offsets log applied the fence.
    FenceApplied(Generation),
    /// The offsets log did not confirm the fence.
    FenceFailed(Failure),
}

/// Why a proposal or a fence of a group was not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Another node coordinates: metadata knows a newer coordinator epoch, the offsets log has
    /// another leader or a newer fence. Final.
    NotCoordinator,
    /// Not known to have happened: timed out, no controller, or a generation other than
    /// expected (which an earlier attempt of the same may have caused). Read and try again.
    Unknown,
}

/// What the coordinator is to do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The answer to a question; exactly one for each, now or later.
    Answer(Ticket, Result<Answer, Refusal>),
    /// Propose to metadata, then send `ProposalCommitted` or `ProposalFailed`.
    Propose(Proposal),
    /// Propose to the offsets log, then send `FenceApplied` or `FenceFailed`.
    Fence(Fence),
    /// Read the group's record after a confirmed round to the controller, then send
    /// `RecordRead`, or `ProposalFailed` if that is impossible.
    ReadRecord,
    /// Another node coordinates: drop this membership.
    Close,
}

/// Whether commits from outside are possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandaloneCommits {
    /// The offsets log has an empty fence: propose them.
    Ready,
    /// Not yet: send `PrepareStandalone` once, and look again after later events.
    Pending,
    /// The group has members: refuse them.
    HasMembers,
}

/// One group on its coordinator.
pub trait Membership: Send {
    /// Takes over what the former coordinator left in metadata. Fences first; from then on every
    /// member has one full session timeout.
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action>;

    /// Takes one event in.
    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action>;

    /// When to send `Tick` at the latest, if nothing else happens.
    fn next_deadline_ms(&self) -> Option<u64>;

    /// How far its decisions are replicated.
    fn replication(&self) -> &Replication;

    /// Whether nothing would be lost by dropping this: no members, and none on their way.
    fn is_vacant(&self) -> bool;

    /// The number of members.
    fn member_count(&self) -> usize;

    /// Where the group stands.
    fn state(&self) -> GroupState;

    /// What the group is for; empty if unknown.
    fn protocol_type(&self) -> &str {
        CONSUMER
    }

    /// Whether a member reads the topic. One that cannot be understood may read any.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// The group in full.
    fn describe(&self) -> Description;

    /// Whether commits from outside are possible now.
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
