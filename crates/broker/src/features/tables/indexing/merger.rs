//! Merges the key files of one replica in the background, while its indexer goes on.
//!
//! Invariant: a node runs one merge at a time, and a merge ends within one step when its index is closed.

use std::sync::Arc;

use floe_key_index::MergeBounds;
use tokio::sync::Notify;

use super::indexer::{IndexerError, Retry};
use crate::core::Core;
use crate::features::tables::Tables;
use crate::features::tables::replica::IndexedReplica;

/// Runs until the index is closed. `flushed` signals a new key file.
pub(super) async fn run(tables: &Tables, replica: &Arc<IndexedReplica>, flushed: &Notify) {
    let mut retry = Retry::new(&replica.partition, &replica.closed);
    loop {
        let turn = async {
            while !replica.index.needs_merge() {
                flushed.notified().await;
            }
            tables.indexes.merging.acquire().await
        };
        let Some(turn) = replica.closed.run_until_cancelled(turn).await else {
            return;
        };
        let merged = merge(&tables.core, replica).await;
        drop(turn);
        match merged {
            Ok(()) => retry.reset(),
            Err(error) => {
                replica.damaged.notify_one();
                retry.pause(&error).await;
            }
        }
    }
}

async fn merge(core: &Core, replica: &Arc<IndexedReplica>) -> Result<(), IndexerError> {
    let bounds = MergeBounds {
        log_start: replica.partition.log_start_offset(),
        tombstones_before: replica.partition.tombstones_before(),
    };
    let (spawn, shared) = (&core.env.spawn, Arc::clone(replica));
    let mut next = spawn
        .blocking(move || shared.index.begin_merge(bounds))
        .await??;
    while let Some(merge) = next {
        let shared = Arc::clone(replica);
        // An abandoned merge removes its output, so it is dropped on the blocking pool too.
        let step = move || match shared.closed.is_cancelled() {
            true => Ok(None),
            false => shared.index.continue_merge(merge),
        };
        next = spawn.blocking(step).await??;
    }
    Ok(())
}
