//! Reads from a machine's checkpoint image which entries in its segments still belong to the end of a log.
//!
//! The journal has no copy of an entry that was written through. Until a checkpoint covers such an entry, a repair
//! that finds it unreadable may report the rest of the log as lost.

use std::path::Path;

use floe_env::{OpenMode, Vfs as _};
use floe_journal::LogKind;
use floe_journal::offline::Checkpointed;
use floe_model::{LogIndex, RaftGroupId};

use super::{DATA_DIR, Server};

const NO_ENTRY: LogIndex = LogIndex(u64::MAX);

impl Server {
    /// The first entry of a log that no durable checkpoint covers and that may have been written through.
    pub fn first_vital_entry(&self, group: RaftGroupId) -> LogIndex {
        if !self.limits.writes_through {
            return NO_ENTRY;
        }

        match self.uncovered(group) {
            Some((LogKind::Data, first)) => first,
            Some((LogKind::State, _)) => NO_ENTRY,
            None => LogIndex(0),
        }
    }

    /// The kind of a log and its first entry that no durable checkpoint covers, if one lists the log.
    pub fn uncovered(&self, group: RaftGroupId) -> Option<(LogKind, LogIndex)> {
        let durable = self.vfs.snapshot();
        let read = |name: &str| {
            let path = Path::new(DATA_DIR).join(name);
            let file = durable.open(&path, OpenMode::READ).ok()?;
            let len_bytes = usize::try_from(file.len_bytes().ok()?).ok()?;
            Checkpointed::decode(&file.read_vec(len_bytes, 0).ok()?, group)
        };
        let images = ["ckpt.0", "ckpt.1"].into_iter().filter_map(read);
        let newest = images.max_by_key(|image| image.generation);
        newest?.uncovered
    }
}
