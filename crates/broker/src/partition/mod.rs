//! One partition replica on this node.
//!
//! A partition has no task of its own while nothing happens. Its replicated state changes in
//! Raft's apply; the leader side (the [`Sequencer`]) is a small locked owner, entered by whoever
//! produces and by the partition's proposer. Lock order: sequencer, then state; apply
//! takes only the state, so Raft never waits for a producer.

mod append;
mod control;
mod due_queue;
mod machine;
mod missing;
mod produce_memory;
pub(crate) mod produce_policy;
mod producer;
mod proposer;
mod sequencer;
pub(crate) mod snapshot;
mod state;

use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_journal::RaftGroupLog;
use floe_metadata::{State, TopicConfig};
use floe_model::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, RaftGroupId, Sequence, TopicIdPartition,
    TopicName,
};
use floe_raft::{Proposal, RaftGroup, Role, RoleState};
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use crate::error::{Error, not_leader};
use crate::partition::produce_policy::ProducePolicy;

pub(crate) use append::PendingAppend;
pub(crate) use control::Control;
pub(crate) use due_queue::DueQueue;
pub(crate) use machine::PartitionMachine;
pub(crate) use produce_memory::ProduceMemory;
pub use produce_memory::ProducerAccount;
pub(crate) use producer::BatchIdentity;
pub(crate) use sequencer::NewBatch;
use sequencer::Sequencer;
pub(crate) use state::PartitionState;

/// How long a control entry is waited for.
const CONTROL_LIMIT: Duration = Duration::from_secs(10);

/// A producer of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Who.
    pub producer_id: ProducerId,
    /// In which epoch.
    pub producer_epoch: ProducerEpoch,
    /// Of its last record.
    pub last_sequence: Sequence,
    /// Log time of its last batch.
    pub last_seen_ms: i64,
}

/// A replica of a partition.
pub(crate) struct Partition {
    pub(crate) key: TopicIdPartition,
    pub(crate) topic: TopicName,
    raft: RaftGroup,
    /// Changed by apply only. Held for a look, never across another call.
    state: Arc<Mutex<PartitionState>>,
    /// Held while batches are judged, queued and proposed, so that log order is queue order.
    sequencer: Mutex<Sequencer>,
    /// Wakes the proposer for an entry that may go.
    queued: Notify,
    /// With the version of the layout that they are from. Held to look or to replace them.
    policy: Mutex<Option<(u64, Arc<ProducePolicy>)>>,
    env: Env,
    tasks: TaskTracker,
    append_seconds: Histogram,
}

impl Partition {
    pub(crate) fn new(
        key: TopicIdPartition,
        topic: TopicName,
        raft: RaftGroup,
        state: Arc<Mutex<PartitionState>>,
        env: Env,
        tasks: TaskTracker,
        append_seconds: Histogram,
    ) -> Arc<Self> {
        let sequencer = Mutex::default();
        Arc::new(Self {
            key,
            topic,
            raft,
            state,
            sequencer,
            queued: Notify::new(),
            policy: Mutex::default(),
            env,
            tasks,
            append_seconds,
        })
    }

    /// What the topic asks of batches: a change of its settings is a change of the layout.
    pub(crate) fn produce_policy(&self, state: &State) -> Arc<ProducePolicy> {
        let version = state.layout_version();
        let mut known = self.policy.lock();
        if let Some((_, policy)) = known.as_ref().filter(|(at, _)| *at == version) {
            return Arc::clone(policy);
        }
        let policy = Arc::new(match state.topic(&self.key.topic_id) {
            Some(topic) => ProducePolicy::of(&topic.config),
            None => ProducePolicy::of(&TopicConfig::default()),
        });
        *known = Some((version, Arc::clone(&policy)));
        policy
    }

    pub(crate) fn group(&self) -> RaftGroupId {
        self.raft.id()
    }

    pub(crate) fn raft(&self) -> &RaftGroup {
        &self.raft
    }

    pub(crate) fn log(&self) -> &RaftGroupLog {
        self.raft.log()
    }

    pub(crate) fn role(&self) -> Role {
        self.raft.role()
    }

    pub(crate) fn state(&self) -> &Mutex<PartitionState> {
        &self.state
    }

    pub(crate) fn log_start_offset(&self) -> Offset {
        self.state.lock().log_start_offset
    }

    /// Each leader epoch with records and where it began, ascending.
    pub(crate) fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.state.lock().epochs.clone()
    }

    /// The idempotent producers that have a batch here.
    pub(crate) fn active_producers(&self) -> Vec<ActiveProducer> {
        let state = self.state.lock();
        let producers = state.producers.iter().map(|(&producer_id, producer)| {
            let last = producer.batches.back();
            ActiveProducer {
                producer_id,
                producer_epoch: producer.epoch,
                last_sequence: last.map_or(Sequence(-1), |batch| batch.last_sequence),
                last_seen_ms: producer.last_seen_ms,
            }
        });
        producers.collect()
    }

    /// The epoch in which this replica may serve, or who may.
    pub(crate) fn serving_epoch(&self) -> Result<LeaderEpoch, Error> {
        let role = self.role();
        role.serving_epoch()
            .ok_or_else(|| not_leader(role.leader, role.epoch))
    }

    /// Whether batches may be offered: this replica leads, or was elected and is about to.
    pub(crate) fn check_elected(&self) -> Result<(), Error> {
        let role = self.role();
        match role.state {
            RoleState::Leader { .. } => Ok(()),
            _ => Err(not_leader(role.other_leader(), role.epoch)),
        }
    }

    /// Asks a majority whether this replica still leads in `epoch`, and so has led all the time
    /// since it read it.
    pub(crate) async fn leads_for_certain(&self, epoch: LeaderEpoch) -> bool {
        let confirmed = self.raft.read_index().await.is_ok();
        confirmed && self.serving_epoch().is_ok_and(|now| now == epoch)
    }

    /// These batches were refused for now, before they could be offered: what their producers
    /// sent behind them waits for them.
    pub(crate) fn remember_refused(&self, identities: impl Iterator<Item = BatchIdentity>) {
        let now = self.env.clock.now();
        let mut sequencer = self.sequencer.lock();
        identities.for_each(|identity| sequencer.remember_refused(identity, now));
    }

    /// Answers everybody who waits here: this replica may serve no more, and what is in flight
    /// may or may not become committed.
    pub(crate) fn fail_pending(&self) {
        let now = self.env.clock.now();
        self.sequencer.lock().fail_pending(now);
    }

    /// Batches accepted here whose outcome is open.
    pub(crate) fn batches_waiting(&self) -> usize {
        self.sequencer.lock().batches_waiting()
    }

    /// Appends a control entry and waits until it is applied. After a timeout the
    /// entry may still be applied: that of a partition without a majority ends only when one is there again.
    pub(crate) async fn control(&self, control: Control) -> Result<(), Error> {
        let epoch = self.serving_epoch()?;
        let proposal = Proposal::Control(control.encode());
        let applied = tokio::time::timeout(CONTROL_LIMIT, self.raft.propose(epoch, proposal));
        match applied.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(Error::Timeout),
        }
    }
}
