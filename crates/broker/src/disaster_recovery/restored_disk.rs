//! Lets the outdated replicas of a restored disk vote again (`floe log accept-restore`).
//!
//! Invariant: an outdated metadata replica votes only in a term that announces a loss. Every node then skips the schema
//! ids, producer ids and other numbers that forgotten commands may have allocated.

use std::io;

use floe_journal::Journal;
use floe_model::{Level, RaftGroupId};
use floe_raft::survivor;

use super::readable;

/// Accepts that the replicas of a stopped node may have forgotten votes and entries.
///
/// # Errors
/// The disk cannot be written. The call can be repeated.
pub async fn accept_restore(journal: &Journal) -> io::Result<()> {
    let metadata = readable(journal, RaftGroupId::METADATA);
    // Older builds would not skip the ids, and their metadata would diverge.
    if let Some(log) = metadata.filter(|_| journal.level() >= Level::BUDGETS_AND_REPAIR) {
        let (replica, first_new) = (
            survivor::replica_of(&log)?,
            journal.starts().outdated_below(),
        );
        if first_new.is_none_or(|first_new| replica < first_new) {
            survivor::announce_loss(&log).await?;
        }
    }
    journal.accept_restore().await.map_err(io::Error::other)
}
