//! Finds files that another program has deleted from the data directory of a running node.
//!
//! Reads and writes through open descriptors keep working after a deletion, so the loss would otherwise stay hidden until
//! the next start. The files that only this node has are written again from memory or from their descriptors. Those of a
//! log count as [damage](crate::log::missing_files).
//!
//! Invariant: the checks run on the background worker, so they never overlap with its own removal of a file.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_env::OpenMode;
use floe_model::RaftGroupId;

use crate::Journal;
use crate::crash_recovery::starts::STARTS;
use crate::io_failure::IoFailure;
use crate::node_meta::NODE_META;
use crate::shared::Node;
use crate::wal::restoration::check_journal_files;

const INTERVAL: Duration = Duration::from_secs(1);
/// The checks aim to visit every file of the logs within this many intervals.
const INTERVALS_PER_ROUND: usize = 30;
/// The bounds on how many files of logs are checked per interval, on average. At the upper one, the checks use nearly as
/// much CPU time as everything else in an idle node.
const FILES_PER_INTERVAL_MIN: usize = 25;
const FILES_PER_INTERVAL_MAX: usize = 500;
/// How long a deletion is reported after it was last seen.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

/// A needed file that was found missing.
pub(crate) struct MissingFile {
    path: PathBuf,
    seen_at: Duration,
}

impl Journal {
    /// Checks regularly that the files of the store still exist. Runs until it is dropped.
    pub async fn watch_files(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.node().work.want_file_check();
        }
    }

    /// The file that most recently disappeared while the store was open, if that happened within the last hour.
    #[must_use]
    pub fn deleted_file(&self) -> Option<PathBuf> {
        self.node().deleted_file()
    }
}

impl Node {
    fn deleted_file(&self) -> Option<PathBuf> {
        let last = self.last_missing.lock();
        let missing = last.as_ref()?;

        (self.clock.now() < missing.seen_at + REPORTED_FOR).then(|| missing.path.clone())
    }

    /// Whether `path` is known not to exist.
    pub(crate) fn is_missing(&self, path: &Path) -> bool {
        let opened = self.vfs.open(path, OpenMode::READ);
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Tells the operator that a needed file is missing.
    pub(crate) fn report_missing(&self, path: &Path) {
        let previous = self.last_missing.lock().replace(MissingFile {
            path: path.to_owned(),
            seen_at: self.clock.now(),
        });

        if previous.is_none_or(|previous| previous.path != path) {
            tracing::error!(path = %path.display(), "a file of the running node was deleted or replaced");
        }
    }
}

/// The progress of the checks, which visit the logs in turn.
#[derive(Default)]
pub(super) struct FileWatch {
    next_group: u64,
    /// The files that were checked beyond the allowance of the past intervals.
    checked_files: usize,
    /// The files that the current round has checked so far.
    round_files: usize,
    /// The files that the last complete round has checked.
    last_round_files: Option<usize>,
}

impl FileWatch {
    /// Does the work of one interval. `image` is the path of the current checkpoint image.
    pub(super) fn check(&mut self, node: &Node, image: Option<&Path>) -> Result<(), IoFailure> {
        check_identity_files(node)?;

        if let Some(image) = image
            && node.is_missing(image)
        {
            node.report_missing(image);
            node.work.want_checkpoint();
        }

        check_journal_files(node)?;
        self.check_logs(node)
    }

    /// How many files to check in this interval. Every log counts as one file at least.
    fn allowance(&self, logs: usize, has_seen_deletion: bool) -> usize {
        match self.last_round_files {
            Some(files) if !has_seen_deletion => {
                let share = files.max(logs).div_ceil(INTERVALS_PER_ROUND);
                share.clamp(FILES_PER_INTERVAL_MIN, FILES_PER_INTERVAL_MAX)
            }
            // The number of files is still unknown, or a cleanup job has probably deleted more of them.
            Some(_) | None => FILES_PER_INTERVAL_MAX,
        }
    }

    fn check_logs(&mut self, node: &Node) -> Result<(), IoFailure> {
        let logs = node.groups.lock().live.len();
        let allowance = self.allowance(logs, node.deleted_file().is_some());
        self.checked_files = self.checked_files.saturating_sub(allowance);

        while self.checked_files < allowance {
            let next = {
                let groups = node.groups.lock();
                let mut later = groups.live.range(RaftGroupId(self.next_group)..);
                later.next().map(|(_, group)| group.clone())
            };
            let Some(group) = next else {
                self.next_group = 0;
                self.last_round_files = Some(std::mem::take(&mut self.round_files));
                break;
            };

            self.next_group = group.id.0.wrapping_add(1);
            let files = group.check_files(node)?.max(1);
            self.checked_files += files;
            self.round_files += files;
        }
        Ok(())
    }
}

/// Writes `node.meta` and `starts` again if they are missing. That stops the store if the whole directory is gone.
fn check_identity_files(node: &Node) -> Result<(), IoFailure> {
    let dir = &node.config.dir;

    let meta = dir.join(NODE_META);
    if node.is_missing(&meta) {
        node.report_missing(&meta);
        node.meta.change(&*node.vfs, dir, |_| {})?;
    }

    let starts = dir.join(STARTS);
    if node.is_missing(&starts) {
        node.report_missing(&starts);
        node.starts.change(node, |_| {})?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_spread_over_half_a_minute_until_a_file_is_missing() {
        let after_round_of = |files| FileWatch {
            last_round_files: Some(files),
            ..FileWatch::default()
        };

        assert_eq!(FileWatch::default().allowance(1000, false), 500);
        assert_eq!(after_round_of(1000).allowance(1000, false), 34);
        assert_eq!(after_round_of(100).allowance(100, false), 25);
        assert_eq!(after_round_of(1000).allowance(1000, true), 500);
        assert_eq!(after_round_of(6000).allowance(1000, false), 200);
        assert_eq!(after_round_of(10).allowance(6000, false), 200);
        assert_eq!(after_round_of(90_000).allowance(1000, false), 500);
    }
}
