//! Estimates a topic's recent produce rate from the timestamps of its records.
//!
//! The console measures rates only while it is in use, so a topic's chart would be empty at the first visit.
//!
//! Invariants:
//! - An estimate covers only the time before the measured points.
//! - The result of the lookups is reused for `ESTIMATED`, even if they failed.

use std::collections::HashMap;

use floe_client::{Admin, PartitionKey, Start, TopicInfo};
use futures::future::join_all;

use super::Api;
use crate::history::{ChartPoints, ESTIMATED};

const STEP_S: i64 = 30;
const STEP_MS: i64 = 1000 * STEP_S;
const STEPS: i64 = ESTIMATED.as_secs().cast_signed() / STEP_S;
/// Larger topics get no estimate, because each step costs a lookup in every partition.
const PARTITIONS_MAX: usize = 100;

impl Api {
    /// Returns the points that `measured` lacks at the start of the shortest chart range.
    pub(super) async fn estimated_rates(
        &self,
        admin: &Admin,
        topic: &TopicInfo,
        ends: &HashMap<PartitionKey, i64>,
        measured: &[(i64, f64)],
    ) -> ChartPoints {
        let (clock, memory) = (&self.poller.env.clock, &self.poller.memory);
        let now_ms = clock.wall_ms();
        let begin_ms = now_ms - STEPS * STEP_MS;
        let first = measured.iter().find(|(at_ms, _)| *at_ms >= begin_ms);
        let missing = begin_ms..first.map_or(i64::MAX, |&(at_ms, _)| at_ms);
        if missing.end < begin_ms + STEP_MS || topic.partitions.len() > PARTITIONS_MAX {
            return Vec::new();
        }
        let known = memory.lock().estimates.get(&topic.topic_id).cloned();
        let mut points = match known {
            Some((_, points)) => points,
            None => {
                let points = estimate(admin, topic, ends, begin_ms).await;
                memory
                    .lock()
                    .estimates
                    .insert(topic.topic_id, (clock.now(), points.clone()));
                points
            }
        };
        points.retain(|(at_ms, _)| missing.contains(at_ms));
        points
    }
}

async fn estimate(
    admin: &Admin,
    topic: &TopicInfo,
    ends: &HashMap<PartitionKey, i64>,
    begin_ms: i64,
) -> ChartPoints {
    let mut lookups = Vec::new();
    for step in 0..=STEPS {
        lookups.push(offset_sum(admin, topic, ends, begin_ms + step * STEP_MS));
    }
    let sums = join_all(lookups).await;
    let points = (0..STEPS).zip(sums.windows(2)).filter_map(|(step, pair)| {
        let records = (pair[1]? - pair[0]?).max(0);
        let middle_ms = begin_ms + step * STEP_MS + STEP_MS / 2;
        Some((middle_ms, records as f64 / STEP_S as f64))
    });
    points.collect()
}

/// The sum of the offsets that the partitions had reached at a time.
async fn offset_sum(
    admin: &Admin,
    topic: &TopicInfo,
    ends: &HashMap<PartitionKey, i64>,
    at_ms: i64,
) -> Option<i64> {
    let found = admin.offsets(topic.name.as_str(), Start::Timestamp(at_ms));
    let topic_id = topic.topic_id;
    let offsets = found.await.ok()?.into_iter().map(|(partition, offset)| {
        let end = ends.get(&PartitionKey {
            topic_id,
            partition,
        });
        offset.map(|offset| offset.0).or(end.copied())
    });
    offsets.sum()
}
