//! The state machines of consumer groups: membership, rebalancing and committed offsets.
//!
//! [`offsets`] is replicated in an offsets partition and makes the final decision on every commit.
//! It checks the commit against the group's *fence*, a log entry that lists the current generation
//! and its members. A [`Membership`] is the coordinator's in-memory state for one group. In a
//! [`classic`] group the members assign partitions; in a [`consumer`] group the broker does. A [`KafkaGroup`] changes
//! between the two while it has members.
//!
//! Invariants:
//! - The state machines are pure. They use no clock, randomness or I/O; times and ids arrive in
//!   commands and events.
//! - A membership change is replicated first to the cluster metadata and then to the offsets log.
//!   Members learn of it only after both steps.

mod assignor;
pub mod classic;
mod client;
pub mod consumer;
mod description;
mod membership;
mod migration;
pub mod offsets;
mod refusal;
mod replication;
mod request;
pub mod share;
pub mod size;

pub use assignor::{Assignor, Subscriber, TopicShape, Topics, assign};
pub use client::Client;
pub use description::{Description, GroupState, MemberDescription};
pub use floe_model::versioned::DecodeError;
pub use membership::{Action, Event, Failure, Membership, StandaloneCommits};
pub use migration::KafkaGroup;
pub use refusal::{MemberRefusal, Obstacle};
pub use replication::{Proposal, Record, Replication};
pub use request::{Answer, Claim, Departure, MemberRequest, Ticket};

use floe_model::versioned;

/// The protocol type of groups that read topics.
pub const CONSUMER: &str = "consumer";
