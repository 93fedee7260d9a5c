//! Administration of topics, consumer groups, transactions, nodes and access control.
//!
//! Most requests go to any node, which forwards them to the controller if necessary. Group requests
//! go to the group's coordinator, and trim requests to the partition's leader. Retriable failures
//! are retried until the timeout of the [`Admin`] expires.

mod access;
mod chaos;
mod clients;
mod compaction;
mod dead_letters;
mod debugging;
mod findings;
mod groups;
mod init;
mod mirrors;
mod node_details;
mod nodes;
mod positions;
mod probes;
mod queue_offsets;
mod queues;
mod remote;
mod schemas;
mod topic_defaults;
mod topic_details;
mod topic_restore;
mod topics;
mod transactions;

pub use dead_letters::{
    DeadLetter, DeadLetterError, DeadLetters, DeadLettersRequest, Redrive, RedriveCounts,
    RedriveRequest, RedriveStep,
};
pub use groups::GroupList;
pub use queues::{AlterQueueRequest, RemoveQueueTopicsRequest};
pub use topic_defaults::{AffectedTopic, TopicDefaultsPreview};
pub use topic_details::TopicSizes;
pub use topic_restore::RestoreTopicRequest;
pub use topics::{AlterTopicPreview, AlterTopicRequest, CreateTopicRequest};
pub use transactions::TransactionList;

pub use floe_access::{
    AccessEdit, Acl, AclEdit, AclHost, AddressRange, Grant, InvalidHost, Mechanism, NamePattern,
    Operation, Permission, Phase, QuotaEntity, QuotaKey, QuotaName, QuotaRate, ResourceKind, Rule,
    ScramRecord, UserName,
};
pub use floe_model::{InvalidMirrorName, MirrorName};
pub use floe_rpc::{
    AccessComparison, AccessQuestion, AccessReport, BackedUpTopic, BackupMethod, BackupState,
    BackupSummary, ChaosFault, ChaosHits, ChaosRequest, ChaosState, ClientReport, ClusterInfo,
    ClusterLevel, CommittedOffset, CopyOf, DeletedTopicInfo, EarlierRecords, ElectLeaders,
    FindingReport, GroupDescription, GroupListing, GroupMember, GroupPhase, GroupPositions,
    InitOutcome, LetThroughInfo, MirrorAction, MirrorOutcome, MirrorPhase, MirrorProgress,
    MirrorStatus, MirrorTopic, MirrorVerification, MissingQuota, MoveOrder, MovePlan, NodeFindings,
    NodeInfo, NodeLevel, NodeOrder, NodeSetting, NodeState, NodeStats, ObservedGroup,
    ObservedPosition, ObservedProducer, ObservedRebalances, OpenTransaction, PROTOCOL_VERSION,
    PartitionInfo, PartitionKey, PartitionRange, PartitionRestore, PlannedMove, PositionsPage,
    PositionsRequest, QueueDescription, QueueProgress, QueueSetting, QueueTopic, QuotaInfo,
    RackTolerance, RemoteStatus, ReplacedTopic, SavedRecords, Severity, SourceProblem,
    SourceReport, StopVerdict, StoreHealth, StricterCleanup, StuckCopy, TopicBackup, TopicDefault,
    TopicDefaultEdits, TopicInfo, TopicRestore, TopicRestoreDetails, TopicSetting, TrafficSample,
    TransactionInfo, TransactionPhase, UndoOutlook, UnreadQuery, UnreadRecord, UpgradeCluster,
    UserInfo,
};
pub use floe_rpc::{BalanceMove, BalancePlan, LedTraffic, MoveReason};
pub use floe_rpc::{GroupOffset, OffsetsSummary, SavedOffsets, SavedTopic};
pub use floe_rpc::{
    GroupRecovery, RecoverCluster, RecoveredLog, RecoveryBlockers, RecoveryOrigin, RecoveryPlan,
};
pub use floe_rpc::{
    InvalidLogOverride, LogLevel, LogOverride, NodeDiagnostics, NodeLogLevel, RecentLog,
};
pub use floe_rpc::{RollbackEnd, RollbackWindow};

use std::time::Duration;

use crate::Client;

/// The partition that a replica belongs to. Another name for [`CopyOf`].
pub type ReplicaOf = CopyOf;
/// A replica that cannot be moved off its node. Another name for [`StuckCopy`].
pub type StuckReplica = StuckCopy;

/// The administrative client, returned by [`Client::admin`]. Cloning it is cheap.
///
/// The "Errors" section of each method names the [`ErrorKind`](crate::ErrorKind)s to expect.
///
/// If the future of a method or of a request is dropped, its change may still take effect, and one of several steps may
/// be left incomplete. Repeat the call to be sure. Methods that only read are cancel safe.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # // Runs where a cluster does; scripts/test starts one for it.
/// # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let client = floe_client::Client::connect(&server).await?;
/// use floe_client::Start;
///
/// let admin = client.admin();
/// let request = admin.create_topic("bills").partitions(3).config("retention.ms", "86400000");
/// let topic = request.if_not_exists().send().await?;
/// assert_eq!(topic.partitions.len(), 3);
/// for (partition, end) in admin.offsets("bills", Start::End).await? {
///     println!("partition {partition} ends at {end:?}");
/// }
/// admin.delete_topic("bills").await?;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    timeout: Duration,
    /// The partitions whose offsets are looked up, or empty for all.
    selected_partitions: Vec<u32>,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            timeout: Duration::from_secs(30),
            selected_partitions: Vec::new(),
        }
    }

    /// Sets the timeout of each call, including its retries. The default is 30 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Limits [`Admin::offsets`] and [`Admin::last_stable_offsets`] to these partitions, so that they succeed even if
    /// another partition has no leader. An empty list selects all partitions, which is the default.
    #[must_use]
    pub fn select_partitions(mut self, partitions: &[u32]) -> Self {
        self.selected_partitions = partitions.to_vec();
        self
    }

    fn is_selected(&self, partition: u32) -> bool {
        self.selected_partitions.is_empty() || self.selected_partitions.contains(&partition)
    }
}
