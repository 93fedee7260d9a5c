//! Produces the positions of all couriers, and records which were acknowledged.

use std::time::Duration;

use floe_client::{Client, Delivery, Error, Producer, Record};
use floe_env::Env;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::failovers::Waits;
use crate::groups::Audit;
use crate::map::TRACKED_COURIERS;
use crate::story::{DELIVERIES, TOPIC};
use crate::strip::LatencyChart;
use crate::{DemoOptions, Positions};

/// The interval at which the couriers' position records are sent. Sending a small share at a time spreads each
/// second's records evenly over that second.
pub(crate) const SLICE: Duration = Duration::from_millis(20);
/// The maximum number of unacknowledged records (courier positions). Sending waits at this limit.
const IN_FLIGHT_MAX: usize = 100_000;

/// Running totals.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetProgress {
    pub(crate) produced: u64,
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    /// The highest produce latency since the last failover, in milliseconds.
    pub(crate) unavailable_ms: u64,
    /// The highest produce latency of any failover, in milliseconds.
    pub(crate) unavailable_ms_max: u64,
}

/// What the couriers will send, and how fast.
pub(crate) struct FleetPlan {
    positions: Positions,
    options: DemoOptions,
}

impl FleetPlan {
    /// Plans the first route of every courier, which can take seconds on a busy machine.
    pub(crate) fn new(options: &DemoOptions) -> Self {
        Self {
            positions: Positions::new(options),
            options: options.clone(),
        }
    }
}

struct SentRecord {
    courier: u32,
    seq: u64,
    at: Duration,
    delivery: Delivery,
}

/// Everything the fleet left behind.
pub(crate) struct FleetAccount {
    pub(crate) progress: FleetProgress,
    pub(crate) acked: Audit,
}

/// Produces the couriers' position records until `stop` is cancelled, then waits for the records in flight.
pub(crate) async fn ride(
    env: &Env,
    client: &Client,
    plan: FleetPlan,
    failed_at: watch::Receiver<Option<Duration>>,
    progress: watch::Sender<FleetProgress>,
    strip: watch::Sender<LatencyChart>,
    stop: CancellationToken,
) -> Result<FleetAccount, Error> {
    let producer = client
        .producer(TOPIC)
        .linger(Duration::from_millis(5))
        .build()
        .await?;
    let deliveries = client.producer(DELIVERIES).build().await?;

    let (sent, arrivals) = mpsc::channel(IN_FLIGHT_MAX);
    let ledger = keep_account(env.clone(), arrivals, failed_at, progress, strip);
    let ledger = env.spawn.task(ledger);
    let outcome = send_positions(env, &producer, &deliveries, plan, sent, stop).await;
    let account = ledger.await.unwrap_or_else(|_| FleetAccount {
        progress: FleetProgress::default(),
        acked: Audit::default(),
    });
    // Every delivery was awaited above, so closing cannot report a new failure.
    drop(producer.close().await);
    drop(deliveries.close().await);
    outcome.map(|()| account)
}

async fn send_positions(
    env: &Env,
    producer: &Producer,
    deliveries: &Producer,
    plan: FleetPlan,
    sent: mpsc::Sender<SentRecord>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let FleetPlan {
        mut positions,
        options,
    } = plan;
    let started = env.clock.now();
    let mut next = 0_u64;
    let mut timer = tokio::time::interval(SLICE);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = timer.tick() => {}
        }
        let due = positions_due(env.clock.now().saturating_sub(started), &options);
        while next < due && !stop.is_cancelled() {
            let Some(position) = positions.next() else {
                return Ok(());
            };

            if position.courier < TRACKED_COURIERS {
                // These copies are not verified, because the next position replaces a failed one.
                let copy =
                    Record::new(positions.for_customer(&position)).key(position.delivery_key());
                drop(deliveries.enqueue(copy).await);
            }

            let record = Record::new(position.to_json()).key(position.key());
            let at = env.clock.now();
            let delivery = producer.enqueue(record).await?;
            let (courier, seq) = (position.courier, position.seq);
            if sent
                .send(SentRecord {
                    courier,
                    seq,
                    at,
                    delivery,
                })
                .await
                .is_err()
            {
                return Ok(());
            }
            next += 1;
        }
    }
    Ok(())
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts of positions"
)]
fn positions_due(elapsed: Duration, options: &DemoOptions) -> u64 {
    (elapsed.as_secs_f64() * options.speed * f64::from(options.couriers)) as u64
}

async fn keep_account(
    env: Env,
    mut arrivals: mpsc::Receiver<SentRecord>,
    failed_at: watch::Receiver<Option<Duration>>,
    publish: watch::Sender<FleetProgress>,
    strip: watch::Sender<LatencyChart>,
) -> FleetAccount {
    let mut account = FleetAccount {
        progress: FleetProgress::default(),
        acked: Audit::default(),
    };
    let mut waits = Waits::default();
    let mut waiting = FuturesUnordered::new();
    let mut open = true;
    while open || !waiting.is_empty() {
        tokio::select! {
            arrived = arrivals.recv(), if open && waiting.len() < IN_FLIGHT_MAX => match arrived {
                Some(sent) => {
                    account.progress.produced += 1;
                    strip.send_modify(|strip| strip.sent(sent.at));
                    waiting.push(async move {
                        let outcome = sent.delivery.await;
                        (sent.courier, sent.seq, sent.at, outcome)
                    });
                }
                None => open = false,
            },
            Some((courier, seq, at, outcome)) = waiting.next(), if !waiting.is_empty() => {
                if outcome.is_ok() {
                    let now = env.clock.now();
                    account.progress.acked += 1;
                    account.acked.arrived(courier, seq);
                    waits.acknowledged(at, now, *failed_at.borrow());
                    strip.send_modify(|strip| strip.acknowledged(at, now.saturating_sub(at)));
                    account.progress.unavailable_ms = waits.last_ms();
                    account.progress.unavailable_ms_max = waits.longest_ms();
                } else {
                    account.progress.failed += 1;
                    strip.send_modify(|strip| strip.given_up(at));
                }
            }
        }
        publish.send_replace(account.progress.clone());
    }
    account
}
