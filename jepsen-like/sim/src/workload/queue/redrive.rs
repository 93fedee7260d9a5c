//! Reopens finished records, and repeats each confirmed redrive later, when another node may lead the partition.

use floe_client::{Client, Offset, PartitionIndex};
use floe_env::Env;
use floe_rpc::{PartitionKey, QueueRedrive, QueueRedriven, RedrivenLetter};

use super::model::Item;
use super::{LOCK, QueueRun, TIMEOUT};
use crate::workload::caller::Caller;

impl QueueRun<'_> {
    pub(super) async fn redrive(&self, client: &Client, env: &Env) {
        let mut caller = Caller::new(env, self.workload.nodes);
        let mut letter = Offset::ZERO;
        let mut confirmed = None;

        while !self.workload.is_over() {
            tokio::time::sleep(LOCK).await;
            if let Some((item, letter)) = confirmed
                && self.send_redrive(&mut caller, item, letter).await == Some(true)
            {
                self.model.borrow_mut().violate("redriven-twice", item);
            }

            let Some((item, deliveries)) = self.model.borrow_mut().begin_redrive() else {
                continue;
            };
            letter = Offset(letter.0 + 1);

            if env.rng.chance(0.3) {
                if self.reopen(client, item).await {
                    self.model.borrow_mut().redriven(item, deliveries);
                }
            } else if self.send_redrive(&mut caller, item, letter).await.is_some() {
                self.model.borrow_mut().redriven(item, deliveries);
                self.workload.signals.count_effect("queue-redrives", 1);
                confirmed = Some((item, letter));
            }
        }
    }

    async fn reopen(&self, client: &Client, (group, (partition, offset)): Item) -> bool {
        let admin = client.admin().timeout(TIMEOUT);
        let offsets = [Offset(offset)];
        let reopened = admin.reopen_records(
            group,
            (self.topic, self.topic_id),
            PartitionIndex(partition),
            &offsets,
        );
        reopened.await.is_ok()
    }

    /// Returns whether the leader has taken the dead letter for a new one, or `None` if no node has confirmed the request.
    async fn send_redrive(
        &self,
        caller: &mut Caller<'_>,
        (group, (partition, offset)): Item,
        letter_offset: Offset,
    ) -> Option<bool> {
        let key = PartitionKey {
            topic_id: self.topic_id,
            partition: PartitionIndex(partition),
        };
        // A leader does not read the dead letters, so they need not exist.
        let request = QueueRedrive {
            group: floe_client::GroupName::new(group).ok()?,
            key,
            letters_key: key,
            pass: 1,
            letters: vec![RedrivenLetter {
                letter_offset,
                record_offset: Offset(offset),
            }],
        };

        for _ in 0..self.workload.nodes {
            let Some(connection) = caller.connect().await else {
                continue;
            };
            let request = request.clone();
            let call = connection.call(LOCK, |api, context| async move {
                api.queue_redrive(context, request).await
            });
            if let Ok(QueueRedriven::Done { gone, repeated }) = caller.heard(call.await) {
                return Some(gone.is_empty() && repeated == 0);
            }
        }
        None
    }
}
