//! Describes and lists the groups of an active coordinator.

use std::collections::BTreeMap;

use floe_group::share::SHARE;
use floe_group::{CONSUMER, Description, GroupState};
use floe_metadata::offsets_partition_of;
use floe_model::{GroupName, MembershipKind};

use super::ActiveCoordinator;
use crate::error::Error;
use crate::features::groups::request::{ListedGroup, Readership};

impl ActiveCoordinator {
    pub(super) fn describe(&mut self, name: &GroupName) -> Result<Description, Error> {
        if !self.is_known(name) {
            return Err(Error::UnknownGroup);
        }
        self.load_as_recorded(name)?;
        let group = self.groups.get(name).ok_or(Error::Internal)?;
        Ok(group.describe())
    }

    /// Which of `topics` the group's members subscribe to. Fails if the members are not consumers, because
    /// their subscriptions are then unknown.
    pub(super) fn readership(
        &self,
        name: &GroupName,
        topics: &[String],
    ) -> Result<Readership, Error> {
        let group = self.groups.get(name);
        let Some(group) = group.filter(|group| group.member_count() > 0) else {
            return Ok(Readership {
                generation: None,
                is_read: vec![false; topics.len()],
            });
        };
        if group.protocol_type() != CONSUMER {
            return Err(Error::GroupNotEmpty);
        }
        let is_read = topics.iter().map(|topic| group.is_subscribed(topic));
        Ok(Readership {
            generation: Some(group.replication().generation()),
            is_read: is_read.collect(),
        })
    }

    pub(super) fn list(&self) -> Vec<ListedGroup> {
        let state = self.core.metadata.state();
        let mut listed: BTreeMap<GroupName, ListedGroup> = BTreeMap::new();
        let empty = |group: &GroupName, kind: MembershipKind, protocol_type: &str| ListedGroup {
            group: group.clone(),
            kind,
            protocol_type: protocol_type.to_owned(),
            state: GroupState::Empty,
            members: 0,
        };
        for group in self.coordinator.state.lock().groups() {
            // Kafka treats a group that only stores offsets as a classic group with an empty protocol type.
            listed.insert(group.clone(), empty(group, MembershipKind::Classic, ""));
        }
        for (name, record) in state.groups() {
            if offsets_partition_of(name) == self.coordinator.replica.index {
                let protocol_type = if record.kind == MembershipKind::Share {
                    SHARE
                } else {
                    CONSUMER
                };
                listed.insert(name.clone(), empty(name, record.kind, protocol_type));
            }
        }
        for (name, group) in self.groups.iter() {
            let members = group.member_count();
            if members > 0 || listed.contains_key(name) {
                let group = ListedGroup {
                    group: name.clone(),
                    kind: group.kind(),
                    protocol_type: group.protocol_type().to_owned(),
                    state: group.state(),
                    members,
                };
                listed.insert(name.clone(), group);
            }
        }
        listed.into_values().collect()
    }
}
