//! The [`Client`], which holds the state shared by all producers and consumers of one cluster.
//!
//! Producers and consumers keep a clone of the client, so they share its cached metadata and the
//! cluster id. Each opens its own connections, so that it never waits behind another's responses.

mod time_slice;
mod warnings;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Env;
use parking_lot::Mutex;

pub(crate) use self::time_slice::TimeSlice;
pub(crate) use self::warnings::{WarningLimits, warn_limited};
use crate::admin::Admin;
use crate::connection::{Connections, Dialler};
use crate::consumer::{ConsumerBuilder, ReaderBuilder};
use crate::error::Cause;
use crate::layout::Layouts;
use crate::piece::PieceReader;
use crate::producer::ProducerBuilder;
use crate::table::TableConnections;
use crate::transaction::TransactionalProducerBuilder;
use crate::{Error, seeds};

/// How long `connect` tries to reach a node, counted from when the first seed address resolves.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to a Floe cluster, and the entry point of this crate.
///
/// Cloning is cheap, and clones share connections and metadata. The connections close when the last
/// clone, producer and consumer are dropped.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # // Runs where a cluster does; scripts/test starts one for it.
/// # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use floe_client::Client;
///
/// // Some of the nodes are enough; the client learns the others and follows the leaders.
/// let client = Client::connect(&server).await?;
/// let cluster = client.admin().cluster().await?;
/// println!("{} has {} nodes", cluster.name, cluster.nodes.len());
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) core: Arc<Core>,
}

/// What all clones share.
pub(crate) struct Core {
    pub(crate) env: Env,
    pub(crate) seeds: Vec<String>,
    pub(crate) layouts: Layouts,
    pub(crate) retries: AtomicU64,
    pub(crate) dialler: Arc<Dialler>,
    /// The address to which requests that any node can serve are sent first. Usually, its node responded most recently.
    pub(crate) preferred: Mutex<Option<String>>,
    /// The address of a node to ask before `preferred`, whose metadata may be stale. Applies only to the next
    /// metadata request.
    pub(crate) second_opinion: Mutex<Option<String>>,
    /// Connections for administration and group coordination, which have only small responses.
    pub(crate) control: Connections,
    /// The connections for requests that are not retried. A slow report or a short timeout there affects no heartbeat.
    pub(crate) side: Connections,
    /// The connections of all tables and their watches.
    pub(crate) tables: TableConnections,
    /// Whether pieces refuse a record with too many headers.
    pub(crate) limits_headers: bool,
    pub(crate) time_slice: TimeSlice,
    pub(crate) warnings: WarningLimits,
}

/// Counts of events that the client has handled transparently. Returned by [`Client::stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// The number of connections opened.
    pub connects: u64,
    /// The number of partition leader changes observed.
    pub leader_moves: u64,
    /// The number of requests, or parts of requests, that were retried.
    pub retries: u64,
}

impl Client {
    /// Connects to the cluster through `seeds`, a list of the form `host:port[,host:port...]`. One
    /// reachable node is enough. This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` if the list is malformed. `Unavailable` if no node can be reached; the
    /// message lists each address with its failure.
    pub async fn connect(seeds: &str) -> Result<Self, Error> {
        let env = Env::real().map_err(Cause::Randomness)?;
        Self::connect_in(env, seeds).await
    }

    /// Like [`Client::connect`], but uses the network, clock and randomness of `env`, for example
    /// those of the simulator. This method is cancel safe.
    ///
    /// # Errors
    /// The same as [`Client::connect`].
    pub async fn connect_in(env: Env, seeds: &str) -> Result<Self, Error> {
        Self::builder().from_env(env).connect(seeds).await
    }

    pub(crate) async fn connected(self) -> Result<Self, Error> {
        seeds::resolve_any(&self.core.env, &self.core.seeds).await?;
        self.find_cluster(CONNECT_TIMEOUT).await?;
        Ok(self)
    }

    pub(crate) fn unconnected(
        env: Env,
        seeds: &str,
        dialler: Dialler,
        limits_headers: bool,
    ) -> Result<Self, Error> {
        let seeds = seeds::parse(seeds)?;
        let dialler = Arc::new(dialler);
        let core = Core {
            control: Connections::new(Arc::clone(&dialler)),
            side: Connections::new(Arc::clone(&dialler)),
            tables: TableConnections::default(),
            seeds,
            layouts: Layouts::default(),
            retries: AtomicU64::new(0),
            dialler,
            preferred: Mutex::new(None),
            second_opinion: Mutex::new(None),
            env,
            limits_headers,
            time_slice: TimeSlice::default(),
            warnings: WarningLimits::default(),
        };
        Ok(Self {
            core: Arc::new(core),
        })
    }

    /// Returns a unique id for a member of a group or queue. As in Kafka, it begins with the client id.
    pub(crate) fn new_member_id(&self) -> String {
        let unique = floe_model::to_hex(&self.core.env.rng.bytes16());
        match &self.core.dialler.client_id {
            Some(client_id) => format!("{client_id}-{unique}"),
            None => unique,
        }
    }

    /// Returns a builder for a producer that writes to `topic`.
    pub fn producer(&self, topic: impl Into<String>) -> ProducerBuilder {
        ProducerBuilder::new(self.clone(), topic.into())
    }

    /// Returns a builder for a producer that writes to any topics in transactions. Each instance of an application
    /// needs its own `transactional_id`, which should stay the same when the instance restarts.
    pub fn transactional_producer(
        &self,
        transactional_id: impl Into<String>,
    ) -> TransactionalProducerBuilder {
        TransactionalProducerBuilder::new(self.clone(), transactional_id.into())
    }

    /// Returns a builder for a consumer that joins the consumer group `group`.
    pub fn consumer(&self, group: impl Into<String>) -> ConsumerBuilder {
        ConsumerBuilder::new(self.clone(), group.into())
    }

    /// Returns a builder for a consumer that reads specific partitions without a consumer group.
    pub fn reader(&self) -> ReaderBuilder {
        ReaderBuilder::new(self.clone())
    }

    /// Returns a reader for random access to partitions. Reuse it, because it has its own
    /// connections, which close when it is dropped.
    #[must_use]
    pub fn pieces(&self) -> PieceReader {
        PieceReader::new(self.clone())
    }

    /// Returns the administrative client for topics, groups, nodes and access control.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Returns how often this client has connected, followed a leader change or retried.
    #[must_use]
    pub fn stats(&self) -> ClientStats {
        ClientStats {
            connects: self.core.dialler.connects(),
            leader_moves: self.core.layouts.leader_moves(),
            retries: self.core.retries.load(Ordering::Relaxed),
        }
    }
}

impl Core {
    /// Makes the next metadata request go to a different node than the one that responded last.
    pub(crate) fn want_second_opinion(&self) {
        *self.second_opinion.lock() = self.another_than(None);
    }

    /// Returns the address of a random node, excluding `avoided` and the node that responded last.
    pub(crate) fn another_than(&self, avoided: Option<&str>) -> Option<String> {
        let preferred = self.preferred.lock().clone();
        let mut addrs = self.layouts.addrs();
        addrs.retain(|addr| preferred.as_ref() != Some(addr) && avoided != Some(addr));
        let count = u64::try_from(addrs.len()).unwrap_or(u64::MAX);
        let index = usize::try_from(self.env.rng.below(count)).unwrap_or(0);
        addrs.get(index).cloned()
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("seeds", &self.core.seeds)
            .finish_non_exhaustive()
    }
}
