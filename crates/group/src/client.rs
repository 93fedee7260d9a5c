//! The member identity, timeouts and size limits that all group protocols share.
//!
//! Invariant: within a group, an instance id belongs to at most one member.

use std::collections::BTreeMap;

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{MemberId, MemberRecord};

use crate::{Departure, MemberRefusal};

/// The limit on the combined size of the stored member records of a classic or KIP-848 group, in bytes. The
/// limit ensures that the whole group's metadata record fits in one message between nodes.
pub(crate) const GROUP_BYTES_MAX: usize = 512 << 10;

/// A member's identity and timeouts, as the client reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// The instance id of a static member, which is stable across restarts.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// The member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: u32,
    /// How long the member may take to rejoin or to release partitions during a rebalance.
    pub rebalance_timeout_ms: u32,
}

impl Client {
    /// Builds the member's metadata record. `subscription` holds the protocol-specific details.
    pub(crate) fn record(&self, subscription: Vec<u8>, member_epoch: i32) -> MemberRecord {
        MemberRecord {
            instance_id: self.instance_id.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            subscription,
            member_epoch,
        }
    }

    /// Restores the client details from a member record that a previous coordinator stored.
    pub(crate) fn restored(record: &MemberRecord, client_id: String, client_host: String) -> Self {
        Self {
            instance_id: record.instance_id.clone(),
            client_id,
            client_host,
            session_timeout_ms: record.session_timeout_ms,
            rebalance_timeout_ms: record.rebalance_timeout_ms,
        }
    }

    /// The number of bytes that the instance id, client id and host occupy in the group's metadata record.
    pub(crate) fn size_bytes(&self) -> usize {
        let instance = self.instance_id.as_ref().map_or(0, String::len);
        instance + self.client_id.len() + self.client_host.len()
    }
}

/// The interface that the members of all group protocols share.
pub(crate) trait Member {
    /// The member's identity and timeouts.
    fn client(&self) -> &Client;
    /// An approximate upper bound on the bytes that this member occupies in the group's metadata record.
    fn size_bytes(&self) -> usize;
}

/// Members by id.
pub(crate) type Members<M> = BTreeMap<MemberId, M>;

/// Finds the member with the given instance id.
pub(crate) fn instance<'a, M: Member>(
    members: &'a Members<M>,
    instance_id: &str,
) -> Option<&'a MemberId> {
    let has = |member: &M| member.client().instance_id.as_deref() == Some(instance_id);
    let found = members.iter().find(|(_, member)| has(member));
    found.map(|(member_id, _)| member_id)
}

/// Returns an error if the instance id is unknown or belongs to a different member.
pub(crate) fn check_instance<M: Member>(
    members: &Members<M>,
    member_id: Option<&MemberId>,
    instance_id: Option<&str>,
) -> Result<(), MemberRefusal> {
    let Some(instance_id) = instance_id else {
        return Ok(());
    };
    let current = instance(members, instance_id).ok_or(MemberRefusal::UnknownMember)?;
    match member_id.is_none_or(|member_id| member_id == current) {
        true => Ok(()),
        false => Err(MemberRefusal::FencedInstance),
    }
}

/// Returns the id of the member that `departure` asks to remove from the group. Does not check that a member
/// with this id exists.
pub(crate) fn departing<M: Member>(
    members: &Members<M>,
    departure: &Departure,
) -> Result<MemberId, MemberRefusal> {
    let instance_id = departure.instance_id.as_deref();
    check_instance(members, departure.member_id.as_ref(), instance_id)?;
    let of_instance = || instance(members, instance_id?);
    let member_id = departure.member_id.as_ref().or_else(of_instance);
    member_id.cloned().ok_or(MemberRefusal::UnknownMember)
}

/// Returns `GroupFull` if adding or updating one member would exceed the limit on the number of members or on
/// the size of the group's metadata record.
///
/// `count` is the number of members after the change, and `size_bytes` is the new size of the added or updated
/// member. `known` is the id of that member if it is already in the group.
pub(crate) fn check_limits<M: Member>(
    members: &Members<M>,
    known: Option<&MemberId>,
    count: usize,
    size_bytes: usize,
) -> Result<(), MemberRefusal> {
    let others = members.iter().filter(|(id, _)| Some(*id) != known);
    let others_bytes: usize = others.map(|(_, other)| other.size_bytes()).sum();
    match count <= GROUP_MEMBERS_MAX && others_bytes + size_bytes <= GROUP_BYTES_MAX {
        true => Ok(()),
        false => Err(MemberRefusal::GroupFull),
    }
}
