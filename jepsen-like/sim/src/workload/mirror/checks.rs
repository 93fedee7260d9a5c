//! Compares the mirrored topic and its groups with the model of the source.

use std::collections::BTreeMap;

use floe_client::{MirrorAction, MirrorProgress, MirrorVerification, Start, TopicPartition};
use floe_env::Env;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use floe_model::{Offset, PartitionIndex};

use super::log::Log;
use super::{Ending, GROUPS, MirrorRun, RETRY, TIMEOUT, TOPIC, retrying, topics};
use crate::workload::kafka::wire::Wire;

/// The source never commits this offset.
const LOCAL_COMMIT: Offset = Offset(1 << 30);

impl MirrorRun<'_> {
    async fn group_offset(&self, group: &str) -> Option<Offset> {
        let offsets = self
            .client
            .admin()
            .timeout(TIMEOUT)
            .group_offsets(group)
            .await
            .ok()?;
        Some(offsets.first()?.offset)
    }

    pub(super) async fn bound(&self, partition: u32, at: Start) -> Offset {
        let admin = self.client.admin().timeout(TIMEOUT);
        loop {
            match retrying(|| admin.offsets(TOPIC, at))
                .await
                .get(&PartitionIndex(partition))
            {
                Some(Some(offset)) => return *offset,
                _ => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Commits an offset of its own for one group, and checks the offsets of both. It returns only after a violation.
    pub(super) async fn watch_groups(&self, env: &Env) {
        let (mut wire, mut has_committed) = (Wire::new(env, self.workload.nodes), false);
        while self.is_output_copied().await {
            self.copied_input.set(self.bound(0, Start::End).await);
            match self.group_offset(GROUPS[1]).await {
                Some(offset) if has_committed && offset != LOCAL_COMMIT => {
                    return self.trouble(format!(
                        "local-commit-replaced: the group has the offset {offset}"
                    ));
                }
                Some(_) if !has_committed => {
                    has_committed = commit_locally(&mut wire).await.is_some()
                }
                Some(_) | None => {}
            }
            tokio::time::sleep(RETRY * 4).await;
        }
    }

    async fn is_output_copied(&self) -> bool {
        let Some(offset) = self.group_offset(GROUPS[0]).await else {
            return true;
        };
        let end = self.bound(1, Start::End).await;
        let needed = self.source.borrow().commits.get(&offset).copied();
        self.workload.signals.count_effect("mirrored-commits", 1);
        // A group whose offset is delayed starts at the first record.
        let is_copied =
            needed.is_some_and(|it| it <= end) || offset <= self.bound(0, Start::Start).await;
        if !is_copied {
            self.trouble(format!("offset-before-records: the offset {offset} needs {needed:?} in partition 1, which ends at {end}"));
        }
        is_copied
    }

    pub(super) async fn check(&self, cutover: &[Offset]) {
        self.resume();
        if let Some(offset) = self.first_local.get().filter(|it| *it < cutover[0]) {
            self.trouble(format!(
                "produced-while-mirroring: a local record has the offset {offset}"
            ));
        }
        for (partition, until) in (0..).zip(cutover) {
            Box::pin(self.check_prefix(partition, *until)).await;
        }
        let ends = || self.source.borrow().logs.each_ref().map(|it| it.end);
        if self.ending == Ending::Promotion && cutover != ends() {
            self.trouble(format!(
                "promoted-with-lag: the cutover is at {cutover:?} of {:?}",
                ends()
            ));
        }
        if !matches!(self.ending, Ending::Promotion | Ending::Failover) {
            return;
        }
        self.is_output_copied().await;
        self.append(0, false);
        self.status(|it| it.source_ends == ends().map(Some)).await;
        if let found @ MirrorVerification::Different(..) = self.verify().await {
            self.trouble(format!("verification-wrong: {found:?}"));
        }
        let Some(altered) = self.source.borrow_mut().logs[0].alter(cutover[0]) else {
            return;
        };
        match self.verify().await {
            MirrorVerification::Different(offset, _) if offset == altered => {}
            found => self.trouble(format!(
                "verification-wrong: {found:?}, but offset {altered} was altered"
            )),
        }
    }

    /// The value at each offset of the copy.
    pub(super) async fn read_copy(
        &self,
        partition: u32,
        from: Offset,
        until: Offset,
    ) -> BTreeMap<Offset, u64> {
        let reader = self.client.pieces();
        let target = TopicPartition::new(TOPIC, partition).expect("the name is valid");
        let (mut next, mut copy) = (from, BTreeMap::new());
        while next < until {
            let piece = retrying(|| reader.read(&target, next, 1 << 20, TIMEOUT)).await;
            for message in piece.messages.iter().filter(|it| it.offset < until) {
                let value =
                    String::from_utf8_lossy(message.value.as_deref().unwrap_or_default()).parse();
                copy.insert(message.offset, value.unwrap_or(0));
            }
            next = piece.next_offset;
        }
        copy
    }

    async fn check_prefix(&self, partition: u32, until: Offset) {
        let from = self.bound(partition, Start::Start).await;
        let copy = self.read_copy(partition, from, until).await;
        self.workload
            .signals
            .count_effect("mirrored-records", copy.len() as u64);
        let difference = |logs: &[Log; 2]| logs[partition as usize].difference(&copy, from, until);
        let current = difference(&self.source.borrow().logs);
        // After a truncation, a mirror that had not copied the lost records may follow the new ones.
        let found = match self.abandoned.borrow().as_ref().map(difference) {
            Some(abandoned) if self.ending == Ending::Recreation => abandoned,
            Some(abandoned) => abandoned.and(current),
            None => current,
        };
        if let Some(offset) = found {
            self.trouble(format!(
                "not-a-prefix: partition {partition} differs from the source at offset {offset}"
            ));
        }
    }

    /// Verifies partition 0, until faults let that finish.
    async fn verify(&self) -> MirrorVerification {
        let mut id = self.rng.next_u64();
        loop {
            self.change(MirrorAction::Verify {
                topics: topics(),
                id,
            })
            .await;
            tokio::time::sleep(RETRY * 2).await;
            match self.status(|_| true).await.partitions.swap_remove(0) {
                Some(MirrorProgress {
                    verification: Some((of, result)),
                    ..
                }) if of == id => match result {
                    MirrorVerification::Running => {}
                    MirrorVerification::Failed(_) => id = self.rng.next_u64(),
                    result => return result,
                },
                Some(_) | None => {}
            }
        }
    }
}

async fn commit_locally(wire: &mut Wire<'_>) -> Option<()> {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: LOCAL_COMMIT.0,
        ..OffsetCommitRequestPartition::default()
    }];
    let request = OffsetCommitRequest {
        group_id: GROUPS[1].to_owned(),
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions,
        }],
        ..OffsetCommitRequest::default()
    };
    let coordinator = wire.coordinator(GROUPS[1]).await?;
    let response = wire.call(coordinator, 8, &request, TIMEOUT).await.ok()?;
    (response.topics.first()?.partitions.first()?.error_code == KafkaError::NONE).then_some(())
}
