//! Serves Fetch: returns record batches up to the high watermark, and waits for new ones in a long poll.
//!
//! Invariants:
//! - Only a leader that is ready to serve returns records, or on request a follower that holds a read lease.
//! - A reader of committed records receives nothing at or beyond the last stable offset.
//! - A long poll wakes up when a high watermark, a replica's role or a read lease changes. It does not poll on a timer.
//! - A member of a native group receives records only if metadata that was confirmed after the fetch arrived
//!   still shows it as the partition's owner.

mod budgets;
mod follower;
mod leases;
mod metrics;
mod range;
mod read_leases;
mod read_pass;
pub(crate) mod redirect;
mod tiers;

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::{FencingToken, GroupName, LeaderEpoch, Offset};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;
use futures::StreamExt as _;
use futures::future::{Either, OptionFuture};
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use self::metrics::Counters;
use self::read_leases::ReadLeases;
use self::read_pass::ReadPass;
use crate::core::remote::Load;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::partition::{AbortedTransaction, Partition};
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
}

impl Fetching {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            read_leases: ReadLeases::default(),
            metrics: Counters::default(),
            sessions: GatewayUsage::default(),
            session_partitions: GatewayUsage::default(),
        })
    }
}

impl Feature for Fetching {
    fn start(self: Arc<Self>) {
        self.core.spawn_until_stop(leases::run(Arc::clone(&self)));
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
enum Source {
    Leader,
    LeaderOrFollower,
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

/// One partition of a [`Fetch`] request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPart {
    /// The partition.
    pub key: PartitionKey,
    /// The first offset to read.
    pub offset: Offset,
    /// The size limit for the records of this partition. The first batch returned may exceed the limit.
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

impl Fetching {
    /// Reads record batches, waiting for `min_bytes` up to `wait_ms_max`.
    ///
    /// # Errors
    /// The node is stopping or has failed.
    pub(crate) async fn fetch(&self, request: Fetch) -> Result<Vec<PartitionRead>, Error> {
        self.fetch_from(request, Source::Leader).await
    }

    /// Like [`fetch`](Self::fetch), but followers that are in sync serve their partitions too. A follower that lags or
    /// cannot reach its leader reports `NotLeader`, and so do the followers of a node that is stopping or has failed.
    ///
    /// # Errors
    /// The node began to stop or failed just as the request arrived.
    pub(crate) async fn fetch_from_replicas(
        &self,
        request: Fetch,
    ) -> Result<Vec<PartitionRead>, Error> {
        let replies = match self.core.check_serving() {
            Ok(()) => self.fetch_from(request, Source::LeaderOrFollower).await?,
            Err(failure) => follower::refuse_all(self, &request.parts, &failure),
        };
        Box::pin(follower::delay_if_stopping(&self.core, &replies)).await;
        Ok(replies)
    }

    async fn fetch_from(
        &self,
        request: Fetch,
        source: Source,
    ) -> Result<Vec<PartitionRead>, Error> {
        self.core.check_serving()?;
        let mut found = Vec::with_capacity(request.parts.len());
        for part in &request.parts {
            let partition = match self.check_owner(part) {
                Ok(()) => self.core.resolve(part.key).await,
                Err(failure) => Err(failure),
            };
            found.push(partition);
        }
        let wait = Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
        let end = tokio::time::sleep(wait);
        tokio::pin!(end);
        if source == Source::LeaderOrFollower {
            Box::pin(follower::acquire_leases(self, &found, wait)).await;
        }
        let (mut expired, mut permit) = (wait.is_zero(), None);
        let pass = loop {
            let changes = watch_changes(self, &found, source);
            let mut pass =
                ReadPass::run(self, &request, &found, source, permit.take(), expired).await;
            if pass.is_enough() || expired {
                break pass;
            }
            let lacking_bytes = pass.lacking_bytes;
            let mut loads: FuturesUnordered<_> = pass.loads.drain(..).map(Load::ended).collect();
            // The records are read again after the wait, so release their memory for other fetches.
            drop(pass);
            let memory = async {
                match lacking_bytes {
                    Some(bytes) => self.core.fetch_budget.wait(bytes).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                reserved = memory => permit = Some(reserved),
                // New records end the wait only if the fetch is not waiting for memory. A fetch that waits for memory
                // ignores new records, so that it keeps its position in the queue for memory.
                () = changes, if lacking_bytes.is_none() => {}
                Some(()) = loads.next(), if lacking_bytes.is_none() => {}
                () = &mut end => expired = true,
                () = self.core.draining.cancelled() => expired = true,
            }
        };
        self.metrics.fetch_bytes.inc_by(pass.bytes as u64);
        if pass.follower_bytes > 0 {
            let counter = &self.metrics.follower_fetch_bytes;
            counter.inc_by(pass.follower_bytes as u64);
        }
        let replies = self.confirm_owners(&request, pass).await;
        for failure in replies
            .iter()
            .filter_map(|reply| reply.outcome.as_ref().err())
        {
            self.core.metrics.failed("fetch", failure);
        }
        Ok(replies)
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
    async fn confirm_owners(&self, request: &Fetch, pass: ReadPass) -> Vec<PartitionRead> {
        let mut replies = pass.replies;
        let owned = |reply: &PartitionRead| reply.outcome.as_ref().is_ok_and(|b| !b.is_empty());
        let asked = request.parts.iter().zip(&replies);
        if !asked
            .into_iter()
            .any(|(part, reply)| part.owner.is_some() && owned(reply))
        {
            return replies;
        }
        let confirmed = self.core.confirmer.confirm(CONFIRM).await;
        for (part, reply) in request.parts.iter().zip(&mut replies) {
            let Some(owner) = part.owner.as_ref().filter(|_| owned(reply)) else {
                continue;
            };
            let token = confirmed
                .as_ref()
                .map(|state| state.token(&owner.group, &part.key));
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
        replies
    }
}

/// Resolves when the high watermark or the role of one of the partitions changes, or a read lease that may matter.
fn watch_changes(
    fetching: &Fetching,
    found: &[Result<Arc<Partition>, Error>],
    source: Source,
) -> impl Future<Output = ()> + Send + use<> {
    let may_follow = source == Source::LeaderOrFollower;
    let leases = may_follow.then(|| fetching.read_leases.changed.subscribe());
    let changes: FuturesUnordered<_> = found
        .iter()
        .flatten()
        .flat_map(|partition| {
            let mut high_watermark = partition.log().watch_high_watermark();
            let mut role = partition.raft().watch_role();
            high_watermark.mark_unchanged();
            role.mark_unchanged();
            // A receive error means that the replica has closed, which also counts as a change that wakes the fetch.
            [
                Either::Left(async move { drop(high_watermark.changed().await) }),
                Either::Right(async move { drop(role.changed().await) }),
            ]
        })
        .collect();
    async move {
        let (mut changes, mut leases) = (changes, leases);
        let lease_change = OptionFuture::from(leases.as_mut().map(watch::Receiver::changed));
        tokio::select! {
            biased;
            Some(()) = changes.next() => {}
            Some(_) = lease_change => {}
            else => std::future::pending::<()>().await,
        }
    }
}
