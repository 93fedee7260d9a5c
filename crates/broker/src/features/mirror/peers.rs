//! The requests between nodes: the progress of leaders, the controller's notes, and offsets for coordinators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_group::offsets::{CommittedOffset, OffsetCommit};
use floe_metadata::{ShareEdit, State, Topic, offsets_partition_of};
use floe_model::{ErrorCode, GroupName, MirrorName, NodeId, Offset, RaftGroupId, TopicId};
use floe_rpc::{
    ClusterReply, ClusterRequest, MirrorCall, MirrorNotes, MirrorProgress, MirrorReply,
    PartitionKey, StandbyCall,
};
use futures::future::join_all;

use super::Mirroring;
use crate::error::{Error, RetryCause};
use crate::features::topics::plan::Intent;
use crate::metadata::METADATA_TIMEOUT;

/// With these limits, a request and its response fit into a control message.
const PARTITIONS_MAX: usize = 1024;
const OFFSETS_MAX: usize = 128;
const GROUPS_MAX: usize = 1024;
const TEXT_CHARS_MAX: usize = 200;
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of the partitions whose leaders have responded.
pub(super) type Progresses = BTreeMap<PartitionKey, MirrorProgress>;
/// Offsets to copy, with their metadata.
pub(super) type Offsets = Vec<(PartitionKey, Offset, String)>;

/// A partition in a request to its leader.
struct AskedPartition {
    key: PartitionKey,
    group: RaftGroupId,
    generation: u64,
}

pub(super) fn shortened(text: &str) -> String {
    text.chars()
        .filter(|character| !character.is_control())
        .take(TEXT_CHARS_MAX)
        .collect()
}

/// The partitions of a topic, with their Raft groups.
pub(super) fn partitions_of(topic: &Topic) -> impl Iterator<Item = (PartitionKey, RaftGroupId)> {
    topic.partitions.iter().map(|partition| {
        let key = PartitionKey {
            topic_id: topic.topic_id,
            partition: partition.index,
        };
        (key, partition.replica_set.raft_group)
    })
}

impl Mirroring {
    pub(crate) async fn serve(self: &Arc<Self>, call: MirrorCall) -> Result<MirrorReply, Error> {
        Ok(match call {
            MirrorCall::Progress(wanted) => {
                let of_one = |(group, generation)| {
                    let progress = self.leader_progress(group, generation)?;
                    Some(MirrorProgress {
                        fault: progress.fault.as_deref().map(shortened),
                        ..progress
                    })
                };
                MirrorReply::Progress(wanted.into_iter().map(of_one).collect())
            }
            MirrorCall::Notes(name) => {
                MirrorReply::Notes(self.all_notes().remove(&name).unwrap_or_default())
            }
            MirrorCall::Standby(call) => Box::pin(self.serve_standby(call)).await?,
            MirrorCall::Verify(groups, id) => {
                for group in groups {
                    self.verify_locally(group, id);
                }
                MirrorReply::Progress(Vec::new())
            }
            MirrorCall::CopyOffsets {
                group,
                read_at_ms,
                offsets,
            } => MirrorReply::Copied(
                self.store_offsets_locally(group, read_at_ms, offsets)
                    .await?,
            ),
        })
    }

    /// The coordinator's part of [`Self::store_offsets`], with the same result.
    async fn store_offsets_locally(
        &self,
        group: GroupName,
        read_at_ms: i64,
        offsets: Offsets,
    ) -> Result<Option<bool>, Error> {
        let state = self.core.confirmed_metadata().await?;
        if state.is_share_group(&group) {
            return Ok(Some(false));
        }

        let mut commits = Vec::new();
        for (partition, offset, metadata) in offsets {
            let Some(topic) = state.mirrors().topic(&partition.topic_id) else {
                continue;
            };

            // Only a resumed topic has commits from before its mirror, so a wrong clock cannot affect the others.
            let since_ms = if topic.resume_at.is_some() {
                topic.since_ms
            } else {
                i64::MIN
            };
            let committed = CommittedOffset {
                offset,
                leader_epoch: None,
                metadata,
            };
            let commit = OffsetCommit {
                partition,
                committed,
                token: None,
            };
            commits.push((commit, since_ms));
        }

        match self.groups.copy_offsets(group, read_at_ms, commits).await {
            Ok(has_all) => Ok(Some(has_all)),
            Err(error) if error.code() == ErrorCode::GroupNotEmpty => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn serve_standby(&self, call: StandbyCall) -> Result<MirrorReply, Error> {
        match call {
            StandbyCall::LogStarts(groups) => {
                let leaders = groups.into_iter().filter_map(|group| self.mirrored(group));
                let starts = leaders
                    .map(|leader| (leader.partition.key, leader.partition.log_start_offset()));
                return Ok(MirrorReply::LogStarts(starts.collect()));
            }
            StandbyCall::MissingSchema(name, topics) => {
                return Ok(MirrorReply::MissingSchema(
                    self.locally_missing_schema(&name, &topics),
                ));
            }
            StandbyCall::Trim(starts) => self.trim_locally(starts).await?,
            StandbyCall::CreateQueue(group) => {
                self.edit_queue(group, vec![ShareEdit::Create]).await?
            }
            StandbyCall::DeleteQueue(group) => {
                let state = self.core.confirmed_metadata().await?;
                if state.is_share_group(&group) && !state.is_queue_used_here(&group) {
                    self.groups.delete_group(group).await?;
                }
            }
            StandbyCall::CountCopies {
                index,
                topics,
                after,
            } => {
                let counts = self.groups.count_copies(index, &topics)?.into_iter();
                let page = counts.filter(|(group, _)| Some(group) > after.as_ref());
                return Ok(MirrorReply::Counts(page.take(GROUPS_MAX).collect()));
            }
            StandbyCall::ListReaders {
                index,
                topics,
                after,
            } => {
                let readers = self.groups.readers_of(index, &topics)?.into_iter();
                let page = readers.filter(|reader| Some(reader) > after.as_ref());
                return Ok(MirrorReply::Readers(page.take(GROUPS_MAX).collect()));
            }
            StandbyCall::ForgetCopies {
                group,
                topics,
                kept,
            } => {
                self.groups.forget_copies(group, &topics, &kept).await?;
            }
        }
        Ok(MirrorReply::Done)
    }

    pub(super) async fn edit_queue(
        &self,
        group: GroupName,
        edits: Vec<ShareEdit>,
    ) -> Result<(), Error> {
        let intent = Intent::CarryOut {
            limit: METADATA_TIMEOUT,
        };
        Box::pin(self.queues.edit(group, edits, intent)).await
    }

    /// Sends a request to the leader of an offsets partition.
    pub(super) async fn ask_coordinator(
        &self,
        index: u32,
        call: StandbyCall,
    ) -> Result<MirrorReply, Error> {
        let leader = self
            .core
            .leader_of(&self.core.metadata.state(), RaftGroupId::offsets(index));
        let (node, _) = leader.ok_or(Error::Retry(RetryCause::CoordinatorUnavailable))?;

        Box::pin(self.call(node, MirrorCall::Standby(call), WRITE_TIMEOUT)).await
    }

    /// The log start offsets in this cluster, of the partitions whose leaders respond.
    pub(super) async fn log_starts(
        &self,
        state: &State,
        topics: &BTreeSet<TopicId>,
    ) -> BTreeMap<PartitionKey, Offset> {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for (_, group) in topics
            .iter()
            .filter_map(|id| state.topic(id))
            .flat_map(partitions_of)
        {
            if let Some((node, _)) = self.core.leader_of(state, group) {
                by_node.entry(node).or_default().push(group);
            }
        }

        let mut starts = BTreeMap::new();
        for (node, all) in by_node {
            for part in all.chunks(PARTITIONS_MAX) {
                let call = MirrorCall::Standby(StandbyCall::LogStarts(part.to_vec()));
                if let Ok(MirrorReply::LogStarts(found)) = self.call(node, call, READ_TIMEOUT).await
                {
                    starts.extend(found);
                }
            }
        }
        starts
    }

    /// Sends log start offsets to the leaders. A partition without a leader gets its offset in a later round.
    pub(super) async fn send_trims(
        &self,
        state: &State,
        starts: &BTreeMap<PartitionKey, Offset>,
    ) -> Result<(), Error> {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for (key, start) in starts {
            if let Some(record) = state.mirrors().topic(&key.topic_id)
                && let Some(group) = state
                    .partition(key)
                    .map(|partition| partition.replica_set.raft_group)
                && let Some((node, _)) = self.core.leader_of(state, group)
            {
                by_node
                    .entry(node)
                    .or_default()
                    .push((group, record.generation, *start));
            }
        }

        let mut sent = Vec::new();
        for (node, all) in by_node {
            for part in all.chunks(PARTITIONS_MAX) {
                let call = MirrorCall::Standby(StandbyCall::Trim(part.to_vec()));
                sent.push(self.call(node, call, WRITE_TIMEOUT));
            }
        }

        join_all(sent)
            .await
            .into_iter()
            .try_for_each(|reply| reply.map(drop))
    }

    async fn call(
        &self,
        node: NodeId,
        call: MirrorCall,
        timeout: Duration,
    ) -> Result<MirrorReply, Error> {
        let request = ClusterRequest::Mirror(call);
        match self.core.raft.cluster_call(node, request, timeout).await {
            Ok(ClusterReply::Mirror(reply)) => Ok(reply),
            Err(floe_raft::CallError::Failed { failure, .. }) => Err(Error::FromPeer(failure)),
            Ok(_) | Err(_) => Err(Error::Timeout),
        }
    }

    /// Sends each leader a request for its partitions of `topics`, and returns the progress that they report.
    async fn ask_leaders<'a>(
        &self,
        state: &State,
        topics: impl IntoIterator<Item = &'a Topic>,
        call: impl Fn(Vec<(RaftGroupId, u64)>) -> MirrorCall,
    ) -> Progresses {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for topic in topics {
            let record = state.mirrors().topic(&topic.topic_id);
            let generation = record.map_or(0, |record| record.generation);
            for (key, group) in partitions_of(topic) {
                if let Some((node, _)) = self.core.leader_of(state, group) {
                    by_node.entry(node).or_default().push(AskedPartition {
                        key,
                        group,
                        generation,
                    });
                }
            }
        }

        let mut requests = Vec::new();
        for (node, partitions) in &by_node {
            for part in partitions.chunks(PARTITIONS_MAX) {
                let wanted = part.iter().map(|asked| (asked.group, asked.generation));
                let reply = self.call(*node, call(wanted.collect()), READ_TIMEOUT);
                requests.push(async move { (part, reply.await) });
            }
        }

        let mut found = Progresses::new();
        for (part, reply) in join_all(requests).await {
            let Ok(MirrorReply::Progress(reported)) = reply else {
                continue;
            };
            for (asked, progress) in part.iter().zip(reported) {
                if let Some(progress) = progress {
                    found.insert(asked.key, progress);
                }
            }
        }
        found
    }

    pub(super) async fn progress(&self, state: &State, topics: &[&Topic]) -> Progresses {
        self.ask_leaders(state, topics.iter().copied(), MirrorCall::Progress)
            .await
    }

    /// The progress of all partitions of a mirror.
    pub(super) async fn progress_of(&self, state: &State, name: &MirrorName) -> Progresses {
        let topics: Vec<_> = state
            .mirrored_topics(name)
            .map(|(topic, _)| topic)
            .collect();
        self.progress(state, &topics).await
    }

    /// A leader that misses this request reports no verification, so that the client repeats it.
    pub(super) async fn begin_verification(&self, state: &State, topics: &[&Topic], id: u64) {
        let call = |wanted: Vec<(RaftGroupId, u64)>| {
            MirrorCall::Verify(wanted.into_iter().map(|(group, _)| group).collect(), id)
        };
        self.ask_leaders(state, topics.iter().copied(), call).await;
    }

    pub(super) async fn controller_notes(&self, name: &MirrorName) -> MirrorNotes {
        let Some(node) = self.core.controller.leader() else {
            return MirrorNotes::default();
        };

        let call = MirrorCall::Notes(name.clone());
        match self.call(node, call, READ_TIMEOUT).await {
            Ok(MirrorReply::Notes(notes)) => notes,
            Ok(_) | Err(_) => MirrorNotes::default(),
        }
    }

    /// Asks the controller for a schema that records of `topics` may need, and that is not copied.
    pub(super) async fn missing_schema(
        &self,
        name: &MirrorName,
        topics: &[&Topic],
    ) -> Result<Option<String>, Error> {
        let controller = self.core.controller.leader().ok_or(Error::Timeout)?;
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let call = MirrorCall::Standby(StandbyCall::MissingSchema(name.clone(), names));

        match self.call(controller, call, READ_TIMEOUT).await? {
            MirrorReply::MissingSchema(missing) => Ok(missing),
            _ => Err(Error::Internal),
        }
    }

    /// Sends offsets to the group's coordinator. Returns whether the group now has all, or `None` if it has members.
    pub(super) async fn store_offsets(
        &self,
        group: &GroupName,
        read_at_ms: i64,
        offsets: &Offsets,
    ) -> Result<Option<bool>, Error> {
        let coordinator = RaftGroupId::offsets(offsets_partition_of(group));
        let mut has_all = true;

        for part in offsets.chunks(OFFSETS_MAX) {
            let (node, _) = self
                .core
                .leader_of(&self.core.metadata.state(), coordinator)
                .ok_or(Error::Retry(RetryCause::CoordinatorUnavailable))?;
            let call = MirrorCall::CopyOffsets {
                group: group.clone(),
                read_at_ms,
                offsets: part.to_vec(),
            };

            match self.call(node, call, WRITE_TIMEOUT).await? {
                MirrorReply::Copied(Some(has_part)) => has_all &= has_part,
                MirrorReply::Copied(None) => return Ok(None),
                _ => return Err(Error::Internal),
            }
        }
        Ok(Some(has_all))
    }
}

/// An error as a reason in a status or a finding, which is no request.
pub(super) fn reason(error: &Error) -> String {
    match error {
        Error::InvalidRequest(Some(reason)) => reason.clone(),
        _ => error.to_string(),
    }
}
