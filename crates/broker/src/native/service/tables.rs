//! Authorizes the native requests that read a compacted topic by key.
//!
//! Invariant: a read that may have waited is authorized again before its records are returned.

use floe_access::Operation;
use floe_rpc::{CompactionBounds, Failure, Latest, LatestPage, LocateKeys, PartitionKey};

use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn read_latest(&self, request: Latest) -> Result<LatestPage, Failure> {
        let topic = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topic).await?;
        let page = Box::pin(broker.latest(request)).await?;
        // The request may have waited, and the permission or the session may have ended meanwhile.
        self.check_session()?;
        self.with_topics(Operation::Read, topic).await?;
        Ok(page)
    }

    pub(super) async fn read_latest_in_history(
        &self,
        request: Latest,
        history: u32,
    ) -> Result<(LatestPage, u32), Failure> {
        let topic = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topic).await?;
        let reply = Box::pin(broker.latest_in_history(request, history)).await?;
        self.check_session()?;
        self.with_topics(Operation::Read, topic).await?;
        Ok(reply)
    }

    pub(super) async fn partitions_of_keys(
        &self,
        request: LocateKeys,
    ) -> Result<Vec<Option<Vec<u16>>>, Failure> {
        let broker = self
            .with_topics(Operation::Read, [request.topic_id])
            .await?;
        Ok(Box::pin(broker.locate_keys(request)).await?)
    }

    pub(super) async fn read_compaction_bounds(
        &self,
        key: PartitionKey,
    ) -> Result<CompactionBounds, Failure> {
        let broker = self.with_topics(Operation::Read, [key.topic_id]).await?;
        Ok(broker.compaction_bounds(key).await?)
    }
}
