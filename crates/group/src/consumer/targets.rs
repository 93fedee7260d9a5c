//! Computes the target assignment of a group that uses KIP-848 or Floe's own (native) protocol.
//!
//! Invariant: the result depends only on the subscriptions, the topics, the previous assignment and the room that the
//! coordinator's budget leaves.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::ordering::CollectMap as _;
use floe_model::{MemberId, TopicIdPartition, TopicName};

use super::group::ConsumerGroup;
use super::member::Member;
use crate::{Assignor, Subscriber, assign};

/// Partitions of each member.
pub(super) type Targets = BTreeMap<MemberId, BTreeSet<TopicIdPartition>>;

impl ConsumerGroup {
    /// Returns the assignor that most members prefer. A tie goes to the uniform (sticky) assignor. With Floe's
    /// own (native) protocol, all members of a group always prefer the same assignor.
    ///
    /// Classic members vote once only they are left, because `uniform` would separate the partitions that they join.
    pub(super) fn assignor(&self) -> Assignor {
        let is_all_classic = self.members.values().all(|one| one.classic.is_some());
        let vote_of = |member: &Member| match &member.classic {
            Some(classic) if is_all_classic => Some(match classic.protocols.first() {
                Some(name) if name == "range" => Assignor::Range,
                Some(_) | None => Assignor::StickyCooperative,
            }),
            Some(_) | None => member.assignor,
        };

        let votes = |wanted: Assignor| {
            let members = self.members.values();
            members.filter(|one| vote_of(one) == Some(wanted)).count()
        };
        match votes(Assignor::Range) > votes(Assignor::StickyCooperative) {
            true => Assignor::Range,
            false => Assignor::StickyCooperative,
        }
    }

    /// The name of the selected assignor, or an empty string if the group has no members.
    pub(super) fn protocol(&self) -> &'static str {
        match self.assignor() {
            _ if self.members.is_empty() => "",
            Assignor::Range => "range",
            Assignor::StickyCooperative if self.is_native() => "sticky-cooperative",
            Assignor::StickyCooperative => "uniform",
        }
    }

    /// Recomputes the target assignment if the members have changed, or if a topic change affects the
    /// assignment. The recomputed assignment gets a new epoch, which is the number of the generation that the
    /// group proposes next.
    pub(super) fn retarget(&mut self, now_ms: u64) {
        if !self.is_stale && !std::mem::take(&mut self.is_unsure) {
            return;
        }
        let mut targets = self.targets();
        self.fit(&mut targets);
        let is_other = |(id, member): (&MemberId, &Member)| targets.get(id) != Some(&member.target);
        if !self.is_stale && !self.members.iter().any(is_other) {
            return;
        }
        self.epoch = self.replication.generation().0.saturating_add(1);
        if self.is_native() {
            self.revoke(now_ms, &targets);
        }
        for (member_id, member) in &mut self.members {
            member.target = targets.remove(member_id).unwrap_or_default();
        }
        (self.is_stale, self.is_changed) = (false, true);
        self.take_census();
    }

    /// Maps each partition to its member, using the set of partitions that `pick` selects from each member.
    pub(super) fn owners_by(
        &self,
        pick: fn(&Member) -> &BTreeSet<TopicIdPartition>,
    ) -> BTreeMap<TopicIdPartition, MemberId> {
        let members = self.members.iter();
        let picked = members.flat_map(|(owner, member)| {
            let partitions = pick(member).iter();
            partitions.map(|&id| (id, owner.clone()))
        });
        picked.collect()
    }

    fn targets(&self) -> Targets {
        // A pattern is matched against all topics, and many members have the same one.
        let mut matched = BTreeMap::new();
        for member in self.members.values() {
            if let Some(key) = member.pattern_subscription() {
                let reads = || member.reads(&self.topics);
                matched.entry(key).or_insert_with(reads);
            }
        }

        let mut subscribers = BTreeMap::new();
        for (id, member) in &self.members {
            let key = member.pattern_subscription();
            let reads = key.and_then(|key| matched.get(&key));
            let subscriber = Subscriber {
                topics: reads.unwrap_or(&member.topics),
                instance_id: member.client.instance_id.as_deref(),
            };
            subscribers.insert(id, subscriber);
        }

        let present = match self.is_native() {
            true => self.settled_owners(),
            false => self.owners_by(|member| &member.target),
        };
        let owners = assign(self.assignor(), &subscribers, &self.topics, &present);
        let nothing = self.members.keys().map(|id| (id.clone(), BTreeSet::new()));
        let mut targets: Targets = nothing.collect_map();
        for (partition, member_id) in owners {
            targets.entry(member_id).or_default().insert(partition);
        }
        targets
    }
}

impl Member {
    /// The pattern and the named topics of a member that has a pattern.
    fn pattern_subscription(&self) -> Option<(&str, &BTreeSet<TopicName>)> {
        Some((self.pattern.as_ref()?.as_str(), &self.topics))
    }
}
