//! The coordinator side of Kafka's classic group protocol (JoinGroup and SyncGroup).
//!
//! ```text
//! Empty -> Preparing (members join) -> generation replicated -> JoinGroup responses
//!   -> Completing (the leader assigns) -> assignment replicated -> SyncGroup responses -> Stable
//! ```
//!
//! The group leader computes the assignment. The broker relays subscriptions and assignments as
//! opaque bytes, so cooperative rebalancing and Kafka Connect work as they do with Kafka.
//!
//! Invariants:
//! - A member learns of a generation only after the generation is stored in the cluster metadata, and the offsets log
//!   has its fence.
//! - A member learns of an assignment only after it is stored in the cluster metadata.
//! - At most one change is being replicated at a time. Requests that would change the group wait
//!   until it completes.
//! - Every request is answered exactly once.

mod consumer_protocol;
mod conversion;
mod group;
mod join;
mod member;
mod messages;
mod milestones;
mod profile;
mod rebalance;
mod size;
mod sync;
mod vote;

pub(crate) use consumer_protocol::{Assignment, NamedPartitions, Subscription, encode_assignment};
pub use consumer_protocol::{assigned_partitions, claims_partitions, subscribed_topics};
pub(crate) use conversion::{AlignedGroup, AlignedMember, StableGroup, StableMember};
pub use group::{ClassicGroup, Limits};
pub use messages::{Join, JoinReply, MemberMetadata, Protocol, Sync, SyncReply};
