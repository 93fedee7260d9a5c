//! The coordinator side of groups with server-side assignment.
//!
//! One state machine serves two protocols, and all members of a group use the same one. With
//! Kafka's consumer protocol (KIP-848), commits are validated by member epoch. With Floe's native
//! protocol (`native`), they are validated by a fencing token per partition. A KIP-848 group can also have members
//! that send classic requests (`classic_members`).
//!
//! ```text
//! heartbeats -> members and subscriptions -> target assignment
//!   -> each member releases its revoked partitions, then receives its new ones
//!   -> CompleteRebalance in metadata -> Fence in the offsets log -> responses to members
//! ```
//!
//! Invariants:
//! - A partition is assigned to a member only after its previous owner has released it or has left
//!   the group.
//! - A member learns of an epoch, a fencing token or a partition only after the change is stored in the cluster
//!   metadata, and the offsets log has the new fence.
//! - Epochs are group generations and are never reused.

mod admission;
mod census;
mod classic_members;
mod conversion;
mod group;
mod heartbeat;
mod member;
mod native;
mod pattern;
mod profile;
mod reconciliation;
mod size;
mod targets;

pub use group::{ConsumerGroup, Limits};
pub use heartbeat::{Heartbeat, HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub use native::{NativeHeartbeat, NativeHeartbeatReply, NativeJoin, NativeJoinReply};
pub use pattern::{InvalidPattern, TopicPattern};
pub use profile::{held_partitions, is_classic, stored_pattern};
