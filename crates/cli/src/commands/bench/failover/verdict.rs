//! The result of `floe bench failover`: the length of the outages and the number of lost records.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_admin::offsets::LogPosition;
use floe_client::{Offset, PartitionInfo, Start, TopicInfo};
use floe_model::ordering::OrderBy as _;
use floe_process::failure::CommandError;
use serde::Serialize;

use super::workload::{PartitionStats, Workload};
use crate::arguments::OutputForm;
use crate::commands::bench::topic::BenchTopic;
use crate::commands::group::find_offsets;
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// The result.
#[derive(Serialize)]
pub(super) struct Verdict {
    partitions: usize,
    /// Partitions whose leader or epoch changed, or that did not recover.
    affected: usize,
    /// The median outage of the affected partitions.
    p50_ms: f64,
    max_ms: f64,
    /// The highest produce latency on any unaffected partition since the start of the command that causes the
    /// failure.
    unaffected_max_ms: f64,
    /// Partitions that did not accept writes again before the timeout.
    unavailable: usize,
    acked: u64,
    errors: u64,
    /// The number of acknowledged records that are missing when the topic is read from the start.
    lost: u64,
}

impl Verdict {
    pub(super) fn new(
        workload: &Workload,
        before: &TopicInfo,
        after: &TopicInfo,
        lost: u64,
    ) -> Self {
        let partitions = &workload.partitions;
        let mut outages_ms = Vec::new();
        let mut unaffected_max_ms: f64 = 0.0;
        let mut affected = 0;
        let layouts = before.partitions.iter().zip(&after.partitions);
        for (stats, (then, now)) in partitions.iter().zip(layouts) {
            if is_affected(stats, then, now) {
                affected += 1;
                outages_ms.extend(stats.outage.map(as_ms));
            } else {
                unaffected_max_ms = unaffected_max_ms.max(as_ms(stats.slowest));
            }
        }
        outages_ms.order_by(f64::total_cmp);
        Self {
            partitions: partitions.len(),
            affected,
            p50_ms: outages_ms.get(outages_ms.len() / 2).copied().unwrap_or(0.0),
            max_ms: outages_ms.last().copied().unwrap_or(0.0),
            unaffected_max_ms,
            unavailable: partitions
                .iter()
                .filter(|stats| stats.outage.is_none())
                .count(),
            acked: partitions
                .iter()
                .map(|stats| stats.acked.len() as u64)
                .sum(),
            errors: partitions.iter().map(|stats| stats.errors).sum(),
            lost,
        }
    }

    /// Prints the result. The command fails if a record was lost or a partition did not recover.
    pub(super) fn finish(&self, form: OutputForm) -> Result<(), CommandError> {
        Stdout::new().document(form, self, |verdict| {
            let count = |number: u64| number.to_string();
            vec![
                (
                    "affected",
                    format!("{} of {} partitions", verdict.affected, verdict.partitions),
                ),
                ("p50", format!("{:.0} ms", verdict.p50_ms)),
                ("max", format!("{:.0} ms", verdict.max_ms)),
                (
                    "max, unaffected",
                    format!("{:.0} ms", verdict.unaffected_max_ms),
                ),
                ("unavailable", verdict.unavailable.to_string()),
                ("acknowledged", count(verdict.acked)),
                ("errors", count(verdict.errors)),
                ("lost", count(verdict.lost)),
            ]
        })?;
        if self.lost > 0 {
            let what = format!("{} acknowledged records are lost", self.lost);
            return Err(CommandError::failed(what));
        }
        match self.unavailable {
            0 => Ok(()),
            away => Err(CommandError::failed(format!(
                "{away} partitions did not recover"
            ))),
        }
    }
}

fn is_affected(stats: &PartitionStats, before: &PartitionInfo, after: &PartitionInfo) -> bool {
    let moved = before.leader != after.leader || before.leader_epoch != after.leader_epoch;
    moved || stats.outage.is_none()
}

fn as_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Reads the whole topic and counts the acknowledged records that are missing at their acknowledged offset.
pub(super) async fn count_lost(
    connection: &Connection,
    topic: &BenchTopic,
    workload: &Workload,
) -> Result<u64, floe_client::Error> {
    let mut missing: BTreeMap<(u32, i64), u64> = BTreeMap::new();
    for (partition, stats) in (0..).zip(&workload.partitions) {
        let acked = stats.acked.iter();
        missing.extend(acked.map(|&(offset, number)| ((partition, offset), number)));
    }
    // If two records were acknowledged with the same offset, one of them must be lost.
    let acked: usize = workload
        .partitions
        .iter()
        .map(|stats| stats.acked.len())
        .sum();
    let doubled = (acked - missing.len()) as u64;
    let mut ends = find_offsets(connection, &topic.name, LogPosition::End).await?;
    ends.retain(|_, end| *end > Offset::ZERO);
    let builder = connection
        .client
        .reader()
        .topic(topic.name.as_str(), Start::Start);
    let mut reader = builder.build().await?;
    while !ends.is_empty() {
        let Some(message) = reader.next().await else {
            break;
        };
        let message = message?;
        let key = (message.partition.0, message.offset.0);
        let number = message
            .value
            .as_ref()
            .and_then(|value| value.first_chunk().copied());
        if number.map(u64::from_le_bytes) == missing.get(&key).copied() {
            missing.remove(&key);
        }
        if ends
            .get(&message.partition)
            .is_some_and(|end| message.offset + 1 >= *end)
        {
            ends.remove(&message.partition);
        }
    }
    Ok(doubled + missing.len() as u64)
}
