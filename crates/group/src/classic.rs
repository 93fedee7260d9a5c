//! Membership of classic groups (Kafka's JoinGroup and SyncGroup) on their coordinator.
//!
//! ```text
//! Empty -> Preparing (members join) -> a generation in metadata and in the fence -> joins answered
//!   -> Completing (the leader assigns) -> assignments in metadata -> syncs answered -> Stable
//! ```
//!
//! The broker spreads nothing: what members say to each other is carried as it is, so that
//! cooperative rebalancing and Connect work as with Kafka.
//!
//! Invariant: a member hears of a generation only when metadata and the fence have it, and of
//! an assignment only when metadata has it. One step is on its way at a time; whatever would
//! change the group waits behind it. Every question is answered exactly once.

mod consumer_protocol;
mod group;
mod join;
mod member;
mod messages;
mod milestones;
mod profile;
mod rebalance;
mod sync;
mod vote;

pub use consumer_protocol::{assigned_partitions, subscribed_topics};
pub use group::{ClassicGroup, Limits};
pub use messages::{Join, JoinReply, MemberMetadata, Protocol, Sync, SyncReply};
