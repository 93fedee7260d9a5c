//! A partition's part in the fetches from its leader at the source.
//!
//! Invariant: all records come from the connection on which the partition has checked its source, or from an older one.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{PartitionError, SourcePartition};
use floe_model::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::fetcher::{EpochCheck, Fetch, RequestQueue, Served};
use super::{Link, Received};
use crate::features::mirror::Mirroring;

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// After this many of the mirror's intervals and turns without records, the status reports it.
const STALLED_AFTER: u32 = 6;

/// Reads one partition through the fetches that it shares with the others of its broker.
pub(in crate::features::mirror) struct PartitionReader {
    pub(in crate::features::mirror) partition: SourcePartition,
    mirroring: Arc<Mirroring>,
    link: Arc<Link>,
    queue: Arc<RequestQueue>,
    seen: Mutex<Seen>,
}

/// What the responses so far have shown.
#[derive(Default)]
struct Seen {
    /// The connection of the first fetch, with which the partition has checked its source.
    checked_connection: Option<u64>,
    stable: Option<Offset>,
    unread: Option<Received>,
    stall: Option<Stall>,
}

/// Fetches that have returned nothing, although the log ends later. Its times are those of the monotonic clock.
struct Stall {
    turns: u32,
    since: Duration,
    retry_at: Duration,
    /// When to examine whether the log ends in a gap.
    examine_at: Duration,
}

impl Link {
    pub(in crate::features::mirror) fn reader(
        self: &Arc<Self>,
        mirroring: &Arc<Mirroring>,
        partition: SourcePartition,
    ) -> PartitionReader {
        PartitionReader {
            queue: self.add_reader(mirroring, &partition.leader.addr),
            partition,
            mirroring: Arc::clone(mirroring),
            link: Arc::clone(self),
            seen: Mutex::default(),
        }
    }
}

impl PartitionReader {
    /// Fails if the broker may have restarted since the first fetch, because it could have done so with other records.
    pub(in crate::features::mirror) async fn fetch(
        &self,
        from: Offset,
    ) -> Result<Received, PartitionError> {
        let unread = self.seen.lock().unread.take();
        if let Some(received) = unread {
            return Ok(received);
        }

        self.back_off().await;
        let mut gap_end = None;
        if self.take_examination() {
            gap_end = Box::pin(self.link.final_gap(&self.mirroring, &self.partition, from)).await;
        }

        let (reply, response) = oneshot::channel();
        let is_at_end = self.seen.lock().stable.is_some_and(|stable| stable <= from);
        let fetch = Fetch {
            partition: self.partition.clone(),
            from,
            is_at_end,
            reply,
        };
        self.queue
            .send_modify(|requests| requests.fetches.push(fetch));
        let mut served = response.await.unwrap_or(Err(PartitionError::NoLeader))?;

        let fetched = &mut served.received.fetched;
        fetched.is_gap = fetched.records.is_empty() && gap_end == Some(fetched.stable);
        self.note(from, &served)?;
        Ok(served.received)
    }

    /// Lets the next fetch return this response again. The response must cover the offset of that fetch.
    pub(in crate::features::mirror) fn put_back(&self, received: Received) {
        self.seen.lock().unread = Some(received);
    }

    /// Whether the source has returned nothing for a long time, although its log ends later.
    pub(in crate::features::mirror) fn is_stalled(&self) -> bool {
        let core = &self.mirroring.core;
        let patience = STALLED_AFTER * core.config.mirror.interval;

        let seen = self.seen.lock();
        seen.stall.as_ref().is_some_and(|stall| {
            stall.turns >= STALLED_AFTER && core.env.clock.now() >= stall.since + patience
        })
    }

    /// See [`floe_kafka_client::Source::epoch_ends`].
    pub(in crate::features::mirror) async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), PartitionError> {
        let (reply, response) = oneshot::channel();
        let check = EpochCheck {
            partition: self.partition.clone(),
            epoch,
            reply,
        };
        self.queue
            .send_modify(|requests| requests.checks.push(check));

        response.await.unwrap_or(Err(PartitionError::NoLeader))
    }

    /// A fetch below the end does not wait for new records, so a partition that gets none would spin.
    async fn back_off(&self) {
        let retry_at = self.seen.lock().stall.as_ref().map(|stall| stall.retry_at);
        if let Some(retry_at) = retry_at {
            tokio::time::sleep(retry_at.saturating_sub(self.mirroring.core.env.clock.now())).await;
        }
    }

    /// Whether it is time to look for a final gap. If so, it schedules the next look.
    fn take_examination(&self) -> bool {
        let core = &self.mirroring.core;
        let now = core.env.clock.now();

        match &mut self.seen.lock().stall {
            Some(stall) if now >= stall.examine_at => {
                stall.examine_at = now + core.config.mirror.interval;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Refuses a response from a newer connection, and counts those that are empty below the end of the log.
    fn note(&self, from: Offset, served: &Served) -> Result<(), PartitionError> {
        let fetched = &served.received.fetched;
        let mut seen = self.seen.lock();

        let checked_connection = *seen.checked_connection.get_or_insert(fetched.connection);
        if fetched.connection > checked_connection {
            return Err(PartitionError::Reconnected);
        }
        seen.stable = Some(fetched.stable);

        if fetched.has_batch() || fetched.is_gap || from >= fetched.stable {
            seen.stall = None;
        } else if served.had_turn {
            let core = &self.mirroring.core;
            let now = core.env.clock.now();
            let stall = seen.stall.get_or_insert(Stall {
                turns: 0,
                since: now,
                retry_at: now,
                examine_at: now + core.config.mirror.interval,
            });

            stall.turns = stall.turns.saturating_add(1);
            let stalled_for = now.saturating_sub(stall.since);
            stall.retry_at = now + stalled_for.clamp(PAUSE_MIN, PAUSE_MAX);
        }
        Ok(())
    }
}

impl Drop for PartitionReader {
    fn drop(&mut self) {
        self.queue.send_modify(|requests| requests.readers -= 1);
    }
}
