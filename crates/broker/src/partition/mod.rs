//! A replica of a topic partition on this node.
//!
//! A partition has two parts. Its replicated state ([`PartitionState`]) changes only when Raft applies an
//! entry. On the leader, the [`Sequencer`] also orders the batches that are on their way into the log.
//!
//! Invariants:
//! - An idle partition has no task and no timer.
//! - The sequencer is locked before the state. Applying an entry locks only the state, so Raft never waits for
//!   a producer.

mod append;
pub(crate) mod budget;
mod control;
mod events;
mod eviction;
mod gaps;
mod machine;
mod markers;
mod mirrored;
mod missing;
mod parking;
mod produce_memory;
pub(crate) mod produce_policy;
mod produce_window;
mod producer;
mod proposer;
mod read;
mod schedule;
mod sequencer;
pub(crate) mod snapshot;
mod stable;
mod state;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_journal::RaftGroupLog;
use floe_metadata::{State, TopicConfig};
use floe_model::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, RaftGroupId, Sequence, TopicIdPartition,
    TopicName,
};
use floe_raft::{Proposal, ProposeError, RaftConfig, RaftGroup, Role, RoleState};
use floe_remote::Manifest;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

pub(crate) use self::append::PendingAppend;
use self::budget::ReplicaAccount;
pub(crate) use self::control::{CompactionMarks, Control};
pub(crate) use self::events::{PartitionEvent, PartitionListener, news};
pub(crate) use self::eviction::LogHistory;
pub(crate) use self::gaps::replace_gaps;
pub(crate) use self::machine::PartitionMachine;
pub(crate) use self::parking::{PARKED_MAX, Verifier};
pub use self::produce_memory::ProducerAccount;
pub(crate) use self::produce_memory::{NodeLoad, ProduceMemory};
use self::produce_policy::ProducePolicy;
pub(crate) use self::produce_window::{JournalProgress, LightConnection};
pub(crate) use self::producer::BatchIdentity;
pub(crate) use self::read::read_failure;
pub(crate) use self::schedule::Schedule;
use self::sequencer::Sequencer;
pub(crate) use self::sequencer::{NewBatch, Verification};
pub(crate) use self::stable::StableView;
pub use self::stable::{OpenTransaction, PartitionTransactions};
pub(crate) use self::state::{MirrorState, MirrorStep, PartitionState};
pub(crate) use self::transactions::AbortedList;
pub use self::transactions::AbortedTransaction;
use crate::error::{Error, not_leader};
use crate::metadata::MetadataWatch;

/// How long to wait until a control entry is applied.
const CONTROL_LIMIT: Duration = Duration::from_secs(10);
/// The pause before a control entry is proposed again to an overloaded node.
const CONTROL_RETRY: Duration = Duration::from_millis(10);

/// An idempotent producer that has written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer's latest epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the producer's last record.
    pub last_sequence: Sequence,
    /// When the producer's last batch was appended.
    pub last_seen_ms: i64,
    /// The first offset of the producer's open transaction.
    pub transaction_first_offset: Option<Offset>,
    /// The epoch of the coordinator that wrote the producer's last marker.
    pub coordinator_epoch: Option<LeaderEpoch>,
}

/// A replica of a partition.
pub(crate) struct Partition {
    pub(crate) key: TopicIdPartition,
    pub(crate) topic: TopicName,
    raft: RaftGroup,
    /// The replicated state of the partition: its producers, leader epochs and log start offset. Only the Raft state
    /// machine changes this value. The lock is never held across a call to other code.
    state: Arc<Mutex<PartitionState>>,
    /// What the state takes of the node's budgets.
    account: Arc<ReplicaAccount>,
    /// The leader's queue of produced batches. The lock is held while batches are checked, queued and proposed, so that
    /// they reach the log in the order of the queue.
    sequencer: Mutex<Sequencer>,
    /// Wakes the task that proposes queued batches to Raft, when another entry can be proposed.
    queued: Notify,
    /// How long produce requests are held while a newly elected leader is not ready to serve. After this time the
    /// requests are refused, and the clients look for another leader.
    early_limit: Duration,
    /// A cache of the topic settings that produced batches must satisfy. The number is the metadata's layout version
    /// when the cache was filled. That version changes with every change of topic settings.
    policy: Mutex<Option<(u64, Arc<ProducePolicy>)>>,
    announcer: news::Announcer,
    metadata: MetadataWatch,
    env: Env,
    tasks: TaskTracker,
    append_seconds: Histogram,
}

impl Partition {
    #[expect(
        clippy::too_many_arguments,
        reason = "the parts are created separately and are combined only here"
    )]
    pub(crate) fn new(
        key: TopicIdPartition,
        topic: TopicName,
        raft: RaftGroup,
        state: Arc<Mutex<PartitionState>>,
        account: Arc<ReplicaAccount>,
        metadata: MetadataWatch,
        env: Env,
        tasks: TaskTracker,
        append_seconds: Histogram,
        suspect_after: Duration,
    ) -> Arc<Self> {
        let sequencer =
            Mutex::new(Sequencer::charged_to(&account).with_base_term(raft.base_term()));
        Arc::new(Self {
            key,
            topic,
            raft,
            state,
            account,
            sequencer,
            queued: Notify::new(),
            // The followers do not replace a leader sooner. A shorter setting does not make the first commit faster.
            early_limit: suspect_after.max(RaftConfig::SUSPECT_AFTER),
            policy: Mutex::default(),
            announcer: news::Announcer::default(),
            metadata,
            env,
            tasks,
            append_seconds,
        })
    }

    /// The topic settings that produced batches must satisfy. The result is cached until the metadata's layout version
    /// changes, which happens on every change of topic settings or replica assignments.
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

    /// The first offset that every replica has. It equals the log start offset unless the topic is tiered.
    pub(crate) fn local_start_offset(&self) -> Offset {
        self.state.lock().local_start_offset()
    }

    /// See [`PartitionState::unlisted_offsets`].
    pub(crate) fn unlisted_offsets(&self) -> Option<std::ops::Range<Offset>> {
        // The log is read first, because it is trimmed only after the state allows that.
        let first_offset = self.log().first_offset();
        self.state.lock().unlisted_offsets(first_offset)
    }

    /// The partition's objects in the bucket, if it has ever had any.
    pub(crate) fn manifest(&self) -> Option<Arc<Manifest>> {
        self.state.lock().remote.clone()
    }

    /// How far the replicas may have compacted the partition.
    pub(crate) fn compaction_marks(&self) -> CompactionMarks {
        self.state.lock().compaction
    }

    /// The offset below which compaction may have removed tombstones.
    pub(crate) fn tombstones_before(&self) -> Offset {
        self.compaction_marks().tombstones_before
    }

    /// The leader epochs that have records, each with its first offset, in ascending order.
    pub(crate) fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.state.lock().epochs.clone()
    }

    /// The idempotent producers that have written to this partition and have not expired.
    pub(crate) fn active_producers(&self) -> Vec<ActiveProducer> {
        let state = self.state.lock();
        let producers = state.producers.iter().map(|(&producer_id, producer)| {
            let last = producer.batches.back();
            let opening = state.transactions.opening_of(producer_id);
            ActiveProducer {
                producer_id,
                producer_epoch: producer.epoch,
                last_sequence: last.map_or(Sequence(-1), |batch| batch.last_sequence),
                last_seen_ms: producer.last_seen_ms,
                transaction_first_offset: opening.map(|opening| opening.first_offset),
                coordinator_epoch: state.transactions.coordinator_epoch(producer_id),
            }
        });
        producers.collect()
    }

    /// The leader epoch, if this replica leads and is ready to serve. Otherwise the error names the leader.
    pub(crate) fn serving_epoch(&self) -> Result<LeaderEpoch, Error> {
        let role = self.role();
        role.serving_epoch()
            .ok_or_else(|| not_leader(role.leader, role.epoch))
    }

    /// Fails unless this replica has been elected leader. It need not be ready to serve yet.
    pub(crate) fn check_elected(&self) -> Result<(), Error> {
        let role = self.role();
        match role.state {
            RoleState::Leader { .. } => Ok(()),
            _ => Err(not_leader(role.other_leader(), role.epoch)),
        }
    }

    /// Confirms with a majority of the replicas that this replica is still the leader in `epoch`. A result of true
    /// implies that the replica has led without interruption since that epoch began, and has skipped any lost offsets.
    pub(crate) async fn is_confirmed_leader(&self, epoch: LeaderEpoch) -> bool {
        if self.is_gap_due(epoch) && !Box::pin(self.wait_for_gap(epoch)).await {
            return false;
        }
        let confirmed = self.raft.read_index().await.is_ok();
        confirmed && self.serving_epoch().is_ok_and(|now| now == epoch)
    }

    /// Records that these batches were refused with a retriable error before their sequence numbers were checked. Later
    /// batches of the same producers must then wait until the refused batches are retried.
    pub(crate) fn remember_refused(&self, identities: impl Iterator<Item = BatchIdentity>) {
        let now = self.env.clock.now();
        let mut sequencer = self.sequencer.lock();
        identities.for_each(|identity| sequencer.remember_refused(identity, now));
    }

    /// Frees what the sequencer keeps for producers that have stopped sending.
    pub(crate) fn release_idle_memory(&self) {
        let now = self.env.clock.now();
        self.sequencer.lock().release_idle_memory(now);
    }

    /// Notes the time, and skips any lost offsets, if this replica has just begun to serve as the leader.
    pub(crate) fn note_elected(self: &Arc<Self>) {
        if let Ok(epoch) = self.serving_epoch() {
            let (voters, base) = (self.raft.voters(), self.raft.base_term());
            let is_first = voters.len() == 1 || epoch.term().0 == base.0 + 1;
            let now = self.env.clock.now();
            self.sequencer.lock().leader_term = missing::LeaderTerm::begun(epoch, now, is_first);
            self.propose_due_gap(epoch);
        }
    }

    /// Fails all pending batches because this replica has stopped leading. Batches that were already proposed
    /// may still be committed.
    pub(crate) fn fail_pending(&self) {
        let now = self.env.clock.now();
        self.sequencer.lock().fail_pending(now);
    }

    /// The rate at which records were appended in the minute before `now_ms`, by the cluster's clock.
    pub(crate) fn produced_bytes_per_s(&self, now_ms: i64) -> u64 {
        self.account.traffic.lock().bytes_per_s(now_ms)
    }

    /// The number of accepted batches that have no outcome yet.
    pub(crate) fn batches_waiting(&self) -> usize {
        self.sequencer.lock().batches_waiting()
    }

    /// Appends a control entry to the log, and waits until the entry is applied. After a timeout the entry may still be
    /// applied, for example when the partition regains its majority.
    pub(crate) async fn control(&self, control: Control) -> Result<(), Error> {
        self.control_in(self.serving_epoch()?, control).await
    }

    /// Like [`Self::control`], but only as the leader of `epoch`.
    pub(crate) async fn control_in(
        &self,
        epoch: LeaderEpoch,
        control: Control,
    ) -> Result<(), Error> {
        let released = async {
            while self.sequencer.lock().is_held {
                tokio::time::sleep(CONTROL_RETRY).await;
            }
        };
        let waited = tokio::time::timeout(CONTROL_LIMIT, released).await;
        waited.map_err(|_| Error::Timeout)?;

        self.propose_control(epoch, &control).await
    }

    /// Like [`Self::control_in`], but does not wait for an alignment of the replicas.
    async fn propose_control(&self, epoch: LeaderEpoch, control: &Control) -> Result<(), Error> {
        let proposal = Proposal::Control(control.encode(), control.on_full_disk());
        let applied = tokio::time::timeout(CONTROL_LIMIT, async {
            loop {
                match self.raft.propose(epoch, proposal.clone()).await {
                    Err(ProposeError::Busy) => tokio::time::sleep(CONTROL_RETRY).await,
                    outcome => return outcome,
                }
            }
        });
        match applied.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(Error::Timeout),
        }
    }
}
