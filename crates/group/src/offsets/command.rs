//! The commands in the log of an offsets partition.
//!
//! Invariant: these types define the log format, so variants may only be appended.

use std::collections::BTreeSet;

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    FencingToken, Generation, GroupName, LeaderEpoch, MemberId, Offset, TopicId, TopicIdPartition,
};
use serde::{Deserialize, Serialize};

use super::Fence;
use crate::versioned::{self, DecodeError};

/// One entry of an offsets group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores offsets if the committer passes the fence.
    Commit {
        /// The group.
        group: GroupName,
        /// The committer's identity.
        committer: Committer,
        /// Time of the proposal.
        at_ms: i64,
        /// What to store.
        offsets: Vec<OffsetCommit>,
    },
    /// Restricts later commits to this generation. The coordinator writes it after the generation
    /// is in the cluster metadata and before any member learns of it.
    Fence(Fence),
    /// Forgets offsets of a group without members.
    DeleteOffsets {
        /// The group.
        group: GroupName,
        /// The partitions.
        partitions: BTreeSet<TopicIdPartition>,
    },
    /// Deletes an empty group's offsets and fence. Its generation number is retained.
    DeleteGroup {
        /// The group.
        group: GroupName,
        /// The group's last generation in the cluster metadata.
        generation: Generation,
    },
    /// Deletes the offsets of deleted topics from all groups.
    ForgetTopics {
        /// The topics.
        topic_ids: BTreeSet<TopicId>,
    },
    /// Deletes the offsets of partitions that no current member subscribes to.
    DeleteUnread {
        /// The group.
        group: GroupName,
        /// The generation whose subscriptions were checked. The command is refused in any other
        /// generation.
        generation: Generation,
        /// The partitions.
        partitions: BTreeSet<TopicIdPartition>,
    },
    /// Deletes the expired offsets of an empty group.
    Expire {
        /// The group.
        group: GroupName,
        /// An offset expires if both its commit and the departure of the group's last member
        /// happened before this time.
        before_ms: i64,
    },
    /// Deletes the fence of a group that has no members and no offsets. Its generation number is
    /// retained.
    DeleteUnused {
        /// The group.
        group: GroupName,
        /// The group's last generation in the cluster metadata.
        generation: Generation,
    },
}

/// The identity under which offsets are committed, which is validated against the group's fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committer {
    /// A client that is not a member (in Kafka: generation -1 and no member id). It may commit only
    /// while the group is fenced as empty.
    Standalone,
    /// A member of a classic group. It may commit offsets for any partition.
    Classic {
        /// Must be listed in the fence.
        member_id: MemberId,
        /// Must equal the fence's.
        generation: Generation,
    },
    /// A member of a KIP-848 group. It may commit offsets for any partition.
    Consumer {
        /// Must be listed in the fence.
        member_id: MemberId,
        /// Must equal the listed one.
        member_epoch: i32,
    },
    /// Like `Owner`, but without a commit number. It appears only in logs written by older
    /// versions.
    Native,
    /// A native member, which must present the fencing token of each partition.
    Owner {
        /// A sequence number that increases with each commit of a member. It keeps a delayed commit
        /// from overwriting newer offsets.
        number: u64,
    },
}

/// A group's committed position in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: Offset,
    /// Epoch of the last record read, if known.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Free text.
    pub metadata: String,
}

/// One offset to store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The offset to store.
    pub committed: CommittedOffset,
    /// The partition's fencing token. Only native groups use it.
    pub token: Option<FencingToken>,
}

/// The bytes of a log entry.
#[must_use]
pub fn encode(command: &Command) -> Vec<u8> {
    versioned::encode(command)
}

/// Decodes a command that [`encode`] wrote.
///
/// # Errors
/// Fails if the bytes have an unknown version, are too large or are malformed.
pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
    versioned::decode::<Command, ENTRY_BYTES_MAX>(bytes)
}
