//! Fixed size and count limits that several crates must agree on. None of them is configurable.

/// Longest topic name, bytes (Kafka's rule).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Longest consumer group name, bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 249;
/// Longest transactional id, bytes.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;
/// The default `max.message.bytes`. As in Kafka, it is 1 MiB plus the 12 bytes of a batch's offset
/// and length fields.
pub const BATCH_BYTES_DEFAULT: usize = (1 << 20) + 12;
/// Largest record batch that any setting can allow, bytes.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// The largest record batch below feature level 11, in bytes.
pub const LEGACY_BATCH_BYTES_MAX: usize = 8 << 20;
/// The maximum size in bytes of a Raft entry that holds commands. All releases must decode the same commands, so
/// this limit never changes.
pub const ENTRY_BYTES_MAX: usize = (8 << 20) + (64 << 10);
/// The maximum size in bytes of a Raft entry that holds record batches. The largest batch always fits.
pub const DATA_ENTRY_BYTES_MAX: usize = BATCH_BYTES_MAX + (64 << 10);
/// Most batches in one Raft entry.
pub const ENTRY_BATCHES_MAX: usize = 256;
/// The maximum size in bytes of one frame on client connections that use Floe's own protocol, and on the
/// data connections between nodes. The largest batch still fits after 4 MiB of other batches.
pub const FRAME_BYTES_MAX: usize = 24 << 20;
/// The largest frame that clients and nodes from before feature level 11 accept, in bytes.
pub const LEGACY_FRAME_BYTES_MAX: usize = 16 << 20;
/// Largest frame on a control or bulk connection, bytes.
pub const CONTROL_FRAME_BYTES_MAX: usize = 1 << 20;
/// Partitions one topic may have.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;
/// Replicas one partition may have.
pub const REPLICATION_MAX: u32 = 7;
/// The number of Raft groups that store committed offsets. It is fixed when the cluster is formed.
pub const OFFSETS_PARTITIONS: u32 = 8;
/// The number of recent batches per producer that a partition remembers to detect duplicates, as in
/// Kafka.
pub const PRODUCER_BATCHES_KEPT: usize = 5;
/// Members one consumer group may have.
pub const GROUP_MEMBERS_MAX: usize = 10_000;
/// The share groups that one topic may have.
pub const TOPIC_SHARE_GROUPS_MAX: usize = 64;
/// Longest member id of a consumer group, bytes.
pub const MEMBER_ID_BYTES_MAX: usize = 512;
/// The maximum size in bytes of the metadata string of a committed offset, as in Kafka.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// How many copies of a name or value in replicated state a node holds at most: the state itself, and two while a
/// snapshot is saved. The estimates of the state's memory use count each byte this many times.
pub const STATE_COPIES: usize = 3;
