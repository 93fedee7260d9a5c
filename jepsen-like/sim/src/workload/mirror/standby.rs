//! The ending `Failover`: a processor runs at the source, the copy of its output stalls, and the source is lost.
//!
//! The processor reads partition 0, and repeats each value in partition 1. It keeps its position in three ways at once:
//! as the offset of a group, as the start of a queue, and by trimming its input.

use floe_client::{ErrorKind, MirrorTopic, Start};
use floe_kafka_codec::messages::{
    DescribeShareGroupOffsetsResponse, ShareOffsetsGroup, ShareOffsetsPartition, ShareOffsetsTopic,
};
use floe_model::Offset;

use super::log::Visible;
use super::{GROUPS, MirrorRun, QUEUE, RETRY, Source, TIMEOUT, TOPIC, retrying};
use crate::workload::pipelines::failover::{Failover, Mirrored};

impl Source {
    fn position(&self) -> Offset {
        self.commits.keys().next_back().copied().unwrap_or_default()
    }
}

impl MirrorRun<'_> {
    pub(super) fn process(&self, source: &mut Source) {
        let position = source.position();
        let [input, output] = &mut source.logs;

        let records: Vec<_> = input
            .visible
            .range(position..input.stable())
            .map(|(_, it)| Visible {
                value: it.value,
                is_replaced: false,
            })
            .collect();
        if !records.is_empty() {
            output.append(&records, false);
        }
        source.commits.entry(input.stable()).or_insert(output.end);

        // No mirror can keep input that was deleted before it was copied.
        if !self.is_compacted {
            input.trim(self.copied_input.get());
        }
    }

    pub(super) fn queue_offsets(&self) -> DescribeShareGroupOffsetsResponse {
        let partition = ShareOffsetsPartition {
            start_offset: self.source.borrow().position().0,
            ..ShareOffsetsPartition::default()
        };
        let topic = ShareOffsetsTopic {
            topic_name: TOPIC.to_owned(),
            partitions: vec![partition],
            ..ShareOffsetsTopic::default()
        };
        let group = ShareOffsetsGroup {
            group_id: QUEUE.to_owned(),
            topics: vec![topic],
            ..ShareOffsetsGroup::default()
        };
        DescribeShareGroupOffsetsResponse {
            groups: vec![group],
            ..DescribeShareGroupOffsetsResponse::default()
        }
    }

    /// Waits until the cluster has the queue.
    pub(super) async fn queue_start(&self) -> Offset {
        let admin = self.client.admin().timeout(TIMEOUT);
        loop {
            let queue = retrying(|| admin.describe_queue(QUEUE)).await;
            if let Some(progress) = queue.topics.first().and_then(|it| it.partitions[0]) {
                return progress.start_offset;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn committed_offset(&self) -> Offset {
        let admin = self.client.admin().timeout(TIMEOUT);
        loop {
            match admin.group_offsets(GROUPS[0]).await {
                Ok(offsets) => return offsets.first().map_or(Offset::ZERO, |it| it.offset),
                Err(error) if error.kind() == ErrorKind::NotFound => return Offset::ZERO,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// `dry_run` is the status from between the loss of the source and the failover.
    pub(super) async fn check_failover(&self, dry_run: &MirrorTopic, cutover: &[Offset]) {
        let ends = self.source.borrow().logs.each_ref().map(|it| it.end);
        if dry_run
            .source_ends
            .iter()
            .zip(ends)
            .any(|(stated, end)| *stated > Some(end))
        {
            self.trouble(format!(
                "loss-overstated: the source ends at {ends:?}, not at {:?}",
                dry_run.source_ends
            ));
        }

        let trimmed_before = self.source.borrow().logs[0].start;
        let failover = Failover {
            group_offset: self.committed_offset().await,
            queue_start: self.queue_start().await,
            input: Box::pin(self.both_sides(0, dry_run, cutover)).await,
            output: Box::pin(self.both_sides(1, dry_run, cutover)).await,
            trimmed_before,
        };

        let passed = failover.queue_start.0.unsigned_abs();
        self.workload.signals.count_effect("mirrored-jobs", passed);
        for violation in failover.check() {
            self.trouble(format!("{violation}, after the failover of the mirror"));
        }
    }

    async fn both_sides(
        &self,
        partition: u32,
        dry_run: &MirrorTopic,
        cutover: &[Offset],
    ) -> Mirrored {
        let index = partition as usize;
        let start = self.bound(partition, Start::Start).await;
        let end = dry_run.partitions[index]
            .as_ref()
            .map_or(start, |it| it.end);
        let found = self.read_copy(partition, start, cutover[index]).await;

        let source = self.source.borrow();
        let kept = source.logs[index]
            .visible
            .iter()
            .filter(|(_, it)| !it.is_replaced);
        Mirrored {
            written: kept.map(|(offset, it)| (*offset, it.value)).collect(),
            reported: start..end,
            found,
        }
    }
}
