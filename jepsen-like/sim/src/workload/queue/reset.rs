//! Resets one partition of a queue to its first record, while the queue's consumers are stopped.

use floe_env::Env;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AlterShareGroupOffsetsRequest, AlterShareOffsetsPartition, AlterShareOffsetsTopic,
};

use super::{QueueRun, TOPIC};
use crate::workload::RETRY;
use crate::workload::kafka::wire::{TIMEOUT, Wire};

const PARTITION: u32 = 0;

impl QueueRun<'_> {
    /// Repeats the request until it is confirmed.
    pub(super) async fn reset(&self, env: &Env, group: &'static str) {
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: vec![AlterShareOffsetsTopic {
                topic_name: TOPIC.to_owned(),
                partitions: vec![AlterShareOffsetsPartition {
                    partition_index: PARTITION.cast_signed(),
                    start_offset: 0,
                }],
            }],
        };
        let mut wire = Wire::new(env, self.workload.nodes);
        self.is_resetting.set(true);
        loop {
            if let Some(node) = wire.coordinator(group).await {
                let code = wire
                    .call(node, 0, &request, TIMEOUT)
                    .await
                    .ok()
                    .map(|response| {
                        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
                        let mut codes = partitions.map(|it| it.error_code);
                        codes.next().unwrap_or(response.error_code)
                    });
                match code {
                    Some(KafkaError::NONE) => break,
                    Some(KafkaError::NON_EMPTY_GROUP) => {}
                    Some(_) | None => self.model.borrow_mut().may_be_reset(group, PARTITION),
                }
            }
            tokio::time::sleep(RETRY * 2).await;
        }
        self.model.borrow_mut().reset(group, PARTITION);
        self.workload.signals.count_effect("queue-resets", 1);
        self.is_resetting.set(false);
    }
}
