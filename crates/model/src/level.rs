//! Feature levels, which let old and new builds run in one cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A feature level: one version number for replicated commands, messages between nodes, and files.
/// Data of a level is written only after every node supports that level. Each build reads all
/// levels up to its newest. A level that enables several features is named after the main one,
/// and from level 17 on each of the others has an alias, which the code that it guards uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// The level of the first release.
    pub const FIRST: Self = Self(1);
    /// Adds automatic management of metadata voters, replica reassignment, and node
    /// decommissioning.
    pub const REASSIGNMENT: Self = Self(2);
    /// Adds the topic settings of Kafka 4.4.
    pub const KAFKA_TOPIC_SETTINGS: Self = Self(3);
    /// Adds users, ACLs and quotas.
    pub const ACCESS: Self = Self(4);
    /// Users can change their own passwords.
    pub const PASSWORD_CHANGES: Self = Self(5);
    /// ACLs can apply to address ranges.
    pub const ACL_RANGES: Self = Self(6);
    /// Adds log compaction and the key index.
    pub const TABLES: Self = Self(7);
    /// Adds transactions.
    pub const TRANSACTIONS: Self = Self(8);
    /// Adds the addresses of named listeners.
    pub const LISTENERS: Self = Self(9);
    /// Adds budgets for replicated state, and recovery from damaged disks and restored volumes.
    pub const BUDGETS_AND_REPAIR: Self = Self(10);
    /// Adds cluster-wide topic defaults, batches of up to 16 MiB, and leader epochs that continue in a re-created topic.
    pub const TOPIC_DEFAULTS: Self = Self(11);
    /// Large entries are written only to their segment, and the journal refers to them.
    pub const WRITE_ONCE: Self = Self(12);
    /// Adds tiered storage.
    pub const TIERED: Self = Self(13);
    /// Adds share groups.
    pub const QUEUES: Self = Self(14);
    /// Adds mirrors.
    pub const MIRRORS: Self = Self(15);
    /// Adds the schema registry, and relayed heartbeats of share consumers.
    pub const SCHEMAS: Self = Self(16);
    /// Adds backups that are consistent across partitions.
    pub const CONSISTENT_BACKUPS: Self = Self(17);
    /// Adds backups that an operator requests.
    pub const BACKUPS_ON_REQUEST: Self = Self::CONSISTENT_BACKUPS;
    /// Adds the restore of single topics, and an expiry of backups that spares those which a restore reads.
    pub const TOPIC_RESTORES: Self = Self::CONSISTENT_BACKUPS;
    /// A restored partition stores the newest term from before its restore.
    pub const RESTORED_TERMS: Self = Self::CONSISTENT_BACKUPS;
    /// The metadata records the offsets whose objects in the bucket cannot be read.
    pub const UNREADABLE_RANGES: Self = Self::CONSISTENT_BACKUPS;
    /// The coordinator assigns partitions to share consumers, and stores the assignment.
    pub const SHARE_ASSIGNMENTS: Self = Self::CONSISTENT_BACKUPS;
    /// A planned leader change hands a queue's running jobs over to the next leader.
    pub const QUEUE_HANDOVERS: Self = Self::CONSISTENT_BACKUPS;
    /// Adds the settings for the delivery delay and the jitter of a queue.
    pub const DELIVERY_DELAYS: Self = Self::CONSISTENT_BACKUPS;
    /// Replicas store the position of a redrive, so that it reopens each record once.
    pub const REDRIVE_POSITIONS: Self = Self::CONSISTENT_BACKUPS;
    /// Leaders warn before retention deletes dead letters that have not been redriven.
    pub const DEAD_LETTER_WARNINGS: Self = Self::CONSISTENT_BACKUPS;
    /// Adds the topic settings that require a registered schema.
    pub const SCHEMA_VALIDATION: Self = Self::CONSISTENT_BACKUPS;
    /// An import can bring a soft-deleted schema version back.
    pub const SCHEMA_UNDELETION: Self = Self::CONSISTENT_BACKUPS;
    /// A Protobuf schema's fingerprint also covers the indexes of its messages.
    pub const NUMBERED_FINGERPRINTS: Self = Self::CONSISTENT_BACKUPS;
    /// The metadata records which ACLs a mirror has copied, so that it can also revoke them.
    pub const MIRRORED_ACLS: Self = Self::CONSISTENT_BACKUPS;
    /// Mirrors copy queues and their progress.
    pub const MIRRORED_QUEUES: Self = Self::CONSISTENT_BACKUPS;
    /// Mirrors copy the source's schemas.
    pub const MIRRORED_SCHEMAS: Self = Self::CONSISTENT_BACKUPS;
    /// Mirrors follow the source's trims and deletions.
    pub const MIRRORED_TRIMS: Self = Self::CONSISTENT_BACKUPS;
    /// A mirror's patterns can exclude names, and can select topics that begin with `__`.
    pub const MIRROR_PATTERNS: Self = Self::CONSISTENT_BACKUPS;
    /// Checkpoints record the obsolete part of the journal, the size of records, and ranges of deleted groups.
    pub const EXTENDED_CHECKPOINTS: Self = Self::CONSISTENT_BACKUPS;
    /// Checkpoint files reserve the space that the next checkpoint needs on a full disk.
    pub const CHECKPOINT_RESERVE: Self = Self::CONSISTENT_BACKUPS;
    /// Frames between nodes have checksums if the connection has no TLS.
    pub const PEER_CHECKSUMS: Self = Self::CONSISTENT_BACKUPS;
    /// The replica sets of new partitions vary, and balancing takes traffic into account.
    pub const LARGE_CLUSTERS: Self = Self(18);
    /// Adds group records of several MiB and their deltas, groups that mix both consumer protocols, and the timeouts of single groups.
    pub const LARGE_GROUPS: Self = Self::LARGE_CLUSTERS;
    /// Adds the protection of topics against the deletion of their records.
    pub const PROTECTED_TOPICS: Self = Self::LARGE_CLUSTERS;
    /// Adds the final backup of a deleted topic, and the restores that copy a topic, replace one, or reset a group.
    pub const LIVE_RESTORES: Self = Self::LARGE_CLUSTERS;
    /// Adds the recovery of single Raft groups that have lost their majority.
    pub const GROUP_RECOVERY: Self = Self(19);
    /// A new disk waits for consent if a Raft group has no majority without the old one.
    pub const GUARDED_REPLACEMENTS: Self = Self::GROUP_RECOVERY;
    /// After a repair, the leader of a partition replaces the states of all replicas with its own.
    pub const ALIGNED_STATES: Self = Self::GROUP_RECOVERY;
    /// A checkpoint saves the recent state of a partition with very many producers in a file.
    pub const LARGE_RECENT_STATES: Self = Self::GROUP_RECOVERY;
    /// A topic that is restored with all its records keeps its id for Kafka clients.
    pub const KAFKA_TOPIC_IDS: Self = Self::GROUP_RECOVERY;
    /// A trim or a stricter cleanup of a covered topic waits for a backup of its records.
    pub const BACKUPS_BEFORE_REMOVAL: Self = Self::GROUP_RECOVERY;
    /// Coordinators read subscription patterns in all of RE2's syntax.
    pub const RE2_PATTERNS: Self = Self::GROUP_RECOVERY;
    /// Adds the setting with which a queue keeps the order of each key.
    pub const ORDERED_QUEUES: Self = Self::GROUP_RECOVERY;
    /// The newest that this build reads and writes.
    pub const NEWEST: Self = Self::GROUP_RECOVERY;

    /// The newest level that lacks the features of this one.
    #[doc(hidden)]
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

// `floe-client` re-exports `Level`, so the released names remain as aliases.
impl Level {
    /// An alias of [`Self::REASSIGNMENT`].
    pub const OPERATIONS: Self = Self::REASSIGNMENT;
    /// An alias of [`Self::KAFKA_TOPIC_SETTINGS`].
    pub const THIRD: Self = Self::KAFKA_TOPIC_SETTINGS;
    /// An alias of [`Self::PASSWORD_CHANGES`].
    pub const FIFTH: Self = Self::PASSWORD_CHANGES;
    /// An alias of [`Self::ACL_RANGES`].
    pub const SIXTH: Self = Self::ACL_RANGES;
    /// An alias of [`Self::LISTENERS`].
    pub const PLATFORM: Self = Self::LISTENERS;
    /// An alias of [`Self::BUDGETS_AND_REPAIR`].
    pub const SAFETY: Self = Self::BUDGETS_AND_REPAIR;
    /// An alias of [`Self::TOPIC_DEFAULTS`].
    pub const COMPATIBILITY: Self = Self::TOPIC_DEFAULTS;
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
