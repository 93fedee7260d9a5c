//! The messages about mirrors, which copy topics from another cluster. None of them contains a secret, and no request an
//! address.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_access::{Acl, QuotaEntity, QuotaKey, QuotaRate, UserName};
use floe_model::{GroupName, MirrorName, Offset, RaftGroupId, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// What to do with a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorAction {
    /// Creates the mirror, or adds patterns to it. Nothing is created unless all checks pass.
    Add {
        /// The patterns of the topics, in which `*` stands for any text, and a leading `!` excludes.
        topics: Vec<String>,
        /// The patterns of the consumer groups. `None` keeps them, and selects all for a new mirror.
        groups: Option<Vec<String>>,
        /// The limit on the bytes that each node copies per second. `None` keeps it, and 0 removes it.
        rate: Option<u64>,
        /// Local topics to delete and copy again.
        replace: Vec<TopicName>,
    },
    /// Begins to promote topics, unless one is stopped, unverified or behind. Their status shows the outcome.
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
    /// What an addition has found. After a refresh, it has only the problems of what is not copied.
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
    /// Whether this cluster would refuse a deny ACL that may have an effect at the source.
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
    /// `source`, `topic`, `setting`, `batch`, `group`, `schema`, `acl`, `user`, `quota` or `disk`, or `unchecked` for
    /// what was only sampled or could not be read.
    pub kind: String,
    /// What is wrong.
    pub text: String,
    /// Whether the copy or the applications would fail.
    pub is_blocking: bool,
}

/// How the ACLs, users and quotas of a source differ from those of this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessComparison {
    /// The ACLs that a copy adds.
    pub missing_acls: Vec<Acl>,
    /// The ACLs that a copy removes. They were copied from this source, and are now gone there or withheld.
    pub revoked_acls: Vec<Acl>,
    /// The source's allow ACLs that are not copied, because a deny ACL that Floe cannot use may restrict them, or because
    /// they may have been revoked here since a cutover.
    pub withheld_acls: Vec<Acl>,
    /// The other ACLs that only this cluster has. A copy keeps them.
    pub local_acls: Vec<Acl>,
    /// The source's SCRAM users that this cluster lacks.
    pub missing_users: Vec<UserName>,
    /// The other principals of the source's allow ACLs that are no users here. They need one if they use a password.
    pub unknown_principals: Vec<UserName>,
    /// The source's quotas that this cluster lacks, or has with another limit.
    pub missing_quotas: Vec<MissingQuota>,
    /// What cannot be copied or compared.
    pub problems: Vec<SourceProblem>,
}

/// A quota of a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingQuota {
    /// Whose it is.
    pub entity: QuotaEntity,
    /// What it limits.
    pub key: QuotaKey,
    /// The limit.
    pub rate: QuotaRate,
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
    /// The source's high watermark. If a failback has stopped before it reached the source, this is the offset from which
    /// only this cluster has the records.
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
    /// The receiver must support feature level 17.
    Standby(StandbyCall),
}

/// A request about the positions, queues and schemas that a mirror copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandbyCall {
    /// Asks a leader for the log start offsets of partitions.
    LogStarts(Vec<RaftGroupId>),
    /// Makes a leader move the log start offsets of partitions, each in a generation of its mirror.
    Trim(Vec<(RaftGroupId, u64, Offset)>),
    /// Makes a coordinator create a queue.
    CreateQueue(GroupName),
    /// Makes a coordinator delete a queue, unless that is used in this cluster.
    DeleteQueue(GroupName),
    /// Asks for a page of the groups that have only copied offsets.
    CountCopies {
        /// The offsets partition.
        index: u32,
        /// The topics whose offsets count.
        topics: BTreeSet<TopicId>,
        /// The last group of the previous page.
        after: Option<GroupName>,
    },
    /// Makes a coordinator delete the copied offsets that the source no longer has.
    ForgetCopies {
        /// The group.
        group: GroupName,
        /// The topics that were compared.
        topics: BTreeSet<TopicId>,
        /// The partitions in which the source has an offset.
        kept: BTreeSet<PartitionKey>,
    },
    /// Asks the controller for a schema that records of these topics may need, and that is not copied.
    MissingSchema(MirrorName, BTreeSet<TopicName>),
    /// Asks for a page of the committed offsets above 0. The receiver must support feature level 18.
    ListReaders {
        /// The offsets partition.
        index: u32,
        /// The topics whose offsets are listed.
        topics: BTreeSet<TopicId>,
        /// The last item of the previous page.
        after: Option<(GroupName, PartitionKey)>,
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
    /// To `CountCopies`: groups in ascending order, with the numbers of their offsets. The last page is empty.
    Counts(Vec<(GroupName, u64)>),
    /// To `LogStarts`.
    LogStarts(Vec<(PartitionKey, Offset)>),
    /// To any other [`StandbyCall`].
    Done,
    /// To `MissingSchema`: what is missing, if anything.
    MissingSchema(Option<String>),
    /// To `ListReaders`: groups with their partitions, in ascending order. The last page is empty.
    Readers(Vec<(GroupName, PartitionKey)>),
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
