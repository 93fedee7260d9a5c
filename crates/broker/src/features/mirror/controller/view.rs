//! What one pass of the controller knows of both clusters when it begins.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Layout, SourceGroup};
use floe_metadata::State;
use floe_model::{Level, MirrorName, PartitionIndex, TopicId, TopicName, selects};
use floe_rpc::PartitionKey;

use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::Link;

pub(super) struct View<'a> {
    pub(super) mirroring: &'a Mirroring,
    pub(super) link: Arc<Link>,
    pub(super) state: Arc<State>,
    pub(super) layout: Arc<Layout>,
    /// The topics to which the final round of a promotion is limited.
    pub(super) promoted: Option<&'a BTreeSet<TopicId>>,
}

impl<'a> View<'a> {
    /// Asks the source for its topics.
    pub(super) async fn take(mirroring: &'a Mirroring, name: &MirrorName) -> Result<Self, Error> {
        Self::not_older_than(mirroring, name, Duration::ZERO).await
    }

    pub(super) async fn not_older_than(
        mirroring: &'a Mirroring,
        name: &MirrorName,
        age_max: Duration,
    ) -> Result<Self, Error> {
        let link = mirroring.link(name)?;
        let state = mirroring.core.metadata.state();
        let layout = link.layout(&state, age_max).await?;

        Ok(Self {
            mirroring,
            link,
            state,
            layout,
            promoted: None,
        })
    }

    /// Whether all nodes know how to copy queues, trims and deletions.
    pub(super) fn is_at_level(&self) -> bool {
        self.state.level() >= Level::MIRRORED_QUEUES.max(Level::MIRRORED_TRIMS)
    }

    pub(super) fn includes(&self, topic_id: &TopicId) -> bool {
        self.promoted.is_none_or(|ids| ids.contains(topic_id))
    }

    pub(super) fn selects_group(&self, name: &str) -> bool {
        let mirror = self.state.mirrors().get(&self.link.name);
        mirror.is_some_and(|mirror| selects(&mirror.groups, name))
    }

    /// The selected groups of the source, of all types.
    pub(super) async fn groups(&self) -> Result<Vec<SourceGroup>, Error> {
        let mut groups = self.link.source.groups(&self.layout).await?;
        groups.retain(|group| self.selects_group(&group.name));
        Ok(groups)
    }

    /// The local id of a topic of the source, if the mirror copies the positions in it.
    fn local_id(&self, name: &TopicName) -> Option<TopicId> {
        let topic_id = self.state.topic_named(name)?.topic_id;
        let record = self.state.mirrors().topic(&topic_id)?;
        let found = self.layout.topics.get(name)?;

        let is_copied = record.mirror.as_ref() == Some(&self.link.name)
            && record.source_id.is_none_or(|id| found.id == Some(id))
            && !record.has_failed_over()
            && self.includes(&topic_id);
        if is_copied { Some(topic_id) } else { None }
    }

    pub(super) fn local_key(&self, topic: &str, index: i32) -> Option<PartitionKey> {
        Some(PartitionKey {
            topic_id: self.local_id(&TopicName::new(topic).ok()?)?,
            partition: PartitionIndex(index.try_into().ok()?),
        })
    }

    /// The topics that the source still has, and that are not promoted. Only in these do deletions follow.
    pub(super) fn following(&self) -> BTreeSet<TopicId> {
        self.state
            .mirrored_topics(&self.link.name)
            .filter(|(_, record)| !record.is_promoted())
            .filter_map(|(topic, _)| self.local_id(&topic.name))
            .collect()
    }
}
