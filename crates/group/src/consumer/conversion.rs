//! The KIP-848 side of a change of protocol: takes over a stable classic group, and hands back one that has only classic
//! members.
//!
//! Invariants:
//! - An upgraded member keeps its generation as its epoch, and counts as the holder of everything that it may still hold.
//! - A group is downgraded only when all members have the same epoch. A cooperative leader would ignore the partitions that
//!   a member owns from a lower generation, and assign them at once.

use std::collections::BTreeSet;

use floe_model::{Generation, TopicIdPartition};

use super::Heartbeat;
use super::classic_members::{ClassicProfile, Stage, check_assignor, resolve};
use super::group::ConsumerGroup;
use super::member::Member;
use crate::classic::{
    AlignedGroup, AlignedMember, Assignment, StableGroup, StableMember, Subscription,
};
use crate::{MemberRefusal, Obstacle};

impl ConsumerGroup {
    /// Fills an empty group with the members of a classic group.
    pub(crate) fn adopt(&mut self, stable: &StableGroup<'_>) -> Result<(), Obstacle> {
        let mut assigned: BTreeSet<TopicIdPartition> = BTreeSet::new();
        for one in &stable.members {
            let member = self.converted(one, stable.protocol)?;
            if !member.assigned.iter().all(|&id| assigned.insert(id)) {
                return Err(Obstacle::Overlap);
            }
            self.members.insert(one.id.clone(), member);
        }

        // The leader has overruled a claim to a partition that it has assigned.
        for member in self.members.values_mut() {
            member.revoking.retain(|id| !assigned.contains(id));
            member.date_partitions();
        }

        self.replication = stable.replication.clone();
        self.promised = stable.promised.clone();
        self.room.assigned = assigned.len();
        self.take_census();
        Ok(())
    }

    fn converted(&self, stable: &StableMember<'_>, protocol: &str) -> Result<Member, Obstacle> {
        let profile = ClassicProfile::parse(stable.protocols)?;
        let chosen = stable.protocols.iter().find(|one| one.name == protocol);
        let chosen = chosen.and_then(|one| Subscription::parse(&one.metadata));
        let chosen = chosen.ok_or(Obstacle::Unreadable)?;
        let assignment = Assignment::parse(stable.assignment).ok_or(Obstacle::Unreadable)?;
        profile.check_preferred()?;
        check_assignor(protocol, chosen.has_user_data || assignment.has_user_data)?;

        let assigned = resolve(&self.topics, &assignment.partitions);
        // Between the two rounds of a cooperative rebalance, a member holds more than its assignment.
        let claimed = resolve(&self.topics, &profile.subscription.owned);

        let mut member = Member::new(stable.last_seen_ms);
        member.become_classic(stable.client, &profile);
        member.epoch = self.epoch;
        member.target.clone_from(&assigned.existing);
        member.assigned = assigned.existing;
        member.revoking = claimed.existing;
        if let Some(classic) = &mut member.classic {
            // The member must drop a deleted topic before another member can get a new one with that name.
            classic.is_outdated = assigned.has_unknown || claimed.has_unknown;
        }
        Ok(member)
    }

    /// Completes an upgrade, unless the group would refuse the join that causes it. The next event proposes the new group.
    pub(crate) fn opened_for(
        mut self,
        now_ms: u64,
        join: &Heartbeat,
    ) -> Result<Self, MemberRefusal> {
        self.clone().admit(now_ms, join)?;

        for member in self.members.values_mut() {
            member.revoking_since_ms = now_ms;
        }
        self.is_stale = true;
        Ok(self)
    }

    /// Whether only classic members remain, which must then all move to the group's epoch.
    pub(super) fn is_downgrading(&self) -> bool {
        !self.census.has_non_classic && !self.members.is_empty()
    }

    /// Returns the group if it is ready for its downgrade.
    pub(crate) fn as_aligned(&self) -> Option<AlignedGroup> {
        let is_aligned = |member: &Member| {
            let has_synced = member
                .classic
                .as_ref()
                .is_some_and(|it| it.stage == Stage::Synced);
            has_synced && member.epoch == self.epoch
        };
        if !self.is_downgrading()
            || !self.replication.is_idle()
            || !self.members.values().all(is_aligned)
        {
            return None;
        }

        let members = self.members.iter().filter_map(|(id, member)| {
            Some(AlignedMember {
                id: id.clone(),
                client: member.client.clone(),
                protocols: member.classic.as_ref()?.protocols.clone(),
                last_seen_ms: member.last_seen_ms,
            })
        });
        Some(AlignedGroup {
            replication: self.replication.clone(),
            epoch: Generation(self.epoch),
            promised: self.promised.clone(),
            members: members.collect(),
        })
    }
}
