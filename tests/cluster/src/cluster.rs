//! Starts and stops nodes on free loopback ports and in a temporary directory.

mod faults;
mod producing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::{
    Broker, ControllerTimings, Node, NodeConfig, NodeFailure, RaftTimings, Seed, start_node,
};
use floe_env::{Env, Faults, ReservedPort};
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{ClientConnection, ConnectError, PartitionKey, Refusal, connect_client};
use floe_testkit::{GENEROUS_FENCE_AFTER, GENEROUS_SUSPECT_AFTER};
use futures::future::BoxFuture;
use tempfile::TempDir;

use crate::disk::UnsharedDisk;
use crate::end_of;

/// Nothing here takes longer, however slow the machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

const SHUTDOWN_LIMIT: Duration = Duration::from_secs(9);

/// No test takes longer.
const FOR_GOOD: Duration = Duration::from_secs(86_400);

/// A cluster whose nodes come and go.
pub struct Cluster {
    dir: TempDir,
    seeds: Vec<Seed>,
    /// Those that are no seeds.
    joined: Vec<Seed>,
    /// Of all nodes, also of those that are stopped.
    ports: Vec<ReservedPort>,
    nodes: BTreeMap<NodeId, Node>,
    faults: BTreeMap<NodeId, Faults>,
    tune: fn(&mut NodeConfig),
}

impl Cluster {
    /// Starts `count` nodes that form a cluster.
    pub fn start(count: u32) -> BoxFuture<'static, Self> {
        Box::pin(async move { Self::start_with(count, |_| {}).await })
    }

    /// Starts `count` nodes whose configuration `tune` changed.
    pub fn start_with(count: u32, tune: fn(&mut NodeConfig)) -> BoxFuture<'static, Self> {
        Box::pin(async move { Self::start_on(tempfile::tempdir().unwrap(), count, tune).await })
    }

    /// The same with what is in `dir`: the data of each node under its id.
    pub fn start_on(
        dir: TempDir,
        count: u32,
        tune: fn(&mut NodeConfig),
    ) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let mut cluster = Self::stopped_on(dir, count, tune);
            for place in 1..=count as usize {
                cluster.start_node(node_id(place)).await;
            }
            cluster.ready().await;
            cluster
        })
    }

    /// A cluster on the given directories, none of whose nodes is running yet.
    pub fn stopped_on(dir: TempDir, count: u32, tune: fn(&mut NodeConfig)) -> Self {
        log();
        // The clusters of one process need more open files than the usual limit of 256 or 1,024.
        floe_env::lift_open_files_limit().unwrap();

        // Nodes must know each other's ports before they start.
        let ports: Vec<_> = (0..count).map(|_| ReservedPort::any().unwrap()).collect();
        let addr = |place: usize| ports[place].addr().to_string();
        let seeds = (0..count as usize)
            .map(|place| Seed {
                node_id: node_id(place + 1),
                peer_addr: addr(place),
            })
            .collect();
        Self {
            dir,
            seeds,
            joined: Vec::new(),
            ports,
            nodes: BTreeMap::new(),
            faults: BTreeMap::new(),
            tune,
        }
    }

    /// Starts one more node, which joins.
    pub fn join_node(&mut self) -> BoxFuture<'_, NodeId> {
        Box::pin(async move {
            let port = ReservedPort::any().unwrap();
            let id = node_id(self.seeds.len() + self.joined.len() + 1);
            self.joined.push(Seed {
                node_id: id,
                peer_addr: port.addr().to_string(),
            });
            self.ports.push(port);
            self.start_node(id).await;
            id
        })
    }

    /// Lists the joined nodes among the seeds of every node that starts from now on.
    pub fn add_joined_to_seeds(&mut self) {
        self.seeds.append(&mut self.joined);
    }

    /// Nodes that start from now on get this configuration.
    pub fn tune(&mut self, tune: fn(&mut NodeConfig)) {
        self.tune = tune;
    }

    /// Gives a stopped node another address, which everybody is configured with from then on.
    pub fn move_node(&mut self, id: NodeId) {
        let port = ReservedPort::any().unwrap();
        let seed = self.seeds.iter_mut().find(|seed| seed.node_id == id);
        seed.unwrap().peer_addr = port.addr().to_string();
        self.ports.push(port);
    }

    /// Starts a node without waiting until it is ready.
    pub fn start_node(&mut self, id: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.start_node_with_clock(id, 0).await;
        })
    }

    /// Starts a node whose wall clock is off.
    pub fn start_node_with_clock(&mut self, id: NodeId, offset_ms: i64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (env, faults) = Faults::around(&Env::real().unwrap(), None);
            faults.shift_wall_clock(offset_ms, FOR_GOOD);
            self.faults.insert(id, faults);
            self.start_node_in(self.config(id), env).await;
        })
    }

    /// Starts a node with a changed [`Cluster::config`] in the caller's environment, which the cluster's faults do
    /// not affect. The caller can attach a gateway or a console to the returned broker.
    pub fn start_node_in(&mut self, config: NodeConfig, mut env: Env) -> BoxFuture<'_, Broker> {
        env.vfs = Arc::new(UnsharedDisk {
            inner: env.vfs,
            real_dir: self.dir.path().to_owned(),
        });

        Box::pin(async move {
            let id = config.node_id;
            self.nodes
                .insert(id, start_node(config, env).await.unwrap());
            self.broker(id.0)
        })
    }

    /// Hands a running node to the caller. Its directory exists for as long as the cluster does.
    pub fn take_node(&mut self, id: NodeId) -> Node {
        self.nodes.remove(&id).unwrap()
    }

    /// The configuration with which the node would start now.
    pub fn config(&self, id: NodeId) -> NodeConfig {
        let mut known = self.seeds.iter().chain(&self.joined);
        let seed = known.find(|seed| seed.node_id == id).unwrap();
        let mut config = NodeConfig::single(id, self.dir.path().join(id.to_string()));
        config.peer_listen = seed.peer_addr.clone();
        config.seeds = self.seeds.clone();
        config.journal.journal_bytes = 64 << 20;
        config.journal.journal_segment_bytes = 8 << 20;
        config.journal.prewrite = false;
        config.raft.suspect_after = GENEROUS_SUSPECT_AFTER;
        config.raft.fence_after = GENEROUS_FENCE_AFTER;
        // After a slow first election, a leader would return to its preferred node in the middle of a test.
        config.controller.leaders_return_after = Duration::from_secs(120);
        config.classic_groups.initial_rebalance_delay_ms = 0;
        // Most records here are of the year 1970, and few tests are about their age.
        config.retention_check = FOR_GOOD;
        (self.tune)(&mut config);
        config
    }

    /// Stops a node as SIGTERM does.
    pub fn stop_node(&mut self, id: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = self.take_node(id);
            node.shutdown(SHUTDOWN_LIMIT).await.unwrap();
        })
    }

    /// Stops a node that hands nothing over and finishes nothing.
    pub fn kill_node(&mut self, id: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = self.take_node(id);
            // The shutdown is meant to miss its deadline.
            drop(node.shutdown(Duration::ZERO).await);
        })
    }

    /// Waits until a node says that it must be stopped.
    pub fn failed(&self, id: u32) -> BoxFuture<'_, NodeFailure> {
        Box::pin(async move { self.nodes[&NodeId(id)].failed().await })
    }

    /// The files of a group's log on a node, oldest first.
    pub fn segments(&self, id: NodeId, group: RaftGroupId) -> Vec<std::path::PathBuf> {
        let group = self
            .dir
            .path()
            .join(id.to_string())
            .join("p")
            .join(format!("{:016x}", group.0));
        let Ok(files) = std::fs::read_dir(group) else {
            return Vec::new();
        };
        let mut segments: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        segments.retain(|path| path.extension().is_some_and(|end| end == "log"));
        segments.sort();
        segments
    }

    /// The node's data directory.
    pub fn data_dir(&self, id: NodeId) -> std::path::PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Forgets what a stopped node had on its disk.
    pub fn wipe(&self, id: NodeId) {
        std::fs::remove_dir_all(self.dir.path().join(id.to_string())).unwrap();
    }

    /// Waits until every running node is ready.
    pub fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for node in self.nodes.values() {
                let broker = node.broker();
                let ready = async {
                    while !broker.readiness().is_empty() {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                };
                if tokio::time::timeout(PATIENCE, ready).await.is_err() {
                    panic!("not ready within {PATIENCE:?}: {:?}", broker.readiness());
                }
            }
        })
    }

    /// The broker of a running node.
    pub fn broker(&self, id: u32) -> Broker {
        self.nodes[&NodeId(id)].broker()
    }

    /// The brokers of all running nodes.
    pub fn brokers(&self) -> Vec<Broker> {
        self.nodes.values().map(Node::broker).collect()
    }

    /// The ids of all running nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Where clients reach a node.
    pub fn client_addr(&self, id: NodeId) -> String {
        self.nodes[&id].client_addr().to_string()
    }

    /// A connection as a client has one. Like a client, it waits while the node does not know whether the cluster is closed.
    pub fn connect(&self, id: NodeId) -> BoxFuture<'_, ClientConnection> {
        Box::pin(async move {
            let env = Env::real().unwrap();
            let addr = self.client_addr(id);

            let attempts = async {
                loop {
                    match connect_client(&env, &addr, None).await {
                        Err(ConnectError::Refused(Refusal::NotReady)) => {}
                        outcome => return outcome.unwrap(),
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(PATIENCE, attempts)
                .await
                .expect("a node that admits clients")
        })
    }

    /// The running node that leads the partition, as that node itself sees it.
    pub fn leader(&self, key: PartitionKey) -> BoxFuture<'_, (NodeId, Broker)> {
        Box::pin(async move {
            let search = async {
                loop {
                    for broker in self.brokers() {
                        if broker.list_offset(end_of(key)).await.is_ok() {
                            return (broker.node_id(), broker);
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(PATIENCE, search)
                .await
                .expect("a leader")
        })
    }

    /// Stops all nodes and deletes their data.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Using only a field would drop the others, including the directory, before this future runs.
            let cluster = self;
            for (_, node) in cluster.nodes {
                node.shutdown(SHUTDOWN_LIMIT).await.unwrap();
            }
        })
    }
}

/// Restores production's leadership timeouts, for a test that shows when a failover does or does not happen.
pub fn production_timeouts(config: &mut NodeConfig) {
    let defaults = RaftTimings::default();
    config.raft.suspect_after = defaults.suspect_after;
    config.raft.fence_after = defaults.fence_after;
    config.controller.leaders_return_after = ControllerTimings::default().leaders_return_after;
}

/// Shows what the nodes log, to who sets `FLOE_LOG`.
fn log() {
    if let Ok(filter) = std::env::var("FLOE_LOG") {
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter);
        // Every test of the process asks; the first one is enough.
        drop(subscriber.with_writer(std::io::stderr).try_init());
    }
}

fn node_id(place: usize) -> NodeId {
    NodeId(u32::try_from(place).unwrap())
}
