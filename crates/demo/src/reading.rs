//! Runs one of the demo's consumer groups, with a single member.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{Client, Consumer, Error, Record};
use floe_env::Env;
use tokio::sync::watch;

use crate::groups::{Audit, Effects};
use crate::map::CourierPositions;
use crate::position::Position;
use crate::senders::OUTBOX;

/// How long a consumer group may take to catch up after the couriers have stopped producing.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a group updates its lag.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Running totals of one group.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupProgress {
    pub(crate) received: u64,
    pub(crate) effects: u64,
    pub(crate) lag_records: u64,
    /// Age of the newest position processed, milliseconds.
    pub(crate) lag_ms: i64,
}

/// A consumer group, and what it does with the positions that it reads.
pub(crate) struct GroupRole {
    pub(crate) name: &'static str,
    pub(crate) effects: Effects,
    /// The positions on the map, if this group feeds the map.
    pub(crate) map: Option<watch::Sender<CourierPositions>>,
}

/// What one group came to.
pub(crate) struct GroupAccount {
    pub(crate) audit: Audit,
    pub(crate) effects: Effects,
    /// Records that are no positions.
    pub(crate) unreadable: u64,
}

impl GroupAccount {
    /// Processes the value of one record, and shows the position on `map` unless it is a duplicate.
    fn process(&mut self, value: &[u8], map: Option<&watch::Sender<CourierPositions>>) {
        let Ok(position) = Position::from_json(value) else {
            self.unreadable += 1;
            return;
        };
        if self.audit.arrived(position.courier, position.seq) {
            self.effects.on(&position);
            if let Some(map) = map {
                map.send_modify(|map| map.moved(&position));
            }
        }
    }
}

/// Runs a group's consumer until it has received every record that `target` lists. `target` is set when the couriers
/// stop producing. While the group is paused, the consumer reads nothing.
pub(crate) async fn read(
    env: Env,
    client: Client,
    topic: String,
    role: GroupRole,
    publish: watch::Sender<GroupProgress>,
    mut is_paused: watch::Receiver<bool>,
    mut target: watch::Receiver<Option<Arc<Audit>>>,
) -> Result<GroupAccount, Error> {
    let GroupRole { name, effects, map } = role;
    let mut consumer = client.consumer(name).topics([topic]).build().await?;
    let outbox = client.producer(OUTBOX).build().await?;
    let mut account = GroupAccount {
        audit: Audit::default(),
        effects,
        unreadable: 0,
    };
    let mut newest_ms = env.clock.wall_ms();
    let mut timer = tokio::time::interval(PROGRESS_INTERVAL);
    let mut give_up_at = None;
    let mut lag_records = 0;
    loop {
        let is_reading = !*is_paused.borrow();
        tokio::select! {
            message = consumer.next(), if is_reading => {
                let Some(message) = message else { break };
                let message = message?;
                newest_ms = message.timestamp_ms;
                account.process(&message.value.unwrap_or_default(), map.as_ref());
                for message in account.effects.take_messages() {
                    let record = Record::new(message.text).key(message.order.to_string());
                    drop(outbox.enqueue(record).await?);
                }
            }
            _ = timer.tick() => {
                lag_records = if is_reading {
                    let partitions = consumer.assignment();
                    partitions.iter().filter_map(|p| consumer.lag(p)).sum()
                } else {
                    tokio::select! {
                        lag = lag_while_paused(&consumer) => lag.unwrap_or(lag_records),
                        _ = is_paused.changed() => lag_records,
                    }
                };
                publish.send_replace(GroupProgress {
                    received: account.audit.received(),
                    effects: account.effects.count(),
                    lag_records,
                    lag_ms: if lag_records == 0 { 0 } else { env.clock.wall_ms() - newest_ms },
                });
                let complete = target.borrow_and_update().as_ref()
                    .is_some_and(|target| account.audit.missing_of(target) == 0);
                if complete {
                    break;
                }
                if target.borrow().is_some() {
                    let now = env.clock.now();
                    if now > *give_up_at.get_or_insert(now + CATCH_UP_TIMEOUT) {
                        break;
                    }
                }
            }
        }
    }
    // A failure to leave the group does not affect its results.
    drop(consumer.close().await);
    // The verdict counts a message that was not written as missing.
    drop(outbox.close().await);
    Ok(account)
}

/// Computes a paused consumer's lag by requesting the end offsets. An active consumer learns the end offsets from
/// fetch responses, but a paused consumer receives none.
async fn lag_while_paused(consumer: &Consumer) -> Option<u64> {
    let ends = consumer.end_offsets().await.ok()?;
    let lags = ends.iter().map(|(partition, end)| {
        let lag = *end - consumer.position(partition)?;
        Some(u64::try_from(lag).unwrap_or(0))
    });
    lags.sum()
}
