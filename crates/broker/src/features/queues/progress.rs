//! Asks the leaders how far share groups have got.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{SHARE_SETTINGS, ShareSettings, State, Subscription, Topic};
use floe_model::{GroupName, NodeId, Offset, RaftGroupId, SubscriptionId};
use floe_rpc::{
    ClusterReply, ClusterRequest, PartitionKey, QueueDescription, QueueProgress, QueueSetting,
    QueueTopic,
};
use futures::future::join_all;

use super::Queues;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// The limit on the share partitions in one request, so that the response fits in a control message.
const SHARE_PARTITIONS_MAX: usize = 8192;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader needs a moment to start a group, or to start it again.
const BEGIN_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Identifies one group's state in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SharePartitionKey {
    raft_group: RaftGroupId,
    subscription: SubscriptionId,
}

impl SharePartitionKey {
    pub(super) fn new(raft_group: RaftGroupId, subscription: SubscriptionId) -> Self {
        Self {
            raft_group,
            subscription,
        }
    }
}

/// The progress of a share partition, with the number that it has begun with.
pub(super) struct NumberedProgress {
    pub(super) number: u64,
    pub(super) progress: QueueProgress,
}

impl Queues {
    /// Serves a [`ClusterRequest::ShareProgress`].
    pub(crate) fn serve_progress(
        &self,
        share_partitions: &[(RaftGroupId, SubscriptionId)],
    ) -> Vec<Option<(u64, QueueProgress)>> {
        share_partitions
            .iter()
            .map(|&(group, id)| {
                let found = self.local_progress(group, id)?;
                Some((found.number, found.progress))
            })
            .collect()
    }

    /// Returns `None` unless this node leads the partition, and the group has begun in it.
    fn local_progress(&self, group: RaftGroupId, id: SubscriptionId) -> Option<NumberedProgress> {
        let partition = self.core.partitions.by_group(group)?;
        let leader_epoch = partition.serving_epoch().ok()?;
        let end = partition.log().high_watermark();

        let summaries = self
            .find_leader_state(group)
            .map(|leader| leader.share_partitions())
            .unwrap_or_default();
        let summary = summaries.into_iter().find(|summary| summary.id == id);
        let counts = summary.map(|summary| summary.counts).unwrap_or_default();

        let state = partition.state().lock();
        let stored = state.shares.get(id)?;
        Some(NumberedProgress {
            number: stored.number(),
            progress: QueueProgress {
                leader_epoch,
                start_offset: stored.start_offset(),
                lag: stored.lag(end),
                locked: counts.locked,
                waiting: counts.waiting,
                dead: counts.dead,
            },
        })
    }

    /// Returns the progress of the share partitions whose leaders respond.
    pub(super) async fn ask_leaders(
        &self,
        state: &State,
        keys: Vec<SharePartitionKey>,
    ) -> BTreeMap<SharePartitionKey, NumberedProgress> {
        let mut by_node = BTreeMap::<NodeId, Vec<SharePartitionKey>>::new();
        for key in keys {
            if let Some((node, _)) = self.core.leader_of(state, key.raft_group) {
                by_node.entry(node).or_default().push(key);
            }
        }

        let requests = by_node
            .into_iter()
            .map(|(node, keys)| self.ask_leader(node, keys));
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn ask_leader(
        &self,
        node: NodeId,
        keys: Vec<SharePartitionKey>,
    ) -> Vec<(SharePartitionKey, NumberedProgress)> {
        let mut found = Vec::new();

        for chunk in keys.chunks(SHARE_PARTITIONS_MAX) {
            let pairs = chunk
                .iter()
                .map(|key| (key.raft_group, key.subscription))
                .collect();
            let request = ClusterRequest::ShareProgress(pairs);
            let call = self.core.raft.cluster_call(node, request, ANSWER_TIMEOUT);
            let Ok(ClusterReply::ShareProgress(replies)) = call.await else {
                break;
            };

            for (&key, reply) in chunk.iter().zip(replies) {
                if let Some((number, progress)) = reply {
                    found.push((key, NumberedProgress { number, progress }));
                }
            }
        }
        found
    }

    /// The first unfinished offset of a share group in the wanted partitions, or `None` where the leader does not answer.
    pub(crate) async fn start_offsets(
        &self,
        group: &GroupName,
        is_wanted: &(dyn Fn(&PartitionKey) -> bool + Sync),
    ) -> Vec<(PartitionKey, Option<Offset>)> {
        let state = self.core.metadata.state();
        let shares = state.shares();

        let mut wanted = Vec::new();
        let mut awaited_numbers = BTreeMap::new();
        for topic_id in shares.topics_of(group) {
            let subscribed = state
                .topic(&topic_id)
                .zip(shares.subscription(group, &topic_id));
            let Some((topic, subscription)) = subscribed else {
                continue;
            };

            for one in &topic.partitions {
                let partition = one.index;
                let key = PartitionKey {
                    topic_id,
                    partition,
                };
                if is_wanted(&key) {
                    let share = SharePartitionKey::new(one.replica_set.raft_group, subscription.id);
                    awaited_numbers.insert(share, subscription.start_of(partition).0);
                    wanted.push((key, share));
                }
            }
        }

        let progress = self.await_progress(&state, awaited_numbers).await;
        let start_of = |share: SharePartitionKey| progress.get(&share).map(|it| it.start_offset);
        let starts = wanted
            .into_iter()
            .map(|(key, share)| (key, start_of(share)));
        starts.collect()
    }

    /// Describes a share group. The progress of a partition is missing if its leader does not answer.
    pub(crate) async fn describe(&self, group: GroupName) -> Result<QueueDescription, Error> {
        self.core.check_serving_metadata()?;
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let record = state.group(&group).ok_or(Error::UnknownGroup)?;
        if !state.is_share_group(&group) {
            return Err(Error::UnknownGroup);
        }

        let shares = state.shares();
        let mut subscribed: Vec<_> = shares
            .topics_of(&group)
            .filter_map(|id| state.topic(&id).zip(shares.subscription(&group, &id)))
            .collect();
        subscribed.sort_by_key(|(topic, _)| &topic.name);
        let mut progress = self.current_progress(&state, &subscribed).await;

        let mut topics = Vec::new();
        for (topic, subscription) in subscribed {
            let partitions = topic.partitions.iter().map(|partition| {
                let key = SharePartitionKey::new(partition.replica_set.raft_group, subscription.id);
                progress.remove(&key)
            });
            topics.push(QueueTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            });
        }

        Ok(QueueDescription {
            members: u32::try_from(record.members.len()).unwrap_or(u32::MAX),
            settings: describe_settings(shares.settings(&group)),
            topics,
            group,
        })
    }

    /// Asks the leaders until each has applied the group's latest start or reset, or the time for that is over.
    async fn current_progress(
        &self,
        state: &State,
        subscribed: &[(&Topic, &Subscription)],
    ) -> BTreeMap<SharePartitionKey, QueueProgress> {
        let mut awaited_numbers = BTreeMap::new();
        for (topic, subscription) in subscribed {
            for partition in &topic.partitions {
                let key = SharePartitionKey::new(partition.replica_set.raft_group, subscription.id);
                let (number, _) = subscription.start_of(partition.index);
                awaited_numbers.insert(key, number);
            }
        }

        self.await_progress(state, awaited_numbers).await
    }

    /// Returns the progress of the share partitions that have begun with at least these numbers in time.
    async fn await_progress(
        &self,
        state: &State,
        mut awaited_numbers: BTreeMap<SharePartitionKey, u64>,
    ) -> BTreeMap<SharePartitionKey, QueueProgress> {
        let mut found = BTreeMap::new();
        let deadline = self.core.env.clock.now() + BEGIN_TIMEOUT;
        loop {
            let keys = awaited_numbers.keys().copied().collect();
            for (key, reply) in self.ask_leaders(state, keys).await {
                if awaited_numbers
                    .get(&key)
                    .is_none_or(|&awaited| reply.number >= awaited)
                {
                    awaited_numbers.remove(&key);
                    found.insert(key, reply.progress);
                }
            }

            if awaited_numbers.is_empty() || self.core.env.clock.now() >= deadline {
                return found;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Every setting, with the group's own value or the default.
fn describe_settings(settings: &ShareSettings) -> Vec<QueueSetting> {
    let overrides = settings.overrides();

    SHARE_SETTINGS
        .iter()
        .map(|setting| {
            let own_value = overrides.get(setting.key);
            QueueSetting {
                name: setting.key.to_owned(),
                value: own_value.map_or(setting.default, String::as_str).to_owned(),
                is_default: own_value.is_none(),
            }
        })
        .collect()
}
