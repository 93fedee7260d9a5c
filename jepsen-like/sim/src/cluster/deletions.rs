//! Deletes files under a running node, as a cleanup job would, and observes whether the node notices.
//!
//! The other replicas hide such a loss from clients, so only these checks can show it.

use std::path::{Path, PathBuf};

use floe_env::Vfs as _;
use floe_model::{LogIndex, RaftGroupId, ReplicaId};
use floe_raft::RaftGroupLog;

use super::Server;

/// A segment that was deleted under the running process.
#[derive(Clone)]
pub(super) struct DeletedSegment {
    path: PathBuf,
    log: RaftGroupLog,
    replica_id: ReplicaId,
    first_index: LogIndex,
    /// The first entry that was appended to the log after the deletion.
    later_index: LogIndex,
    /// Whether that entry belongs to a later segment, which was deleted too.
    has_deleted_successor: bool,
}

impl DeletedSegment {
    /// Whether the entry `later_index` belongs to the segment that begins at `first_index`, or to a later one.
    fn is_succeeded_at(&self, first_index: LogIndex) -> bool {
        (self.first_index..=self.later_index).contains(&first_index)
    }
}

/// The Raft group whose directory has this file.
pub fn group_of(path: &Path) -> Option<RaftGroupId> {
    let name = path.parent()?.file_name()?.to_str()?;
    u64::from_str_radix(name, 16).ok().map(RaftGroupId)
}

fn first_index_of(segment_name: &str) -> Option<LogIndex> {
    segment_name
        .strip_suffix(".log")?
        .parse()
        .ok()
        .map(LogIndex)
}

impl Server {
    /// Deletes a file. Open descriptors keep working. Returns `false` if the disk refuses.
    pub fn delete_file(&self, path: &Path) -> bool {
        if self.vfs.remove_file(path).is_err() {
            return false;
        }
        tracing::info!(node = self.node_id, ?path, "deleted");

        let segment = self.committed_segment(path);
        let mut life = self.life.lock();
        life.damages += 1;

        // The file existed, so the node had restored it after any earlier deletion.
        life.deleted_segments.retain(|earlier| earlier.path != path);

        let first_index = path.file_name().and_then(|it| first_index_of(it.to_str()?));
        for earlier in &mut life.deleted_segments {
            let is_beside = earlier.path.parent() == path.parent();
            if is_beside && first_index.is_some_and(|first| earlier.is_succeeded_at(first)) {
                earlier.has_deleted_successor = true;
            }
        }

        life.deleted_segments.extend(segment);
        true
    }

    /// Deletes a segment with unsynced entries, and remembers its replica. Returns whether that has happened.
    pub fn delete_unsynced_segment(&self, path: &Path) -> bool {
        let Some(replica) = group_of(path).and_then(|group| self.replica(group)) else {
            return false;
        };
        if !self.delete_file(path) {
            return false;
        }

        let hit = (replica.id(), replica.replica_id());
        self.life.lock().lost_log_ends.push(hit);
        true
    }

    /// This node's present and former replicas of `group` that [`Self::delete_unsynced_segment`] has hit.
    pub fn replicas_without_log_end(&self, group: RaftGroupId) -> Vec<ReplicaId> {
        let life = self.life.lock();
        let of_group = life.lost_log_ends.iter().filter(|(hit, _)| *hit == group);
        of_group.map(|(_, replica_id)| *replica_id).collect()
    }

    /// A segment without committed entries is ignored, because a truncation may remove it anyway.
    fn committed_segment(&self, path: &Path) -> Option<DeletedSegment> {
        let replica = self.replica(group_of(path)?)?;
        let progress = replica.log().progress();
        let first_index = first_index_of(path.file_name()?.to_str()?)?;

        (first_index <= progress.applied?.index).then_some(DeletedSegment {
            path: path.to_owned(),
            log: replica.log().clone(),
            replica_id: replica.replica_id(),
            first_index,
            later_index: progress.last?.index.next(),
            has_deleted_successor: false,
        })
    }

    /// The deleted segments that an open replica still needs.
    pub fn missing_segments(&self) -> Vec<PathBuf> {
        self.still_deleted().into_iter().map(|it| it.path).collect()
    }

    /// Describes an entry that went into a deleted file, and that a checkpoint has released from the journal.
    pub fn entry_in_deleted_file(&self) -> Option<String> {
        let is_released = |deleted: &DeletedSegment| {
            let has_file = self
                .segments_beside(&deleted.path)
                .iter()
                .any(|&first| deleted.is_succeeded_at(first));
            !has_file
                && !deleted.has_deleted_successor
                && deleted
                    .log
                    .progress()
                    .applied
                    .is_some_and(|id| id.index >= deleted.later_index)
                && self
                    .uncovered(deleted.log.id())
                    .is_some_and(|(_, first)| first > deleted.later_index)
        };

        let deleted = self.still_deleted().into_iter().find(is_released)?;
        Some(format!(
            "a checkpoint of {} covers entry {}, which was written to {} after that file was deleted",
            self.name(),
            deleted.later_index,
            deleted.path.display()
        ))
    }

    fn still_deleted(&self) -> Vec<DeletedSegment> {
        let mut segments = self.life.lock().deleted_segments.clone();

        segments.retain(|deleted| {
            let progress = deleted.log.progress();
            let is_open = self
                .replica(deleted.log.id())
                .is_some_and(|it| it.replica_id() == deleted.replica_id);
            is_open
                && !progress.is_damaged
                && progress
                    .start
                    .is_none_or(|id| id.index < deleted.first_index)
                && !self
                    .segments_beside(&deleted.path)
                    .contains(&deleted.first_index)
        });
        segments
    }

    /// The first indexes of the segments in the directory of `path`.
    fn segments_beside(&self, path: &Path) -> Vec<LogIndex> {
        let files = path.parent().and_then(|dir| self.vfs.list(dir).ok());
        files
            .iter()
            .flatten()
            .filter_map(|file| first_index_of(&file.name))
            .collect()
    }
}
