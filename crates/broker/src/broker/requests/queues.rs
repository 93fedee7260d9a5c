//! The methods of [`Broker`] that `features/queues/` implements.

use std::collections::BTreeMap;

use floe_group::consumer::HeartbeatReply;
use floe_group::share::Heartbeat;
use floe_model::{GroupName, MemberId, TopicId};
use floe_queue::{Acknowledgement, Claim};
use floe_rpc::{PartitionKey, QueueDescription};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::queues::acknowledgements::BelowStart;
use crate::features::queues::fetch::{ShareFetch, ShareReads};
use crate::features::queues::sessions::ShareSession;

impl Broker {
    /// Lets a member join, stay in or leave a share group. Also returns the heartbeat interval in milliseconds.
    ///
    /// # Errors
    /// The group refuses the member, or this node is not its coordinator.
    pub async fn share_heartbeat(
        &self,
        group: GroupName,
        beat: Heartbeat,
    ) -> Result<(HeartbeatReply, u32), Error> {
        let queues = &self.features.queues;
        if beat.is_assignable
            && queues.relays_heartbeats()
            && let Ok(node) = Box::pin(self.coordinator_of(group.clone())).await
            && node != self.node_id()
        {
            return Box::pin(queues.relay_heartbeat(node, group, beat)).await;
        }

        queues.heartbeat(group, beat).await
    }

    /// Says what a partition has at the first offsets of the request.
    pub(crate) async fn look_up_records(
        &self,
        request: &floe_rpc::LookUpRecords,
    ) -> Result<Vec<floe_rpc::RecordLookup>, Error> {
        self.features.queues.look_up_records(request).await
    }

    /// The topics in which a share group has offsets, including every change acknowledged before this call.
    ///
    /// # Errors
    /// The controller did not respond.
    pub async fn share_group_topics(&self, group: &GroupName) -> Result<Vec<TopicId>, Error> {
        let state = self.core().confirmed_metadata().await?;
        Ok(state.shares().topics_of(group).collect())
    }

    /// Returns those of the partitions that this node does not know, which a share session must not remember. Their error is
    /// retriable unless the controller has confirmed that they do not exist.
    pub async fn unknown_share_partitions(
        &self,
        keys: &[PartitionKey],
    ) -> BTreeMap<PartitionKey, Error> {
        self.features.queues.unknown_partitions(keys).await
    }

    /// Opens the session in which a member locks records on this node.
    pub fn open_share_session(
        &self,
        group: GroupName,
        member: MemberId,
    ) -> impl Future<Output = Result<ShareSession, Error>> {
        self.features.queues.open_session(group, member)
    }

    /// Locks and returns records, waiting for the first one up to `wait_ms_max`.
    pub fn share_fetch<'a>(
        &'a self,
        session: &'a ShareSession,
        request: &'a ShareFetch,
    ) -> impl Future<Output = ShareReads> {
        self.features.queues.fetch(session, request)
    }

    /// Applies all acknowledgements of a partition or none. They must be ascending and must not overlap. The inner future
    /// resolves when they are committed. As in Kafka, offsets below the first unfinished one are ignored.
    ///
    /// # Errors
    /// This node does not lead the partition or has a full disk, or the member lacks one of the locks.
    pub async fn share_acknowledge(
        &self,
        session: &ShareSession,
        key: PartitionKey,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), Error>> + Send + use<>, Error> {
        self.features
            .queues
            .acknowledge(session, key, acknowledgements, BelowStart::Ignored)
            .await
    }

    /// Like [`Self::share_acknowledge`], but refuses all finished records, so that a worker learns of a lost lock.
    pub(crate) async fn share_acknowledge_strictly(
        &self,
        session: &ShareSession,
        key: PartitionKey,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), Error>> + Send + use<>, Error> {
        let queues = &self.features.queues;
        queues
            .acknowledge(session, key, acknowledgements, BelowStart::Refused)
            .await
    }

    /// Locks a record that an earlier leader has delivered to the member.
    pub(crate) async fn share_claim(
        &self,
        session: &ShareSession,
        key: PartitionKey,
        claim: Claim,
    ) -> Result<(), Error> {
        self.features.queues.claim(session, key, claim).await
    }

    /// Describes a share group, with its progress in every partition.
    pub fn describe_queue(
        &self,
        group: GroupName,
    ) -> impl Future<Output = Result<QueueDescription, Error>> {
        self.features.queues.describe(group)
    }
}
