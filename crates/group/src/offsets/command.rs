//! The commands in the log of an offsets partition.
//!
//! Invariant: these types define the log format, so variants may only be appended.

use std::collections::BTreeSet;

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    FencingToken, Generation, GroupName, LeaderEpoch, MemberId, Offset, ProducerId, TopicId,
    TopicIdPartition, TransactionNumber, TransactionOutcome,
};
use serde::{Deserialize, Serialize};

use super::{Fence, FenceDelta};
use crate::versioned::{self, DecodeError};

/// One entry of an offsets group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores offsets, provided that the group's fence allows the committer.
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
    /// Records which members may commit offsets from now on: those of the given generation. The coordinator
    /// writes this command after the generation is stored in the cluster metadata, and before any member learns
    /// of the generation.
    Fence(Fence),
    /// Forgets offsets of a group without members.
    DeleteOffsets {
        /// The group.
        group: GroupName,
        /// The partitions.
        partitions: BTreeSet<TopicIdPartition>,
    },
    /// Deletes the offsets of a group without members, and the group's fence. The group's generation number is
    /// retained.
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
        /// The generation in which the coordinator checked the members' subscriptions. The command is refused
        /// if the group is now in a different generation.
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
    /// Deletes the fence of a group that has no members and no offsets. The group's generation number is retained.
    DeleteUnused {
        /// The group.
        group: GroupName,
        /// The group's last generation in the cluster metadata.
        generation: Generation,
    },
    /// Stores offsets that take effect if a transaction commits. This and the following commands require feature
    /// level 8.
    Stage(Stage),
    /// The marker of a transaction, which commits or discards its staged offsets.
    EndTransaction {
        /// The transaction's producer.
        producer_id: ProducerId,
        /// The transaction.
        number: TransactionNumber,
        /// Whether it commits.
        outcome: TransactionOutcome,
    },
    /// Forgets the producers whose last transaction ended at least a day ago.
    ExpireProducers,
    /// Forgets the generations of all deleted groups. It requires feature level 10.
    ForgetDeleted,
    /// Stores offsets that a mirror has read from its source, unless the group has members. It requires feature level 15.
    CopyOffsets {
        /// The group.
        group: GroupName,
        /// When the mirror began to read them. They do not replace offsets that it has read later.
        read_at_ms: i64,
        /// Each offset, and when its topic began to follow the source. It does not replace a later local commit.
        offsets: Vec<(OffsetCommit, i64)>,
    },
    /// Stores the offsets of a topic that is being restored, even if the group has members. It requires feature level 17.
    RestoreOffsets {
        /// The group.
        group: GroupName,
        /// What to store. An offset never replaces a stored one.
        offsets: Vec<OffsetCommit>,
    },
    /// Deletes copied offsets that their source no longer has, unless the group has members or has committed here.
    /// It requires feature level 17.
    ForgetCopies {
        /// The group.
        group: GroupName,
        /// The partitions.
        partitions: BTreeSet<TopicIdPartition>,
    },
    /// Like `Fence`, but names only what differs from the fence of the previous generation. It requires feature level 18.
    AmendFence(FenceDelta),
}

/// The offsets that a transaction commits for one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The transaction, as its coordinator has verified it.
    pub number: TransactionNumber,
    /// The group.
    pub group: GroupName,
    /// The member that read the records. As in Kafka, a producer that names no member may commit even while the group
    /// has members.
    pub committer: Option<Committer>,
    /// What to store.
    pub offsets: Vec<OffsetCommit>,
}

/// The identity of the client that commits offsets. This identity is validated against the group's fence, the
/// log entry that lists which members may commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committer {
    /// A client that is not a member (in Kafka: generation -1 and no member id). Such a client may commit only
    /// while the offsets log records that the group has no members.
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
    /// A member that uses Floe's own (native) protocol. This variant is like `Owner`, but has no commit
    /// sequence number. It appears only in logs that older versions of Floe wrote.
    Native,
    /// A member that uses Floe's own (native) protocol. For each partition in the commit, the member must
    /// present the fencing token that proves its ownership.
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
    /// The leader epoch of the last record that the consumer read, if known.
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
    /// The fencing token that proves that the committer owns the partition. Only groups that use Floe's own
    /// (native) protocol have fencing tokens.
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
