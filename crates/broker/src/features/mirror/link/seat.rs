//! A partition's part in the fetches from its leader at the source.
//!
//! Invariant: all records come from the connection on which the partition has checked its source, or from an older one.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{PartitionError, SourcePartition};
use floe_model::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::lane::{EpochCheck, Fetch, Lane, Served};
use super::{Link, Received};
use crate::features::mirror::Mirroring;

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// After this many of the mirror's intervals and turns without records, the status reports it.
const STALLED_AFTER: u32 = 6;

pub(in crate::features::mirror) struct Seat {
    pub(in crate::features::mirror) partition: SourcePartition,
    mirroring: Arc<Mirroring>,
    link: Arc<Link>,
    lane: Arc<Lane>,
    seen: Mutex<Seen>,
}

/// What the responses so far have shown.
#[derive(Default)]
struct Seen {
    /// The connection of the first fetch, with which the partition has checked its source.
    checked: Option<u64>,
    stable: Option<Offset>,
    unread: Option<Received>,
    silence: Option<Silence>,
}

/// Turns that have returned nothing, although the log ends later. Its times are those of the monotonic clock.
struct Silence {
    turns: u32,
    since: Duration,
    retry_at: Duration,
    /// When to examine whether the log ends in a gap.
    examine_at: Duration,
}

impl Link {
    pub(in crate::features::mirror) fn seat(
        self: &Arc<Self>,
        mirroring: &Arc<Mirroring>,
        partition: SourcePartition,
    ) -> Seat {
        Seat {
            lane: self.join_lane(mirroring, &partition.leader.addr),
            partition,
            mirroring: Arc::clone(mirroring),
            link: Arc::clone(self),
            seen: Mutex::default(),
        }
    }
}

impl Seat {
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
        let gap_end = match self.take_examination() {
            true => Box::pin(self.link.final_gap(&self.mirroring, &self.partition, from)).await,
            false => None,
        };

        let (reply, response) = oneshot::channel();
        let is_at_end = self.seen.lock().stable.is_some_and(|it| it <= from);
        let wanted = (self.partition.clone(), from);
        self.lane.send_modify(|it| {
            it.fetches.push(Fetch {
                wanted,
                is_at_end,
                reply,
            })
        });
        let mut served = response.await.unwrap_or(Err(PartitionError::NoLeader))?;

        let fetched = &mut served.received.0;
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
        seen.silence.as_ref().is_some_and(|it| {
            it.turns >= STALLED_AFTER && core.env.clock.now() >= it.since + patience
        })
    }

    /// See [`floe_kafka_client::Source::epoch_ends`].
    pub(in crate::features::mirror) async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), PartitionError> {
        let (reply, response) = oneshot::channel();
        let wanted = (self.partition.clone(), epoch);
        self.lane
            .send_modify(|it| it.checks.push(EpochCheck { wanted, reply }));

        response.await.unwrap_or(Err(PartitionError::NoLeader))
    }

    /// A fetch below the end does not wait for new records, so a partition that gets none would spin.
    async fn back_off(&self) {
        let retry_at = self.seen.lock().silence.as_ref().map(|it| it.retry_at);
        if let Some(retry_at) = retry_at {
            tokio::time::sleep(retry_at.saturating_sub(self.mirroring.core.env.clock.now())).await;
        }
    }

    /// Whether an examination is due. If so, it schedules the next one.
    fn take_examination(&self) -> bool {
        let core = &self.mirroring.core;
        let now = core.env.clock.now();

        match &mut self.seen.lock().silence {
            Some(silence) if now >= silence.examine_at => {
                silence.examine_at = now + core.config.mirror.interval;
                true
            }
            Some(_) | None => false,
        }
    }

    fn note(&self, from: Offset, served: &Served) -> Result<(), PartitionError> {
        let fetched = &served.received.0;
        let mut seen = self.seen.lock();
        if fetched.connection > *seen.checked.get_or_insert(fetched.connection) {
            return Err(PartitionError::Reconnected);
        }
        seen.stable = Some(fetched.stable);

        if fetched.has_batch() || fetched.is_gap || from >= fetched.stable {
            seen.silence = None;
        } else if served.had_turn {
            let core = &self.mirroring.core;
            let now = core.env.clock.now();
            let silence = seen.silence.get_or_insert(Silence {
                turns: 0,
                since: now,
                retry_at: now,
                examine_at: now + core.config.mirror.interval,
            });

            silence.turns = silence.turns.saturating_add(1);
            silence.retry_at = now
                + now
                    .saturating_sub(silence.since)
                    .clamp(PAUSE_MIN, PAUSE_MAX);
        }
        Ok(())
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.lane.send_modify(|it| it.seats -= 1);
    }
}
