//! The store's error types, one enum per family of operations.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::io_failure::IoFailure;
use floe_model::{ClusterId, LogId, LogIndex, NodeId, Offset, RaftGroupId};

/// The reason why a data directory cannot be opened. The directory is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the directory.
    #[error("data directory {} is in use by another process", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory belongs to another node.
    #[error("data directory belongs to node {found}, not to node {expected}")]
    ForeignNode {
        /// The configured node.
        expected: NodeId,
        /// The node written in the directory.
        found: NodeId,
    },
    /// Written by a later version.
    #[error("{} has format version {found}, but this build supports versions up to {supported}", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u16,
        /// Ours.
        supported: u16,
    },
    /// The file system cannot be written.
    #[error("{} is not writable", path.display())]
    ReadOnly {
        /// What was to be written.
        path: PathBuf,
    },
    /// A repair has changed the directory, and then failed or was interrupted.
    #[error("a repair of {} was interrupted; run `floe log repair --accept-loss` again", dir.display())]
    RepairUnfinished {
        /// The directory.
        dir: PathBuf,
    },
    /// No space is left.
    #[error("cannot write {}: disk full", path.display())]
    DiskFull {
        /// What was to be written.
        path: PathBuf,
    },
    /// The disk has too little free space to create a journal.
    #[error("{} has {available_bytes} bytes free, but a node needs {needed_bytes}", dir.display())]
    DiskTooSmall {
        /// The directory.
        dir: PathBuf,
        /// Free on its disk.
        available_bytes: u64,
        /// The size of one journal segment, plus the disk reserve when starting a node.
        needed_bytes: u64,
    },
    /// A structure that every group depends on is unreadable.
    #[error("{} is damaged: {damage}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What was found.
        damage: Damage,
    },
    /// A setting outside its range.
    #[error("setting {setting} is out of range")]
    Setting {
        /// Its name.
        setting: &'static str,
    },
    /// Any other failure of the operating system.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system error.
        source: io::Error,
    },
}

impl OpenError {
    /// Converts an already classified I/O failure on `path`.
    pub(crate) fn failure(path: impl Into<PathBuf>, failure: IoFailure) -> Self {
        match failure {
            IoFailure::Space => Self::DiskFull { path: path.into() },
            IoFailure::Unopened { path, source } | IoFailure::Fatal { path, source } => {
                Self::io(path, source)
            }
        }
    }

    /// Converts an I/O error on `path` to the matching variant.
    pub(crate) fn io(path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        match source.kind() {
            io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => {
                Self::ReadOnly { path }
            }
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull { path },
            _ => Self::Io { path, source },
        }
    }
}

/// A loss of data that was once durable and can no longer be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// A checksum or structure check failed in a sealed file, or at a position followed by valid
    /// data.
    #[error("bad checksum at byte {position}")]
    Checksum {
        /// Byte position in the file.
        position: u64,
    },
    /// Journal segments are missing from the sequence.
    #[error("journal segment {seg_seq} is missing")]
    JournalGap {
        /// The first one missing.
        seg_seq: u64,
    },
    /// The log has a gap between existing entries.
    #[error("log entries from index {index} are missing")]
    LogGap {
        /// The first one missing.
        index: LogIndex,
    },
    /// The file with the state machine snapshot for the start of the log is missing.
    #[error("state file for index {index} is missing")]
    StateMissing {
        /// The first index after the state.
        index: LogIndex,
    },
    /// A file that the rest of the directory depends on is missing.
    #[error("file is missing")]
    Missing,
    /// A file cannot be read, and healing it is not possible.
    #[error("a file is unreadable and cannot be healed")]
    Unreadable,
    /// The group was marked as damaged earlier. The node's log output from that time has the
    /// details.
    #[error("previously marked as damaged")]
    Recorded,
    /// Part of the journal is unreadable, so the Raft group may have lost records.
    #[error("journal segment {seg_seq} is damaged at byte {position}")]
    Journal {
        /// The journal segment.
        seg_seq: u64,
        /// Byte position in it.
        position: u64,
    },
}

/// The first failure that stopped the store.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct PoisonCause {
    /// The file.
    pub path: PathBuf,
    /// The operating system error.
    pub source: Arc<io::Error>,
}

/// The reason why a store-level operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// An earlier write or sync failed, and the store accepts no further changes.
    #[error("storage stopped after a failed write: {0}")]
    Poisoned(PoisonCause),
    /// The store is shutting down.
    #[error("storage is shutting down")]
    Closed,
    /// No disk space; nothing was changed.
    #[error("disk full")]
    Full,
    /// The Raft group was deleted. Its id can be reused only through `renew_group`, which creates an empty group
    /// under the same id.
    #[error("Raft group {0} was deleted")]
    Deleted(RaftGroupId),
    /// The journal lost records of this Raft group, possibly including the record of its creation. Creating the group
    /// again is unsafe, because the replica would forget its votes and acknowledged entries.
    #[error("the data of Raft group {group} was lost: {damage}")]
    Lost {
        /// The group.
        group: RaftGroupId,
        /// What was found.
        damage: Damage,
    },
    /// The group does not exist.
    #[error("Raft group {0} does not exist")]
    UnknownGroup(RaftGroupId),
    /// The Raft group cannot be replaced with an empty group, because only damaged groups may be replaced and no
    /// checkpoint has recorded this group as damaged.
    #[error("Raft group {0} is not recorded as damaged")]
    NotDamaged(RaftGroupId),
    /// The group already exists with a different kind or different meta data.
    #[error("Raft group {0} already exists with a different kind or meta data")]
    GroupDiffers(RaftGroupId),
    /// The directory belongs to another cluster.
    #[error("data directory belongs to cluster {found}")]
    ForeignCluster {
        /// The cluster written in the directory.
        found: ClusterId,
    },
    /// The given state machine snapshot is not newer than the state that the Raft group already has.
    #[error("cannot store the state at {given:?}: the log's state is at {have:?}")]
    StateBehind {
        /// The state's position.
        given: LogId,
        /// The group's current position.
        have: LogId,
    },
    /// Too large for one frame.
    #[error("{size_bytes} bytes exceed the journal's frame size limit of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes given.
        size_bytes: u64,
        /// Bytes allowed.
        limit_bytes: u64,
    },
    /// Reading or writing a file outside the journal failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system error.
        source: Arc<io::Error>,
    },
}

/// The reason why a change to a group's log was refused. The log is unchanged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The entry does not continue the log.
    #[error("expected log index {expected}, but got {got}")]
    Gap {
        /// The next index of the log.
        expected: LogIndex,
        /// The index given.
        got: LogIndex,
    },
    /// The entry's base offset differs from the offset that this log would assign.
    #[error("entry {index} has base offset {got}, but the log expects {expected}")]
    OffsetMismatch {
        /// The entry.
        index: LogIndex,
        /// The offset this log gives it.
        expected: Offset,
        /// The offset it carries.
        got: Offset,
    },
    /// The entry's term is lower than the previous entry's, or too large for a leader epoch.
    #[error("entry {index} has a term that is too large or lower than the previous entry's")]
    Term {
        /// The entry.
        index: LogIndex,
    },
    /// Larger than a frame may be.
    #[error("{size_bytes} bytes exceed the journal's frame size limit of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes given.
        size_bytes: u64,
        /// Bytes allowed.
        limit_bytes: u64,
    },
    /// A capacity limit was reached (see [`StoreStatus`] and the configuration). Retry later.
    #[error("storage is full; retry later")]
    Full,
    /// Entries at or below the applied index cannot be truncated.
    #[error("cannot truncate at index {index}: entries up to {applied} are already applied")]
    Applied {
        /// The index given.
        index: LogIndex,
        /// The applied position.
        applied: LogIndex,
    },
    /// The purge would remove entries that no saved snapshot of the state machine covers.
    #[error("cannot purge up to {upto:?}: the saved state covers only {covered:?}")]
    NotCovered {
        /// The position asked for.
        upto: LogId,
        /// The position that a durable state covers.
        covered: Option<LogId>,
    },
    /// The group lost data and accepts no changes.
    #[error("the Raft group is damaged: {0}")]
    Damaged(Damage),
    /// The group was deleted.
    #[error("the Raft group was deleted")]
    Deleted,
    /// The store is shutting down.
    #[error("storage is shutting down")]
    Closed,
    /// An earlier write or sync failed, and the store accepts no further changes.
    #[error("storage stopped after a failed write: {0}")]
    Poisoned(PoisonCause),
}

/// The reason why a read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The entries were purged.
    #[error("the entries were purged; the log starts after {log_start:?}")]
    Purged {
        /// The last purged entry.
        log_start: Option<LogId>,
    },
    /// The log does not reach that far.
    #[error("index {index} is not in the log; the next index is {next}")]
    Gap {
        /// The index asked for.
        index: LogIndex,
        /// The next index of the log.
        next: LogIndex,
    },
    /// The offset is outside the range that this replica stores.
    #[error("the offset is outside the stored range {first}..{next}")]
    OffsetOutOfRange {
        /// First offset here.
        first: Offset,
        /// Log end offset.
        next: Offset,
    },
    /// A checksum failed, and the group is now marked as damaged.
    #[error("the log is damaged: {0}")]
    Damaged(Damage),
    /// The records are in a damaged part of a file, which is being healed. The rest of the log remains usable.
    #[error("a part of {file} is damaged and is being fetched from the other replicas")]
    Unreadable {
        /// The name of the file.
        file: String,
    },
    /// The operating system failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system error.
        source: Arc<io::Error>,
    },
}

/// Whether the store accepts new data.
#[derive(Clone, Debug)]
pub enum StoreStatus {
    /// Everything works.
    Healthy,
    /// The store is out of space and accepts no new records. Reads and votes continue, and the
    /// store recovers automatically when space is available.
    Full {
        /// Free disk space is below the reserve.
        disk: bool,
        /// The journal is nearly full: only its reserved segments are still free.
        journal: bool,
    },
    /// A write or sync failed. The node must be restarted once the disk works again.
    Poisoned {
        /// What failed first.
        cause: PoisonCause,
    },
}
