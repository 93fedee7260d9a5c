//! Serves Fetch: returns record batches up to the high watermark, and waits for new ones in a long poll.
//!
//! Invariants:
//! - Only a leader that is ready to serve returns records, or on request a follower that holds a read lease.
//! - A reader of committed records receives nothing at or beyond the last stable offset.
//! - A fetch on a session reads only the partitions that have changed (ADR 84).
//! - A long poll wakes up when a high watermark, a replica's role or a read lease changes. It does not poll on a timer.
//! - A member of a native group receives records only if metadata that was confirmed after the fetch arrived
//!   still shows it as the partition's owner.

mod budgets;
mod connection_sessions;
mod follower;
mod leases;
mod long_poll;
mod metrics;
mod range;
mod read_leases;
mod read_pass;
pub(crate) mod redirect;
mod session;
mod tiers;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use floe_access::Phase;
use floe_metadata::State;
use floe_model::{FencingToken, GroupName, LeaderEpoch, Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;
use futures::future::BoxFuture;

pub use self::connection_sessions::ConnectionSessions;
use self::long_poll::LongPoll;
pub use self::long_poll::{Admission, FetchProtocol};
use self::metrics::Counters;
use self::read_leases::ReadLeases;
use self::read_pass::{ReadPass, Target};
use self::session::Place;
pub use self::session::{
    FetchSession, SESSION_PARTITION_BYTES, SessionReads, Wanted, session_partitions_max,
};
use crate::core::byte_budget::ByteBudget;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::partition::{AbortedTransaction, Partition, PartitionEvent};
use crate::report::budget::{BudgetUsage, GatewayUsage};
use crate::report::gauges::Scrape;

/// The upper limit on a request's `wait_ms_max`.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long to wait for the controller to confirm that a member owns a partition.
const CONFIRM: Duration = Duration::from_secs(1);

/// Serves fetch requests, as a leader or as a follower.
pub(crate) struct Fetching {
    core: Arc<Core>,
    read_leases: ReadLeases,
    pub(crate) metrics: Counters,
    pub(crate) sessions: GatewayUsage,
    pub(crate) session_partitions: GatewayUsage,
    /// The memory of all [`ConnectionSessions`].
    pub(crate) connection_sessions: ByteBudget,
}

impl Fetching {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        let partitions_max = session_partitions_max(core.config.memory);
        Arc::new(Self {
            core: Arc::clone(core),
            read_leases: ReadLeases::default(),
            metrics: Counters::default(),
            sessions: GatewayUsage::default(),
            session_partitions: GatewayUsage::default(),
            connection_sessions: ByteBudget::new(partitions_max * SESSION_PARTITION_BYTES),
        })
    }
}

impl Feature for Fetching {
    fn start(self: Arc<Self>) {
        self.core.spawn_until_stop(leases::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        // These can move the log start offset or the last stable offset without moving the high watermark.
        let moves_bounds = matches!(
            event,
            PartitionEvent::Command | PartitionEvent::CommandSkipped | PartitionEvent::Restored
        );
        if moves_bounds && let Some(partition) = self.core.partitions.by_group(group) {
            partition.announce();
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::all(self)
    }
}

/// Which records of transactions a reader sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records up to the high watermark.
    #[default]
    ReadUncommitted,
    /// The records up to the last stable offset. The reader skips those of the listed aborted transactions.
    ReadCommitted,
    /// Like `ReadCommitted`, but the broker replaces aborted batches with control batches that have no records.
    HideAborted,
}

/// Which replicas may serve a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Only leaders.
    Leader,
    /// Only leaders, and the protocol sends the consumer to a follower in another rack once that can serve it.
    LeaderOrRedirect,
    /// Leaders, and followers that hold a read lease.
    LeaderOrFollower,
}

/// The parameters of a fetch that apply to all its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchOptions {
    /// How long to wait for `min_bytes` to become available.
    pub wait_ms_max: u32,
    /// The response is sent as soon as it has this many bytes of records.
    pub min_bytes: u32,
    /// The size limit of the response. The first batch is returned even if it is larger.
    pub bytes_max: u32,
    /// Which records of transactions are returned.
    pub isolation: Isolation,
    /// Which replicas may serve the fetch.
    pub source: Source,
}

/// A request to read record batches from partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// How long to wait for `min_bytes` to become available.
    pub wait_ms_max: u32,
    /// The response is sent as soon as it has this many bytes of records.
    pub min_bytes: u32,
    /// The size limit of the response. The first batch is returned even if it is larger.
    pub bytes_max: u32,
    /// The partitions, in the order in which they fill the response.
    pub parts: Vec<FetchPart>,
    /// Which records of transactions are returned.
    pub isolation: Isolation,
}

impl Fetch {
    pub(crate) fn options(&self, source: Source) -> FetchOptions {
        FetchOptions {
            wait_ms_max: self.wait_ms_max,
            min_bytes: self.min_bytes,
            bytes_max: self.bytes_max,
            isolation: self.isolation,
            source,
        }
    }
}

/// One partition of a [`Fetch`] request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPart {
    /// The partition.
    pub key: PartitionKey,
    /// The first offset to read.
    pub offset: Offset,
    /// The size limit for the records of this partition. Only the first batch of the response may exceed it.
    pub bytes_max: u32,
    /// If set, records are returned only while this group member owns the partition.
    pub owner: Option<Ownership>,
}

/// The proof that a consumer group member owns a partition. Only groups that use Floe's own protocol have such proofs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The consumer group.
    pub group: GroupName,
    /// The fencing token that the member received with its assignment.
    pub token: FencingToken,
}

/// The result of a [`Fetch`] for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRead {
    /// The partition.
    pub key: PartitionKey,
    /// First readable offset.
    pub log_start_offset: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// The first offset of the oldest open transaction, or the high watermark if no transaction is open.
    pub last_stable_offset: Offset,
    /// With [`Isolation::ReadCommitted`], the aborted transactions among the batches, sorted by first offset.
    pub aborted: Vec<AbortedTransaction>,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// Complete batches in offset order. The first one may begin below the requested offset.
    pub outcome: Result<Vec<StampedBatch>, Error>,
}

impl PartitionRead {
    fn has_records(&self) -> bool {
        self.outcome
            .as_ref()
            .is_ok_and(|batches| !batches.is_empty())
    }

    fn size_bytes(&self) -> usize {
        let batches = self.outcome.iter().flatten();
        batches.map(StampedBatch::size_bytes).sum()
    }

    /// Leaves the records to a later fetch.
    fn drop_records(&mut self) {
        if let Ok(batches) = &mut self.outcome {
            batches.clear();
        }
        self.aborted.clear();
    }

    /// Whether a read at `offset` returns nothing else until the partition changes.
    fn is_quiet(&self, offset: Offset, isolation: Isolation) -> bool {
        let end = match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted | Isolation::HideAborted => self.last_stable_offset,
        };
        self.outcome.is_ok() && (end..=self.high_watermark).contains(&offset)
    }
}

/// The protocol of callers that have authorized their partitions themselves.
struct Authorized;

impl FetchProtocol for Authorized {
    type Wanted = FetchPart;
    type Fault = Infallible;

    async fn admit(&self, parts: Vec<FetchPart>) -> Vec<Admission<Infallible>> {
        parts.into_iter().map(Admission::Granted).collect()
    }
}

impl Fetching {
    /// Serves a single fetch, on a session that ends with it.
    ///
    /// # Errors
    /// The node is stopping or has failed. If followers may serve, each partition reports that or its leader instead.
    pub(crate) async fn fetch(
        &self,
        request: Fetch,
        source: Source,
    ) -> Result<Vec<PartitionRead>, Error> {
        if source != Source::LeaderOrFollower {
            self.core.check_serving()?;
        }

        let options = request.options(source);
        let mut session = FetchSession::default();
        session.replace(request.parts);
        let reads = self
            .fetch_in_session(&Authorized, &mut session, options, None)
            .await;

        let mut replies = Vec::with_capacity(session.len());
        session.respond(reads, |_, Ok(read)| replies.push(read));
        Ok(replies)
    }

    /// Reads the partitions of a session that have changed, waiting for `min_bytes` up to `wait_ms_max`.
    pub(crate) fn fetch_in_session<'a, P: FetchProtocol>(
        &'a self,
        protocol: &'a P,
        session: &'a mut FetchSession<P::Wanted>,
        options: FetchOptions,
        access_phase: Option<Phase>,
    ) -> BoxFuture<'a, SessionReads<P::Fault>> {
        Box::pin(LongPoll::new(self, protocol, session, options).run(access_phase))
    }

    async fn resolve(&self, part: &FetchPart) -> Result<Arc<Partition>, Error> {
        self.check_owner(part)?;
        self.core.resolve(part.key).await
    }

    /// Adds the pass that makes a response to the metrics.
    fn count(&self, pass: &ReadPass) {
        self.metrics.fetch_bytes.inc_by(pass.bytes as u64);
        if pass.follower_bytes > 0 {
            let counter = &self.metrics.follower_fetch_bytes;
            counter.inc_by(pass.follower_bytes as u64);
        }

        for reply in &pass.replies {
            if let Err(failure) = &reply.outcome {
                self.core.metrics.failed("fetch", failure);
            }
        }
    }

    /// Refuses a fetch from a consumer group member whose fencing token for the partition is older than the token in
    /// the local metadata. Tokens only increase, so stale metadata never causes the real owner to be refused.
    fn check_owner(&self, part: &FetchPart) -> Result<(), Error> {
        let Some(owner) = &part.owner else {
            return Ok(());
        };
        let state = self.core.metadata.state();
        match state.token(&owner.group, &part.key) {
            Some(token) if token > owner.token => Err(Error::FencedToken {
                given: owner.token,
                owner: Some(token),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Confirms with the controller that the fetching group member still owns each partition. For a partition whose
    /// ownership is not confirmed, the records are replaced with an error.
    async fn confirm_owners(
        &self,
        targets: &BTreeMap<Place, Target>,
        replies: &mut [PartitionRead],
    ) {
        let mut owned = Vec::new();
        for (target, reply) in targets.values().zip(replies) {
            if let Some(owner) = &target.part.owner
                && reply.has_records()
            {
                owned.push((owner, reply));
            }
        }
        if owned.is_empty() {
            return;
        }

        let confirmed = self.core.confirmer.confirm(CONFIRM).await;
        for (owner, reply) in owned {
            let token = confirmed
                .as_ref()
                .map(|state| state.token(&owner.group, &reply.key));
            match token {
                Ok(Some(token)) if token == owner.token => {}
                Ok(current) => {
                    reply.outcome = Err(Error::FencedToken {
                        given: owner.token,
                        owner: current,
                    })
                }
                Err(failure) => reply.outcome = Err((*failure).clone()),
            }
        }
    }
}
