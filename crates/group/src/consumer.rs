//! Groups whose partitions the broker assigns. Members only heartbeat.
//!
//! There are two doors to one membership, and the members of a group all come through one of them.
//! Kafka's members (KIP-848) are judged by their epoch, Floe's own ([`native`]) by a token for each
//! partition.
//!
//! ```text
//! heartbeats -> members and what they read -> targets (of all members at once)
//!   -> a member gives up what others are to have, then it gets what nobody holds
//!   -> CompleteRebalance in metadata -> Fence in the offsets log -> members hear of it
//! ```
//!
//! Invariant: a partition is given to a member only when no other one has it, or has yet to say that
//! it gave it up. A member hears of an epoch, a token or a partition only when metadata and the
//! fence have it. Epochs are generations of the group: they never come again.

mod admission;
mod group;
mod heartbeat;
mod member;
mod native;
mod pattern;
mod profile;
mod reconciliation;
mod targets;

pub use group::{ConsumerGroup, Limits};
pub use heartbeat::{Heartbeat, HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub use native::{NativeHeartbeat, NativeHeartbeatReply, NativeJoin, NativeJoinReply};
pub use pattern::{InvalidPattern, TopicPattern};
