//! Messages for computing consumer lag: the committed offsets of many groups, and record
//! timestamps.

use floe_model::{GroupName, Offset};
use serde::{Deserialize, Serialize};

use super::{CommittedOffset, Failure, GroupPhase, PartitionKey};

/// A request for the committed offsets of several groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionsRequest {
    /// The groups, or `None` for all groups that the node coordinates.
    pub groups: Option<Vec<GroupName>>,
    /// For pagination: only groups whose name sorts after this one are returned.
    pub after: Option<GroupName>,
}

/// One page of groups with their committed offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionsPage {
    /// The groups, sorted by name.
    pub groups: Vec<GroupPositions>,
    /// Whether more groups follow. To get them, pass the last name as [`PositionsRequest::after`].
    pub has_more: bool,
}

/// The state and committed offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPositions {
    /// The group name.
    pub group: GroupName,
    /// The state of the group.
    pub phase: GroupPhase,
    /// The number of members.
    pub members: u32,
    /// When the group last committed offsets or lost its last member, in milliseconds since the Unix epoch,
    /// according to the cluster's clock. `None` if the group has never committed offsets.
    pub active_at_ms: Option<i64>,
    /// The committed offsets.
    pub offsets: Vec<CommittedOffset>,
}

/// A request for the timestamps of records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordTimes {
    /// Partitions and the offsets in them.
    pub places: Vec<(PartitionKey, Offset)>,
}

/// The timestamp of one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordTime {
    /// The partition.
    pub key: PartitionKey,
    /// The timestamp of the first record at or after the offset, in milliseconds since the Unix
    /// epoch. `None` if there is no such record yet.
    pub outcome: Result<Option<i64>, Failure>,
}
