//! What a node must know before it starts. Plain data: files, flags and environment variables
//! belong to the command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use floe_access::AccessEdit;
use floe_env::Faults;
use floe_journal::JournalConfig;
use floe_model::{Level, NodeId};
use floe_rpc::PeerGuard;

/// Configuration of one node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's place in the cluster, `1..=i32::MAX`.
    pub node_id: NodeId,
    /// Keeps clusters apart that share a network; equal on all nodes.
    pub cluster_name: String,
    /// Where the node keeps everything.
    pub data_dir: PathBuf,
    /// `host:port` for native clients; port 0 takes a free one.
    pub client_listen: String,
    /// What clients are told; the bound address when absent.
    pub client_advertised: Option<String>,
    /// `host:port` for other nodes; port 0 takes a free one.
    pub peer_listen: String,
    /// What other nodes are told; the bound address when absent.
    pub peer_advertised: Option<String>,
    /// What Kafka clients are told, when the process also serves them.
    pub kafka_advertised: Option<String>,
    /// Where metrics and health are served, when they are.
    pub http_advertised: Option<String>,
    /// The founding nodes, this one included; empty for a cluster of this node alone.
    pub seeds: Vec<Seed>,
    /// The commit that the process was built from, shown with its metrics.
    pub commit: &'static str,
    /// Failure domain for placement.
    pub rack: Option<String>,
    /// Whether asking for an unknown topic makes it. Left open, it does for Kafka clients, whose users
    /// expect it, and not for native ones.
    pub auto_create_topics: Option<bool>,
    /// Partitions of a topic made that way.
    pub default_partitions: u32,
    /// Storage settings; the directory in it is replaced by `data_dir`.
    pub journal: JournalConfig,
    /// Liveness settings.
    pub raft: RaftTimings,
    /// What classic consumer groups may ask for.
    pub classic_groups: floe_group::classic::Limits,
    /// What consumer groups of KIP-848 ask of their members.
    pub consumer_groups: floe_group::consumer::Limits,
    /// How often retention looks at the partitions that are due and at offsets of groups.
    pub retention_check: Duration,
    /// How long offsets of a group without members are kept.
    pub offsets_retention: Duration,
    /// Produce requests in progress on this node, bytes. Further requests wait.
    pub produce_bytes_max: usize,
    /// Records read for clients that have not taken them yet, bytes; other readers wait.
    pub answer_bytes_max: usize,
    /// Open native client connections of this node; more are closed at once.
    pub client_connections_max: usize,
    /// Open connections of Kafka clients of one address; absent where there may be any number.
    pub connections_per_address: Option<usize>,
    /// When the controller acts on nodes that come and go.
    pub controller: ControllerTimings,
    /// The newest level that the node takes part in; lower than what the build reads in tests only.
    pub level_newest: Level,
    /// Whether the cluster's level rises only when somebody orders it.
    pub is_upgrade_manual: bool,
    /// What keeps others than nodes from `peer_listen`. A closed cluster takes no node without.
    pub peer_guard: PeerGuard,
    /// Whether a cluster that this node founds is closed from its first moment.
    pub starts_closed: bool,
    /// Whether other machines reach a console on this node that takes changes.
    pub is_console_exposed: bool,
    /// What makes the first superuser, if the cluster never had a user.
    pub first_user: Vec<AccessEdit>,
    /// How long the login of a client counts; for ever when absent.
    pub session_lifetime: Option<Duration>,
    /// What breaks this node on request of any client; absent where that is not allowed.
    pub faults: Option<Faults>,
}

/// A founding node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seed {
    /// Its place.
    pub node_id: NodeId,
    /// `host:port` of its peer listener.
    pub peer_addr: String,
}

/// When the controller acts on nodes that come and go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerTimings {
    /// Silence after which another node takes over what is small: a vote on metadata, a coordinator.
    pub succeeded_after: Duration,
    /// Time that a node must have run to get back the groups that it should lead. It is longer for a node that
    /// keeps restarting.
    pub leaders_return_after: Duration,
    /// Silence after which a node's copies are made again elsewhere.
    pub gone_after: Duration,
    /// Time that all nodes run with a newer build before the cluster's level rises by itself.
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

/// When a silent node counts as gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimings {
    /// Between two signs of life.
    pub beat_interval: Duration,
    /// Silence that makes a node suspected.
    pub suspect_after: Duration,
    /// Time without a majority after which a leader serves no more.
    pub fence_after: Duration,
    /// Unacknowledged bytes of replica recovery to one peer.
    pub recovery_window_bytes: usize,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self {
            beat_interval: Duration::from_millis(150),
            suspect_after: Duration::from_millis(500),
            fence_after: Duration::from_millis(600),
            recovery_window_bytes: 16 << 20,
        }
    }
}

impl NodeConfig {
    /// Records on their way to clients, bytes, unless a node is told otherwise.
    pub const ANSWER_BYTES_MAX: usize = 128 << 20;
    /// Open native client connections of a node, unless it is told otherwise.
    pub const CLIENT_CONNECTIONS_MAX: usize = 4096;

    /// Whether a Kafka client that asks for an unknown topic makes it.
    #[must_use]
    pub fn creates_topics_for_kafka(&self) -> bool {
        self.auto_create_topics.unwrap_or(true)
    }

    /// A single node on loopback with free ports and the defaults of everything else.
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
            http_advertised: None,
            seeds: Vec::new(),
            commit: "unknown",
            rack: None,
            auto_create_topics: None,
            default_partitions: 1,
            journal: JournalConfig::default(),
            raft: RaftTimings::default(),
            classic_groups: floe_group::classic::Limits::default(),
            consumer_groups: floe_group::consumer::Limits::default(),
            retention_check: Duration::from_secs(30),
            offsets_retention: Duration::from_secs(7 * 86_400),
            produce_bytes_max: 64 << 20,
            answer_bytes_max: NodeConfig::ANSWER_BYTES_MAX,
            client_connections_max: NodeConfig::CLIENT_CONNECTIONS_MAX,
            connections_per_address: None,
            controller: ControllerTimings::default(),
            level_newest: Level::NEWEST,
            is_upgrade_manual: false,
            peer_guard: PeerGuard::Network,
            starts_closed: false,
            is_console_exposed: false,
            first_user: Vec::new(),
            session_lifetime: None,
            faults: None,
        }
    }
}
