//! The table of all topic settings that a Kafka client may use.
//!
//! A setting is *honoured* if the broker acts on it. It is accepted without effect only if ignoring
//! it can neither lose a record nor weaken a guarantee, for example when it tunes Kafka's file
//! layout. Values that would require an unsupported feature are refused.
//!
//! Invariant: a new setting has a feature level that no release has yet. Otherwise, old nodes would refuse a command that
//! new nodes apply, and the metadata would diverge. `setting_levels.txt` pins the settings of each level.

use floe_model::Level;
use floe_model::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, REPLICATION_MAX};

use super::schemas::{STRATEGIES, TOPIC_NAME};
use super::setting::{Effect, Setting, SettingKind};

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const COMPACTION_OPT_IN: &str = "compaction.opt.in";
pub(super) const COMPRESSION_TYPE: &str = "compression.type";
pub(super) const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
pub(super) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(super) const KEY_INDEX: &str = "key.index.enable";
pub(super) const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
pub(super) const KEY_VALIDATION: &str = "confluent.key.schema.validation";
pub(super) const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub(super) const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub(super) const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";
pub(super) const MAX_DECOMPRESSED_MESSAGE_BYTES: &str = "max.decompressed.message.bytes";
pub(super) const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub(super) const MIN_CLEANABLE_DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub(super) const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub(super) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(super) const REMOTE_COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const REMOTE_COPY_LAG_BYTES: &str = "remote.copy.lag.bytes";
pub(super) const REMOTE_COPY_LAG_MS: &str = "remote.copy.lag.ms";
pub(super) const REMOTE_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(super) const REMOTE_STORAGE: &str = "remote.storage.enable";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const SEGMENT_BYTES: &str = "segment.bytes";
pub(super) const SEGMENT_MS: &str = "segment.ms";
pub(super) const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
pub(super) const TIMESTAMP_BEFORE_MAX: &str = "message.timestamp.before.max.ms";
pub(super) const TIMESTAMP_DIFFERENCE_MAX: &str = "message.timestamp.difference.max.ms";
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(super) const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";
pub(super) const VALUE_VALIDATION: &str = "confluent.value.schema.validation";

/// The key of the setting that protects a topic against deletion.
pub const PROTECTION: &str = "deletion.protection";

pub(super) const FOREVER: &str = "9223372036854775807";

const fn long(min: i64) -> SettingKind {
    SettingKind::Long { min, max: i64::MAX }
}

const fn int(min: i32, max: i32) -> SettingKind {
    SettingKind::Int { min, max }
}

const fn honoured(
    key: &'static str,
    since: Level,
    node_key: &'static str,
    kind: SettingKind,
    default: &'static str,
    doc: &'static str,
) -> Setting {
    Setting {
        key,
        node_key: Some(node_key),
        kind,
        default,
        effect: Effect::Honoured,
        since,
        doc,
    }
}

const fn kept(
    key: &'static str,
    since: Level,
    node_key: &'static str,
    kind: SettingKind,
    default: &'static str,
    doc: &'static str,
) -> Setting {
    Setting {
        effect: Effect::None,
        ..honoured(key, since, node_key, kind, default, doc)
    }
}

const fn retired(setting: Setting) -> Setting {
    Setting {
        effect: Effect::Retired,
        ..setting
    }
}

const fn topic_only(setting: Setting) -> Setting {
    Setting {
        node_key: None,
        ..setting
    }
}

const PACED: &str = "No effect: replica recovery is throttled automatically.";
const SYNCED: &str =
    "No effect: a majority of the replicas syncs every record before it is acknowledged.";
const LEVEL: &str = "No effect: the codec's own default level is used.";

/// Every setting of a topic.
pub const SETTINGS: &[Setting] = &[
    honoured(
        CLEANUP_POLICY,
        Level::FIRST,
        "log.cleanup.policy",
        SettingKind::Words(&["delete", "compact"]),
        "delete",
        "How old records are cleaned up. `delete` removes them according to retention.ms and \
         retention.bytes. `compact` keeps the newest record of each key and rejects records without \
         a key. An empty list keeps every record.",
    ),
    topic_only(honoured(
        COMPACTION_OPT_IN,
        Level::TABLES,
        "",
        SettingKind::Boolean,
        "false",
        "Allows the compaction of a topic that was created before feature level 7. Newer \
         topics do not need it. Specific to Floe.",
    )),
    honoured(
        COMPRESSION_TYPE,
        Level::FIRST,
        COMPRESSION_TYPE,
        SettingKind::Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "producer",
        "The compression of stored batches. `producer` keeps the producer's compression.",
    ),
    kept(
        "compression.gzip.level",
        Level::FIRST,
        "compression.gzip.level",
        int(-1, 9),
        "-1",
        LEVEL,
    ),
    kept(
        "compression.lz4.level",
        Level::FIRST,
        "compression.lz4.level",
        int(1, 17),
        "9",
        LEVEL,
    ),
    kept(
        "compression.zstd.level",
        Level::FIRST,
        "compression.zstd.level",
        int(-131_072, 22),
        "3",
        LEVEL,
    ),
    topic_only(honoured(
        KEY_VALIDATION,
        Level::SCHEMA_VALIDATION,
        "",
        SettingKind::Boolean,
        "false",
        "Whether each key must name a [registered schema](schemas.md#schema-validation).",
    )),
    topic_only(honoured(
        KEY_STRATEGY,
        Level::SCHEMA_VALIDATION,
        "",
        SettingKind::Choice(STRATEGIES),
        TOPIC_NAME,
        "The subjects in which the schemas of keys must be registered.",
    )),
    topic_only(honoured(
        VALUE_VALIDATION,
        Level::SCHEMA_VALIDATION,
        "",
        SettingKind::Boolean,
        "false",
        "Whether each value must name a [registered schema](schemas.md#schema-validation).",
    )),
    topic_only(honoured(
        VALUE_STRATEGY,
        Level::SCHEMA_VALIDATION,
        "",
        SettingKind::Choice(STRATEGIES),
        TOPIC_NAME,
        "The subjects in which the schemas of values must be registered.",
    )),
    honoured(
        DELETE_RETENTION_MS,
        Level::FIRST,
        "log.cleaner.delete.retention.ms",
        long(0),
        "86400000",
        "How long a tombstone stays after compaction has removed the older records of its key, \
         in milliseconds.",
    ),
    honoured(
        PROTECTION,
        Level::PROTECTED_TOPICS,
        PROTECTION,
        SettingKind::Boolean,
        "false",
        "Whether the nodes [refuse](operations.md#protect-a-topic) to delete the topic or its records, \
         or to shorten its retention. Specific to Floe.",
    ),
    topic_only(honoured(
        DEAD_LETTERS,
        Level::KAFKA_TOPIC_SETTINGS,
        "",
        SettingKind::Boolean,
        "false",
        "Whether share groups may write their dead letters to this topic.",
    )),
    kept(
        "file.delete.delay.ms",
        Level::FIRST,
        "log.segment.delete.delay.ms",
        long(0),
        "60000",
        "No effect: files are deleted as soon as no reader needs them.",
    ),
    kept(
        "flush.messages",
        Level::FIRST,
        "log.flush.interval.messages",
        long(1),
        FOREVER,
        SYNCED,
    ),
    kept(
        "flush.ms",
        Level::FIRST,
        "log.flush.interval.ms",
        long(0),
        FOREVER,
        SYNCED,
    ),
    topic_only(kept(
        "follower.replication.throttled.replicas",
        Level::FIRST,
        "",
        SettingKind::Replicas,
        "",
        PACED,
    )),
    kept(
        "index.interval.bytes",
        Level::FIRST,
        "log.index.interval.bytes",
        int(0, i32::MAX),
        "4096",
        "No effect: Floe chooses the index interval itself.",
    ),
    topic_only(kept(
        "leader.replication.throttled.replicas",
        Level::FIRST,
        "",
        SettingKind::Replicas,
        "",
        PACED,
    )),
    honoured(
        LOCAL_RETENTION_BYTES,
        Level::FIRST,
        "log.local.retention.bytes",
        long(-2),
        "-2",
        "The size in bytes above which the replicas of a tiered partition delete their oldest uploaded \
         segments; -2 means retention.bytes.",
    ),
    honoured(
        LOCAL_RETENTION_MS,
        Level::FIRST,
        "log.local.retention.ms",
        long(-2),
        "-2",
        "The age in milliseconds at which the replicas of a tiered partition delete uploaded records; \
         -2 means retention.ms.",
    ),
    honoured(
        MAX_COMPACTION_LAG_MS,
        Level::FIRST,
        "log.cleaner.max.compaction.lag.ms",
        long(1),
        FOREVER,
        "The age in milliseconds at which a record is compacted regardless of the dirty ratio, \
         even on an idle topic.",
    ),
    honoured(
        MAX_DECOMPRESSED_MESSAGE_BYTES,
        Level::KAFKA_TOPIC_SETTINGS,
        MAX_DECOMPRESSED_MESSAGE_BYTES,
        int(1, i32::MAX - 8),
        "2147483639",
        "The maximum decompressed size of one record in a compressed batch, in bytes. A whole \
         batch may decompress to at most 64 MiB.",
    ),
    honoured(
        MAX_MESSAGE_BYTES,
        Level::FIRST,
        "message.max.bytes",
        int(0, BATCH_BYTES_MAX as i32),
        "1048588",
        "The maximum size of a record batch as stored, in bytes.",
    ),
    retired(kept(
        "message.downconversion.enable",
        Level::FIRST,
        "log.message.downconversion.enable",
        SettingKind::Boolean,
        "true",
        "No effect: records are stored and sent in one format.",
    )),
    retired(topic_only(kept(
        "message.format.version",
        Level::FIRST,
        "",
        SettingKind::FormatVersion,
        "3.0-IV1",
        "No effect: records are stored in the format of Kafka 0.11 and newer.",
    ))),
    honoured(
        TIMESTAMP_AFTER_MAX,
        Level::FIRST,
        "log.message.timestamp.after.max.ms",
        long(0),
        FOREVER,
        "How far a record's timestamp may be ahead of the broker's clock, in milliseconds.",
    ),
    honoured(
        TIMESTAMP_BEFORE_MAX,
        Level::FIRST,
        "log.message.timestamp.before.max.ms",
        long(0),
        FOREVER,
        "How far a record's timestamp may be behind the broker's clock, in milliseconds.",
    ),
    retired(topic_only(kept(
        TIMESTAMP_DIFFERENCE_MAX,
        Level::FIRST,
        "",
        long(0),
        FOREVER,
        "The default for both message.timestamp.before.max.ms and message.timestamp.after.max.ms.",
    ))),
    honoured(
        TIMESTAMP_TYPE,
        Level::FIRST,
        "log.message.timestamp.type",
        SettingKind::Choice(&["CreateTime", "LogAppendTime"]),
        "CreateTime",
        "Whether records keep the producer's timestamp or get the broker's append time.",
    ),
    honoured(
        MIN_CLEANABLE_DIRTY_RATIO,
        Level::FIRST,
        "log.cleaner.min.cleanable.ratio",
        SettingKind::Fraction,
        "0.5",
        "The share of uncompacted bytes in closed segments above which a partition is compacted.",
    ),
    honoured(
        MIN_COMPACTION_LAG_MS,
        Level::FIRST,
        "log.cleaner.min.compaction.lag.ms",
        long(0),
        "0",
        "The minimum time in milliseconds between the append of a record and its compaction.",
    ),
    honoured(
        MIN_INSYNC_REPLICAS,
        Level::FIRST,
        MIN_INSYNC_REPLICAS,
        int(1, REPLICATION_MAX as i32),
        "1",
        "The number of replicas that must have a record before acks=all is answered. Floe \
         always waits for a majority, so any value up to a majority is met and larger values \
         are rejected.",
    ),
    kept(
        "preallocate",
        Level::FIRST,
        "log.preallocate",
        SettingKind::Boolean,
        "false",
        "No effect: the journal is preallocated, and partition segments are not.",
    ),
    honoured(
        REMOTE_COPY_LAG_BYTES,
        Level::KAFKA_TOPIC_SETTINGS,
        "log.remote.copy.lag.bytes",
        long(-1),
        "-1",
        "Uploads wait until this many bytes follow a segment, or until remote.copy.lag.ms has passed; \
         0 means no delay, and -1 the local retention.",
    ),
    honoured(
        REMOTE_COPY_LAG_MS,
        Level::KAFKA_TOPIC_SETTINGS,
        "log.remote.copy.lag.ms",
        long(-1),
        "0",
        "Uploads wait until a segment has this age in milliseconds, or until remote.copy.lag.bytes is \
         reached; 0 means no delay, and -1 the local retention.",
    ),
    topic_only(honoured(
        REMOTE_COPY_DISABLE,
        Level::FIRST,
        "",
        SettingKind::Boolean,
        "false",
        "Stops the uploads of a tiered topic. Its remote records stay readable.",
    )),
    topic_only(honoured(
        REMOTE_DELETE_ON_DISABLE,
        Level::FIRST,
        "",
        SettingKind::Boolean,
        "false",
        "Allows turning remote.storage.enable off, which deletes the records that only the bucket has.",
    )),
    topic_only(honoured(
        REMOTE_STORAGE,
        Level::FIRST,
        "",
        SettingKind::Boolean,
        "false",
        "Whether records are uploaded to the bucket of [tiered storage](tiered-storage.md).",
    )),
    honoured(
        RETENTION_BYTES,
        Level::FIRST,
        "log.retention.bytes",
        long(-1),
        "-1",
        "The partition size in bytes above which the oldest segments are deleted; -1 means no \
         limit.",
    ),
    honoured(
        RETENTION_MS,
        Level::FIRST,
        "log.retention.ms",
        long(-1),
        "604800000",
        "The age in milliseconds at which records are deleted; -1 keeps them forever.",
    ),
    honoured(
        SEGMENT_BYTES,
        Level::FIRST,
        "log.segment.bytes",
        int(1 << 20, i32::MAX),
        "134217728",
        "The size in bytes at which a segment is closed. Retention deletes whole segments.",
    ),
    kept(
        "segment.index.bytes",
        Level::FIRST,
        "log.index.size.max.bytes",
        int(4, i32::MAX),
        "10485760",
        "No effect: the index grows with its segment.",
    ),
    kept(
        "segment.jitter.ms",
        Level::FIRST,
        "log.roll.jitter.ms",
        long(0),
        "0",
        "No effect: appends close segments, so there is no shared timer that needs jitter.",
    ),
    honoured(
        SEGMENT_MS,
        Level::FIRST,
        "log.roll.ms",
        long(1),
        "604800000",
        "The maximum time span of the records in one segment, in milliseconds.",
    ),
    kept(
        "unclean.leader.election.enable",
        Level::FIRST,
        "unclean.leader.election.enable",
        SettingKind::Boolean,
        "false",
        "No effect: a replica that lacks an acknowledged record is never elected leader.",
    ),
    topic_only(honoured(
        KEY_INDEX,
        Level::TABLES,
        "",
        SettingKind::Boolean,
        "false",
        "Whether the brokers index the newest record of each key, for `floe get` and \
         `floe watch`. Specific to Floe.",
    )),
    topic_only(honoured(
        "durability",
        Level::FIRST,
        "",
        SettingKind::Choice(&["fsync"]),
        "fsync",
        "A majority of the replicas syncs each record before it is acknowledged. Specific to Floe.",
    )),
];

const _: () = assert!(
    BATCH_BYTES_DEFAULT == 1_048_588,
    "the default of max.message.bytes"
);
