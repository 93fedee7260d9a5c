//! The messages about mirrors, which copy topics from another cluster. None of them contains a secret, and no request an
//! address.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_access::Acl;
use floe_model::{GroupName, MirrorName, Offset, RaftGroupId, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// What to do with a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorAction {
    /// Creates the mirror, or adds patterns to it. Nothing is created unless all checks pass.
    Add {
        /// The patterns of the topics, in which `*` stands for any text.
        topics: Vec<String>,
        /// The patterns of the consumer groups. `None` keeps them, and selects all for a new mirror.
        groups: Option<Vec<String>>,
        /// The limit on the bytes that each node copies per second. `None` keeps it, and 0 removes it.
        rate: Option<u64>,
        /// Local topics to delete and copy again.
        replace: Vec<TopicName>,
    },
    /// Begins to promote topics. Their status shows the outcome.
    Promote {
        /// The topics.
        topics: Vec<TopicName>,
        /// How long the source must be idle.
        idle_ms: u32,
        /// When to give up.
        timeout_ms: u32,
    },
    /// Makes topics writable without contacting the source.
    FailOver(Vec<TopicName>),
    /// Begins to compare topics with the source, except in partitions that already have a verification with this id.
    Verify {
        /// The topics.
        topics: Vec<TopicName>,
        /// Identifies the results in the status.
        id: u64,
    },
    /// Copies the final offsets of a group that has no members at the source.
    CopyGroup(GroupName),
    /// Deletes a mirror whose topics are all promoted or deleted.
    Delete,
    /// Adds the source's new topics and partitions now, instead of within the next seconds.
    Refresh,
}

/// The outcome of a [`MirrorAction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MirrorOutcome {
    /// The action was carried out or has begun.
    Done,
    /// What an addition has found.
    Added(SourceReport),
    /// So many offsets of the group are copied.
    Copied(u32),
    /// The action is not possible yet, for this reason.
    NotYet(String),
}

/// What a mirror would copy from a source, and what it would not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceReport {
    /// The number of the source's brokers.
    pub brokers: u32,
    /// Whether connections use TLS and SASL, for people.
    pub protection: String,
    /// The selected topics.
    pub topics: Vec<TopicName>,
    /// The number of selected consumer groups.
    pub groups: u32,
    /// What would break or differ.
    pub problems: Vec<SourceProblem>,
    /// The source's ACLs that this cluster lacks and would accept.
    pub missing_acls: Vec<Acl>,
    /// Whether this cluster would refuse one of the source's deny ACLs.
    pub refuses_deny_acl: bool,
    /// The size of one replica of the topics.
    pub size_bytes: Option<u64>,
    /// The size of all their replicas in this cluster.
    pub needed_bytes: Option<u64>,
    /// The free space of this cluster's disks.
    pub free_bytes: u64,
    /// How fast one node has read a sample.
    pub read_bytes_per_s: Option<u64>,
}

/// Something that a migration would break or change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceProblem {
    /// `source`, `topic`, `setting`, `batch`, `group`, `acl` or `disk`.
    pub kind: String,
    /// What is wrong.
    pub text: String,
    /// Whether the copy or the applications would fail.
    pub is_blocking: bool,
}

/// A mirror and the state of its topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    /// Its name, which is that of its source.
    pub name: MirrorName,
    /// The patterns of its topics.
    pub topic_patterns: Vec<String>,
    /// The patterns of its consumer groups.
    pub group_patterns: Vec<String>,
    /// The limit on the bytes that each node copies per second.
    pub rate: Option<u64>,
    /// The cluster's time of this report.
    pub at_ms: i64,
    /// When the group offsets that were copied last had been read.
    pub offsets_read_at_ms: Option<i64>,
    /// How many of the source's ACLs this cluster lacks.
    pub missing_acls: Option<u32>,
    /// Why topics, settings or offsets cannot be copied.
    pub problems: Vec<String>,
    /// Its topics, by name.
    pub topics: Vec<MirrorTopic>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// Its name.
    pub name: TopicName,
    /// Whether it follows the source.
    pub phase: MirrorPhase,
    /// Why its last promotion was given up.
    pub failed_promotion: Option<String>,
    /// Where the mirror has ended in each partition, once all are writable.
    pub cutover: Option<Vec<Offset>>,
    /// The last known high watermark of each partition at the source.
    pub source_ends: Vec<Option<Offset>>,
    /// The progress of each partition whose leader has responded.
    pub partitions: Vec<Option<MirrorProgress>>,
}

/// Whether a topic follows its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MirrorPhase {
    /// It does, and refuses producers.
    Mirroring,
    /// It does, and producers wait.
    Promoting,
    /// It had all records of its source when it stopped.
    Promoted,
    /// It stopped without asking its source.
    FailedOver,
}

/// How far the leader of a partition has copied it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorProgress {
    /// The offset after the last copied one.
    pub end: Offset,
    /// Whether the partition has stopped following the source for good.
    pub has_ended: bool,
    /// Whether the initial copy is complete.
    pub has_caught_up: bool,
    /// The source's high watermark.
    pub source_end: Option<Offset>,
    /// The first offset of the transaction at the source that holds the mirror back.
    pub open_transaction: Option<Offset>,
    /// When the source last responded.
    pub reached_at_ms: Option<i64>,
    /// The latest time by which the partition has all that the source had written.
    pub complete_at_ms: Option<i64>,
    /// The latest offsets that the source has deleted before they were copied.
    pub skipped: Option<Range<Offset>>,
    /// Whether the copy may differ from the source, so that a promotion requires a successful verification.
    pub needs_verification: bool,
    /// Why nothing is copied at the moment.
    pub fault: Option<String>,
    /// Whether that will not change by itself.
    pub is_stopped: bool,
    /// The latest verification and its id.
    pub verification: Option<(u64, MirrorVerification)>,
}

/// The comparison of a partition with its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MirrorVerification {
    /// It has no result yet.
    Running,
    /// Both sides have the same records, of which there are so many.
    Equal(u64),
    /// The first offset at which they differ, and how.
    Different(Offset, String),
    /// One side cannot be read.
    Failed(String),
}

/// A request between nodes about mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorCall {
    /// Asks a leader for the progress of partitions, each in a generation.
    Progress(Vec<(RaftGroupId, u64)>),
    /// Asks the controller what it knows of a source.
    Notes(MirrorName),
    /// Makes a leader verify partitions under an id.
    Verify(Vec<RaftGroupId>, u64),
    /// Makes a group's coordinator store copied offsets.
    CopyOffsets {
        /// The group.
        group: GroupName,
        /// When the mirror began to read them.
        read_at_ms: i64,
        /// The offsets, with their metadata.
        offsets: Vec<(PartitionKey, Offset, String)>,
    },
}

/// The response to a [`MirrorCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorReply {
    /// To `Progress` and `Verify`, in the same order. The latter has no items.
    Progress(Vec<Option<MirrorProgress>>),
    /// To `Notes`.
    Notes(MirrorNotes),
    /// To `CopyOffsets`: whether the group now has all of them, or `None` if it has members.
    Copied(Option<bool>),
}

/// What the controller knows of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorNotes {
    /// When the group offsets that were copied last had been read.
    pub offsets_read_at_ms: Option<i64>,
    /// Since when this controller has tried to copy them.
    pub offsets_tried_since_ms: Option<i64>,
    /// Why group offsets cannot be copied.
    pub offsets_problem: Option<String>,
    /// Why topics or settings cannot be copied.
    pub problems: Vec<String>,
    /// How many of the source's ACLs this cluster lacks.
    pub missing_acls: Option<u32>,
    /// The source's high watermarks, by the ids of the local topics.
    pub source_ends: BTreeMap<TopicId, Vec<Option<Offset>>>,
}
