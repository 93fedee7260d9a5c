//! A mirror copies a topic from a model source, and is promoted or failed over. The topic is not part of the history.
//!
//! A run is valid only if all of these hold:
//! - The copy is a prefix of what was committed at the source, at the same offsets, and local records follow it.
//! - A promotion loses nothing, and the offsets that the source has beyond the cutover are reported exactly.
//! - A group's offset arrives only after the records that the source had by then, and never replaces a local commit.
//! - A failover passes the checks of a restore, so no group, queue or trim is ahead of its output. The loss that the status
//!   states without the source is a lower bound.
//! - A verification accepts the copy, and finds an altered record.

mod brokers;
mod checks;
mod log;
mod standby;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, MirrorAction, MirrorName, MirrorPhase, MirrorTopic, Record};
use floe_env::{Env, Rng};
use floe_model::{Offset, TopicId, TopicName, TransactionOutcome};

pub use self::brokers::ModelSources;
use self::log::{Log, Visible};
use super::queue::retrying;
use super::{RETRY, Workload, connect};
use crate::signals::Phase;

const TOPIC: &str = "imported";
/// The first group only follows the source. The second one commits in the cluster too.
const GROUPS: [&str; 2] = ["importer", "mover"];
const QUEUE: &str = "importers";
const TIMEOUT: Duration = Duration::from_secs(4);
const IDLE: Duration = Duration::from_millis(600);
const FINISH_LIMIT: Duration = Duration::from_secs(60);

/// How the mirror ends. All but the first end in a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Promotion,
    Failover,
    Truncation,
    Recreation,
}

struct Source {
    topic_id: TopicId,
    logs: [Log; 2],
    /// The groups' commits in partition 0, each with the end of partition 1 at that time.
    commits: BTreeMap<Offset, Offset>,
    last_value: u64,
}

struct MirrorRun<'a> {
    workload: &'a Workload,
    client: Client,
    rng: &'a Rng,
    ending: Ending,
    is_compacted: bool,
    source: RefCell<Source>,
    /// The logs just before they were truncated or created again.
    abandoned: RefCell<Option<[Log; 2]>>,
    /// While this is set, the brokers close every connection.
    is_source_lost: Cell<bool>,
    /// The end of partition 0 that the cluster was last seen to have.
    copied_input: Cell<Offset>,
    /// The lowest offset of a local record in partition 0.
    first_local: Cell<Option<Offset>>,
}

fn name() -> MirrorName {
    "model".parse().expect("the name is valid")
}

fn topics() -> Vec<TopicName> {
    Vec::from_iter(TopicName::new(TOPIC))
}

/// Works until the mirror has ended and was checked.
pub async fn mirror(workload: &Workload, env: &Env) {
    // The other clients use up the small budgets.
    if workload.has_small_budgets {
        return;
    }
    workload.signals.until(Phase::Faults).await;
    let rng = &env.rng;
    let start = crate::plan::pick(rng, &[Offset::ZERO, Offset(1 << 40)]);
    let source = Source {
        topic_id: TopicId(rng.bytes16()),
        logs: [Log::new(Offset::ZERO), Log::new(start)],
        commits: BTreeMap::new(),
        last_value: 0,
    };
    let run = &MirrorRun {
        workload,
        client: connect(&workload.seeds, env).await,
        rng,
        ending: crate::plan::pick(
            rng,
            &[
                Ending::Promotion,
                Ending::Failover,
                Ending::Truncation,
                Ending::Recreation,
            ],
        ),
        is_compacted: rng.chance(0.3),
        source: RefCell::new(source),
        abandoned: RefCell::default(),
        is_source_lost: Cell::default(),
        copied_input: Cell::default(),
        first_local: Cell::default(),
    };
    let too_late = async {
        workload.signals.until(Phase::Stop).await;
        tokio::time::sleep(FINISH_LIMIT).await;
    };
    tokio::select! {
        biased;
        () = Box::pin(run.play(env)) => workload.signals.count_effect(&format!("mirror-{:?}", run.ending).to_lowercase(), 1),
        () = too_late => run.trouble(format!("mirror-stuck: {:?} did not finish after everything was healed", run.ending)),
        (never, _) = async { tokio::join!(run.serve(env, 0), run.serve(env, 1)) } => match never {},
    }
}

impl MirrorRun<'_> {
    fn trouble(&self, what: String) {
        self.workload.book.trouble(what);
    }

    async fn change(&self, action: MirrorAction) {
        let (admin, name) = (self.client.admin().timeout(TIMEOUT), name());
        retrying(|| admin.change_mirror(&name, action.clone())).await;
    }

    /// Waits for a status that satisfies `condition`.
    async fn status(&self, condition: impl Fn(&MirrorTopic) -> bool) -> MirrorTopic {
        let admin = self.client.admin().timeout(TIMEOUT);
        loop {
            let topic = retrying(|| admin.mirrors())
                .await
                .pop()
                .and_then(|mut it| it.topics.pop());
            match topic.filter(&condition) {
                Some(topic) => return topic,
                None => tokio::time::sleep(RETRY * 2).await,
            }
        }
    }

    async fn play(&self, env: &Env) {
        let add = MirrorAction::Add {
            topics: vec![TOPIC.to_owned()],
            groups: None,
            rate: None,
            replace: Vec::new(),
        };
        self.writing(Box::pin(self.change(add))).await;
        let cutover = tokio::select! {
            biased;
            cutover = Box::pin(self.follow_and_end()) => cutover,
            () = Box::pin(self.produce_locally()) => return,
            () = Box::pin(self.watch_groups(env)) => return,
        };
        Box::pin(self.check(&cutover)).await;
    }

    async fn follow_and_end(&self) -> Vec<Offset> {
        let pause = || self.writing(tokio::time::sleep(self.rng.jitter(IDLE * 2, TIMEOUT)));
        self.writing(self.status(|it| {
            it.partitions
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| it.has_caught_up))
        }))
        .await;
        pause().await;
        match self.ending {
            Ending::Promotion => return self.promote().await,
            Ending::Failover => {
                self.writing(Box::pin(self.queue_start())).await;
                self.source.borrow_mut().logs[1].is_stalled = true;
            }
            Ending::Truncation => Box::pin(self.truncate()).await,
            Ending::Recreation => {
                let earlier = self.source.borrow().logs.clone();
                self.writing(tokio::time::sleep(IDLE)).await;
                self.lose_records(&earlier);
            }
        }
        pause().await;

        self.is_source_lost.set(self.ending == Ending::Failover);
        let dry_run = self.status(|_| true).await;
        self.change(MirrorAction::FailOver(topics())).await;
        let cutover = self
            .status(|it| it.cutover.is_some())
            .await
            .cutover
            .unwrap_or_default();

        if self.ending == Ending::Failover {
            Box::pin(self.check_failover(&dry_run, &cutover)).await;
        }
        self.is_source_lost.set(false);
        cutover
    }

    /// Partition 0 loses records. Partition 1 loses a marker that was not copied, and reverses that transaction's outcome.
    async fn truncate(&self) {
        let mut outcomes = [TransactionOutcome::Commit, TransactionOutcome::Abort];
        if self.rng.chance(0.5) {
            outcomes.reverse();
        }

        self.append(1, true);
        self.append(1, false);
        let earlier = self.source.borrow().logs.clone();
        {
            let log = &mut self.source.borrow_mut().logs[1];
            log.withheld_from = Some(log.end);
            log.decide(outcomes[0]);
        }

        self.writing(tokio::time::sleep(IDLE)).await;
        self.lose_records(&earlier);
        self.source.borrow_mut().logs[1].decide(outcomes[1]);
    }

    fn lose_records(&self, earlier: &[Log; 2]) {
        let mut source = self.source.borrow_mut();
        self.abandoned.replace(Some(source.logs.clone()));
        source
            .logs
            .iter_mut()
            .zip(earlier)
            .for_each(|(log, earlier)| log.roll_back(earlier));
        if self.ending == Ending::Recreation {
            source.topic_id = TopicId(self.rng.bytes16());
            source.logs = [Log::new(Offset::ZERO), Log::new(Offset::ZERO)];
        }
        drop(source);
        // The new records reach beyond the lost ones before the mirror can notice, and a batch begins at every offset.
        (0..80).for_each(|_| self.append_batch(0, false, 1));
    }

    async fn promote(&self) -> Vec<Offset> {
        let promote = || {
            self.change(MirrorAction::Promote {
                topics: topics(),
                idle_ms: IDLE.as_millis() as u32,
                timeout_ms: 5_000,
            })
        };
        self.writing(Box::pin(promote())).await;
        self.writing(tokio::time::sleep(IDLE)).await;
        // The source is idle, but the mirror cannot get its last records yet.
        self.source.borrow_mut().logs[0].is_stalled = true;
        self.append(0, false);
        self.source
            .borrow_mut()
            .logs
            .iter_mut()
            .for_each(|it| it.decide(TransactionOutcome::Commit));
        tokio::time::sleep(IDLE * 3).await;
        self.resume();
        loop {
            match self
                .status(|it| it.cutover.is_some() || it.phase == MirrorPhase::Mirroring)
                .await
                .cutover
            {
                Some(cutover) => return cutover,
                None => promote().await,
            }
        }
    }

    fn resume(&self) {
        self.source
            .borrow_mut()
            .logs
            .iter_mut()
            .for_each(|it| it.is_stalled = false);
    }

    fn append(&self, partition: usize, is_transactional: bool) {
        self.append_batch(partition, is_transactional, 1 + self.rng.below(3));
    }

    fn append_batch(&self, partition: usize, is_transactional: bool, count: u64) {
        let (source, is_replaced) = (
            &mut *self.source.borrow_mut(),
            self.is_compacted && self.rng.chance(0.5),
        );
        let first = source.last_value + 1;
        source.last_value += count;
        let records =
            Vec::from_iter((first..=source.last_value).map(|value| Visible { value, is_replaced }));
        source.logs[partition].append(&records, is_transactional);
    }

    /// Keeps the source busy until `work` is done. Its pauses are shorter than [`IDLE`].
    async fn writing<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let partition = self.rng.below(2) as usize;
            self.append(partition, self.rng.chance(0.3));
            self.maintain(partition);
            if let Ok(done) =
                tokio::time::timeout(self.rng.jitter(Duration::ZERO, RETRY * 2), &mut work).await
            {
                return done;
            }
        }
    }

    fn maintain(&self, partition: usize) {
        let source = &mut *self.source.borrow_mut();
        let log = &mut source.logs[partition];
        match self.rng.below(12) {
            0..3 => log.decide(TransactionOutcome::Commit),
            3..6 => log.decide(TransactionOutcome::Abort),
            6 => log.elect(),
            7 if self.is_compacted => log.compact(),
            _ if self.ending == Ending::Failover => self.process(source),
            // A trim would remove the evidence of a wrong copy.
            7 if self.abandoned.borrow().is_none() => log.trim(Offset(log.end.0 - 80)),
            _ if self.ending == Ending::Promotion => {
                source
                    .commits
                    .entry(source.logs[0].stable())
                    .or_insert(source.logs[1].end);
            }
            _ => {}
        }
    }

    /// Tries to write to the mirrored topic, without end.
    async fn produce_locally(&self) {
        loop {
            let producer = retrying(|| {
                self.client
                    .producer(TOPIC)
                    .delivery_timeout(TIMEOUT)
                    .build()
            })
            .await;
            while let Ok(ack) = producer
                .send(Record::new("local").key("local").partition(0))
                .await
            {
                self.first_local
                    .set(self.first_local.get().or(Some(ack.offset)));
                tokio::time::sleep(RETRY).await;
            }
            tokio::time::sleep(RETRY * 4).await;
        }
    }
}
