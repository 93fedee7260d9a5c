//! What groups of every kind know of a member: who it is and how long it may be silent.
//!
//! Invariant: an instance id belongs to one member of a group.

use std::collections::BTreeMap;

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{MemberId, MemberRecord};

use crate::{Departure, Refusal};

/// Most that the members of one group of Kafka's may say of themselves, bytes: the record of a group
/// fits a message between two nodes.
pub(crate) const GROUP_BYTES_MAX: usize = 512 << 10;

/// A member as it presents itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// A name that outlives restarts.
    pub instance_id: Option<String>,
    /// What it calls itself.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// Silence after which it is out.
    pub session_timeout_ms: u32,
    /// Time it has to join again, or to give partitions up.
    pub rebalance_timeout_ms: u32,
}

impl Client {
    /// The record of a member, with what its kind of group keeps beside.
    pub(crate) fn record(&self, subscription: Vec<u8>, member_epoch: i32) -> MemberRecord {
        MemberRecord {
            instance_id: self.instance_id.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            subscription,
            member_epoch,
        }
    }

    /// A member of a former coordinator.
    pub(crate) fn restored(record: &MemberRecord, client_id: String, client_host: String) -> Self {
        Self {
            instance_id: record.instance_id.clone(),
            client_id,
            client_host,
            session_timeout_ms: record.session_timeout_ms,
            rebalance_timeout_ms: record.rebalance_timeout_ms,
        }
    }

    /// Bytes that its instance id, client id and host take in the group's record.
    pub(crate) fn size_bytes(&self) -> usize {
        let instance = self.instance_id.as_ref().map_or(0, String::len);
        instance + self.client_id.len() + self.client_host.len()
    }
}

/// A member of whatever kind of group.
pub(crate) trait Member {
    /// Who it is.
    fn client(&self) -> &Client;
    /// Approximate upper bound on its bytes in the group's record.
    fn size_bytes(&self) -> usize;
}

/// Members by id.
pub(crate) type Members<M> = BTreeMap<MemberId, M>;

/// The member that has an instance id.
pub(crate) fn instance<'a, M: Member>(
    members: &'a Members<M>,
    instance_id: &str,
) -> Option<&'a MemberId> {
    let has = |member: &M| member.client().instance_id.as_deref() == Some(instance_id);
    let found = members.iter().find(|(_, member)| has(member));
    found.map(|(member_id, _)| member_id)
}

/// Refuses an instance id that is not a member's, or another member's.
pub(crate) fn check_instance<M: Member>(
    members: &Members<M>,
    member_id: Option<&MemberId>,
    instance_id: Option<&str>,
) -> Result<(), Refusal> {
    let Some(instance_id) = instance_id else {
        return Ok(());
    };
    let current = instance(members, instance_id).ok_or(Refusal::UnknownMember)?;
    match member_id.is_none_or(|member_id| member_id == current) {
        true => Ok(()),
        false => Err(Refusal::FencedInstance),
    }
}

/// Who it is that leaves; not necessarily a member.
pub(crate) fn departing<M: Member>(
    members: &Members<M>,
    departure: &Departure,
) -> Result<MemberId, Refusal> {
    let instance_id = departure.instance_id.as_deref();
    check_instance(members, departure.member_id.as_ref(), instance_id)?;
    let of_instance = || instance(members, instance_id?);
    let member_id = departure.member_id.as_ref().or_else(of_instance);
    member_id.cloned().ok_or(Refusal::UnknownMember)
}

/// Refuses a change that would exceed the group's limit on members or on record bytes. After the change, the
/// member `known` (or a new one) takes `size_bytes` and the group has `count` members.
pub(crate) fn check_room<M: Member>(
    members: &Members<M>,
    known: Option<&MemberId>,
    count: usize,
    size_bytes: usize,
) -> Result<(), Refusal> {
    let others = members.iter().filter(|(id, _)| Some(*id) != known);
    let others_bytes: usize = others.map(|(_, other)| other.size_bytes()).sum();
    match count <= GROUP_MEMBERS_MAX && others_bytes + size_bytes <= GROUP_BYTES_MAX {
        true => Ok(()),
        false => Err(Refusal::GroupFull),
    }
}
