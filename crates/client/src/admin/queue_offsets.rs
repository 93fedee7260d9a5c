//! Moves a queue within its topics: a purge finishes its backlog, and a reset starts it again.

use floe_model::{Offset, TopicPartition};
use floe_rpc::{QueuePurge, ResetQueue};

use super::Admin;
use crate::Error;
use crate::routing::{Call, group_name};

impl Admin {
    /// Finishes a queue's records below the offset `before` in one partition, without delivering them. Consumers may be
    /// running, and keep the records that they hold. The topic and other groups are not affected.
    ///
    /// Returns the number of offsets that were finished, without those of an attempt that got no response.
    ///
    /// # Errors
    /// `NotFound`, `Incompatible`, `Unavailable`, `TimedOut`. `InvalidInput` if the queue does not read the topic.
    pub async fn purge_queue(
        &self,
        group: impl Into<String>,
        target: &TopicPartition,
        before: Offset,
    ) -> Result<u64, Error> {
        let group = group_name(group)?;
        let layout = self
            .client
            .fresh_layout_of(&target.topic, false, self.timeout)
            .await?;
        let key = layout.key(target.partition)?;

        let ask = |call: Call| {
            let request = QueuePurge {
                group: group.clone(),
                key,
                before,
            };
            async move { call.api.queue_purge(call.context, request).await }
        };
        self.client
            .ask_leader(&target.topic, key, self.timeout, ask)
            .await
    }

    /// Makes a queue without consumers start again at these offsets. It then delivers all later records, also finished ones.
    ///
    /// # Errors
    /// `GroupNotEmpty`, `NotFound`, `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn reset_queue(
        &self,
        group: impl Into<String>,
        offsets: &[(TopicPartition, Offset)],
    ) -> Result<(), Error> {
        let mut request = ResetQueue {
            group: group_name(group)?,
            offsets: Vec::new(),
        };

        let by_topic: Vec<_> = offsets
            .chunk_by(|one, next| one.0.topic == next.0.topic)
            .collect();
        for of_topic in by_topic {
            let topic = &of_topic[0].0.topic;
            let layout = self
                .client
                .fresh_layout_of(topic, false, self.timeout)
                .await?;
            for (target, offset) in of_topic {
                request
                    .offsets
                    .push((layout.key(target.partition)?, *offset));
            }
        }

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.reset_queue(call.context, request).await }
        };
        self.client
            .ask_any_with_long_timeout(self.timeout, ask)
            .await
    }
}
