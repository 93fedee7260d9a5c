//! Lets the scrub verify a replica's key files. The indexer rebuilds a damaged one from the log.

use floe_model::RaftGroupId;
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::features::tables::Tables;

/// Verifies one part of the key files for each item, which is the number of bytes read.
pub(crate) fn check_key_files(tables: &Tables, group: RaftGroupId) -> BoxStream<'_, u64> {
    let core = &tables.core;
    let Some(replica) = tables.indexes.get(group) else {
        return stream::empty().boxed();
    };
    let steps = stream::unfold(replica.index.begin_check(), move |mut check| async move {
        let replica = tables.indexes.get(group)?;
        let step = move || {
            let read_bytes = replica.index.continue_check(&mut check)?;
            if replica.index.is_damaged() {
                replica.damaged.notify_one();
            }
            Some((read_bytes, check))
        };
        core.env.spawn.blocking(step).await.ok()?
    });
    steps.boxed()
}
