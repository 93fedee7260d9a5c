//! The desired state of share groups: their settings, and where they start in each topic (ADR 77).
//!
//! A partition's own log holds which records are finished. Its leader starts a group again whenever the number of the
//! subscription, or of the partition's reset, is above the one in that log.
//!
//! Invariants:
//! - Subscription ids and the numbers of resets come from one counter, and are never reused.
//! - A group lists a topic exactly if that topic has a subscription of the group. The same holds for deleted topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use floe_access::{Operation, Phase, Resource, StoredPrincipal};
use floe_model::limits::STATE_COPIES;
use floe_model::{
    GroupName, MembershipKind, Offset, PartitionIndex, SubscriptionId, TopicId, TopicIdPartition,
    TopicName,
};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::{ShareSettings, ShareStart, State};

/// The estimated memory of a group, a setting, a subscription and a reset, without names and values.
const GROUP_BYTES: usize = 2 << 10;
const SETTING_BYTES: usize = 128;
const SUBSCRIPTION_BYTES: usize = 1 << 10;
const RESET_BYTES: usize = 96;
/// How many deleted topics a group remembers. The limit keeps short-lived topics from growing the metadata forever.
const DELETED_TOPICS_MAX: usize = 256;

/// One group's interest in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The name of the group's state in the topic's partitions.
    pub id: SubscriptionId,
    /// When it was created.
    pub at_ms: i64,
    pub(crate) start: ShareStart,
    /// The number of partitions at that time.
    pub(crate) partitions: u32,
    pub(crate) resets: BTreeMap<PartitionIndex, (u64, Offset)>,
    /// Whether a mirror may change it. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub origin: ShareOrigin,
}

/// Where the progress of a subscription comes from (ADR 96). Variants are only appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareOrigin {
    /// From this cluster's members and resets. No mirror changes it.
    #[default]
    Local,
    /// From before its topic was mirrored, as in a failback. A mirror may replace it, but does not delete it.
    Inherited,
    /// From the source of its topic's mirror.
    Copied,
}

/// The subscriptions that are not local, as a section of the snapshot.
pub(crate) type ShareOrigins = Vec<(GroupName, TopicId, ShareOrigin)>;

/// Where a group starts in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionStart {
    /// At an offset, or as near to it as the log allows.
    Offset(Offset),
    /// At the first record with this timestamp or a later one.
    Time(i64),
    /// After the last record.
    End,
}

impl Subscription {
    /// The number that the partition's state must have reached, and where the group starts otherwise.
    #[must_use]
    pub fn start_of(&self, partition: PartitionIndex) -> (u64, PartitionStart) {
        let start = match (self.resets.get(&partition), self.start) {
            (Some(&(number, offset)), _) => return (number, PartitionStart::Offset(offset)),
            // All records of an added partition are newer than the subscription.
            _ if partition.0 >= self.partitions => PartitionStart::Offset(Offset::ZERO),
            (None, ShareStart::Earliest) => PartitionStart::Offset(Offset::ZERO),
            (None, ShareStart::Latest) => PartitionStart::End,
            (None, ShareStart::MaxAge(age_ms)) => {
                PartitionStart::Time(self.at_ms.saturating_sub(age_ms).max(0))
            }
        };
        (self.id.0, start)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShareGroup {
    pub(crate) settings: ShareSettings,
    topics: BTreeSet<TopicId>,
    /// The topics that were deleted while it read them, oldest first. It reads them again when they are re-created.
    deleted_topics: Vec<TopicName>,
    /// Who has chosen its dead-letter topic, unless that client had every permission.
    dead_letter_owner: Option<StoredPrincipal>,
}

type Subscriptions = BTreeMap<GroupName, Arc<Subscription>>;

/// The settings and subscriptions of all share groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareGroups {
    groups: RedBlackTreeMapSync<GroupName, Arc<ShareGroup>>,
    subscriptions: RedBlackTreeMapSync<TopicId, Subscriptions>,
    /// The groups that list each deleted topic.
    awaited: RedBlackTreeMapSync<TopicName, BTreeSet<GroupName>>,
    last_number: u64,
    #[serde(skip)]
    size_bytes: usize,
}

impl ShareGroups {
    /// Whether no group has ever subscribed to a topic.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.last_number == 0
    }

    /// The settings of a group, which need not exist.
    #[must_use]
    pub fn settings(&self, group: &GroupName) -> &ShareSettings {
        static DEFAULT: LazyLock<ShareSettings> = LazyLock::new(ShareSettings::default);
        self.groups.get(group).map_or(&DEFAULT, |it| &it.settings)
    }

    /// Whether the keys and values in a group's dead letters depend on the permissions of a user.
    #[must_use]
    pub fn has_dead_letter_owner(&self, group: &GroupName) -> bool {
        self.groups
            .get(group)
            .is_some_and(|it| it.dead_letter_owner.is_some())
    }

    /// The names that have settings or subscriptions.
    pub fn names(&self) -> impl Iterator<Item = &GroupName> {
        self.groups.keys()
    }

    /// The topics to which a group has subscribed.
    pub fn topics_of(&self, group: &GroupName) -> impl Iterator<Item = TopicId> + use<'_> {
        self.groups
            .get(group)
            .into_iter()
            .flat_map(|it| &it.topics)
            .copied()
    }

    /// The topics that have subscriptions.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.subscriptions.keys().copied()
    }

    /// The subscriptions of a topic.
    pub fn of_topic(
        &self,
        topic: &TopicId,
    ) -> impl Iterator<Item = (&GroupName, &Subscription)> + use<'_> {
        let all = self.subscriptions.get(topic).into_iter().flatten();
        all.map(|(group, it)| (group, &**it))
    }

    /// One subscription.
    #[must_use]
    pub fn subscription(&self, group: &GroupName, topic: &TopicId) -> Option<&Subscription> {
        self.subscriptions.get(topic)?.get(group).map(|it| &**it)
    }

    /// Whether a subscription has been deleted. Metadata that does not know of it yet says no.
    #[must_use]
    pub fn is_deleted(&self, topic: &TopicId, id: SubscriptionId) -> bool {
        id.0 <= self.last_number && self.of_topic(topic).all(|(_, it)| it.id != id)
    }

    /// Whether a group reads a deleted topic again once it is re-created.
    #[must_use]
    pub fn awaits(&self, group: &GroupName, topic: &TopicName) -> bool {
        self.awaited
            .get(topic)
            .is_some_and(|groups| groups.contains(group))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn size_of(&self, name: &GroupName) -> usize {
        let Some(group) = self.groups.get(name) else {
            return 0;
        };

        let settings = group.settings.overrides().iter();
        let settings =
            settings.map(|(key, value)| SETTING_BYTES + STATE_COPIES * (key.len() + value.len()));

        let subscriptions = group
            .topics
            .iter()
            .filter_map(|topic| self.subscription(name, topic));
        let subscriptions =
            subscriptions.map(|it| SUBSCRIPTION_BYTES + RESET_BYTES * it.resets.len());

        let owner = group
            .dead_letter_owner
            .iter()
            .map(StoredPrincipal::size_bytes);
        let names = group
            .deleted_topics
            .iter()
            .map(|it| it.as_str().len() + name.as_str().len())
            .chain(owner);
        let names = names.map(|bytes| SETTING_BYTES + STATE_COPIES * bytes);

        GROUP_BYTES + settings.chain(subscriptions).chain(names).sum::<usize>()
    }

    pub(crate) fn measured(mut self) -> Self {
        self.size_bytes = self.names().map(|name| self.size_of(name)).sum();
        self
    }

    /// Every change goes through this method. A group without settings and subscriptions is removed.
    fn change(&mut self, name: &GroupName, change: impl FnOnce(&mut Self, &mut ShareGroup)) {
        self.size_bytes -= self.size_of(name);
        let mut group = self
            .groups
            .get(name)
            .map(|it| ShareGroup::clone(it))
            .unwrap_or_default();
        change(self, &mut group);
        match group == ShareGroup::default() {
            true => drop(self.groups.remove_mut(name)),
            false => self.groups.insert_mut(name.clone(), Arc::new(group)),
        }
        self.size_bytes += self.size_of(name);
    }

    pub(crate) fn set_settings(&mut self, name: &GroupName, settings: ShareSettings) {
        self.change(name, |_, group| group.settings = settings);
    }

    pub(crate) fn set_dead_letter_owner(
        &mut self,
        name: &GroupName,
        owner: Option<StoredPrincipal>,
    ) {
        self.change(name, |_, group| group.dead_letter_owner = owner);
    }

    fn set_awaited(&mut self, name: &GroupName, topic: &TopicName, is_awaited: bool) {
        self.change(name, |all, group| {
            let mut groups = all.awaited.get(topic).cloned().unwrap_or_default();
            group.deleted_topics.retain(|it| it != topic);
            groups.remove(name);
            if is_awaited {
                group.deleted_topics.push(topic.clone());
                groups.insert(name.clone());
            }
            match groups.is_empty() {
                true => drop(all.awaited.remove_mut(topic)),
                false => all.awaited.insert_mut(topic.clone(), groups),
            }
        });
    }

    /// Makes a group forget all but its newest `kept` deleted topics.
    fn forget_deleted_topics(&mut self, name: &GroupName, kept: usize) {
        let topics = self.groups.get(name).map(|it| it.deleted_topics.clone());
        for topic in topics.iter().flatten().rev().skip(kept) {
            self.set_awaited(name, topic, false);
        }
    }

    pub(crate) fn set_subscription(
        &mut self,
        name: &GroupName,
        topic: TopicId,
        subscription: Option<Subscription>,
    ) {
        self.change(name, |all, group| {
            let mut of_topic = all.subscriptions.get(&topic).cloned().unwrap_or_default();
            if let Some(subscription) = subscription {
                of_topic.insert(name.clone(), Arc::new(subscription));
                group.topics.insert(topic);
            } else {
                of_topic.remove(name);
                group.topics.remove(&topic);
            }
            match of_topic.is_empty() {
                true => drop(all.subscriptions.remove_mut(&topic)),
                false => all.subscriptions.insert_mut(topic, of_topic),
            }
        });
    }

    fn set_origin(&mut self, name: &GroupName, topic: TopicId, origin: ShareOrigin) {
        if let Some(known) = self.subscription(name, &topic) {
            let changed = Subscription {
                origin,
                ..known.clone()
            };
            self.set_subscription(name, topic, Some(changed));
        }
    }

    /// The origin of each of a group's subscriptions.
    #[must_use]
    pub fn origins_of(&self, group: &GroupName) -> BTreeMap<TopicId, ShareOrigin> {
        self.topics_of(group)
            .filter_map(|topic| Some((topic, self.subscription(group, &topic)?.origin)))
            .collect()
    }

    pub(crate) fn origins(&self) -> ShareOrigins {
        let mut origins = Vec::new();
        for topic in self.topics() {
            for (name, subscription) in self.of_topic(&topic) {
                if subscription.origin != ShareOrigin::Local {
                    origins.push((name.clone(), topic, subscription.origin));
                }
            }
        }
        origins
    }

    pub(crate) fn with_origins(mut self, origins: ShareOrigins) -> Self {
        for (name, topic, origin) in origins {
            self.set_origin(&name, topic, origin);
        }
        self
    }

    fn change_subscriptions(&mut self, mut change: impl FnMut(TopicId, &mut Subscription)) {
        for (&topic, of_topic) in &self.subscriptions.clone() {
            for (name, subscription) in of_topic {
                let mut subscription = Subscription::clone(subscription);
                change(topic, &mut subscription);
                self.set_subscription(name, topic, Some(subscription));
            }
        }
    }

    /// Skips the numbers that lost commands may have used. A partition that has lost a group's state starts at its first
    /// record, because starting at its end would skip records.
    pub(crate) fn prepare_for_recovery(&mut self, numbers_ahead: u64) {
        self.last_number = self.last_number.saturating_add(numbers_ahead);
        self.change_subscriptions(|_, subscription| subscription.start = ShareStart::Earliest);
    }
}

impl State {
    /// The settings and subscriptions of share groups. The pointer changes whenever they do.
    #[must_use]
    pub fn shares(&self) -> &Arc<ShareGroups> {
        &self.shares
    }

    /// Whether the name belongs to a share group.
    #[must_use]
    pub fn is_share_group(&self, name: &GroupName) -> bool {
        self.group(name)
            .is_some_and(|it| it.kind == MembershipKind::Share)
    }

    /// Whether a group has members or progress of its own, which no mirror may replace.
    #[must_use]
    pub fn is_queue_used_here(&self, group: &GroupName) -> bool {
        let has_members = self.group(group).is_some_and(|it| !it.members.is_empty());
        let origins = self.shares.origins_of(group);
        has_members || origins.values().any(|it| *it == ShareOrigin::Local)
    }

    /// Makes a group stop following the source of a mirror.
    pub(crate) fn take_over_queue(&mut self, group: &GroupName) {
        for (topic, origin) in self.shares.origins_of(group) {
            if origin != ShareOrigin::Local {
                Arc::make_mut(&mut self.shares).set_origin(group, topic, ShareOrigin::Local);
            }
        }
    }

    /// Lets a mirror that begins replace the progress that queues have made in its topic.
    pub(crate) fn inherit_queues(&mut self, topic: TopicId) {
        for group in Vec::from_iter(self.shares.of_topic(&topic).map(|it| it.0.clone())) {
            Arc::make_mut(&mut self.shares).set_origin(&group, topic, ShareOrigin::Inherited);
        }
    }

    /// Prepares a copy of the metadata for a backup. A restored partition has no state of share groups, so each starts at
    /// its first unfinished offset. `start_of` returns that offset, and the number with which the partition had begun.
    pub fn note_share_starts(
        &mut self,
        start_of: impl Fn(TopicIdPartition, SubscriptionId) -> Option<(u64, Offset)>,
    ) {
        let topics = &self.topics;
        Arc::make_mut(&mut self.shares).change_subscriptions(|topic_id, subscription| {
            let Some(topic) = topics.get(&topic_id) else {
                return;
            };

            for partition in topic.partitions.iter().map(|it| it.index) {
                let id = TopicIdPartition {
                    topic_id,
                    partition,
                };
                let Some((number, offset)) = start_of(id, subscription.id) else {
                    continue;
                };

                // A partition with another number has not applied the latest reset, which must remain.
                if number == subscription.start_of(partition).0 {
                    subscription.resets.insert(partition, (number, offset));
                }
            }
        });
    }

    /// Whether a group's dead letters may have the content of a topic's records. Whoever has chosen their destination must
    /// be allowed to read the topic, also if it was added later.
    #[must_use]
    pub fn may_copy_to_dead_letters(&self, group: &GroupName, topic: &TopicName) -> bool {
        let owner = self
            .shares
            .groups
            .get(group)
            .and_then(|it| it.dead_letter_owner.as_ref());
        let may_read = |it: &StoredPrincipal| {
            self.access().may(
                &it.principal(),
                Operation::Read,
                Resource::Topic(topic.as_str()),
            )
        };
        self.access().phase() != Phase::Closed || owner.is_none_or(may_read)
    }

    /// Removes what a deleted group has read. Its settings remain, as in Kafka.
    pub(crate) fn unsubscribe_group(&mut self, group: &GroupName) {
        if self.shares.groups.contains_key(group) {
            let shares = Arc::make_mut(&mut self.shares);
            for topic in Vec::from_iter(shares.topics_of(group)) {
                shares.set_subscription(group, topic, None);
            }
            shares.forget_deleted_topics(group, 0);
        }
    }

    /// Makes a group stop reading the topics of this name, now and in the future.
    pub(crate) fn forget_topic(&mut self, group: &GroupName, name: &TopicName) {
        let existing = self.topic_named(name).map(|topic| topic.topic_id);
        let shares = Arc::make_mut(&mut self.shares);

        shares.set_awaited(group, name, false);
        if let Some(topic_id) = existing {
            shares.set_subscription(group, topic_id, None);
        }
    }

    pub(crate) fn unsubscribe_deleted_topic(&mut self, topic_id: TopicId, name: &TopicName) {
        for group in Vec::from_iter(self.shares.of_topic(&topic_id).map(|it| it.0.clone())) {
            let shares = Arc::make_mut(&mut self.shares);
            shares.set_subscription(&group, topic_id, None);
            shares.set_awaited(&group, name, true);
            shares.forget_deleted_topics(&group, DELETED_TOPICS_MAX);
        }
    }

    /// Subscribes the groups that read an earlier topic of this name. They start at its first record.
    pub(crate) fn resubscribe_new_topic(
        &mut self,
        topic_id: TopicId,
        name: &TopicName,
        at_ms: i64,
    ) {
        for group in self.shares.awaited.get(name).cloned().unwrap_or_default() {
            let shares = Arc::make_mut(&mut self.shares);
            let id = SubscriptionId(shares.next_number());
            let subscription = Subscription {
                id,
                at_ms,
                start: ShareStart::Earliest,
                partitions: 0,
                resets: BTreeMap::new(),
                origin: ShareOrigin::Local,
            };
            shares.set_subscription(&group, topic_id, Some(subscription));
            shares.set_awaited(&group, name, false);
        }
    }
}
