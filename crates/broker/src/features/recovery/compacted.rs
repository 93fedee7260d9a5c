//! Continues a partition whose compacted segments reach beyond the end of its Raft log.
//!
//! A replica is in that state after it has received the leader's compacted segments, until it has also received the
//! entries up to their end. Cutting the segments back to the log would lose every key whose newest record lies beyond
//! the log, because compaction has removed the older records of those keys. The log therefore restarts at their end.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use floe_journal::RaftGroupLog;
use floe_raft::survivor;
use parking_lot::Mutex;

use crate::metadata::MetadataWatch;
use crate::partition::{CompactionMarks, PartitionMachine, snapshot};

/// The partition's state at the end of its compacted segments, or `None` if the log reaches that far.
pub(crate) async fn state_beyond_log(
    log: &RaftGroupLog,
    metadata: &MetadataWatch,
) -> io::Result<Option<Bytes>> {
    let status = log.compaction_status();
    if status.end <= log.next_offset() {
        return Ok(None);
    }
    let state = Arc::new(Mutex::default());
    let machine = PartitionMachine::new(log.id(), Arc::clone(&state), metadata.clone());
    survivor::replay_closed(log, Box::new(machine)).await?;
    let mut state = state.lock();
    state.next_offset = status.end;
    // The entries that deleted records and allowed this compaction were not received either.
    state.log_start_offset = state.log_start_offset.max(log.first_offset());
    let start = state.log_start_offset;
    state.shares.trim_before(start);
    state.compaction = CompactionMarks {
        before: status.end,
        tombstones_before: status.clean_before,
    };
    // The leader compacted only transactions that had ended, and removed the records of the aborted ones.
    state.transactions.forget_all_batches();
    Ok(Some(snapshot::encode(&state)))
}
