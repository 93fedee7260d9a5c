//! Audited changes of consumer groups and their committed offsets.

use std::collections::BTreeMap;

use floe_access::Resource;
use floe_group::offsets::CommittedOffset;
use floe_group::{Departure, MemberRefusal};
use floe_model::{GroupName, Offset};
use floe_rpc::{CommitOffsets, PartitionKey, ReplaceOffsets};

use super::Admin;
use crate::error::Error;
use crate::features::groups::offsets::Claimant;
use crate::features::security::audit::AuditedChange;

impl Admin<'_> {
    /// Deletes a group without members, and its offsets.
    pub async fn delete_group(self, group: GroupName) -> Result<(), Error> {
        let change = self.audit("delete_group", Resource::Group(group.as_str()));
        let change = self.with_replaced(change, &group, &|_| true).await;
        change.record(self.broker.delete_group(group).await)
    }

    /// Sets the offsets of a group for a Kafka client that is not a member.
    pub async fn reset_offsets(
        self,
        group: GroupName,
        offsets: Vec<(PartitionKey, CommittedOffset)>,
    ) -> Result<(), Error> {
        let new = offsets.iter().map(|(key, to)| (*key, to.offset)).collect();
        let change = self.audit_reset(&group, new).await;
        change.record(
            self.broker
                .store_offsets(group, Claimant::Standalone, offsets)
                .await,
        )
    }

    /// Sets the offsets of a group for a native client that is not a member.
    pub(crate) async fn reset_native_offsets(self, request: CommitOffsets) -> Result<(), Error> {
        let offsets = &request.offsets;
        let new = offsets.iter().map(|(to, _)| (to.key, to.offset)).collect();
        let change = self.audit_reset(&request.group, new).await;
        change.record(self.broker.commit_offsets(request).await)
    }

    /// Sets the offsets of a group, and expels its members so that they continue there.
    pub(crate) async fn replace_offsets(self, request: ReplaceOffsets) -> Result<(), Error> {
        let offsets = &request.offsets;
        let new = offsets.iter().map(|to| (to.key, to.offset)).collect();
        let change = self
            .audit("reset_offsets", Resource::Group(request.group.as_str()))
            .with("removes_members", true);
        let change = self.with_reset(change, &request.group, &new).await;

        change.record(self.broker.features.groups.replace_offsets(request).await)
    }

    async fn audit_reset(
        self,
        group: &GroupName,
        new: BTreeMap<PartitionKey, Offset>,
    ) -> AuditedChange {
        let change = self.audit("reset_offsets", Resource::Group(group.as_str()));
        self.with_reset(change, group, &new).await
    }

    /// Removes members from a group. Only those in `removed` are logged, because the others leave by themselves.
    pub async fn remove_members(
        self,
        group: GroupName,
        departures: Vec<Departure>,
        removed: &[&String],
    ) -> Result<Vec<Result<(), MemberRefusal>>, Error> {
        let change = self
            .audit("remove_members", Resource::Group(group.as_str()))
            .with("members", removed)
            .unless(removed.is_empty());
        change.record(self.broker.leave_kafka_group(group, departures).await)
    }
}
