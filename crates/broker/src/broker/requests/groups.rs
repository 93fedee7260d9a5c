//! The methods of [`Broker`] that `features/groups/` implements.

use std::collections::BTreeSet;

use floe_group::classic::Sync as SyncRequest;
use floe_group::classic::{Join, SyncReply};
use floe_group::consumer::{Heartbeat, HeartbeatReply, Limits};
use floe_group::offsets::CommittedOffset;
use floe_group::{Claim, Departure, Description, MemberRefusal};
use floe_model::{GroupName, NodeAddress, NodeId, Offset, PartitionIndex, TopicIdPartition};
use floe_rpc::{
    CommitOffsets, FetchOffsets, GroupDescription, GroupHeartbeat, GroupHeartbeatReply,
    GroupListing, JoinGroup, JoinGroupReply, LeaveGroup, PartitionInfo, PositionsPage,
    PositionsRequest, RecordTime, RecordTimes,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::groups::members::JoinOutcome;
use crate::features::groups::offsets::{Claimant, StableOffsets};
use crate::features::groups::offsets_view::OffsetsPage;
use crate::features::groups::request::{ListedGroup, Readership};
use crate::features::list_offsets::{FoundOffset, OffsetSought};

impl Broker {
    /// Returns one page of the committed offsets of the consumer groups that this node coordinates.
    pub fn group_positions(
        &self,
        request: PositionsRequest,
        is_shown: impl Fn(&GroupName) -> bool + Send + Sync,
    ) -> impl Future<Output = Result<PositionsPage, Error>> {
        self.features.groups.group_positions(request, is_shown)
    }

    /// The timestamps of the records at the given offsets, in partitions that this node leads.
    pub fn record_times(
        &self,
        request: RecordTimes,
    ) -> impl Future<Output = Result<Vec<RecordTime>, Error>> {
        self.features.groups.record_times(request)
    }

    /// The node that coordinates a consumer group, with the address at which that node serves Floe's own protocol.
    pub fn find_coordinator(
        &self,
        group: GroupName,
    ) -> impl Future<Output = Result<NodeAddress, Error>> {
        self.features.groups.find_coordinator(self.listener, group)
    }

    /// The id of the node that coordinates a group.
    pub fn coordinator_of(&self, group: GroupName) -> impl Future<Output = Result<NodeId, Error>> {
        self.features.groups.coordinator_of(self.listener, group)
    }

    /// The consumer groups that this node coordinates, whichever membership protocol they use.
    pub fn listed_groups(&self) -> impl Future<Output = Result<Vec<ListedGroup>, Error>> {
        self.features.groups.listed_groups()
    }

    /// Like [`Broker::listed_groups`], but in the format of Floe's own (native) protocol.
    pub fn list_groups(&self) -> impl Future<Output = Result<Vec<GroupListing>, Error>> {
        self.features.groups.list_groups()
    }

    /// Describes a group of any kind, with its members and their assignments.
    pub fn group_description(
        &self,
        group: GroupName,
    ) -> impl Future<Output = Result<Description, Error>> {
        self.features.groups.group_description(group)
    }

    /// Describes a consumer group and its committed offsets in the format of Floe's own (native) protocol.
    pub fn describe_group(
        &self,
        group: GroupName,
    ) -> impl Future<Output = Result<GroupDescription, Error>> {
        self.features.groups.describe_group(group)
    }

    /// Deletes an empty group and its offsets.
    pub fn delete_group(&self, group: GroupName) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.delete_group(group)
    }

    /// Joins a classic group, and waits until the rebalance has produced the next generation.
    pub fn join_classic_group(
        &self,
        group: GroupName,
        join: Join,
    ) -> impl Future<Output = Result<JoinOutcome, Error>> {
        self.features.groups.join_classic_group(group, join)
    }

    /// Serves `SyncGroup`: waits until the group leader has sent the assignments, and returns the assignment of the
    /// calling member.
    pub fn sync_classic_group(
        &self,
        group: GroupName,
        sync: SyncRequest,
    ) -> impl Future<Output = Result<SyncReply, Error>> {
        self.features.groups.sync_classic_group(group, sync)
    }

    /// Keeps the session of a classic group's member alive.
    pub fn classic_heartbeat(
        &self,
        group: GroupName,
        claim: Claim,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.classic_heartbeat(group, claim)
    }

    /// Removes members from a classic or KIP-848 group, and returns a result for each member.
    pub fn leave_kafka_group(
        &self,
        group: GroupName,
        departures: Vec<Departure>,
    ) -> impl Future<Output = Result<Vec<Result<(), MemberRefusal>>, Error>> {
        self.features.groups.leave_kafka_group(group, departures)
    }

    /// The session timeout and heartbeat interval of a KIP-848 group.
    #[must_use]
    pub fn consumer_timeouts(&self, group: &GroupName) -> Limits {
        let state = self.metadata_state();
        self.features.groups.consumer_timeouts(&state, group)
    }

    /// Serves a KIP-848 heartbeat, with which a member joins, stays in or leaves a group.
    pub fn consumer_heartbeat(
        &self,
        group: GroupName,
        beat: Heartbeat,
    ) -> impl Future<Output = Result<HeartbeatReply, Error>> {
        self.features.groups.consumer_heartbeat(group, beat)
    }

    /// Joins or rejoins a consumer group that uses Floe's own protocol.
    pub fn join_group(
        &self,
        request: JoinGroup,
    ) -> impl Future<Output = Result<JoinGroupReply, Error>> {
        self.features.groups.join_group(request)
    }

    /// Serves a heartbeat in a consumer group that uses Floe's own protocol.
    pub fn group_heartbeat(
        &self,
        request: GroupHeartbeat,
    ) -> impl Future<Output = Result<GroupHeartbeatReply, Error>> {
        self.features.groups.group_heartbeat(request)
    }

    /// Removes a member from a consumer group that uses Floe's own protocol.
    pub fn leave_group(&self, request: LeaveGroup) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.leave_group(request)
    }

    /// Atomically commits offsets for a consumer group that uses Floe's own protocol.
    pub fn commit_offsets(
        &self,
        request: CommitOffsets,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.commit_offsets(request)
    }

    /// Reads or advances the position of a queue's redrives.
    pub(crate) fn mark_redrive(
        &self,
        request: floe_rpc::MarkRedrive,
    ) -> impl Future<Output = Result<floe_rpc::RedriveMark, Error>> {
        self.features.groups.mark_redrive(request)
    }

    /// Commits offsets for a classic or KIP-848 group, atomically.
    pub fn store_offsets(
        &self,
        group: GroupName,
        claimant: Claimant,
        offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.store_offsets(group, claimant, offsets)
    }

    /// Reads committed offsets for a client of Floe's own protocol.
    pub fn fetch_offsets(
        &self,
        request: FetchOffsets,
    ) -> impl Future<Output = Result<Vec<floe_rpc::CommittedOffset>, Error>> {
        self.features.groups.fetch_offsets(request)
    }

    /// Reads the committed and staged offsets of a group, for the `wanted` partitions or for all.
    pub fn stable_offsets(
        &self,
        group: &GroupName,
        wanted: Option<&BTreeSet<TopicIdPartition>>,
    ) -> impl Future<Output = Result<StableOffsets, Error>> {
        self.features.groups.stable_offsets(group, wanted)
    }

    /// Checks that a member may read its group's offsets.
    pub fn check_offsets_reader(
        &self,
        group: GroupName,
        claim: Claim,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.groups.check_offsets_reader(group, claim)
    }

    /// Which of `topics` the members of a group subscribe to.
    pub fn readership(
        &self,
        group: GroupName,
        topics: Vec<String>,
    ) -> impl Future<Output = Result<Readership, Error>> {
        self.features.groups.readership(group, topics)
    }

    /// Deletes committed offsets.
    pub fn delete_offsets(
        &self,
        group: GroupName,
        readership: &Readership,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .groups
            .delete_offsets(group, readership, partitions)
    }

    /// The leaders and replicas of the offsets partitions.
    #[must_use]
    pub fn offsets_partitions(&self) -> Vec<PartitionInfo> {
        self.features.groups.offsets_partitions()
    }

    /// Reads the view of an offsets partition, with only the groups for which `is_shown` returns true.
    pub fn read_offsets_view(
        &self,
        index: PartitionIndex,
        from: Offset,
        is_shown: impl Fn(&GroupName) -> bool + Copy,
    ) -> impl Future<Output = Result<OffsetsPage, Error>> {
        self.features
            .groups
            .read_offsets_view(index, from, is_shown)
    }

    /// Finds an offset in the view that [`Broker::read_offsets_view`] reads.
    pub fn find_in_offsets_view(
        &self,
        index: PartitionIndex,
        sought: OffsetSought,
        is_shown: impl Fn(&GroupName) -> bool + Copy,
    ) -> Result<Option<FoundOffset>, Error> {
        self.features
            .groups
            .find_in_offsets_view(index, sought, is_shown)
    }
}
