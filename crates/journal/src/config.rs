//! The store's configuration and the identity of its data directory.
//!
//! Sizes are in bytes and durations in milliseconds. The defaults suit a node with a few hundred partitions on one
//! disk. Tests use smaller values so that they quickly fill segments, trigger checkpoints and reach limits.

use std::path::PathBuf;

use floe_model::{ClusterId, Incarnation, NodeId, NodeUuid};

const MIB: u64 = 1 << 20;

/// Settings of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalConfig {
    /// The data directory. It is created if it does not exist.
    pub dir: PathBuf,
    /// The total size of all journal segments. The journal uses at least four segments.
    pub journal_bytes: u64,
    /// The size of one file of the journal, a multiple of 4096.
    ///
    /// One journal record may take up to three quarters of this size. With 16 MiB or more, any Raft entry fits,
    /// even an entry from a leader that uses larger journal files.
    pub journal_segment_bytes: u64,
    /// A partition's active segment is closed, and a new one is started, once it reaches this size in bytes.
    pub partition_segment_bytes: u64,
    /// A partition's active segment is closed, and a new one is started, once the append times of its entries span
    /// this duration.
    pub partition_segment_ms: i64,
    /// The memory limit for the log entries of all Raft groups on this node.
    ///
    /// Entries that are not yet in a partition segment cannot be evicted, so appends are refused when such entries
    /// fill the limit. Entries that are already in a segment stay cached while total usage is below a quarter of
    /// the limit.
    pub tail_bytes: u64,
    /// The limit on the bytes that one Raft group has appended but not yet applied. Keep this value well below the
    /// limit for all groups together (a quarter of `tail_bytes`). Otherwise, one group without a quorum could block
    /// all groups.
    pub uncommitted_group_bytes: u64,
    /// Produce requests are refused when free disk space drops below this value, which leaves space
    /// for data that was already accepted.
    pub disk_reserve_bytes: u64,
    /// A partition that appends this much during one journal write has these entries written only to its segment, from
    /// feature level 12 on. Batches of a quarter of this size count together, whatever their partitions. While the disk
    /// is saturated, an eighth is enough.
    pub write_through_bytes: u64,
    /// Whether to fill journal segments with zeros before they are used. Disabled only in tests.
    pub prewrite: bool,
    /// The longest time before applied entries are synced to partition segments.
    pub checkpoint_interval_ms: u64,
    /// The number of partition segment files kept open. If more partitions are active, each write
    /// has to reopen its file, and is read back after its sync.
    pub segment_files_open: usize,
    /// The memory limit for the indexes of closed segments. One takes 64 KiB per 128 MiB of its segment, and is read again
    /// after it has been evicted.
    pub index_cache_bytes: u64,
    /// Whether the owner runs [`Journal::heal`](crate::Journal::heal). If so, from feature level 10 on, damage to
    /// committed entries does not mark the log as damaged.
    pub heals: bool,
}

impl JournalConfig {
    /// The defaults for a data directory.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            ..Self::default()
        }
    }
}

impl Default for JournalConfig {
    fn default() -> Self {
        Self {
            dir: PathBuf::from("floe-data"),
            journal_bytes: 1024 * MIB,
            journal_segment_bytes: 64 * MIB,
            partition_segment_bytes: 128 * MIB,
            partition_segment_ms: 7 * 24 * 3_600_000,
            tail_bytes: 256 * MIB,
            uncommitted_group_bytes: 8 * MIB,
            disk_reserve_bytes: 256 * MIB,
            write_through_bytes: MIB / 4,
            prewrite: true,
            checkpoint_interval_ms: 30_000,
            segment_files_open: 512,
            // Enough for lagging consumers in a thousand partitions.
            index_cache_bytes: 64 * MIB,
            heals: false,
        }
    }
}

/// The identity of a data directory and of the process that has it open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The id of the cluster that the node belongs to, or `None` if the node has not joined a cluster yet.
    pub cluster_id: Option<ClusterId>,
    /// The node id from the configuration.
    pub node_id: NodeId,
    /// A random id that is generated when the data directory is created.
    pub node_uuid: NodeUuid,
    /// Identifies this run of the node. It increases durably each time the store is opened.
    pub incarnation: Incarnation,
}

/// Whether a group's log or its state machine is the primary data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LogKind {
    /// The log holds the data and is kept until it is trimmed. For the start of each segment, a small file stores a
    /// snapshot of the state machine.
    Data = 0,
    /// The state machine holds the data. Its full state is saved, and older log entries are purged.
    State = 1,
}

impl LogKind {
    /// Decodes the byte that stores a `LogKind` in the journal and in checkpoint files.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Data),
            1 => Some(Self::State),
            _ => None,
        }
    }
}
