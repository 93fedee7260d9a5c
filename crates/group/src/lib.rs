//! Consumer groups: committed offsets with their fence, and membership with its rebalances.
//!
//! [`offsets`] is replicated in the log of an offsets Raft group and alone decides whether a commit
//! passes. A [`Membership`] is soft state of the group's coordinator. Members of [`classic`] groups
//! assign partitions among themselves; in all others ([`consumer`]) the broker does.
//!
//! Invariant: pure state machines. No clock, no randomness, no I/O; time and identities arrive in
//! commands and events. What a membership decides is true only once metadata and then the offsets
//! log have it, and only then do members hear of it.

mod assignor;
pub mod classic;
mod client;
pub mod consumer;
mod description;
mod membership;
pub mod offsets;
mod question;
mod refusal;
mod replication;

pub use assignor::{Assignor, Subscriber, TopicShape, Topics, assign};
pub use client::Client;
pub use description::{Description, GroupState, MemberDescription};
pub use floe_model::versioned::DecodeError;
pub use membership::{Action, Event, Failure, Membership, StandaloneCommits};
pub use question::{Answer, Claim, Departure, Question, Ticket};
pub use refusal::Refusal;
pub use replication::{Proposal, Record, Replication};

use floe_model::versioned;

/// The protocol type of groups that read topics.
pub const CONSUMER: &str = "consumer";
