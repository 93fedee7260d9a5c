//! The configuration of a node.
//!
//! These types are plain data. The CLI fills them from files, flags and environment variables.

pub(crate) mod limits;
pub(crate) mod listeners;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod mirror;
pub(crate) mod registries;
pub(crate) mod remote;
pub(crate) mod schemas;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{AccessEdit, TokenVerifier};
use floe_env::{CertificateExpiry, ClientDescriptors, DroppedLogLines, Faults, SocketBudget};
use floe_journal::JournalConfig;
use floe_model::{Level, NodeId};
use floe_raft::{RaftConfig, disk};
use floe_rpc::{NodeSetting, PeerGuard};
use tokio::sync::watch;

use self::limits::StateLimits;
use self::listeners::{AuthenticationMethods, NamedListener};
use self::memory::MemoryBound;
use self::mirror::MirrorConfig;
use self::remote::RemoteConfig;

/// Configuration of one node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node id, in `1..=i32::MAX`.
    pub node_id: NodeId,
    /// The name of the cluster, which must be equal on all nodes. The name separates clusters that share a network.
    pub cluster_name: String,
    /// The directory that holds all data of the node.
    pub data_dir: PathBuf,
    /// The `host:port` to listen on for clients of Floe's own (native) protocol. Port 0 selects a free port.
    pub client_listen: String,
    /// The address advertised to clients of Floe's own (native) protocol. Defaults to the bound address.
    pub client_advertised: Option<String>,
    /// The `host:port` to listen on for other nodes. Port 0 selects a free port.
    pub peer_listen: String,
    /// The address advertised to other nodes. Defaults to the bound address.
    pub peer_advertised: Option<String>,
    /// The address advertised to Kafka clients, if this process runs the Kafka gateway.
    pub kafka_advertised: Option<String>,
    /// How clients may authenticate on the Kafka port of the default listener.
    pub kafka_authentication: AuthenticationMethods,
    /// Whether that port offers SASL PLAIN on connections without TLS.
    pub kafka_allows_plain_without_tls: bool,
    /// The listeners in addition to the default one. They have distinct names, and there are at most 256.
    pub named_listeners: Vec<NamedListener>,
    /// The advertised address of the HTTP listener, if this process has one.
    pub http_advertised: Option<String>,
    /// The nodes that form the cluster, including this one. Empty for a single-node cluster.
    pub seeds: Vec<Seed>,
    /// Nodes that may have joined later. If this node is the only seed and has an empty disk, it asks them for their
    /// cluster before it creates a new one.
    pub possible_members: Vec<Seed>,
    /// When nodes with empty disks create a cluster.
    pub bootstrap: Bootstrap,
    /// The counters of the process's logger, which the node serves as metrics.
    pub dropped_log_lines: Arc<DroppedLogLines>,
    /// The process's logger. Without it, the node refuses requests for its log level and its recent log lines.
    pub logger: Option<Arc<dyn logging::Logger>>,
    /// The Git commit that the binary was built from, which the metrics report.
    pub commit: &'static str,
    /// The node's rack. Replicas of a partition are placed in different racks where possible.
    pub rack: Option<String>,
    /// Whether a request for an unknown topic creates the topic. If unset, topics are created for Kafka clients, whose
    /// users expect that, but not for clients of Floe's own (native) protocol.
    pub auto_create_topics: Option<bool>,
    /// The number of partitions of an automatically created topic.
    pub default_partitions: u32,
    /// Whether a topic that is created with a replication factor of 2 gets three replicas.
    pub raises_two_replicas: bool,
    /// The storage settings. The directory in these settings is ignored, and `data_dir` is used instead.
    pub journal: JournalConfig,
    /// The settings of tiered storage.
    pub remote: RemoteConfig,
    /// Mirrors.
    pub mirror: MirrorConfig,
    /// The settings of failure detection.
    pub raft: RaftTimings,
    /// The limits on classic consumer groups.
    pub classic_groups: floe_group::classic::Limits,
    /// The timeouts and limits of KIP-848 consumer groups.
    pub consumer_groups: floe_group::consumer::Limits,
    /// How often the node checks for expired records, committed offsets and transactional ids.
    pub retention_check: Duration,
    /// The time within which the scrub checks every file.
    pub scrub_period: Duration,
    /// The rate limit that the log cleaners share. Four bytes that they read count as one byte that they write.
    pub compaction_bytes_per_s: u64,
    /// The memory limit for the key maps of all log cleaners. More keys take more passes.
    pub compaction_memory_bytes: usize,
    /// How many partitions may be compacted at the same time.
    pub compaction_cleaners: usize,
    /// The budgets of the replicated state that clients can grow.
    pub state_limits: StateLimits,
    /// How long the committed offsets of a group without members are kept.
    pub offsets_retention: Duration,
    /// The longest transaction timeout that a producer may request.
    pub transaction_timeout_max: Duration,
    /// How long a transactional id without an open transaction is kept after its last use.
    pub transactional_id_expiry: Duration,
    /// The bound on the node's total memory, from which the smaller buffers are sized.
    pub memory: MemoryBound,
    /// The memory for the kernel's buffers of client connections. `None` leaves their sizes to the kernel.
    pub socket_budget: Option<SocketBudget>,
    /// The memory limit for produce requests in progress. Further requests wait.
    pub produce_bytes_max: usize,
    /// The memory limit for the producer state of all partition replicas. New producers wait for room.
    pub producer_state_bytes_max: usize,
    /// The memory limit for the state of share groups in all partition replicas. Beyond it, fewer records are delivered.
    pub share_state_bytes_max: usize,
    /// The limit on the open records of a share partition. Only tests change it.
    pub share_open_max: u64,
    /// How long a producer must have been idle before it may be evicted. Only tests change it.
    pub producer_idle_min: Duration,
    /// The memory limit for the aborted transactions of all partition replicas. New transactions wait for room.
    pub aborted_bytes_max: usize,
    /// The memory limit for fetch responses that have not been sent yet. Further fetches wait.
    pub answer_bytes_max: usize,
    /// The memory for the newest entries of all key indexes. Older entries are written to files.
    pub key_map_bytes_max: usize,
    /// The memory for the summaries of all key files. Further summaries are read from disk when they are needed.
    pub key_summary_bytes_max: usize,
    /// How long records are held back before they enter a key index. Only the simulator sets it, so that reads meet
    /// an index that lags.
    pub indexing_delay: Duration,
    /// The maximum number of client connections of each protocol. Further connections are closed at once.
    pub client_connections_max: usize,
    /// The file descriptors that the connections of both protocols and the HTTP watches share.
    pub client_descriptors: ClientDescriptors,
    /// The limit on Kafka connections from one IP address. `None` means no limit.
    pub connections_per_address: Option<usize>,
    /// How long the controller waits before it reacts to nodes that fail or return.
    pub controller: ControllerTimings,
    /// Whether replicas wait for an unavailable rack if another rack would otherwise get a majority of them.
    pub keeps_rack_spread: bool,
    /// The highest feature level that the node supports. Only tests set it below the level of the build.
    pub level_newest: Level,
    /// Whether the cluster's feature level is raised only at an operator's request.
    pub is_upgrade_manual: bool,
    /// How the port for traffic between nodes is protected from clients that are not cluster nodes. A cluster that
    /// requires authentication accepts only nodes that protect this port.
    pub peer_guard: PeerGuard,
    /// Whether a cluster formed by this node requires authentication and enforces ACLs from the start.
    pub starts_closed: bool,
    /// Whether this node's console accepts changes and is reachable from other machines.
    pub is_console_exposed: bool,
    /// The changes to users and ACLs that create the first superuser. They are applied only if the cluster has never
    /// had a user.
    pub first_user: Vec<AccessEdit>,
    /// Verifies the tokens of an identity provider. `None` if single sign-on is not configured.
    pub tokens: Option<Arc<dyn TokenVerifier>>,
    /// When the certificates expire with which the process connects to servers outside the cluster. The node only
    /// reports them.
    pub outbound_certificates: watch::Sender<Vec<CertificateExpiry>>,
    /// Parses schemas and decodes records. Without it, the node only serves the schemas that are stored.
    pub schema_parsers: Option<Arc<dyn schemas::SchemaParsers>>,
    /// How long a client stays authenticated. `None` means for the life of its connection.
    pub session_lifetime: Option<Duration>,
    /// The fault injector that clients may control. `None` if fault injection is disabled.
    pub faults: Option<Faults>,
    /// The settings from which this configuration was made, as the node reports them to clients. They must not contain
    /// secrets.
    pub settings: Vec<NodeSetting>,
}

/// When seed nodes with empty disks create a cluster. In every mode, they join an existing cluster if they find one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// As soon as every seed has responded.
    AtOnce,
    /// Like `AtOnce`, but only after the members of an existing cluster have had time to contact the node.
    UnlessContacted,
    /// Only on request (`floe cluster init`).
    Manual,
}

/// One of the nodes that form a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seed {
    /// Its node id.
    pub node_id: NodeId,
    /// `host:port` of its peer listener.
    pub peer_addr: String,
}

/// How long the controller waits before it reacts to nodes that fail or return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerTimings {
    /// How long a node must be unreachable before another node replaces it as a voter in the metadata quorum and as a
    /// replica of the offsets partitions (Floe's equivalent of `__consumer_offsets`).
    pub succeeded_after: Duration,
    /// How long a node must have been running before it gets its preferred leaderships back. The wait grows
    /// for a node that keeps restarting.
    pub leaders_return_after: Duration,
    /// How long a node must be unreachable before its partition replicas are rebuilt on other nodes.
    pub gone_after: Duration,
    /// How long all nodes must run a newer build before the feature level is raised automatically.
    pub upgrade_after: Duration,
}

impl Default for ControllerTimings {
    fn default() -> Self {
        Self {
            succeeded_after: Duration::from_secs(60),
            leaders_return_after: Duration::from_secs(2),
            gone_after: Duration::from_secs(30 * 60),
            upgrade_after: Duration::from_secs(86_400),
        }
    }
}

/// The timings of failure detection, and the limits of replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimings {
    /// The interval between heartbeats.
    pub beat_interval: Duration,
    /// How long a node may miss heartbeats before it is suspected to have failed.
    pub suspect_after: Duration,
    /// How long a leader may be without contact to a majority before it stops serving.
    pub fence_after: Duration,
    /// How long one journal write may take before the node treats its disk as hanging.
    pub disk_hangs_after: Duration,
    /// The maximum number of unacknowledged bytes that this node sends to one peer whose replicas are catching up.
    pub recovery_window_bytes: usize,
    /// The bytes in flight from which a link uses another data connection. Only simulations change it.
    pub connection_fill_bytes: usize,
    /// How many entries a partition's leader commits directly in a row. Zero turns direct commits off.
    pub direct_commit_entries: u64,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self {
            beat_interval: RaftConfig::BEAT_INTERVAL,
            suspect_after: RaftConfig::SUSPECT_AFTER,
            fence_after: RaftConfig::FENCE_AFTER,
            disk_hangs_after: disk::HANGING_WRITE,
            recovery_window_bytes: 16 << 20,
            connection_fill_bytes: floe_rpc::LinkLimits::default().connection_fill_bytes,
            direct_commit_entries: RaftConfig::DIRECT_COMMIT_ENTRIES,
        }
    }
}

impl NodeConfig {
    /// The value of `share_state_bytes_max` without a memory bound.
    pub const SHARE_STATE_BYTES_MAX: usize = 64 << 20;
    /// The value of `share_open_max` outside tests.
    pub const SHARE_OPEN_MAX: u64 = 20_000;
    /// The idle time after which a producer may be evicted. It exceeds the delivery timeouts of common clients.
    pub const PRODUCER_IDLE_MIN: Duration = Duration::from_secs(15 * 60);
    /// The default of `answer_bytes_max`.
    pub const ANSWER_BYTES_MAX: usize = 128 << 20;
    /// The default of `key_map_bytes_max`.
    pub const KEY_MAP_BYTES_MAX: usize = 128 << 20;
    /// The default of `key_summary_bytes_max`.
    pub const KEY_SUMMARY_BYTES_MAX: usize = 1 << 30;

    /// Whether a Kafka client's request for an unknown topic creates the topic.
    #[must_use]
    pub fn creates_topics_for_kafka(&self) -> bool {
        self.auto_create_topics.unwrap_or(true)
    }

    /// The configuration of a single node on free loopback ports, with defaults for all other settings.
    #[must_use]
    pub fn single(node_id: NodeId, data_dir: PathBuf) -> Self {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0)).to_string();
        Self {
            node_id,
            cluster_name: "floe".to_owned(),
            data_dir,
            client_listen: any_port.clone(),
            client_advertised: None,
            peer_listen: any_port,
            peer_advertised: None,
            kafka_advertised: None,
            kafka_authentication: AuthenticationMethods::ANY,
            kafka_allows_plain_without_tls: false,
            named_listeners: Vec::new(),
            http_advertised: None,
            seeds: Vec::new(),
            possible_members: Vec::new(),
            bootstrap: Bootstrap::AtOnce,
            dropped_log_lines: Arc::default(),
            logger: None,
            commit: "unknown",
            rack: None,
            auto_create_topics: None,
            default_partitions: 1,
            raises_two_replicas: false,
            journal: JournalConfig::default(),
            remote: RemoteConfig::default(),
            mirror: MirrorConfig::default(),
            raft: RaftTimings::default(),
            classic_groups: floe_group::classic::Limits::default(),
            consumer_groups: floe_group::consumer::Limits::default(),
            retention_check: Duration::from_secs(30),
            scrub_period: Duration::from_secs(7 * 86_400),
            compaction_bytes_per_s: 16 << 20,
            compaction_memory_bytes: 64 << 20,
            compaction_cleaners: 1,
            state_limits: StateLimits::default(),
            offsets_retention: Duration::from_secs(7 * 86_400),
            transaction_timeout_max: Duration::from_secs(15 * 60),
            transactional_id_expiry: Duration::from_secs(7 * 86_400),
            memory: MemoryBound::default(),
            socket_budget: None,
            produce_bytes_max: 64 << 20,
            producer_state_bytes_max: 512 << 20,
            share_state_bytes_max: NodeConfig::SHARE_STATE_BYTES_MAX,
            share_open_max: NodeConfig::SHARE_OPEN_MAX,
            producer_idle_min: NodeConfig::PRODUCER_IDLE_MIN,
            aborted_bytes_max: 128 << 20,
            answer_bytes_max: NodeConfig::ANSWER_BYTES_MAX,
            key_map_bytes_max: NodeConfig::KEY_MAP_BYTES_MAX,
            key_summary_bytes_max: NodeConfig::KEY_SUMMARY_BYTES_MAX,
            indexing_delay: Duration::ZERO,
            client_connections_max: 4096,
            client_descriptors: ClientDescriptors::default(),
            connections_per_address: None,
            controller: ControllerTimings::default(),
            keeps_rack_spread: true,
            level_newest: Level::NEWEST,
            is_upgrade_manual: false,
            peer_guard: PeerGuard::Network,
            starts_closed: false,
            is_console_exposed: false,
            first_user: Vec::new(),
            tokens: None,
            outbound_certificates: watch::Sender::default(),
            schema_parsers: None,
            session_lifetime: None,
            faults: None,
            settings: Vec::new(),
        }
    }
}
