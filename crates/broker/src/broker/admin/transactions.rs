//! Audited aborts of transactions at an operator's request.

use floe_access::Resource;
use floe_model::TransactionalId;
use floe_rpc::AbortInPartition;

use super::Admin;
use crate::error::Error;

impl Admin<'_> {
    pub(crate) async fn abort_transaction(self, id: TransactionalId) -> Result<bool, Error> {
        let change = self.audit("abort_transaction", Resource::TransactionalId(id.as_str()));
        change.record(self.broker.abort_transaction(id).await)
    }

    pub(crate) async fn abort_in_partition(self, request: AbortInPartition) -> Result<bool, Error> {
        let AbortInPartition {
            key,
            producer_id,
            first_offset,
        } = request;
        let change = self
            .audit("abort_transaction", self.topic_resource(key.topic_id))
            .with("partition", key.partition.0)
            .with("producer_id", producer_id.0)
            .with("first_offset", first_offset.0);
        let aborted = self
            .broker
            .abort_in_partition(key, producer_id, Some(first_offset));
        change.record(aborted.await)
    }
}
