//! The messages of a [`Broker`](crate::Broker)'s methods, for callers in this process that have
//! nothing to do with the native protocol.

pub use floe_group::offsets::CommittedOffset;
pub use floe_group::{
    Assignor, Claim, Client, Departure, Description, GroupState, MemberDescription, Refusal,
    classic, consumer,
};
pub use floe_metadata::{
    ConfigEdit, Effect, MoveRate, SETTINGS, Setting, SettingKind, StoredCompression, TopicConfig,
    setting, setting_at, settings_table,
};
pub use floe_rpc::{
    AlterTopic, ClusterInfo, CreateTopic, ElectLeaders, Failure, FailureDetail, Fetch, FetchPart,
    LeaderHint, ListOffsets, ListOffsetsPart, ListedOffset, MetadataGroup, MetadataReplica,
    OffsetAt, PartitionInfo, PartitionKey, Payload, Produce, ProducePart, ProducePartReply,
    ProduceReceipt, ProducerIdentity, StopVerdict, TopicInfo, Topics, TopicsRequest, Trim,
};

pub use crate::cluster::lookup::{KnownNode, LogEnds};
pub use crate::core::{ListedGroup, Readership};
pub use crate::fetch::PartitionRead;
pub use crate::groups::members::{GroupFailure, JoinOutcome};
pub use crate::groups::offsets::Claimant;
pub use crate::list_offsets::epochs::{EpochEnd, HostedReplica};
pub use crate::list_offsets::search::{FoundOffset, OffsetSought};
pub use crate::operations::reassignment::PartitionMove;
pub use crate::partition::ActiveProducer;
pub use crate::topics::plan::{Intent, PlannedTopic, TopicPlan};
