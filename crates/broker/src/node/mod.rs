//! Starts and stops a node: binds its listeners, opens its storage, starts Raft and spawns the background tasks.

mod closing;
pub(crate) mod peer_requests;
mod ports;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_journal::{Journal, JournalConfig, NodeIdentity, StoreStatus};
use floe_metadata::NodeRegistration;
use floe_model::Level;
use floe_raft::{RaftConfig, RaftNode};
use floe_rpc::{Levels, PeerIdentity};
use futures::future::BoxFuture;

use self::peer_requests::PeerRequestHandler;
use self::ports::{Ports, address_of};
use crate::broker::Broker;
use crate::config::listeners::ListenerId;
use crate::config::{NodeConfig, Seed};
use crate::core::{ClusterClock, Core};
use crate::error::{NodeFailure, ShutdownError, StartError};
use crate::features::Features;
use crate::features::lifecycle::{bootstrap, cluster_check};
use crate::metadata;
use crate::metadata::MetadataPublisher;
use crate::native::accept::BoundPort;
use crate::native::listener;

/// The minimum time that Raft groups get to close, however short the shutdown deadline is.
const CLOSE_LIMIT_MIN: Duration = Duration::from_secs(1);

/// A running node. Dropping it does not stop it cleanly; call [`Node::shutdown`].
pub struct Node {
    features: Arc<Features>,
    /// The bound native port of each listener that has one. The first is that of the default listener.
    client_addrs: Vec<SocketAddr>,
    peer_addr: SocketAddr,
}

fn log_platform() {
    if floe_env::is_portable_platform() {
        tracing::info!(
            "this node uses the portable platform, which is durable but meant for development"
        );
    }
}

/// Starts a node and returns once it is listening. [`Broker::readiness`] reports whether it can serve requests yet.
///
/// # Errors
/// See [`StartError`]. Problems that appear only after the node has contacted its cluster are reported by
/// [`Node::failed`].
pub fn start_node(
    mut config: NodeConfig,
    env: Env,
) -> BoxFuture<'static, Result<Node, StartError>> {
    Box::pin(async move {
        check_node_ids(&config)?;
        log_platform();

        let ports = Ports::bind(&mut config, &env).await?;
        let client_addrs = ports.client_addrs();
        let peer_addr = ports.peer.local_addr();
        cluster_check::check(&config, &env).await?;

        // After a crash, this can take long on a slow disk, and no listener answers meanwhile.
        tracing::info!(dir = %config.data_dir.display(), "opening the data directory");
        let recovery_start = env.clock.now();
        let journal = open_journal(&config, &env).await?;
        let recovered_in = env.clock.now().saturating_sub(recovery_start);

        let stored = journal.identity();
        let registration = registration(&config, &stored, client_addrs[0], peer_addr);
        let peer_advertised = registration.peer_addr.clone();
        let identity = identity(&config, &stored, journal.level(), peer_advertised);

        // Raft needs the handler before the features exist, so the handler is connected to them below.
        let handler = PeerRequestHandler::default();
        let clock = Arc::new(ClusterClock::new(env.clock.clone()));
        let env_with_cluster_clock = Env {
            clock: clock.clone(),
            ..env.clone()
        };
        let raft = RaftNode::start(
            raft_config(&config, &journal),
            env_with_cluster_clock,
            journal.clone(),
            identity.clone(),
            ports.peer,
            Arc::new(handler.clone()),
        )?;

        let (publisher, view) = metadata::publisher();
        let core = Core::new(
            config,
            env,
            clock,
            journal,
            raft,
            identity,
            registration,
            view,
            recovered_in,
        );
        let core = Arc::new(core);
        core.raft.set_peers(core.seed_peers());

        let features = Arc::new(Features::new(Arc::clone(&core)));
        handler.open(&features);
        start_tasks(&features, ports.clients, publisher);

        Ok(Node {
            features,
            client_addrs,
            peer_addr,
        })
    })
}

async fn open_journal(config: &NodeConfig, env: &Env) -> Result<Journal, StartError> {
    let dir = config.data_dir.clone();
    let settings = JournalConfig {
        dir: dir.clone(),
        heals: true,
        ..config.journal.clone()
    };

    Journal::open(settings, config.node_id, env)
        .await
        .map_err(|source| StartError::Store { dir, source })
}

fn start_tasks(features: &Arc<Features>, ports: Vec<BoundPort>, publisher: MetadataPublisher) {
    let core = &features.core;
    core.spawn(listener::run(Arc::clone(features), ports));
    core.spawn_until_stop(watch_store(Arc::clone(core)));
    core.spawn_until_stop({
        let core = Arc::clone(core);
        async move { core.confirmer.run(&core.controller, &core.metadata).await }
    });
    core.spawn_until_stop({
        let core = Arc::clone(core);
        async move { core.clock.follow(&core.cluster.peer_facts).await }
    });

    features.start();
    core.spawn_until_stop(bootstrap::run(Arc::clone(&features.lifecycle), publisher));
}

impl Node {
    /// The node's services, for use in this process.
    #[must_use]
    pub fn broker(&self) -> Broker {
        Broker::new(Arc::clone(&self.features), ListenerId::Default)
    }

    /// Where native clients connect.
    #[must_use]
    pub fn client_addr(&self) -> SocketAddr {
        self.client_addrs[0]
    }

    /// The bound native ports of all listeners, starting with that of the default listener.
    #[must_use]
    pub fn client_addrs(&self) -> &[SocketAddr] {
        &self.client_addrs
    }

    /// Where other nodes connect.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer_addr
    }

    /// Resolves when the node has failed and must be stopped.
    pub async fn failed(&self) -> NodeFailure {
        let mut failure = self.features.core.failure.subscribe();
        let failed = failure
            .wait_for(Option::is_some)
            .await
            .map(|failure| failure.clone());

        match failed {
            Ok(Some(failure)) => failure,
            // The channel cannot close, because `self` keeps alive the `Core` that owns the sender.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Stops the node gracefully: refuses new requests, transfers leadership, finishes pending work and closes the
    /// storage. This takes longer than about `deadline` only while the closing makes progress.
    ///
    /// # Errors
    /// The node is stopped, but not cleanly.
    pub fn shutdown(self, deadline: Duration) -> BoxFuture<'static, Result<(), ShutdownError>> {
        Box::pin(async move {
            let core = &self.features.core;

            // 1. Refuse new requests, and report the node as not ready.
            core.draining.cancel();

            // 2. Transfer leadership, so that clients can continue on other nodes. Pending proposals complete
            // meanwhile.
            let groups: Vec<_> = core
                .partitions
                .all()
                .iter()
                .map(|partition| partition.group())
                .collect();
            drop(tokio::time::timeout(deadline / 6, core.hooks.before_transfer(&groups)).await);
            core.raft.transfer_all(deadline / 3).await;

            // 3. Stop connections and background tasks. All of them watch the `stop` token.
            core.stop.cancel();
            core.tasks.close();
            let mut tasks_ended = tokio::time::timeout(deadline / 3, core.tasks.wait()).await;

            // 4. Close the Raft groups and the storage.
            core.partitions.clear();
            self.features.close();
            core.offsets_partitions.clear();

            let close_groups = if deadline.is_zero() {
                core.raft.shutdown_at_once()
            } else {
                core.raft.shutdown()
            };
            let is_raft_closed = closing::close_groups_and_storage(
                close_groups,
                || core.raft.metrics().replicas,
                Box::pin(close_storage(core, deadline / 3)),
                (deadline / 6).max(CLOSE_LIMIT_MIN),
            )
            .await?;

            // Tasks that were waiting for a proposal can finish now that its Raft group is closed.
            if tasks_ended.is_err() {
                tasks_ended = tokio::time::timeout(CLOSE_LIMIT_MIN, core.tasks.wait()).await;
            }

            if tasks_ended.is_err() || !is_raft_closed {
                let deadline_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
                return Err(ShutdownError::Deadline { deadline_ms });
            }
            Ok(())
        })
    }
}

/// Closes the storage. After `timeout`, this continues only while the disk completes its operations.
async fn close_storage(core: &Core, timeout: Duration) -> Result<(), ShutdownError> {
    let mut closing = std::pin::pin!(core.journal.clone().shutdown());
    let mut wait = timeout.max(CLOSE_LIMIT_MIN);

    loop {
        if let Ok(closed) = tokio::time::timeout(wait, &mut closing).await {
            return Ok(closed?);
        }

        let work = core.journal.disk_work();
        let longest_operation = work.journal.running_for.max(work.background.running_for);
        if floe_raft::disk::is_hanging(longest_operation, core.config.raft.disk_hangs_after) {
            return Err(ShutdownError::DiskHangs);
        }
        wait = CLOSE_LIMIT_MIN;
    }
}

/// Makes the node fail as soon as its storage fails.
async fn watch_store(core: Arc<Core>) {
    let mut status = core.journal.status();
    let poisoned = status
        .wait_for(|status| matches!(status, StoreStatus::Poisoned { .. }))
        .await;
    let cause = match poisoned.as_deref() {
        Ok(StoreStatus::Poisoned { cause }) => cause.clone(),
        Ok(StoreStatus::Healthy | StoreStatus::Full { .. }) | Err(_) => return,
    };

    drop(poisoned);
    core.fail(NodeFailure::StorePoisoned { cause });
}

/// Checks that the node id fits Kafka's broker ids, and that no two seeds share an id or an address.
fn check_node_ids(config: &NodeConfig) -> Result<(), StartError> {
    let node_id = config.node_id;
    if !(1..=i32::MAX.unsigned_abs()).contains(&node_id.0) {
        return Err(StartError::InvalidNodeId { node_id });
    }

    for (index, seed) in config.seeds.iter().enumerate() {
        let is_duplicate =
            |other: &Seed| other.node_id == seed.node_id || other.peer_addr == seed.peer_addr;
        if config.seeds[..index].iter().any(is_duplicate) {
            return Err(StartError::DuplicateSeed {
                node_id: seed.node_id,
            });
        }
    }
    Ok(())
}

/// Builds the registration that this node sends to the controller.
fn registration(
    config: &NodeConfig,
    stored: &NodeIdentity,
    client_addr: SocketAddr,
    peer_addr: SocketAddr,
) -> NodeRegistration {
    NodeRegistration {
        node_id: config.node_id,
        node_uuid: stored.node_uuid,
        incarnation: stored.incarnation,
        client_addr: address_of(
            config.client_advertised.as_ref(),
            &config.client_listen,
            client_addr,
        ),
        peer_addr: address_of(
            config.peer_advertised.as_ref(),
            &config.peer_listen,
            peer_addr,
        ),
        kafka_addr: config.kafka_advertised.clone(),
        http_addr: config.http_advertised.clone(),
        rack: config.rack.clone(),
    }
}

/// Builds the identity that this node presents in handshakes with its peers.
fn identity(
    config: &NodeConfig,
    stored: &NodeIdentity,
    stored_level: Level,
    peer_addr: String,
) -> PeerIdentity {
    PeerIdentity {
        cluster_id: stored.cluster_id,
        cluster_name: config.cluster_name.clone(),
        node_id: stored.node_id,
        node_uuid: stored.node_uuid,
        incarnation: stored.incarnation,
        levels: Levels {
            sealed: stored_level,
            newest: config.level_newest,
        },
        peer_addr,
    }
}

fn raft_config(config: &NodeConfig, journal: &Journal) -> RaftConfig {
    RaftConfig {
        checks_start: config.level_newest >= Level::BUDGETS_AND_REPAIR
            && !journal.starts().is_first_start(),
        beat_interval: config.raft.beat_interval,
        suspect_after: config.raft.suspect_after,
        fence_after: config.raft.fence_after,
        disk_hangs_after: config.raft.disk_hangs_after,
        recovery_window_bytes: config.raft.recovery_window_bytes,
        link_append_bytes: config.memory.link_append_bytes(),
        connection_fill_bytes: config.raft.connection_fill_bytes,
        direct_commit_entries: config.raft.direct_commit_entries,
        handshakes_max: config.client_descriptors.peer_handshakes_max(),
        ..RaftConfig::new(config.node_id)
    }
}
