//! Reassembles a snapshot from its chunks. A replica receives one snapshot at a time. It accepts any size, because a
//! replica that refused the leader's state could never join.

use bytes::{Bytes, BytesMut};
use floe_model::ReplicaId;

/// The snapshot that is being received.
#[derive(Debug, Default)]
pub(crate) struct SnapshotInbox {
    transfer: Option<(ReplicaId, u64)>,
    bytes: BytesMut,
}

/// The result of receiving a chunk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChunkOutcome {
    /// The chunk was accepted, and more chunks follow.
    More,
    /// The chunk completed the snapshot.
    Whole(Bytes),
    /// The chunk does not continue the current transfer, so the sender must start again.
    Restart,
}

impl SnapshotInbox {
    /// Adds the chunk at `offset`. A transfer is identified by the sending replica and a transfer
    /// id.
    pub(crate) fn take(
        &mut self,
        transfer: (ReplicaId, u64),
        offset: u64,
        total: u64,
        data: &[u8],
    ) -> ChunkOutcome {
        if offset == 0 {
            self.transfer = Some(transfer);
            self.bytes.clear();
        }
        let end = self.bytes.len() as u64 + data.len() as u64;
        let continues = self.transfer == Some(transfer) && offset == self.bytes.len() as u64;
        if !continues || end > total {
            *self = Self::default();
            return ChunkOutcome::Restart;
        }
        self.bytes.extend_from_slice(data);
        if end < total {
            return ChunkOutcome::More;
        }
        self.transfer = None;
        ChunkOutcome::Whole(std::mem::take(&mut self.bytes).freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: (ReplicaId, u64) = (ReplicaId(1), 1);
    const B: (ReplicaId, u64) = (ReplicaId(1), 2);

    #[test]
    fn chunks_in_order_make_a_whole() {
        let mut inbox = SnapshotInbox::default();
        assert_eq!(inbox.take(A, 0, 5, b"abc"), ChunkOutcome::More);
        assert_eq!(
            inbox.take(A, 3, 5, b"de"),
            ChunkOutcome::Whole(Bytes::from_static(b"abcde"))
        );
    }

    #[test]
    fn a_gap_another_transfer_or_excess_data_restarts_the_snapshot() {
        let mut inbox = SnapshotInbox::default();
        assert_eq!(inbox.take(A, 3, 5, b"de"), ChunkOutcome::Restart);
        assert_eq!(inbox.take(A, 0, 5, b"abc"), ChunkOutcome::More);
        assert_eq!(inbox.take(B, 3, 5, b"de"), ChunkOutcome::Restart);
        assert_eq!(inbox.take(A, 0, 5, b"abc"), ChunkOutcome::More);
        assert_eq!(inbox.take(A, 3, 5, b"def"), ChunkOutcome::Restart);
    }

    #[test]
    fn a_snapshot_of_any_size_is_accepted() {
        let mut inbox = SnapshotInbox::default();
        assert_eq!(inbox.take(A, 0, 1 << 40, b"a"), ChunkOutcome::More);
    }
}
