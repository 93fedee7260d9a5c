//! Authorizes the requests that purge or reset a queue, look up its dead letters, or move the position of its redrives.
//!
//! They need only the ACLs to consume, as Kafka's reset does, because a consumer can finish any record too.

use floe_access::{Operation, Resource};
use floe_metadata::ShareEdit;
use floe_model::Offset;
use floe_rpc::{
    Failure, LookUpRecords, MarkRedrive, QueuePurge, RecordLookup, RedriveMark, ResetQueue,
};

use crate::error::Error;
use crate::features::topics::plan::Intent;
use crate::metadata::METADATA_TIMEOUT;
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn purge_in_queue(&self, request: QueuePurge) -> Result<u64, Error> {
        self.with(Operation::Read, Resource::Group(request.group.as_str()))
            .await?;
        let broker = self
            .with_topics(Operation::Read, [request.key.topic_id])
            .await?;

        self.admin(broker).purge_queue(&request).await
    }

    pub(super) async fn reset_in_queue(&self, request: ResetQueue) -> Result<(), Error> {
        let ResetQueue { group, mut offsets } = request;
        self.with(Operation::Read, Resource::Group(group.as_str()))
            .await?;
        if offsets.is_empty() {
            return Ok(());
        }

        let topics: Vec<_> = offsets.iter().map(|(key, _)| key.topic_id).collect();
        let broker = self.with_topics(Operation::Read, topics).await?;
        if offsets.iter().any(|(_, offset)| *offset < Offset::ZERO) {
            return Err(Error::invalid_request("an offset cannot be negative"));
        }

        // This bounds the command, and keeps the partitions of a topic together, which makes it cheap to apply.
        offsets.sort_unstable();
        offsets.dedup_by_key(|(key, _)| *key);

        let edits = vec![ShareEdit::Reset(offsets)];
        let intent = Intent::CarryOut {
            limit: METADATA_TIMEOUT,
        };
        self.admin(broker)
            .edit_share_group(group, edits, intent)
            .await
    }

    pub(super) async fn mark_redrive_in_group(
        &self,
        request: MarkRedrive,
    ) -> Result<RedriveMark, Error> {
        self.with(Operation::Read, Resource::Group(request.group.as_str()))
            .await?;
        let broker = self
            .with_topics(Operation::Read, [request.key.topic_id])
            .await?;

        broker.mark_redrive(request).await
    }

    pub(super) async fn records_at_offsets(
        &self,
        request: LookUpRecords,
    ) -> Result<Vec<RecordLookup>, Failure> {
        let topics = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topics).await?;
        Ok(Box::pin(broker.look_up_records(&request)).await?)
    }
}
