//! Fetches and caches the timestamps of the consumer groups' oldest unread records.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use floe_client::{Admin, NodeInfo, Offset, PartitionKey, TopicInfo};

use super::Poller;
use super::offset_requests::{Positions, leaders};
use crate::history::OldestUnreadTimestamp;

/// The maximum number of record timestamps requested from one node per poll.
const TIMES_MAX: usize = 1000;

/// One timestamp to request. The order is that of priority: missing timestamps come first, then those that were
/// requested longest ago, and among equals those with the largest lag.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lookup {
    asked_at: Option<Duration>,
    negative_lag: i64,
    place: (PartitionKey, Offset),
    end_offset: i64,
}

impl Poller {
    /// Fetches the timestamp of each group's oldest unread record, unless it is cached for the current end offset.
    pub(super) async fn ask_times(
        &self,
        admin: &Admin,
        alive: &[NodeInfo],
        topics: &[TopicInfo],
        ends: &HashMap<PartitionKey, i64>,
        positions: &Positions,
    ) {
        let leaders = leaders(alive, topics);
        let mut wanted: BTreeMap<&str, BTreeSet<Lookup>> = BTreeMap::new();
        let mut behind = BTreeSet::new();
        {
            let memory = self.memory.lock();
            for stored in positions.told.iter().flat_map(|group| &group.offsets) {
                let end = ends.get(&stored.key).copied();
                let Some(end_offset) = end.filter(|&end| end > stored.offset.0) else {
                    continue;
                };
                let place = (stored.key, stored.offset);
                behind.insert(place);
                let cached = memory.times.get(&place);
                if cached.is_none_or(|time| time.end_offset != end_offset)
                    && let Some(addr) = leaders.get(&stored.key)
                {
                    wanted.entry(addr).or_default().insert(Lookup {
                        asked_at: cached.map(|time| time.asked_at),
                        negative_lag: stored.offset.0 - end_offset,
                        place,
                        end_offset,
                    });
                }
            }
        }
        let asked_at = self.env.clock.now();
        let asked = wanted.into_iter().map(|(addr, lookups)| async move {
            let lookups: Vec<_> = lookups.into_iter().take(TIMES_MAX).collect();
            let places: Vec<_> = lookups.iter().map(|lookup| lookup.place).collect();
            let times = admin.next_record_times(addr, &places).await;
            // Pair each timestamp with its request by list index rather than by partition, because two groups can
            // have different offsets in the same partition.
            lookups.into_iter().zip(times.unwrap_or_default())
        });
        let told = futures::future::join_all(asked).await;
        let mut memory = self.memory.lock();
        memory.times.retain(|place, _| behind.contains(place));
        for (lookup, outcome) in told.into_iter().flatten() {
            if let Ok(timestamp_ms) = outcome {
                let time = OldestUnreadTimestamp {
                    timestamp_ms,
                    end_offset: lookup.end_offset,
                    asked_at,
                };
                memory.times.insert(lookup.place, time);
            }
        }
    }
}
