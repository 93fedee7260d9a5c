//! Estimates the memory of a classic group, and how much a request adds to it.

use floe_model::MemberId;

use super::group::{ClassicGroup, Phase};
use super::member::{Member, record_bytes};
use super::{Join, Sync};
use crate::client::{self, Member as _};
use crate::size::{self, MEMBER_COPIES, OCCUPIED_BYTES};

impl ClassicGroup {
    pub(super) fn members_bytes(&self) -> usize {
        let promised = self.promised.keys();
        let promised: usize = promised
            .map(|id| size::of_member(id.as_str().len(), 0))
            .sum();
        if self.members.is_empty() {
            return promised;
        }
        let members = self.members.iter();
        let members: usize = members.map(|(id, one)| self.member_bytes(id, one)).sum();
        OCCUPIED_BYTES + promised + members + MEMBER_COPIES * self.assigned_bytes
    }

    pub(super) fn join_growth_bytes(&self, join: &Join) -> usize {
        let id = join.member_id.as_ref().unwrap_or(&join.new_member_id);
        let record = record_bytes(&join.client, &join.protocols) + join.protocol_type.len();
        let instance_id = join.client.instance_id.as_deref();
        let namesake = || client::instance(&self.members, instance_id?);
        let former = join.member_id.as_ref().or_else(namesake);
        let former = former.and_then(|id| self.members.get_key_value(id));
        let added = size::of_member(id.as_str().len(), record)
            + usize::from(self.members.is_empty()) * OCCUPIED_BYTES;
        added.saturating_sub(former.map_or(0, |(id, one)| self.member_bytes(id, one)))
    }

    pub(super) fn sync_growth_bytes(&self, sync: &Sync) -> usize {
        let is_leader = self.leader.as_ref() == Some(&sync.claim.member_id);
        if !is_leader || self.phase != Phase::Completing {
            return 0;
        }
        let given: usize = sync.assignments.iter().map(|(_, one)| one.len()).sum();
        MEMBER_COPIES * given.saturating_sub(self.assigned_bytes)
    }

    fn member_bytes(&self, id: &MemberId, member: &Member) -> usize {
        let record = member.size_bytes() + self.protocol_type.len();
        size::of_member(id.as_str().len(), record)
    }
}
