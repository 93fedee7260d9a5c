//! Deletes the files that no snapshot needs: those of expired snapshots, and those of commits that have failed.
//!
//! An unreferenced file may belong to a commit that a paused exporter has yet to make. A sweep therefore lists the files
//! first, and then commits a changed position, which no edit from before can follow. No clock takes part in that.
//!
//! Invariant: a file is deleted only if Floe has named it, it was listed before that commit, and no snapshot refers to it.

use std::collections::BTreeSet;

use crate::table::catalog::Table;
use crate::table::destination::Destination;
use crate::table::file_name::{self, DATA_FOLDER, METADATA_FOLDER};
use crate::table::versions;
use crate::{LakeError, Store};

/// Sweeps, unless another writer comes first. Returns the table as it is then.
pub(super) async fn run(destination: &Destination, table: Table) -> Result<Table, LakeError> {
    let store = &destination.store;
    let mut unneeded = own_files(store, &table).await?;

    let mut fence = destination.begin(&table);
    fence.position.swept_at_ms = destination.env.clock.wall_ms();
    let committed = destination.commit(table, &fence).await?;
    let table = committed.table;
    if !committed.is_applied {
        return Ok(table);
    }

    let mut visited = BTreeSet::new();
    for snapshot in &table.metadata.snapshots {
        unneeded.remove(name_of(store, &snapshot.manifest_list)?);

        for manifest in destination.manifests(snapshot).await? {
            if !visited.insert(manifest.location().to_owned()) {
                continue;
            }

            unneeded.remove(name_of(store, manifest.location())?);
            for entry in destination.entries(&manifest).await? {
                unneeded.remove(name_of(store, entry.file.location())?);
            }
        }
    }

    tracing::info!(
        table = table.name,
        files = unneeded.len(),
        "deleting unreferenced files"
    );
    store.delete(Vec::from_iter(unneeded)).await?;
    Ok(table)
}

async fn own_files(store: &Store, table: &Table) -> Result<BTreeSet<String>, LakeError> {
    let mut files = BTreeSet::new();

    for folder in [DATA_FOLDER, METADATA_FOLDER] {
        let folder = format!("{}/{folder}", table.folder);

        for name in store.list(&folder).await?.objects {
            if versions::is_of_catalog(&name) {
                return Err(versions::shared_with_catalog(&table.name));
            }
            if file_name::is_own(&name) || versions::is_unfinished(&name) {
                files.insert(format!("{folder}/{name}"));
            }
        }
    }
    Ok(files)
}

fn name_of<'a>(store: &Store, location: &'a str) -> Result<&'a str, LakeError> {
    let name = store.name_of(location);
    name.ok_or_else(|| LakeError::damaged(location, "it lies outside the destination"))
}
