//! Runs the transactions of one transactional id, and provokes the races that a coordinator must survive.
//!
//! Invariants:
//! - A transaction is recorded when its commit is first requested. If that never happens, it is recorded as failed.
//! - In version 1 of the protocol, the producer takes a new epoch after any write that may still arrive. That protocol
//!   cannot keep such a write out of the next transaction.

use std::ops::Range;
use std::time::Duration;

use floe_env::{Env, Rng};
use floe_jepsen::live::values_of;
use floe_jepsen::{Action, SentValue, Stage, Step, Value};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::EndTxnRequest;
use floe_model::Offset;

use super::fetched::{Isolation, fetch};
use super::router::{Router, Target};
use super::session::{Instance, Session, look_up};
use super::{
    INPUT, OUTPUT, PARTITIONS, PLACES, PRODUCERS, Place, TIMEOUT, TransactionVersion, key_of,
    scratch,
};
use crate::book::now;
use crate::cluster::node_name;
use crate::signals::{Phase, Progress};
use crate::workload::kafka::tally::Tally;
use crate::workload::kafka::wire::Line;
use crate::workload::{RETRY, Workload, member_pause};

/// The time after the end of the run in which a worker must have committed offsets since all faults were healed.
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The number of attempts to read stable offsets while the markers of the previous transaction are under way.
const LOOKUP_TRIES: u32 = 5;
const COPIED_BYTES_MAX: i32 = 4 << 10;
/// The time in which a batch usually reaches its leader, and the verification the coordinator.
const STALL_PERIOD: Duration = Duration::from_millis(8);

/// How a transaction whose writes have succeeded ends.
#[derive(Clone, Copy)]
enum Ending {
    Commit,
    Abort,
    /// The instance disappears, and its successor or the timeout aborts the transaction.
    Abandon,
    /// The commit is requested after the timeout.
    Late,
    /// A newer instance starts before the commit is requested.
    Zombie,
}

struct Worker<'a> {
    workload: &'a Workload,
    session: Session<'a>,
    rng: &'a Rng,
    values: Range<Value>,
    /// The request that ended the previous transaction.
    last_end: Option<EndTxnRequest>,
    commits: Tally,
    /// Whether a transaction with offsets has committed since all faults were healed.
    has_recovered: bool,
}

/// Runs the transactions of the client host with this number, counted from 1, until the run is over.
pub async fn run(workload: &Workload, env: &Env, rng: &Rng, client: u32) {
    let Some(&(id, group)) = PRODUCERS.get(client as usize - 1) else {
        return;
    };
    let mut worker = Worker {
        workload,
        session: Session {
            router: Router::new(env, workload),
            id,
            group,
            version: workload.transaction_version,
        },
        rng,
        values: values_of(workload.book.new_process()),
        last_end: None,
        commits: Tally::new("transaction-commit"),
        has_recovered: false,
    };
    let (mut instance, mut stopped_at) = (None, None);
    while !(workload.is_over() && worker.has_recovered) {
        if workload.is_over() && *stopped_at.get_or_insert(now()) + RECOVERY_LIMIT < now() {
            workload.book.trouble(format!(
                "{id} committed no offsets after everything was healed"
            ));
            break;
        }
        instance = match instance {
            Some(instance) => worker.transact(instance).await,
            None => worker.session.start().await,
        };
        member_pause(workload, rng).await;
    }
    // Nothing but the timeout can end this transaction.
    if let Some(mut instance) = instance.filter(|_| rng.chance(0.3)) {
        let mut steps = Vec::new();
        worker.copy(&mut instance, &mut steps).await;
        worker.record_failure(&instance, steps);
    }
    worker.commits.tell(&workload.book);
}

impl Worker<'_> {
    /// Runs one transaction, and returns the instance that runs the next one.
    async fn transact(&mut self, mut instance: Instance) -> Option<Instance> {
        let mut steps = Vec::new();
        let is_written = self.write(&mut instance, &mut steps).await.is_some();
        self.replay_last_end().await;
        let stage = match self.ending() {
            _ if !is_written => self.abort(&mut instance, steps).await,
            Ending::Commit => self.commit(&mut instance, steps).await,
            Ending::Abort => self.abort(&mut instance, steps).await,
            Ending::Late => {
                tokio::time::sleep(self.rng.jitter(TIMEOUT - RETRY * 3, RETRY * 6)).await;
                self.commit(&mut instance, steps).await
            }
            Ending::Abandon => {
                self.record_failure(&instance, steps);
                tokio::time::sleep(self.rng.jitter(Duration::ZERO, TIMEOUT * 3 / 2)).await;
                return None;
            }
            Ending::Zombie => return self.outlive(instance, steps).await,
        };
        let is_exposed =
            self.session.version == TransactionVersion::One && self.session.router.has_stray_write;
        match stage == Stage::Ok && !is_exposed {
            true => Some(instance),
            false => self.session.bump(&instance).await,
        }
    }

    fn ending(&self) -> Ending {
        // The slow endings would delay the progress that the later phases require.
        let is_untimed = self.workload.signals.phase() == Phase::Faults;
        match self.rng.below(100) {
            0..10 => Ending::Abort,
            10..14 => Ending::Zombie,
            14 if is_untimed => Ending::Abandon,
            15 if is_untimed => Ending::Late,
            _ => Ending::Commit,
        }
    }

    /// Performs the steps of a transaction. Returns `None` if one of them fails.
    async fn write(&mut self, instance: &mut Instance, steps: &mut Vec<Step>) -> Option<()> {
        if self.rng.below(3) == 0 {
            self.copy(instance, steps).await?;
        }
        if steps.is_empty() {
            for _ in 0..=self.rng.below(4) {
                self.append(instance, self.any_place(), 1, steps).await?;
            }
        }
        let owns_scratch =
            self.session.id == PRODUCERS[0].0 && self.workload.signals.phase() == Phase::Faults;
        if owns_scratch && self.rng.chance(0.15) {
            let value = self.values.next()?;
            scratch::write(&mut self.session, instance, value, self.rng).await?;
        }
        Some(())
    }

    /// Writes one output for each of the next inputs and commits their offset. Does nothing if there is no new input.
    async fn copy(&mut self, instance: &mut Instance, steps: &mut Vec<Step>) -> Option<()> {
        let partition = u32::try_from(self.rng.below(PARTITIONS.into())).unwrap_or(0);
        let (input, group) = ((INPUT, partition), self.session.group);
        let from = self.position(input).await?;
        let fetched = fetch(
            &mut self.session.router,
            input,
            from,
            Isolation::Committed,
            COPIED_BYTES_MAX,
        )
        .await?;
        let (values, next) = (
            fetched.committed_values(&self.workload.book),
            fetched.next_offset(),
        );
        if next == from {
            return Some(());
        }
        let count = values.len();
        steps.push(Step::Poll([(key_of(input), values)].into()));
        if count > 0 {
            self.append(instance, (OUTPUT, partition), count, steps)
                .await?;
        }
        steps.push(Step::Commit {
            group: group.to_owned(),
            offsets: [(key_of(input), next)].into(),
        });
        self.session.stage(instance, input, next).await?;
        if self.rng.chance(0.3) {
            // Neither kind of lookup may return the offset that was just staged.
            look_up(&mut self.session.router, group, self.rng.chance(0.5)).await;
        }
        Some(())
    }

    /// The group's committed offset, once no earlier transaction can change it.
    async fn position(&mut self, input: Place) -> Option<Offset> {
        for _ in 0..LOOKUP_TRIES {
            if let Some(offsets) = look_up(&mut self.session.router, self.session.group, true).await
            {
                return Some(offsets.get(&key_of(input)).copied().unwrap_or(Offset::ZERO));
            }
            tokio::time::sleep(RETRY / 5).await;
        }
        None
    }

    /// Writes `count` new values in one batch.
    async fn append(
        &mut self,
        instance: &mut Instance,
        place: Place,
        count: usize,
        steps: &mut Vec<Step>,
    ) -> Option<()> {
        let values: Vec<Value> = self.values.by_ref().take(count).collect();
        let base = self.session.send(instance, place, &values).await;
        steps.extend(sends(place, &values, base));
        base.map(drop)
    }

    async fn commit(&mut self, instance: &mut Instance, steps: Vec<Step>) -> Stage {
        let workload = self.workload;
        let has_offsets = steps.iter().any(|step| matches!(step, Step::Commit { .. }));
        let request = self.session.end_request(instance, true);
        let open = workload
            .book
            .begin(instance.process, Action::Txn(steps.clone()));
        let stage = self.session.end(instance, &request).await;
        workload.book.end(open, stage, Action::Txn(steps), None);
        if stage != Stage::Ok {
            return stage;
        }
        self.commits.count();
        workload
            .signals
            .made(Progress::Transaction(self.session.id));
        self.has_recovered |= has_offsets && workload.signals.phase() >= Phase::Converge;
        // Repeat the request as if its response had been lost.
        if self.rng.chance(0.2)
            && !self.session.router.has_stray_write
            && let Some(repeated) = self.session.send_end(&request).await
            && repeated.error_code != KafkaError::NONE
            && !self.session.router.has_stray_write
        {
            let (id, error) = (self.session.id, repeated.error_code);
            workload.book.trouble(format!(
                "{id} committed, but got {error} when it asked again"
            ));
        }
        self.last_end = Some(request);
        stage
    }

    /// Aborts the transaction. One more batch per partition may race with the abort, or one may follow it. None of them
    /// must ever be read.
    async fn abort(&mut self, instance: &mut Instance, mut steps: Vec<Step>) -> Stage {
        let (mut late, kind) = (instance.clone(), self.rng.below(4));
        let places = match kind {
            0 | 1 => PLACES.to_vec(),
            _ => vec![self.any_place()],
        };
        let batches: Vec<(Place, Value)> = places.into_iter().zip(self.values.by_ref()).collect();
        for &(place, value) in &batches {
            steps.extend(sends(place, &[value], None));
        }
        self.record_failure(instance, steps);
        let request = self.session.end_request(instance, false);
        let racing = match kind {
            0 | 1 => self.race(instance, &batches).await.unwrap_or_default(),
            _ => Vec::new(),
        };
        let stage = self.session.end(instance, &request).await;
        if let (2, Stage::Ok, &[(place, value)]) = (kind, stage, batches.as_slice()) {
            tokio::time::sleep(self.rng.jitter(Duration::ZERO, RETRY / 2)).await;
            // The partition accepts the batch if the marker has not arrived yet, and then aborts it too.
            self.session.produce(&mut late, place, &[value]).await;
            self.session.router.has_stray_write = true;
        }
        drop(racing);
        self.last_end = Some(request);
        stage
    }

    /// Sends batches without waiting for them, and delays the coordinator's responses to their verifications, so that
    /// the markers of an abort can overtake those. The batches are served while the returned connections are open.
    async fn race(&mut self, instance: &Instance, batches: &[(Place, Value)]) -> Option<Vec<Line>> {
        if self.session.version == TransactionVersion::One {
            for &(place, _) in batches {
                self.session.add_partition(instance, place).await?;
            }
        }
        let target = Target::Transaction(self.session.id);
        let coordinator = node_name(self.session.router.find(target).await?);
        let mut lines = Vec::new();
        for &(place, value) in batches {
            lines.push(self.session.post(instance, place, &[value]).await?);
        }
        if self.workload.signals.phase() == Phase::Faults {
            let links = &self.workload.links;
            links.stall_writes(&coordinator, STALL_PERIOD).await;
        }
        Some(lines)
    }

    /// Starts a newer instance, lets the old one try to go on, and returns the newer one.
    async fn outlive(&mut self, mut zombie: Instance, steps: Vec<Step>) -> Option<Instance> {
        let successor = self.session.start().await;
        self.commit(&mut zombie, steps).await;
        // If the newer instance may not have started, the old one may be valid.
        let successor = successor?;
        let mut steps = Vec::new();
        match self
            .append(&mut zombie, self.any_place(), 1, &mut steps)
            .await
        {
            Some(()) => {
                self.commit(&mut zombie, steps).await;
            }
            None => self.record_failure(&zombie, steps),
        }
        if self.session.bump(&zombie).await.is_some() {
            let id = self.session.id;
            self.workload
                .book
                .trouble(format!("a fenced instance of {id} got a new epoch"));
        }
        // The old instance's writes have an old epoch, and cannot affect the newer instance.
        self.session.router.has_stray_write = false;
        Some(successor)
    }

    /// In version 2, sends the previous EndTxn again as if it had been delayed. It must not end the open transaction.
    async fn replay_last_end(&mut self) {
        let is_replayed = self.session.version == TransactionVersion::Two && self.rng.chance(0.1);
        if let Some(request) = self.last_end.take().filter(|_| is_replayed) {
            self.session.send_end(&request).await;
        }
    }

    /// Records a transaction whose commit is never requested.
    fn record_failure(&self, instance: &Instance, steps: Vec<Step>) {
        let book = &self.workload.book;
        let open = book.begin(instance.process, Action::Txn(steps.clone()));
        book.end(open, Stage::Fail, Action::Txn(steps), None);
    }

    fn any_place(&self) -> Place {
        PLACES[usize::try_from(self.rng.below(PLACES.len() as u64)).unwrap_or(0)]
    }
}

/// The steps that send a batch of values, whose first offset is `base` if it was acknowledged.
fn sends(place: Place, values: &[Value], base: Option<Offset>) -> Vec<Step> {
    let step = |(index, &value): (i64, &Value)| {
        Step::Send(SentValue {
            key: key_of(place),
            value,
            offset: base.map(|base| base + index),
        })
    };
    (0..).zip(values).map(step).collect()
}
