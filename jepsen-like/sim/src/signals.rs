//! State shared between the simulation driver and the workload: the current phase, and the clients' progress.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_jepsen::{Key, Loss, Positions};
use floe_model::{Offset, RaftGroupId};
use parking_lot::Mutex;

/// The phases of a run, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The cluster forms and the topics are created.
    Setup,
    /// Everybody works, faults happen.
    Faults,
    /// One node is unavailable while a backlog is written.
    Backlog,
    /// A majority of the nodes is healed, and the minority keeps its faults.
    Degraded,
    /// The minority still keeps its faults, and progress is measured.
    Liveness,
    /// Everything is healed; every partition must be written again.
    Converge,
    /// Workers finish what they began.
    Stop,
    /// Everything is read from the start.
    Drain,
}

/// How far the run's `floe log repair`, `floe log survive` or `floe cluster recover` has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    /// It is still to come.
    Planned,
    /// The clients that restart must not run.
    Underway,
    /// The clients may run again, or the run has no recovery.
    Over,
}

/// A kind of progress that the liveness phase can require.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// A client changed the metadata.
    Metadata,
    /// A Raft group has a leader that has committed an entry of its own term.
    Leader(RaftGroupId),
    /// This partition of a topic acknowledged a record.
    Produce(&'static str, u32),
    /// A consumer group consumed and committed a new record of this partition of the main topic.
    Commit(&'static str, u32),
    /// A member of a consumer group received an assignment.
    Assignment(&'static str),
    /// A linearizable read returned a record of this partition of the table.
    Get(u32),
    /// A watch reported a record of this partition of the table.
    Watch(u32),
    /// A transaction of this transactional id was committed.
    Transaction(&'static str),
    /// The last stable offset of this partition reached the high watermark that it had early in the phase.
    StableOffset(&'static str, u32),
    /// A consumer of this queue received a record of this partition, and its decision was confirmed.
    Acknowledgement(&'static str, u32),
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Metadata => f.write_str("metadata changes"),
            Self::Leader(group) => write!(f, "a leader of {group}"),
            Self::Produce(topic, partition) => write!(f, "produce to {topic}/{partition}"),
            Self::Commit(group, partition) => write!(f, "commits of {group} to {partition}"),
            Self::Assignment(group) => write!(f, "assignments of {group}"),
            Self::Get(partition) => write!(f, "reads of table/{partition}"),
            Self::Watch(partition) => write!(f, "watches of table/{partition}"),
            Self::Transaction(id) => write!(f, "transactions of {id}"),
            Self::StableOffset(topic, partition) => {
                write!(f, "the last stable offset of {topic}/{partition}")
            }
            Self::Acknowledgement(queue, partition) => {
                write!(f, "acknowledgements of the queue {queue} in {partition}")
            }
        }
    }
}

/// Between two looks of a waiting worker.
const LOOK: Duration = Duration::from_millis(10);

/// The shared signals; clones are the same.
#[derive(Clone, Debug)]
pub struct Signals {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    is_topic_ready: bool,
    /// Partitions acknowledged since everything was healed.
    converged: BTreeSet<u32>,
    /// How often each group committed each partition since everything was healed.
    consumed: BTreeMap<(&'static str, u32), u64>,
    /// How often each kind of progress was made in the liveness phase.
    progress: BTreeMap<Progress, u64>,
    /// The first offset that each partition acknowledged in the liveness phase.
    first_in_liveness: BTreeMap<u32, Offset>,
    /// The acknowledged part of the backlog.
    backlog_bytes: u64,
    /// The partition and offset of each record that was acknowledged since the oracle's last check.
    placed: Vec<(u32, Offset)>,
    /// The same since the start of the run.
    all_acknowledged: BTreeSet<(u32, Offset)>,
    /// How many faults want leaderships to move.
    storms: u32,
    /// How many faults want replicas to move.
    migrations: u32,
    /// Partitions whose replicas were told to move.
    migrated: BTreeSet<u32>,
    /// Client hosts whose workers have finished.
    finished: u32,
    recovery: Recovery,
    /// What the recovery has reported.
    loss: Option<Loss>,
    /// Where the transactional partitions ended when the clients started again.
    recovered_ends: Positions,
    /// How often each effect of the scenario occurred.
    effects: BTreeMap<String, u64>,
}

impl Signals {
    /// A run that begins.
    pub fn new(has_recovery: bool) -> Self {
        Self {
            state: Arc::new(Mutex::new(State {
                phase: Phase::Setup,
                is_topic_ready: false,
                converged: BTreeSet::new(),
                consumed: BTreeMap::new(),
                progress: BTreeMap::new(),
                first_in_liveness: BTreeMap::new(),
                backlog_bytes: 0,
                placed: Vec::new(),
                all_acknowledged: BTreeSet::new(),
                storms: 0,
                migrations: 0,
                migrated: BTreeSet::new(),
                finished: 0,
                recovery: if has_recovery {
                    Recovery::Planned
                } else {
                    Recovery::Over
                },
                loss: None,
                recovered_ends: Positions::new(),
                effects: BTreeMap::new(),
            })),
        }
    }

    /// The present phase.
    pub fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Goes on to `phase`.
    pub fn enter(&self, phase: Phase) {
        tracing::info!(?phase, "phase");
        self.state.lock().phase = phase;
    }

    /// Waits until `phase` has come.
    pub async fn until(&self, phase: Phase) {
        while self.phase() < phase {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// The topic can be written.
    pub fn topic_is_ready(&self) {
        self.state.lock().is_topic_ready = true;
    }

    /// Whether the topic can be written.
    pub fn is_topic_ready(&self) -> bool {
        self.state.lock().is_topic_ready
    }

    /// Records progress. It counts only in the liveness phase.
    pub fn made(&self, progress: Progress) {
        let mut state = self.state.lock();
        if state.phase == Phase::Liveness {
            *state.progress.entry(progress).or_default() += 1;
        }
    }

    /// How often this progress was made in the liveness phase.
    pub fn progress_count(&self, progress: Progress) -> u64 {
        let state = self.state.lock();
        state.progress.get(&progress).copied().unwrap_or(0)
    }

    /// Records that another part of the backlog was acknowledged.
    pub fn add_backlog(&self, bytes: u64) {
        self.state.lock().backlog_bytes += bytes;
    }

    /// The acknowledged part of the backlog.
    pub fn backlog_bytes(&self) -> u64 {
        self.state.lock().backlog_bytes
    }

    /// A group committed the offset `next` for a partition.
    pub fn consumed(&self, group: &'static str, partition: u32, next: Offset) {
        let mut state = self.state.lock();
        // A member that cannot fetch may still commit its old position.
        let first = state.first_in_liveness.get(&partition);
        if state.phase == Phase::Liveness && first.is_some_and(|first| next > *first) {
            let progress = Progress::Commit(group, partition);
            *state.progress.entry(progress).or_default() += 1;
        }
        if state.phase == Phase::Converge {
            *state.consumed.entry((group, partition)).or_default() += 1;
        }
    }

    /// The number of (group, partition) pairs with at least `times` commits since all faults were healed.
    pub fn consumed_count(&self, times: u64) -> usize {
        let state = self.state.lock();
        let often = state.consumed.values().filter(|count| **count >= times);
        often.count()
    }

    /// What was acknowledged since the last call.
    pub fn take_placed(&self) -> Vec<(u32, Offset)> {
        std::mem::take(&mut self.state.lock().placed)
    }

    /// Whether leaderships are to be moved now.
    pub fn is_storm(&self) -> bool {
        self.state.lock().storms > 0
    }

    /// Begins or ends moving leaderships.
    pub fn set_storm(&self, storm: bool) {
        count(&mut self.state.lock().storms, storm);
    }

    /// Whether replicas are to be moved now.
    pub fn is_migration(&self) -> bool {
        self.state.lock().migrations > 0
    }

    /// Begins or ends moving replicas.
    pub fn set_migration(&self, migration: bool) {
        count(&mut self.state.lock().migrations, migration);
    }

    /// How many active faults move leaderships or replicas.
    pub fn moving_faults(&self) -> u32 {
        let state = self.state.lock();
        state.storms + state.migrations
    }

    /// Records that a partition is about to be reassigned.
    pub fn migrates(&self, partition: u32) {
        self.state.lock().migrated.insert(partition);
    }

    /// Whether a reassignment of this partition was ever requested.
    pub fn has_migrated(&self, partition: u32) -> bool {
        self.state.lock().migrated.contains(&partition)
    }

    /// A partition acknowledged a record at this offset.
    pub fn acknowledged(&self, partition: u32, offset: Offset) {
        let mut state = self.state.lock();
        state.placed.push((partition, offset));
        state.all_acknowledged.insert((partition, offset));
        if state.phase == Phase::Liveness {
            state.first_in_liveness.entry(partition).or_insert(offset);
        }
        if state.phase == Phase::Converge {
            state.converged.insert(partition);
        }
    }

    /// The partition and offset of every acknowledgement so far.
    pub fn all_acknowledged(&self) -> BTreeSet<(u32, Offset)> {
        self.state.lock().all_acknowledged.clone()
    }

    /// How many partitions acknowledged since everything was healed.
    pub fn converged(&self) -> usize {
        self.state.lock().converged.len()
    }

    /// How far the recovery has come.
    pub fn recovery(&self) -> Recovery {
        self.state.lock().recovery
    }

    /// Waits until the recovery has come this far.
    pub async fn until_recovery(&self, recovery: Recovery) {
        while self.recovery() < recovery {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Stops the clients.
    pub fn begin_recovery(&self) {
        self.state.lock().recovery = Recovery::Underway;
    }

    /// Starts the clients again.
    pub fn end_recovery(&self) {
        self.state.lock().recovery = Recovery::Over;
    }

    /// Publishes the report of the recovery. The offsets that were acknowledged before it may be lost.
    pub fn report_loss(&self, loss: Loss) {
        let mut state = self.state.lock();
        state.loss = Some(loss);
        state.placed.clear();
    }

    /// Waits for the report of the recovery. Returns `None` if the run has no recovery.
    pub async fn loss(&self) -> Option<Loss> {
        while self.recovery() < Recovery::Over && self.state.lock().loss.is_none() {
            tokio::time::sleep(LOOK).await;
        }
        self.state.lock().loss.clone()
    }

    /// Notes where the transactional partitions end after the recovery.
    pub fn set_recovered_ends(&self, ends: Positions) {
        self.state.lock().recovered_ends = ends;
    }

    /// The first offset of a transactional partition that no recovery has affected.
    pub fn recovered_end(&self, key: &Key) -> Offset {
        let end = self.state.lock().recovered_ends.get(key).copied();
        end.unwrap_or(Offset::ZERO)
    }

    /// Counts an effect of the scenario, so that a series of runs shows what it has covered.
    pub fn count_effect(&self, effect: &str, count: u64) {
        if count > 0 {
            *self
                .state
                .lock()
                .effects
                .entry(effect.to_owned())
                .or_default() += count;
        }
    }

    /// The effects so far.
    pub fn effects(&self) -> BTreeMap<String, u64> {
        self.state.lock().effects.clone()
    }

    /// A client host has stopped.
    pub fn worker_finished(&self) {
        self.state.lock().finished += 1;
    }

    /// How many client hosts have stopped.
    pub fn finished(&self) -> u32 {
        self.state.lock().finished
    }
}

fn count(faults: &mut u32, begins: bool) {
    *faults = if begins {
        *faults + 1
    } else {
        faults.saturating_sub(1)
    };
}
