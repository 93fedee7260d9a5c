//! A store of which a bit flipped between two lives: what was hit says so, everything else is as the
//! model has it.

use std::path::Path;

use floe_journal::RaftGroupLog;
use floe_model::LogIndex;

use super::{World, read_log};

/// Groups by what became of them.
#[derive(Debug, Default)]
pub(crate) struct Census {
    /// Damaged or lost, and named so.
    pub(crate) hurt: u64,
    pub(crate) whole: u64,
    /// Stores that did not open at all.
    pub(crate) refused: u64,
}

impl World {
    /// Flips a bit of some file whose name ends with `suffix`.
    pub(crate) fn rot(&self, suffix: &str) {
        self.vfs.rot(Path::new("/data"), suffix, 1);
    }

    pub(crate) async fn find_rot(&mut self, context: &str, census: &mut Census) {
        if !self.try_open().await {
            census.refused += 1;
            return;
        }
        let journal = self.journal().clone();
        let lost = journal.lost_groups();
        for group in self.groups.values_mut() {
            if !group.created || group.deleting || group.successor.is_some() {
                continue;
            }
            let Some(log) = journal.group(group.id) else {
                // Where only its creation was hit it held nothing yet, and is made again.
                let is_new = group.history.len() == 1 && group.votes.len() == 1;
                let is_named = lost.iter().any(|(id, _)| *id == group.id);
                assert!(is_new || is_named, "{context}: group {} is gone", group.id);
                census.hurt += 1;
                continue;
            };
            let is_read = can_be_read(&log).await;
            if log.is_damaged().is_some() {
                census.hurt += 1;
                continue;
            }
            assert!(is_read, "{context}: group {} cannot be read", group.id);
            group.settle(read_log(&log, context).await, log.vote(), context);
            census.whole += 1;
        }
    }
}

/// Reads everything; rot in what was synced long ago is found only then.
async fn can_be_read(log: &RaftGroupLog) -> bool {
    let mut next = log.log_start().map_or(LogIndex(0), |id| id.index.next());
    let end = log.last_log_id().map_or(next, |id| id.index.next());
    while next < end {
        match log.read_entries(next..end, 700).await.as_deref() {
            Ok([.., last]) => next = last.index.next(),
            Ok([]) | Err(_) => return false,
        }
    }
    true
}
