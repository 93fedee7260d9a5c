//! The servers of the simulated cluster.
//!
//! A [`Server`] is a machine that runs one node. The node's process can start, fail and be stopped many times.
//! The disk, the address and the clock skew persist across restarts.

pub mod calendar;
mod checkpoint;
mod counters;
mod deletions;
mod volume;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use floe_broker::{Broker, Node, NodeConfig, NodeFailure, NodeStatus, Seed, start_node};
use floe_env::{CrashPlan, Env, Gate, Rng, SimClock, SimVfs, Spawn};
use floe_journal::JournalConfig;
use floe_kafka::{Gateway, GatewayLimits};
use floe_model::{NodeId, RaftGroupId};
use floe_raft::RaftGroup;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::book::Book;
use crate::bucket::SimBucket;
use crate::machine;
use crate::net::{Links, SimNet};
use crate::plan::{Limits, NemesisPlan};
use crate::signals::Signals;
use crate::workload::{DirectParsers, ModelSources, days, migrate, throttle};

pub use deletions::group_of;
pub use volume::DATA_DIR;
use volume::DiskState;

/// Average virtual time of one I/O step.
const IO_LATENCY: Duration = Duration::from_micros(400);
const DISK_BYTES: u64 = 256 << 20;
/// How long a node may take to stop when asked.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// The zones, which the nodes know as their racks.
pub const ZONES: [u32; 3] = [1, 2, 3];

const CLIENT_PORT: u16 = 9192;
const PEER_PORT: u16 = 9292;
const KAFKA_PORT: u16 = 9092;

/// One machine with its node. Clones are the same machine.
#[derive(Clone)]
pub struct Server {
    node_id: u32,
    nodes: u32,
    seed_nodes: Vec<u32>,
    limits: Limits,
    vfs: SimVfs,
    bucket: Option<SimBucket>,
    rng: Rng,
    links: Links,
    book: Book,
    signals: Signals,
    life: Arc<Mutex<Life>>,
    stop: Arc<Notify>,
}

#[derive(Default)]
struct Life {
    /// Whether the operator has added the machine, although it is not a seed node.
    is_added: bool,
    disk_state: DiskState,
    broker: Option<Broker>,
    clock: Option<Arc<SimClock>>,
    /// Holds the process of this life still.
    gate: Gate,
    skew_ms: i64,
    /// Whether the nemesis broke the disk since the last start, which allows the node to exit.
    has_bad_disk: bool,
    /// Whether the disk is full now, which also allows the node to exit.
    is_disk_full: bool,
    /// How often the process was started.
    starts: u32,
    /// How often bits have rotted.
    rots: u32,
    /// How often a file was damaged or a read was made to fail.
    damages: u32,
    /// The number of files whose background write has failed.
    lost_writes: usize,
    deleted_segments: Vec<deletions::DeletedSegment>,
    /// The replicas that the fault `delete-unsynced-segment` has hit. A restart does not repair them.
    lost_log_ends: Vec<(RaftGroupId, floe_model::ReplicaId)>,
    /// How often the disk was replaced or restored.
    wipes: u32,
    /// Whether the disk was restored, so that its logs may lack acknowledged entries.
    was_restored: bool,
    /// How often it was asked to stop.
    stops: u32,
    /// Whether the process is stopping.
    is_ending: bool,
}

/// The host name of a node.
pub fn node_name(node: u32) -> String {
    format!("node-{node}")
}

/// Whether a host is a node and not a client.
pub fn is_node_name(host: &str) -> bool {
    host.starts_with("node-")
}

/// The host name of a client.
pub fn client_name(client: u32) -> String {
    format!("client-{client}")
}

/// Where clients find a node.
pub fn client_addr(node: u32) -> String {
    format!("{}:{CLIENT_PORT}", node_name(node))
}

/// Where Kafka clients find a node.
pub fn kafka_addr(node: u32) -> String {
    format!("{}:{KAFKA_PORT}", node_name(node))
}

/// Where clients find the cluster.
pub fn client_seeds(nodes: u32) -> String {
    let addrs: Vec<String> = (1..=nodes)
        .map(|node| format!("{}:{CLIENT_PORT}", node_name(node)))
        .collect();
    addrs.join(",")
}

/// The environment of a client host.
pub fn client_env(host: &str, rng: &Rng, links: &Links) -> Env {
    Env {
        net: Arc::new(SimNet::new(
            host,
            links.clone(),
            rng.fork(),
            Gate::default(),
        )),
        // Clients have no files.
        vfs: Arc::new(SimVfs::new(rng.fork(), 0)),
        clock: calendar::following(Arc::new(SimClock::new(wall_now_ms()))),
        rng: rng.fork(),
        spawn: Spawn::sim(rng.fork(), IO_LATENCY),
    }
}

impl Server {
    /// A machine with an empty disk.
    pub fn new(
        node_id: u32,
        plan: &NemesisPlan,
        rng: &Rng,
        links: &Links,
        book: &Book,
        signals: &Signals,
    ) -> Self {
        let vfs = SimVfs::new(rng.fork(), DISK_BYTES);
        vfs.set_refuses_direct(rng.chance(0.3));
        vfs.set_shows_lost(rng.chance(0.5));
        Self {
            node_id,
            nodes: plan.nodes,
            seed_nodes: plan.seed_nodes(),
            limits: plan.limits,
            vfs,
            bucket: None,
            rng: rng.fork(),
            links: links.clone(),
            book: book.clone(),
            signals: signals.clone(),
            life: Arc::default(),
            stop: Arc::default(),
        }
    }

    /// The same machine, with access to a bucket.
    pub fn with_bucket(self, bucket: Option<SimBucket>) -> Self {
        Self { bucket, ..self }
    }

    /// The cluster's bucket, if the run is tiered.
    pub fn bucket(&self) -> Option<&SimBucket> {
        self.bucket.as_ref()
    }

    /// The host name.
    pub fn name(&self) -> String {
        node_name(self.node_id)
    }

    /// Whether the node may run. A seed node may, unless its disk is lost.
    pub fn is_installed(&self) -> bool {
        let life = self.life.lock();
        (self.is_seed() || life.is_added) && life.disk_state != DiskState::Lost
    }

    /// Lets the supervisor start the node.
    pub fn install(&self) {
        self.life.lock().is_added = true;
    }

    /// Whether this node must stay connected to `other`, because both are seeds or both are in its metadata.
    pub fn has_peer(&self, other: &Self) -> bool {
        if self.is_seed() && other.is_seed() {
            return true;
        }

        self.broker().is_some_and(|broker| {
            let state = broker.metadata_state();
            state.node(self.node_id()).is_some() && state.node(other.node_id()).is_some()
        })
    }

    fn is_seed(&self) -> bool {
        self.seed_nodes.contains(&self.node_id)
    }

    /// Runs the process until it fails or is stopped, or the machine crashes.
    pub async fn live(self) {
        let env = self.env();
        let gate = {
            let mut life = self.life.lock();
            life.starts += 1;
            life.is_ending = false;
            life.gate.clone()
        };
        let (node, gateway) = match gate.clone().hold(self.start(env)).await {
            Ok(started) => started,
            Err(error) => {
                self.give_up(&format!("did not start: {error}"));
                return;
            }
        };
        let broker = node.broker();
        self.life.lock().broker = Some(broker.clone());
        let rng = self.rng.fork();
        let operator = gate.hold(async {
            tokio::select! {
                biased;
                never = migrate(&broker, &self.signals, &rng, self.nodes) => never,
                never = throttle(&broker, &self.signals, self.limits.throttle_bytes_per_s) => never,
            }
        });
        let failure = tokio::select! {
            biased;
            failure = node.failed() => Some(failure),
            () = self.stop.notified() => None,
            never = operator => match never {},
        };
        self.life.lock().is_ending = true;
        let is_fenced = matches!(failure, Some(NodeFailure::GivenUp { .. }))
            && self.life.lock().disk_state == DiskState::Returned;
        if let Some(failure) = failure.filter(|_| !is_fenced) {
            self.give_up(&format!("failed: {failure}"));
        }
        if let Err(error) = node.shutdown(STOP_LIMIT).await {
            tracing::warn!(node = self.node_id, %error, "not stopped cleanly");
        }
        gateway.shutdown().await;
        self.count_writes();
        self.life.lock().broker = None;
        if is_fenced {
            self.lose_disk();
        }
    }

    /// Starts the node and its Kafka gateway, in the same order as the binary.
    async fn start(&self, env: Env) -> Result<(Node, Gateway), Box<dyn std::error::Error>> {
        let listener = env.net.listen(&format!("0.0.0.0:{KAFKA_PORT}")).await?;
        let node = start_node(self.config(), env.clone()).await?;
        let gateway = Gateway::start(listener, node.broker(), &env, GatewayLimits::default());
        Ok((node, gateway))
    }

    /// Records that the node exited by itself. That is a violation unless its disk is faulty.
    fn give_up(&self, why: &str) {
        let life = self.life.lock();
        // A node whose metadata was corrupted reports that and waits for an operator.
        let is_excused = life.has_bad_disk || life.is_disk_full || life.rots > 0;
        drop(life);
        if is_excused {
            tracing::info!(node = self.node_id, why, "gave up");
        } else {
            self.book.trouble(format!("{} {why}", self.name()));
        }
    }

    /// Asks the process to stop.
    pub fn ask_to_stop(&self) {
        self.life.lock().stops += 1;
        self.stop.notify_one();
    }

    /// Suspends the process. It does no network or disk I/O, while time continues to pass.
    pub fn pause(&self) {
        self.life.lock().gate.shut();
    }

    /// Resumes the process, unless it has been restarted since it was paused.
    pub fn resume(&self) {
        let gate = self.life.lock().gate.clone();
        gate.open();
    }

    /// Whether the process is held still.
    pub fn is_paused(&self) -> bool {
        self.life.lock().gate.is_shut()
    }

    /// Applies a crash to the disk. Call this before dropping the process, so that writes made by destructors
    /// do not reach the disk.
    pub fn crash_disk(&self, plan: CrashPlan) {
        self.vfs.crash(plan);
        self.count_writes();
        let mut life = self.life.lock();
        life.broker = None;
        life.has_bad_disk = false;
        life.deleted_segments.clear();
    }

    /// Makes every sync fail until the process ends.
    pub fn fail_disk(&self) {
        self.vfs.set_fail_syncs(true);
        self.life.lock().has_bad_disk = true;
    }

    /// Lets `operations` more disk operations succeed. All later ones fail until the process ends.
    pub fn stop_disk_after(&self, operations: u64) {
        self.vfs.set_budget(Some(operations));
        self.life.lock().has_bad_disk = true;
    }

    /// Fills the disk, or makes room again.
    pub fn fill_disk(&self, full: bool) {
        self.vfs.set_capacity(if full { 0 } else { DISK_BYTES });
        let mut life = self.life.lock();
        life.is_disk_full = full;
        // The flag stays set, because a node that hit the full disk may give up a little later.
        life.has_bad_disk |= full;
    }

    /// From now on, every sync reports success without making anything durable.
    pub fn make_disk_lie(&self) {
        self.vfs.set_lies(true);
    }

    /// Lets syncs succeed again.
    pub fn repair_disk(&self) {
        self.vfs.set_fail_syncs(false);
    }

    /// Makes the next `count` syncs fail. Later syncs succeed.
    pub fn fail_syncs(&self, count: u32) {
        self.vfs.fail_next_syncs(count);
        self.life.lock().has_bad_disk = true;
    }

    /// Adds an average of `stall` to every disk operation.
    pub fn slow_disk(&self, stall: Duration) {
        self.vfs.set_stall(stall);
    }

    /// Flips bits in durable data. The machine must be off.
    pub fn rot_disk(&self, journal: bool, bits: u32) {
        let (dir, suffix) = match journal {
            true => ("/data/journal", ".seg"),
            false => ("/data/p", ""),
        };
        let hurt = self.vfs.rot(Path::new(dir), suffix, bits);
        tracing::info!(node = self.node_id, dir, hurt, "bits rot");
        self.life.lock().rots += 1;
    }

    /// Replaces the disk by an empty one, which has none of the pending I/O errors of the old one.
    pub fn wipe_disk(&self) {
        self.vfs.wipe();
        self.vfs.set_fail_syncs(false);
        self.vfs.fail_next_syncs(0);
        self.vfs.set_budget(None);

        self.life.lock().wipes += 1;
    }

    /// Whether a write that could be torn is under way.
    pub fn is_writing(&self) -> bool {
        self.vfs.is_writing()
    }

    /// How often the disk was replaced or restored.
    pub fn wipes(&self) -> u32 {
        self.life.lock().wipes
    }

    /// How often bits of its disk have rotted.
    pub fn rots(&self) -> u32 {
        self.life.lock().rots
    }

    /// The node's broker, or `None` while the node is not running.
    pub fn broker(&self) -> Option<Broker> {
        self.life.lock().broker.clone()
    }

    /// The node's replica of a Raft group, if it is open.
    pub fn replica(&self, group: RaftGroupId) -> Option<RaftGroup> {
        let mut replicas = self.broker()?.replicas().into_iter();
        replicas.find(|replica| replica.id() == group)
    }

    /// Whether the process is running and is neither paused nor stopping.
    pub fn works(&self) -> bool {
        let life = self.life.lock();
        life.broker.is_some() && !life.is_ending && !life.gate.is_shut()
    }

    /// The number of this node's connection attempts to `other`, and whether it is connecting or connected now.
    pub fn dials_to(&self, other: &Self) -> (u64, bool) {
        self.links.dials().between(&self.name(), &other.name())
    }

    /// Adds the extra data connections to `peers` to the effects of the run. Call this once, at its end.
    pub fn count_extra_connections(&self, peers: &[Self]) {
        for peer in peers {
            let count = self
                .links
                .dials()
                .extras_between(&self.name(), &peer.name());
            self.signals.count_effect("extra-connections", count);
        }
    }

    /// The number of the node.
    pub fn node(&self) -> u32 {
        self.node_id
    }

    /// The same as an identity.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node_id)
    }

    /// A description of all state that a fault can change. If it is unchanged, the fault had no effect.
    pub fn fingerprint(&self) -> String {
        let life = self.life.lock();
        let (skew_ms, bad, full, stops) = (
            life.skew_ms,
            life.has_bad_disk,
            life.is_disk_full,
            life.stops,
        );
        let stall = self.vfs.stall();
        let paused = life.gate.is_shut();
        let damages = life.damages;
        let lost_writes = life.lost_writes;
        format!("{skew_ms} {bad} {full} {stops} {stall:?} {paused} {damages} {lost_writes}")
    }

    /// Skews the wall clock by `skew_ms`.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        let mut life = self.life.lock();
        life.skew_ms = skew_ms;
        if let Some(clock) = &life.clock {
            clock.set_skew_ms(skew_ms);
        }
    }

    /// The node's own status, or `None` while the node is not running.
    pub fn status(&self) -> Option<NodeStatus> {
        let broker = self.life.lock().broker.clone()?;
        Some(broker.status())
    }

    /// How often the process was started.
    pub fn starts(&self) -> u32 {
        self.life.lock().starts
    }

    fn env(&self) -> Env {
        let clock = Arc::new(SimClock::new(wall_now_ms()));
        let mut life = self.life.lock();
        clock.set_skew_ms(life.skew_ms);
        life.clock = Some(Arc::clone(&clock));
        life.gate = Gate::default();
        let gate = life.gate.clone();
        let net = SimNet::new(
            self.name(),
            self.links.clone(),
            self.rng.fork(),
            gate.clone(),
        );
        Env {
            net: Arc::new(net),
            vfs: Arc::new(self.vfs.clone()),
            clock: calendar::following(clock),
            rng: self.rng.fork(),
            spawn: Spawn::sim(self.rng.fork(), IO_LATENCY)
                .with_disk(self.vfs.clone())
                .with_gate(gate),
        }
    }

    /// The node's configuration. Files are small, so that segment rolls, checkpoints and journal recycling
    /// happen within seconds.
    fn config(&self) -> NodeConfig {
        let data_dir = PathBuf::from(DATA_DIR);
        let mut config = NodeConfig::single(self.node_id(), data_dir.clone());
        config.client_listen = format!("0.0.0.0:{CLIENT_PORT}");
        config.client_advertised = Some(format!("{}:{CLIENT_PORT}", self.name()));
        config.share_open_max = 24;
        config.schema_parsers = Some(Arc::new(DirectParsers));
        config.mirror.sources = Some(Arc::new(ModelSources));
        config.mirror.interval = Duration::from_millis(500);
        config.peer_listen = format!("0.0.0.0:{PEER_PORT}");
        config.peer_advertised = Some(format!("{}:{PEER_PORT}", self.name()));
        config.kafka_advertised = Some(kafka_addr(self.node_id));
        config.rack = Some(rack_of(self.node_id));
        // Short, so that faults outlast them.
        config.classic_groups.initial_rebalance_delay_ms = 200;
        config.classic_groups.session_timeout_ms_min = 1_000;
        config.consumer_groups.session_timeout_ms = 3_000;
        config.consumer_groups.heartbeat_interval_ms = 500;
        // Only the scenario `days` reaches these.
        config.offsets_retention = days::KEPT;
        config.transactional_id_expiry = days::KEPT;
        let seed = |node| Seed {
            node_id: NodeId(node),
            peer_addr: format!("{}:{PEER_PORT}", node_name(node)),
        };
        config.seeds = self.seed_nodes.iter().copied().map(seed).collect();
        // Purge a trimmed log within seconds, so that a replica that was down needs a snapshot.
        config.retention_check = Duration::from_millis(500);
        // Scrub so often that damage is found during the run, also in files that no client reads.
        config.scrub_period = Duration::from_secs(10);
        // Write a key file after a few keys, so that files are merged within seconds.
        config.key_map_bytes_max = 512;
        config.indexing_delay = Duration::from_millis(40);
        config.journal = JournalConfig {
            disk_reserve_bytes: 1 << 20,
            checkpoint_interval_ms: 2_000,
            ..JournalConfig::new(data_dir)
        };
        if let Some(bucket) = &self.bucket {
            config.remote = bucket.config(self.node_id, self.life.lock().gate.clone());
        }
        self.limits.apply(&mut config, &self.rng);
        config
    }
}

/// The zone of a node. Nodes take the zones in turn, so in a cluster of three each node has its own.
pub fn zone_of(node: u32) -> u32 {
    ZONES[(node as usize + ZONES.len() - 1) % ZONES.len()]
}

/// The name of a node's zone.
pub fn rack_of(node: u32) -> String {
    format!("rack-{}", zone_of(node))
}

/// What a clock that is right shows.
pub fn wall_now_ms() -> i64 {
    i64::try_from((machine::EPOCH + calendar::elapsed()).as_millis()).unwrap_or(i64::MAX)
}
