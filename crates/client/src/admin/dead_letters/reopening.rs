//! Asks one partition's leader to reopen the records of dead letters, or predicts its answer for a dry run.

use floe_model::{ErrorCode, GroupName, Offset, TopicName, TopicPartition};
use floe_rpc::{PartitionKey, QueueRedrive, QueueRedriven, QueueReopen, RedrivenLetter};

use super::READ_BYTES;
use crate::routing::Call;
use crate::{Admin, Error, PieceReader};

/// Letters from one partition of the dead-letter topic, whose records are in one partition.
pub(super) struct Reopening {
    pub(super) topic: TopicName,
    pub(super) key: PartitionKey,
    pub(super) letters_key: PartitionKey,
    pub(super) letters: Vec<RedrivenLetter>,
}

impl Reopening {
    fn offsets(&self) -> Vec<Offset> {
        let mut offsets: Vec<_> = self.letters.iter().map(|it| it.record_offset).collect();
        offsets.sort_unstable();
        offsets
    }

    /// The leader ignores letters that it has seen in this pass, so this can be repeated.
    pub(super) async fn send(
        &self,
        admin: &Admin,
        queue: &GroupName,
        pass: u64,
    ) -> Result<QueueRedriven, Error> {
        let ask = |call: Call| {
            let request = QueueRedrive {
                group: queue.clone(),
                key: self.key,
                letters_key: self.letters_key,
                pass,
                letters: self.letters.clone(),
            };
            async move { call.api.queue_redrive(call.context, request).await }
        };

        admin
            .client
            .ask_leader(&self.topic, self.key, admin.timeout, ask)
            .await
    }

    /// For clusters below feature level 17, whose leaders do not remember letters.
    pub(super) async fn send_offsets(
        &self,
        admin: &Admin,
        queue: &GroupName,
    ) -> Result<QueueRedriven, Error> {
        let ask = |call: Call| {
            let request = QueueReopen {
                group: queue.clone(),
                key: self.key,
                offsets: self.offsets(),
            };
            async move {
                Ok(match call.api.queue_reopen(call.context, request).await? {
                    Ok(gone) => Ok(QueueRedriven::Done { gone, repeated: 0 }),
                    Err(failure) if failure.code == ErrorCode::Busy => Ok(QueueRedriven::Full),
                    Err(failure) => Err(failure),
                })
            }
        };

        admin
            .client
            .ask_leader(&self.topic, self.key, admin.timeout, ask)
            .await
    }

    /// Reads the partition to find the records that compaction has removed.
    pub(super) async fn find_gone(
        &self,
        admin: &Admin,
        reader: &PieceReader,
    ) -> Result<Vec<Offset>, Error> {
        let target = TopicPartition {
            topic: self.topic.clone(),
            partition: self.key.partition,
        };
        let mut gone = Vec::new();
        let mut present = Vec::new();
        let mut read_before = Offset::ZERO;

        for offset in self.offsets() {
            if offset >= read_before {
                let piece = reader
                    .read(&target, offset, READ_BYTES, admin.timeout)
                    .await?;
                present = piece.messages.iter().map(|it| it.offset).collect();
                read_before = piece.next_offset;
            }
            if present.binary_search(&offset).is_err() {
                gone.push(offset);
            }
        }

        Ok(gone)
    }
}
