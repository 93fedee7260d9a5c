//! Members of a group process records concurrently with `Consumer::process`. They are killed, cut off and shut down,
//! and their handlers fail or hang. The topic is not part of the history.
//!
//! A run is valid only if it breaks none of these rules:
//! - `processing-skipped`: a handler has succeeded for every record below a committed offset.
//! - `processing-order`: a handler starts only after one has succeeded for the previous record of its key.
//! - `processing-undrained`: no handler of a partition runs when its member's revocation hook is called.
//! - `processing-stalled`: after the faults, the group commits every record.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Client, Message, Offset, PartitionIndex, Record, Revocation, Start};
use floe_env::{Env, Gate, Rng};
use futures::future::join_all;
use parking_lot::Mutex;

use super::queue::retrying;
use super::{RETRY, SESSION, Workload, connect};
use crate::book::now;
use crate::net::SimNet;
use crate::signals::Phase;

const TOPIC: &str = "invoices";
const GROUP: &str = "billing";
const PARTITIONS: u32 = 2;
const MEMBERS: usize = 2;
const KEYS: u64 = 8;
const CONCURRENCY: usize = 4;
const BURST_RECORDS: usize = 12;
const PAUSE_MAX: Duration = Duration::from_secs(1);
const HANDLER_TIME_MAX: Duration = Duration::from_millis(200);
const LIFETIME_MAX: Duration = Duration::from_secs(8);
const COMMIT_INTERVAL: Duration = Duration::from_millis(300);
const FINISH_LIMIT: Duration = Duration::from_secs(90);

type Failure = Box<dyn std::error::Error>;
/// The partition of each handler that one member has started. An entry dies with its handler.
type Handlers = Arc<Mutex<Vec<Weak<PartitionIndex>>>>;

/// When a record's first handler started, and when the first one succeeded.
struct Handled {
    key: Option<Bytes>,
    started_at: Duration,
    finished_at: Option<Duration>,
}

struct ProcessingRun<'a> {
    workload: &'a Workload,
    env: &'a Env,
    handled: Mutex<BTreeMap<(PartitionIndex, Offset), Handled>>,
}

/// Creates the topic unless it exists.
pub(super) async fn create(client: &Client, replication: u32) {
    let topic = || client.admin().create_topic(TOPIC).partitions(PARTITIONS);
    retrying(|| topic().replication(replication).if_not_exists().send()).await;
}

/// Works until everything was healed, and then waits until the group has committed all records.
pub async fn process_concurrently(workload: &Workload, env: &Env) {
    if workload.has_small_budgets {
        return;
    }

    workload.signals.until(Phase::Faults).await;
    let client = &connect(&workload.seeds, env).await;
    create(client, workload.replication()).await;
    let run = &ProcessingRun {
        workload,
        env,
        handled: Mutex::default(),
    };

    let member = |_| async move {
        loop {
            if let Err(error) = Box::pin(run.live()).await {
                tracing::debug!(%error, "a member has failed");
            }
            tokio::time::sleep(env.rng.jitter(RETRY, PAUSE_MAX)).await;
        }
    };
    tokio::select! {
        biased;
        () = Box::pin(run.write_and_verify(client)) => run.check_order(),
        _ = join_all((0..MEMBERS).map(member)) => {}
    }
}

async fn sleep_up_to(rng: &Rng, longest: Duration) {
    tokio::time::sleep(rng.jitter(Duration::ZERO, longest)).await;
}

impl ProcessingRun<'_> {
    fn is_healed(&self) -> bool {
        self.workload.signals.phase() >= Phase::Converge
    }

    async fn write_and_verify(&self, client: &Client) {
        let rng = &self.env.rng;
        let producer = retrying(|| client.producer(TOPIC).build()).await;
        let writing = async {
            loop {
                let records =
                    (0..BURST_RECORDS).map(|_| Record::new("").key(rng.below(KEYS).to_string()));
                join_all(records.map(|record| producer.send(record))).await;
                if self.is_healed() {
                    break;
                }
                sleep_up_to(rng, PAUSE_MAX).await;
            }
        };
        let checking = async {
            while !self.is_healed() {
                self.check_commits(client).await;
            }
        };
        tokio::join!(writing, checking);

        let finishing = async {
            let admin = client.admin();
            let ends = retrying(|| admin.offsets(TOPIC, Start::End)).await;
            let records: i64 = ends.values().flatten().map(|end| end.0).sum();
            while self.check_commits(client).await < records {}
        };
        if tokio::time::timeout(FINISH_LIMIT, finishing).await.is_err() {
            self.workload.book.trouble(
                "processing-stalled: records stay uncommitted after everything was healed",
            );
        }
    }

    /// Waits for the next commit, and returns the number of committed records.
    async fn check_commits(&self, client: &Client) -> i64 {
        tokio::time::sleep(COMMIT_INTERVAL).await;
        let commits = client
            .admin()
            .timeout(SESSION)
            .group_offsets(GROUP)
            .await
            .unwrap_or_default();

        let handled = self.handled.lock();
        for commit in &commits {
            let partition = commit.key.partition;
            let is_unfinished = |offset: &Offset| {
                handled
                    .get(&(partition, *offset))
                    .is_none_or(|it| it.finished_at.is_none())
            };

            if let Some(offset) = (0..commit.offset.0).map(Offset).find(is_unfinished) {
                self.workload.book.trouble(format!(
                    "processing-skipped: {TOPIC}/{partition}@{offset} is unfinished, but {} is committed",
                    commit.offset
                ));
            }
        }
        commits.iter().map(|commit| commit.offset.0).sum()
    }

    fn check_order(&self) {
        let handled = self.handled.lock();
        let mut previous_of_key = BTreeMap::<_, &Handled>::new();

        for ((partition, offset), record) in handled.iter() {
            let Some(previous) = previous_of_key.insert(record.key.as_deref(), record) else {
                continue;
            };
            if previous.finished_at.is_none_or(|at| at > record.started_at) {
                self.workload.book.trouble(format!(
                    "processing-order: {TOPIC}/{partition}@{offset} overtook the previous record of its key"
                ));
                return;
            }
        }
    }

    /// Runs one member from its start to its end. It has its own connections, which a gate can freeze.
    async fn live(&self) -> Result<(), Failure> {
        let rng = &self.env.rng;
        let gate = Gate::default();
        let net = SimNet::new(
            "others",
            self.workload.links.clone(),
            rng.fork(),
            gate.clone(),
        );
        let env = Env {
            net: Arc::new(net),
            ..self.env.clone()
        };

        let handlers = Handlers::default();
        let consumer = connect(&self.workload.seeds, &env)
            .await
            .consumer(GROUP)
            .topic_pattern("invoice.")
            .pattern_refresh(SESSION)
            .session_timeout(SESSION)
            .rebalance_timeout(SESSION)
            .auto_commit(COMMIT_INTERVAL)
            .before_revoke(drain_check(self.workload.clone(), Arc::clone(&handlers)))
            .build()
            .await?;

        let shutdown = async {
            self.next_fault().await;
            self.workload.signals.count_effect("processing-shutdown", 1);
        };
        let kill = async {
            loop {
                self.next_fault().await;
                gate.shut();
                if rng.chance(0.6) {
                    break;
                }

                // The handlers continue, while the group may expel the member.
                sleep_up_to(rng, 2 * SESSION).await;
                gate.open();
            }
            self.workload.signals.count_effect("processing-kill", 1);
        };

        let handler = |message| self.handle(message, &handlers);
        tokio::select! {
            biased;
            () = kill => Ok(()),
            outcome = consumer.process_until(CONCURRENCY, shutdown, handler) => outcome,
        }
    }

    async fn next_fault(&self) {
        sleep_up_to(&self.env.rng, LIFETIME_MAX).await;
        if self.is_healed() {
            std::future::pending::<()>().await;
        }
    }

    async fn handle(&self, message: Message, handlers: &Handlers) -> Result<(), Failure> {
        let running = Arc::new(message.partition);
        handlers.lock().push(Arc::downgrade(&running));
        let place = (message.partition, message.offset);
        self.handled.lock().entry(place).or_insert(Handled {
            key: message.key,
            started_at: now(),
            finished_at: None,
        });

        let rng = &self.env.rng;
        if !self.is_healed() {
            let longest = if rng.chance(0.02) {
                SESSION
            } else {
                HANDLER_TIME_MAX
            };
            sleep_up_to(rng, longest).await;
            if rng.chance(0.005) {
                return Err("the handler has failed".into());
            }
            self.workload.signals.count_effect("processing-record", 1);
        }

        if let Some(record) = self.handled.lock().get_mut(&place) {
            record.finished_at.get_or_insert_with(now);
        }
        Ok(())
    }
}

fn drain_check(
    workload: Workload,
    handlers: Handlers,
) -> impl Fn(Revocation) -> std::future::Ready<()> {
    move |revocation| {
        workload.signals.count_effect("processing-revocation", 1);

        for running in handlers.lock().iter().filter_map(Weak::upgrade) {
            if revocation
                .partitions()
                .iter()
                .any(|it| it.partition == *running)
            {
                workload.book.trouble(format!(
                    "processing-undrained: {TOPIC}/{running} is given up while a handler runs"
                ));
            }
        }
        std::future::ready(())
    }
}
