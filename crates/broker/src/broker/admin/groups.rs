//! Audited changes of consumer groups and their committed offsets.

use floe_access::Resource;
use floe_group::offsets::CommittedOffset;
use floe_group::{Departure, MemberRefusal};
use floe_model::{GroupName, Offset};
use floe_rpc::{CommitOffsets, PartitionKey};

use super::Admin;
use crate::error::Error;
use crate::features::groups::offsets::Claimant;
use crate::features::security::audit::AuditedChange;

impl Admin<'_> {
    /// Deletes a group without members, and its offsets.
    pub async fn delete_group(self, group: GroupName) -> Result<(), Error> {
        let change = self.audit("delete_group", Resource::Group(group.as_str()));
        change.record(self.broker.delete_group(group).await)
    }

    /// Sets the offsets of a group for a Kafka client that is not a member.
    pub async fn reset_offsets(
        self,
        group: GroupName,
        offsets: Vec<(PartitionKey, CommittedOffset)>,
    ) -> Result<(), Error> {
        let change = self.audit_reset(&group, offsets.iter().map(|(key, to)| (*key, to.offset)));
        change.record(
            self.broker
                .store_offsets(group, Claimant::Standalone, offsets)
                .await,
        )
    }

    /// Sets the offsets of a group for a native client that is not a member.
    pub(crate) async fn reset_native_offsets(self, request: CommitOffsets) -> Result<(), Error> {
        let offsets = request.offsets.iter().map(|(to, _)| (to.key, to.offset));
        let change = self.audit_reset(&request.group, offsets);
        change.record(self.broker.commit_offsets(request).await)
    }

    fn audit_reset(
        self,
        group: &GroupName,
        offsets: impl Iterator<Item = (PartitionKey, Offset)>,
    ) -> AuditedChange {
        let change = self.audit("reset_offsets", Resource::Group(group.as_str()));
        offsets.fold(change, |change, (key, offset)| {
            let topic = self.topic_resource(key.topic_id);
            change.with(&format!("{topic}/{}", key.partition), offset.0)
        })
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
