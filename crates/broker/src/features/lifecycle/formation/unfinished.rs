//! Lets a single node finish raising the feature level of its new cluster after a crash.
//!
//! Invariants:
//! - The empty file `founding.LEVEL` is written before the cluster is created, and removed once it has that level.
//! - Only a build whose newest level is LEVEL continues, so an upgrade can still be rolled back.
//! - A disk error only delays the remaining levels.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{OpenMode, Vfs};

use crate::core::Core;

/// How long the file is kept if something prevents the level from rising.
const RAISE_LIMIT: Duration = Duration::from_secs(60);

/// Records that this node is about to create a cluster on its own.
pub(crate) async fn mark(core: &Core) {
    if !core.other_seeds().is_empty() || core.config.is_upgrade_manual {
        return;
    }
    let dir = core.config.data_dir.clone();
    let created = on_file(core, move |vfs, path| {
        vfs.open(path, OpenMode::CREATE)?;
        vfs.sync_dir(&dir)
    });
    if let Err(error) = created.await {
        tracing::warn!(%error, "could not record that the cluster is new");
    }
}

/// Treats a marked cluster as new, and removes the mark when the level has risen. The cluster must exist.
pub(crate) async fn finish(core: &Core) {
    let opened = on_file(core, |vfs, path| vfs.open(path, OpenMode::READ).map(drop));
    if !core.other_seeds().is_empty() || opened.await.is_err() {
        return;
    }
    // An old mark proves nothing, because an earlier release may have run on the directory since.
    let is_recent = core.metadata.state().formation().is_some_and(|formation| {
        let age_ms = core.env.clock.wall_ms().abs_diff(formation.formed_at_ms);
        Duration::from_millis(age_ms) < core.config.controller.upgrade_after
    });
    if is_recent {
        core.process.founded_at.get_or_init(|| core.env.clock.now());
        let newest = core.config.level_newest;
        let raised = core.metadata.wait_for(|view| view.state.level() >= newest);
        drop(tokio::time::timeout(RAISE_LIMIT, raised).await);
    }
    if let Err(error) = on_file(core, |vfs, path| vfs.remove_file(path)).await {
        tracing::warn!(%error, "could not remove the mark of a new cluster");
    }
}

async fn on_file(
    core: &Core,
    work: impl FnOnce(&dyn Vfs, &Path) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let name = format!("founding.{}", core.config.level_newest.0);
    let (vfs, path) = (Arc::clone(&core.env.vfs), core.config.data_dir.join(name));
    core.env.spawn.blocking(move || work(&*vfs, &path)).await?
}
