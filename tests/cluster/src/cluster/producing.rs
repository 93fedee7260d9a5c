//! Writes a batch through leader changes and timeouts.
//!
//! Most tests have no idempotent producer, but count their records. After an unknown outcome, a batch is therefore sent
//! again only if the log lacks it.

use std::time::Duration;

use bytes::Bytes;
use floe_broker::Broker;
use floe_model::{ErrorCode, Offset};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;
use futures::future::BoxFuture;

use super::{Cluster, PATIENCE};
use crate::{fetch_request, produce};

const PAUSE: Duration = Duration::from_millis(5);

impl Cluster {
    /// Produces to whoever leads until the batch is committed.
    pub fn produce<'a>(&'a self, key: PartitionKey, batch: &'a Bytes) -> BoxFuture<'a, Offset> {
        let attempts = async move {
            loop {
                for broker in self.brokers() {
                    if let Some(offset) = self.try_produce(&broker, key, batch).await {
                        return offset;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };

        Box::pin(async { tokio::time::timeout(PATIENCE, attempts).await.unwrap() })
    }

    async fn try_produce(
        &self,
        broker: &Broker,
        key: PartitionKey,
        batch: &Bytes,
    ) -> Option<Offset> {
        // Only a serving leader knows the end of all earlier batches, which may have the same records.
        let before = broker
            .log_ends(key)
            .filter(|ends| ends.serving_epoch.is_some())?;

        match produce(broker, key, batch.clone()).await {
            Ok(offset) => Some(offset),
            Err(failure) if failure.code() == ErrorCode::Timeout => {
                self.find(key, batch, before.high_watermark).await
            }
            Err(failure) if failure.is_retriable() => None,
            Err(failure) => panic!("produce failed: {failure:?}"),
        }
    }

    /// Looks for the records of `batch` from `start` on, once a leader has applied its whole log.
    async fn find(&self, key: PartitionKey, batch: &Bytes, start: Offset) -> Option<Offset> {
        let sent = StampedBatch::split(batch.clone()).unwrap();

        loop {
            tokio::time::sleep(PAUSE).await;
            let (_, leader) = self.leader(key).await;
            if !has_applied_its_log(&leader, key) {
                continue;
            }

            let replies = leader.fetch(fetch_request(key, start, 0).into()).await;
            match replies.and_then(|mut replies| replies.remove(0).outcome) {
                Ok(stored) => {
                    let same = stored.iter().find(|it| it.payload() == sent.payload());
                    return same.map(StampedBatch::base_offset);
                }
                Err(failure) if failure.is_retriable() => {}
                Err(failure) => panic!("the outcome of a produce request is unknown: {failure:?}"),
            }
        }
    }
}

fn has_applied_its_log(broker: &Broker, key: PartitionKey) -> bool {
    let state = broker.metadata_state();
    let group = state.partition(&key).unwrap().replica_set.raft_group;

    broker.replicas().iter().any(|replica| {
        let log = replica.log();
        replica.id() == group && log.progress().applied == log.last_log_id()
    })
}
