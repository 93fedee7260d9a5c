//! Asks the leaders how far share groups have got.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{SHARE_SETTINGS, State};
use floe_model::{GroupName, NodeId, RaftGroupId, SubscriptionId};
use floe_rpc::{
    ClusterReply, ClusterRequest, QueueDescription, QueueProgress, QueueSetting, QueueTopic,
};
use futures::future::join_all;

use super::Queues;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// The limit on the share partitions in one request, so that the response fits in a control message.
const SHARES_MAX: usize = 8192;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader needs a moment to start a group, or to start it again.
const BEGIN_PATIENCE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(super) type Share = (RaftGroupId, SubscriptionId);
/// The progress of a share partition, with the number that it has begun with.
type Numbered = (u64, QueueProgress);

impl Queues {
    /// Serves another node's request.
    pub(crate) fn progress_here(&self, shares: &[Share]) -> Vec<Option<Numbered>> {
        let of_one = |&(group, id): &Share| {
            let partition = self.core.partitions.by_group(group)?;
            let (leader_epoch, end) = (
                partition.serving_epoch().ok()?,
                partition.log().high_watermark(),
            );
            let led = self.led.lock().get(&group).cloned();
            let counts = led.and_then(|led| led.shares().into_iter().find(|it| it.0 == id));
            let (counts, state) = (
                counts.map(|it| it.2).unwrap_or_default(),
                partition.state().lock(),
            );
            let share = state.shares.get(id)?;
            let progress = QueueProgress {
                leader_epoch,
                start_offset: share.start_offset(),
                lag: share.lag(end),
                locked: counts.locked,
                waiting: counts.waiting,
                dead: counts.dead,
            };
            Some((share.number(), progress))
        };
        shares.iter().map(of_one).collect()
    }

    pub(super) async fn ask_leaders(
        &self,
        state: &State,
        shares: Vec<Share>,
    ) -> BTreeMap<Share, Numbered> {
        let mut by_node = BTreeMap::<NodeId, Vec<Share>>::new();
        for share in shares {
            if let Some((node, _)) = self.core.leader_of(state, share.0) {
                by_node.entry(node).or_default().push(share);
            }
        }
        let ask = async |(node, shares): (NodeId, Vec<Share>)| {
            let mut found = Vec::new();
            for part in shares.chunks(SHARES_MAX) {
                let request = ClusterRequest::ShareProgress(part.to_vec());
                let Ok(ClusterReply::ShareProgress(reply)) = self
                    .core
                    .raft
                    .cluster_call(node, request, ANSWER_TIMEOUT)
                    .await
                else {
                    break;
                };
                found.extend(
                    part.iter()
                        .zip(reply)
                        .filter_map(|(share, it)| Some((*share, it?))),
                );
            }
            found
        };
        join_all(by_node.into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Describes a share group. The progress of a partition is missing if its leader does not answer.
    pub(crate) async fn describe(&self, group: GroupName) -> Result<QueueDescription, Error> {
        self.core.check_serving_metadata()?;
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let record = state
            .group(&group)
            .filter(|_| state.is_share_group(&group))
            .ok_or(Error::UnknownGroup)?;
        let (shares, mut found) = (state.shares(), BTreeMap::new());
        let mut topics: Vec<_> = shares
            .topics_of(&group)
            .filter_map(|id| state.topic(&id).zip(shares.subscription(&group, &id)))
            .collect();
        topics.sort_by_key(|(topic, _)| &topic.name);
        let mut missing = BTreeMap::new();
        for (topic, subscription) in &topics {
            let wanted = topic.partitions.iter().map(|it| {
                (
                    (it.replica_set.raft_group, subscription.id),
                    subscription.start_of(it.index).0,
                )
            });
            missing.extend(wanted);
        }
        let deadline = self.core.env.clock.now() + BEGIN_PATIENCE;
        loop {
            for (share, (number, progress)) in self
                .ask_leaders(&state, missing.keys().copied().collect())
                .await
            {
                if missing.get(&share) <= Some(&number) {
                    missing.remove(&share);
                    found.insert(share, progress);
                }
            }
            if missing.is_empty() || self.core.env.clock.now() >= deadline {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let topics = topics.into_iter().map(|(topic, subscription)| QueueTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|it| found.remove(&(it.replica_set.raft_group, subscription.id)))
                .collect(),
        });
        let own = shares.settings(&group).overrides();
        let settings = SHARE_SETTINGS.iter().map(|it| QueueSetting {
            name: it.key.to_owned(),
            value: own
                .get(it.key)
                .map_or(it.default, String::as_str)
                .to_owned(),
            is_default: !own.contains_key(it.key),
        });
        Ok(QueueDescription {
            members: u32::try_from(record.members.len()).unwrap_or(u32::MAX),
            settings: settings.collect(),
            topics: topics.collect(),
            group,
        })
    }
}
