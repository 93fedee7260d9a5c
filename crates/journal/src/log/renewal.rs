//! Begins a group anew under its id: what a damaged replica left is set aside, what a deleted one
//! left is gone, and the successor starts with an empty log.
//!
//! Order: the old life takes no more changes; its files leave the group's directory, durably;
//! then one RENEW frame ends it and begins the new one. A crash before the frame leaves the old
//! life, and what it lacks by then is damage; after the frame nothing of it is believed. That
//! nobody needs what is given up, and that the new life is no earlier one, is for the caller to
//! know.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Incarnation, RaftGroupId};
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
    /// Nothing that is there is worth keeping.
    was_deleted: bool,
    incarnation: Incarnation,
    done: oneshot::Sender<()>,
}

impl Journal {
    /// Ends what a damaged, lost or deleted group was and begins it anew with other `meta`, which
    /// it never had before, and an empty log, durably. The files of a damaged one are kept under
    /// `damaged`. Doing so again with equal `meta` changes nothing.
    ///
    /// # Errors
    /// The group never was, or no checkpoint image says that it is damaged; or the store failed,
    /// and the group takes no changes until this succeeds.
    pub async fn renew_group(
        &self,
        id: RaftGroupId,
        kind: LogKind,
        meta: Bytes,
    ) -> Result<RaftGroupLog, StoreError> {
        let node = self.node();
        check_meta(node, &meta)?;
        let _alone = node.renewals.write().await;
        let (former, was_deleted) = {
            let groups = node.groups.lock();
            let was_deleted = groups.deleted.contains(&id);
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
            // This takes the group's lock before RENEW is queued, so no frame of the old group can follow RENEW.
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
        let (table, newcomer) = (Arc::downgrade(node), made.clone());
        let succeed = move || {
            if let Some(node) = table.upgrade() {
                take_over(&node, newcomer);
            }
        };
        durable(node, &made, body, meta.len() + 1, succeed).await?;
        match self.group(id) {
            Some(group) => same_group(group.core().clone(), kind, &meta),
            None => Err(StoreError::Deleted(id)),
        }
    }

    /// Empties the directories of groups that the store does not know: their ids may be used again.
    pub(crate) async fn set_strangers_aside(&self) -> Result<(), StoreError> {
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
                (is_known, groups.deleted.contains(&id))
            };
            if !is_known {
                self.set_aside(id, was_deleted).await?;
            }
        }
        Ok(())
    }

    /// Has the files of a group moved away, or removed if it was deleted.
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

/// Puts the new life in the place of the old one, on the journal thread.
fn take_over(node: &Node, newcomer: Arc<RaftGroupCore>) {
    let id = newcomer.id;
    let mut groups = node.groups.lock();
    groups.deleted.remove(&id);
    groups.lost.remove(&id);
    let former = groups.live.insert(id, newcomer);
    drop(groups);
    if let Some(former) = former {
        former.forget(node);
    }
    node.cache.forget_group(id);
}

impl SetAside {
    /// Moves the files. On the thread that alone writes them.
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
        // A caller that gave up will ask again.
        let _gone = self.done.send(());
    }
}

/// Removes what was set aside of a group that is deleted.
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
