//! Renews a Raft group: replaces a damaged, lost or deleted group with an empty one that has the
//! same id.
//!
//! Renewal has three steps. First, the old group stops accepting changes. Second, its files are
//! durably moved to the `damaged` directory, or removed if the group was deleted. Third, a single
//! RENEW frame ends the old group and creates the new one.
//!
//! Invariants:
//! - After a crash before the RENEW frame, the old group remains, and any moved files count as
//!   damage.
//! - After the RENEW frame, recovery ignores all earlier data of the group.
//! - The caller must ensure that the discarded data is not needed, and that the new meta data was
//!   never used for this id before.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Incarnation, RaftGroupId};
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::background::file_removal::{remove_group, stored_groups};
use crate::background::queue::FileWork;
use crate::log::core::RaftGroupCore;
use crate::log::position::LogPosition;
use crate::log::state::LogState;
use crate::log::table::{check_meta, durable, same_group};
use crate::shared::{Node, groups_dir};
use crate::wal::queue::FrameBody;
use crate::{Journal, LogKind, RaftGroupLog, StoreError};

/// The files of one group, to be moved out of its directory.
pub(crate) struct SetAside {
    pub(crate) id: RaftGroupId,
    /// Whether the group was deleted, in which case its files are removed instead of moved.
    was_deleted: bool,
    incarnation: Incarnation,
    done: oneshot::Sender<()>,
}

impl Journal {
    /// Durably replaces a damaged, lost or deleted Raft group with an empty group that has the same id. The files
    /// of a damaged group are kept in the `damaged` directory.
    ///
    /// `meta` must differ from all meta data that this id has had before. Repeating the call with the same `meta`
    /// has no effect.
    ///
    /// # Errors
    /// Fails if the group never existed, or if its damage has not been recorded by a checkpoint. If the storage
    /// fails during the call, the group accepts no changes until a later call succeeds.
    pub fn renew_group(
        &self,
        id: RaftGroupId,
        kind: LogKind,
        meta: Bytes,
    ) -> BoxFuture<'_, Result<RaftGroupLog, StoreError>> {
        Box::pin(async move {
            let node = self.node();
            check_meta(node, &meta)?;
            let _alone = node.renewals.write().await;
            let (former, was_deleted) = {
                let groups = node.groups.lock();
                let was_deleted = groups.deleted.contains(id);
                match groups.live.get(&id) {
                    Some(group) => (Some(group.clone()), false),
                    None if was_deleted || groups.lost.contains_key(&id) => (None, was_deleted),
                    None => return Err(StoreError::UnknownGroup(id)),
                }
            };
            if let Some(former) = former {
                if former.meta == meta {
                    return same_group(former, kind, &meta);
                }
                if !former.lock().damage_recorded {
                    return Err(StoreError::NotDamaged(id));
                }
                // Stop the old Raft group before queueing the journal record that replaces it (RENEW). `mark_deleted`
                // takes the group's lock, so no record of the old group can follow the RENEW record.
                former.mark_deleted().await;
            }
            self.set_aside(id, was_deleted).await?;
            let state = LogState::new(LogPosition::ORIGIN);
            let made = RaftGroupCore::new(id, kind, meta.clone(), Arc::downgrade(node), state);
            let made = Arc::new(made);
            let body = FrameBody::Renew {
                kind,
                meta: meta.clone(),
            };
            let (table, new_group) = (Arc::downgrade(node), made.clone());
            let succeed = move || {
                if let Some(node) = table.upgrade() {
                    replace_group(&node, new_group);
                }
            };
            durable(node, &made, body, meta.len() + 1, succeed).await?;
            match self.group(id) {
                Some(group) => same_group(group.core().clone(), kind, &meta),
                None => Err(StoreError::Deleted(id)),
            }
        })
    }

    /// Empties the directories of groups that the store does not know, so that their ids can be
    /// reused.
    pub(crate) async fn set_unknown_groups_aside(&self) -> Result<(), StoreError> {
        let node = self.node().clone();
        let list = move || stored_groups(&*node.vfs, &node.config.dir);
        let listed = self.node().spawn.blocking(list).await;
        let listed = listed.and_then(|listed| listed).map_err(|source| {
            let path = groups_dir(&self.node().config.dir);
            let source = Arc::new(source);
            StoreError::Io { path, source }
        })?;
        for id in listed {
            let (is_known, was_deleted) = {
                let groups = self.node().groups.lock();
                let is_known = groups.live.contains_key(&id);
                (is_known, groups.deleted.contains(id))
            };
            if !is_known {
                self.set_aside(id, was_deleted).await?;
            }
        }
        Ok(())
    }

    /// Asks the background worker to move a group's files away, or to remove them if the group was
    /// deleted, and waits for it.
    async fn set_aside(&self, id: RaftGroupId, was_deleted: bool) -> Result<(), StoreError> {
        let (done, finished) = oneshot::channel();
        self.node().work.push_files(FileWork::SetAside(SetAside {
            id,
            was_deleted,
            incarnation: self.identity().incarnation,
            done,
        }));
        finished.await.map_err(|_| self.node().stopped())
    }
}

/// Replaces the old Raft group with `new_group`, which has the same id, in the node's table of groups. Runs on the
/// journal's writer thread.
fn replace_group(node: &Node, new_group: Arc<RaftGroupCore>) {
    let id = new_group.id;
    let mut groups = node.groups.lock();
    groups.deleted.remove(id);
    groups.lost.remove(&id);
    let former = groups.live.insert(id, new_group);
    drop(groups);
    if let Some(former) = former {
        former.forget(node);
    }
    node.cache.forget_group(id);
}

impl SetAside {
    /// Moves the Raft group's files to the `damaged` directory, or removes them if the group was deleted. Runs on
    /// the background worker, which is the only writer of those files.
    pub(crate) fn carry_out(&self, node: &Node) -> io::Result<()> {
        let (vfs, dir) = (&*node.vfs, &node.config.dir);
        if self.was_deleted {
            remove_group(node, self.id)?;
            return vfs.sync_dir(&groups_dir(dir));
        }
        let from = node.group_dir(self.id);
        let files = match vfs.list(&from) {
            Ok(files) => files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        if !files.is_empty() {
            let above = damaged_dir(dir);
            let to = above.join(format!("{}{}", prefix(self.id), self.incarnation.0));
            vfs.create_dir_all(&to)?;
            for file in &files {
                vfs.rename(&from.join(&file.name), &to.join(&file.name))?;
            }
            for made in [&to, &above, dir] {
                vfs.sync_dir(made)?;
            }
        }
        // Sync even an empty directory: an earlier process may have moved the files and crashed before this sync.
        vfs.sync_dir(&from)?;
        node.cache.forget_group(self.id);
        Ok(())
    }

    /// Tells the waiting caller that the files are moved.
    pub(crate) fn finish(self) {
        // The receiver is gone if the caller was cancelled. Ignore that, because the caller will try again to
        // replace the Raft group.
        let _gone = self.done.send(());
    }
}

/// Removes a deleted group's files from the `damaged` directory.
pub(crate) fn remove_set_aside(node: &Node, id: RaftGroupId) -> io::Result<()> {
    let above = damaged_dir(&node.config.dir);
    let kept = match node.vfs.list(&above) {
        Ok(kept) => kept,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let prefix = prefix(id);
    for entry in kept.iter().filter(|entry| entry.name.starts_with(&prefix)) {
        node.vfs.remove_dir_all(&above.join(&entry.name))?;
    }
    Ok(())
}

fn damaged_dir(dir: &Path) -> PathBuf {
    dir.join("damaged")
}

fn prefix(id: RaftGroupId) -> String {
    format!("{:016x}.", id.0)
}
