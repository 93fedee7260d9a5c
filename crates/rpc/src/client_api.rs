//! What a native client asks of a node: the `ClientApi` service and its messages.
//!
//! Plain data. The wire is positional: methods and fields are only ever appended, and together
//! with a new protocol version where ordinary work needs them. Every method answers `Result<_, Failure>`; a failure carries a stable
//! code, the facts behind it and, where the node knows better, who leads.

mod access;
mod admin;
mod chaos;
mod detail;
mod findings;
mod group;
mod nodes;
mod positions;
mod records;
mod upgrade;

pub use access::{AccessEdits, AccessQuestion, AccessReport, LetThroughInfo, QuotaInfo, UserInfo};
pub use admin::{
    AlterTopic, ClusterInfo, CreateTopic, ElectLeaders, NodeInfo, NodeStats, PartitionInfo,
    SetReplication, StoreHealth, TopicInfo, Topics, TopicsRequest,
};
pub use chaos::{ChaosFault, ChaosHits, ChaosRequest, ChaosState};
pub use detail::{Excerpt, FailureDetail, RecordPlaces, WaitTarget};
pub use findings::{FindingReport, NodeFindings, Severity};
pub use group::{
    AssignedPartition, Assignor, CommitOffsets, CommittedOffset, FetchOffsets, GroupDescription,
    GroupHeartbeat, GroupHeartbeatReply, GroupListing, GroupMember, GroupPhase, JoinGroup,
    JoinGroupReply, LeaveGroup,
};
pub use nodes::{
    CopyOf, MoveOrder, MovePlan, NodeOrder, NodeState, OrderMoves, PlannedMove, StuckCopy,
};
pub use positions::{GroupPositions, PositionsPage, PositionsRequest, RecordTime, RecordTimes};
pub use records::{
    Fetch, FetchPart, FetchPartReply, ListOffsets, ListOffsetsPart, ListedOffset, OffsetAt,
    Ownership, PartitionKey, Produce, ProducePart, ProducePartReply, ProduceReceipt,
    ProducerIdentity, Trim, WireBatch,
};

pub use upgrade::{ClusterLevel, NodeLevel, UpgradeCluster};

use std::fmt;

use floe_access::UserName;
use floe_model::{ErrorCode, GroupName, LeaderEpoch, NodeAddress, NodeId, TopicId, TopicName};
use serde::{Deserialize, Serialize};

/// Begins the reason of a denial. A code of its own would break the programs that match all codes.
const DENIAL: &str = "access denied: ";

/// Why a request or a part of it failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Failure {
    /// The stable code.
    pub code: ErrorCode,
    /// Who leads the partition or coordinates the group, when this node knows.
    pub leader: Option<LeaderHint>,
    /// What it ran into, where there is more to say than the code does.
    pub detail: Option<Box<FailureDetail>>,
}

impl Failure {
    /// A failure with its facts.
    #[must_use]
    pub fn new(code: ErrorCode, detail: FailureDetail) -> Self {
        Self {
            code,
            leader: None,
            detail: Some(Box::new(detail)),
        }
    }

    /// The client lacks a right.
    #[must_use]
    pub fn denied(reason: impl fmt::Display) -> Self {
        let reason = Excerpt::new(format!("{DENIAL}{reason}"));
        Self::new(ErrorCode::InvalidRequest, FailureDetail::Reason(reason))
    }

    /// Which right the client lacks, if that is what failed.
    #[must_use]
    pub fn denial(&self) -> Option<&str> {
        match (self.code, self.detail.as_deref()?) {
            (ErrorCode::InvalidRequest, FailureDetail::Reason(reason)) => {
                reason.as_str().strip_prefix(DENIAL)
            }
            _ => None,
        }
    }

    /// A failure that is specific to this node: the request may succeed on another, such as `leader`.
    #[must_use]
    pub fn elsewhere(code: ErrorCode, leader: Option<LeaderHint>) -> Self {
        Self {
            code,
            leader,
            detail: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.detail {
            Some(detail) if self.denial().is_some() => write!(f, "{detail}"),
            Some(detail) => write!(f, "{}: {detail}", self.code),
            None => write!(f, "{}", self.code),
        }
    }
}

/// Where to go instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// The node.
    pub node: NodeId,
    /// Its epoch; a hint with a lower one than already known is stale.
    pub epoch: LeaderEpoch,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::elsewhere(code, None)
    }
}

/// The native client protocol.
#[tarpc::service]
pub trait ClientApi {
    /// The cluster as this node sees it.
    async fn describe_cluster() -> Result<ClusterInfo, Failure>;
    /// Layout of some or all topics.
    async fn topics(request: TopicsRequest) -> Result<Topics, Failure>;
    /// Makes a topic; answers when each partition has a leader that can be written.
    async fn create_topic(request: CreateTopic) -> Result<TopicInfo, Failure>;
    /// Changes settings or adds partitions.
    async fn alter_topic(request: AlterTopic) -> Result<TopicInfo, Failure>;
    /// Deletes a topic and its records. By id: an attempt that arrives late must not delete a topic
    /// made anew under the name.
    async fn delete_topic(topic_id: TopicId) -> Result<TopicName, Failure>;
    /// Moves leadership to the preferred replicas, or to one node.
    async fn elect_leaders(request: ElectLeaders) -> Result<u32, Failure>;
    /// A fresh identity for an idempotent producer.
    async fn init_producer() -> Result<ProducerIdentity, Failure>;
    /// Appends record batches. The parts fail or succeed one by one, in request order.
    async fn produce(request: Produce) -> Result<Vec<ProducePartReply>, Failure>;
    /// Reads record batches, waiting for `min_bytes` up to `wait_ms_max`.
    async fn fetch(request: Fetch) -> Result<Vec<FetchPartReply>, Failure>;
    /// Looks up offsets by time or at the ends.
    async fn list_offsets(request: ListOffsets) -> Result<Vec<ListedOffset>, Failure>;
    /// Moves the log start of partitions forward.
    async fn trim(request: Trim) -> Result<(), Failure>;
    /// Which node coordinates a group.
    async fn find_coordinator(group: GroupName) -> Result<NodeAddress, Failure>;
    /// Joins or rejoins a group; answers at once, assignments come with heartbeats.
    async fn join_group(request: JoinGroup) -> Result<JoinGroupReply, Failure>;
    /// Keeps a membership alive and learns what to own or give up.
    async fn group_heartbeat(request: GroupHeartbeat) -> Result<GroupHeartbeatReply, Failure>;
    /// Leaves a group.
    async fn leave_group(request: LeaveGroup) -> Result<(), Failure>;
    /// Stores offsets. All or none.
    async fn commit_offsets(request: CommitOffsets) -> Result<(), Failure>;
    /// Reads stored offsets, linearizably.
    async fn fetch_offsets(request: FetchOffsets) -> Result<Vec<CommittedOffset>, Failure>;
    /// The groups this node coordinates.
    async fn list_groups() -> Result<Vec<GroupListing>, Failure>;
    /// One group in full.
    async fn describe_group(group: GroupName) -> Result<GroupDescription, Failure>;
    /// Deletes an empty group and its offsets.
    async fn delete_group(group: GroupName) -> Result<(), Failure>;
    /// Counters of this node, for benchmarks and status.
    async fn node_stats() -> Result<NodeStats, Failure>;
    /// Injects, ends or describes faults of this node; refused unless its configuration allows it.
    async fn chaos(request: ChaosRequest) -> Result<ChaosState, Failure>;
    /// The topic that has this name now, whatever the node knew of it.
    async fn current_topic(name: TopicName) -> Result<TopicId, Failure>;
    /// Raises the cluster's level to the newest that its nodes read, or only tells who is in the way.
    async fn upgrade_cluster(request: UpgradeCluster) -> Result<ClusterLevel, Failure>;
    /// What this node finds wrong with itself and the cluster.
    async fn findings() -> Result<NodeFindings, Failure>;
    /// All nodes as their operator looks at them.
    async fn node_states() -> Result<Vec<NodeState>, Failure>;
    /// Moves copies off a node, back to it, or to where there is more room; or tells what would move.
    async fn order_moves(request: OrderMoves) -> Result<MovePlan, Failure>;
    /// Gives every partition of a topic so many replicas; answers how many partitions change.
    async fn set_replication(request: SetReplication) -> Result<u32, Failure>;
    /// Positions of the groups this node coordinates, many at once.
    async fn group_positions(request: PositionsRequest) -> Result<PositionsPage, Failure>;
    /// When records were made, asked of the leaders of their partitions.
    async fn record_times(request: RecordTimes) -> Result<Vec<RecordTime>, Failure>;
    /// Users, rules and quotas, and whether they hold.
    async fn describe_access(question: AccessQuestion) -> Result<AccessReport, Failure>;
    /// Changes them, all or nothing.
    async fn alter_access(request: AccessEdits) -> Result<(), Failure>;
    /// Like `describe_access` without ACLs and quotas, but lists only this user, if it exists.
    async fn describe_user(name: UserName) -> Result<AccessReport, Failure>;
}
