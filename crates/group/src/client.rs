//! The member identity, timeouts and size limits that all group protocols share.
//!
//! Invariant: within a group, an instance id belongs to at most one member.

use std::collections::BTreeMap;

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{Level, MemberId, MemberRecord};

use crate::{Departure, MemberRefusal};

/// The limit on the ids and records of a group's members together, and also on the assignments of a classic group. A
/// group's record must fit into one Raft entry (ADR 9).
const GROUP_BYTES_MAX: usize = 4 << 20;
/// The limit without the ids below feature level 18, where a coordinator may be unable to propose more than 1 MiB.
const LEGACY_GROUP_BYTES_MAX: usize = 512 << 10;

/// The limit on the members' records in one of Kafka's protocols, and on the assignments of a classic group.
pub(crate) fn group_bytes_max(level: Level) -> usize {
    if level >= Level::LARGE_GROUPS {
        GROUP_BYTES_MAX
    } else {
        LEGACY_GROUP_BYTES_MAX
    }
}

/// What the members take of their group's record in the metadata, without their partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    pub(crate) count: usize,
    pub(crate) records_bytes: usize,
    /// The member ids, and the protocol type that each member of a classic group repeats.
    pub(crate) names_bytes: usize,
}

impl Footprint {
    /// The footprint of all members but `known`.
    pub(crate) fn without<M: Member>(members: &Members<M>, known: Option<&MemberId>) -> Self {
        let mut footprint = Self::default();
        for (id, member) in members.iter().filter(|(id, _)| Some(*id) != known) {
            footprint.add(id, member);
        }
        footprint
    }

    pub(crate) fn add(&mut self, id: &MemberId, member: &impl Member) {
        self.count += 1;
        self.records_bytes += member.size_bytes();
        self.names_bytes += id.as_str().len();
    }

    pub(crate) fn remove(&mut self, id: &MemberId, member: &impl Member) {
        self.count -= 1;
        self.records_bytes -= member.size_bytes();
        self.names_bytes -= id.as_str().len();
    }

    pub(crate) fn size_bytes(self) -> usize {
        self.records_bytes + self.names_bytes
    }

    /// Returns `GroupFull` if there are too many members, or if they are too large.
    pub(crate) fn check(self, level: Level) -> Result<(), MemberRefusal> {
        let fits = self.count <= GROUP_MEMBERS_MAX
            && self.records_bytes <= group_bytes_max(level)
            && self.size_bytes() <= GROUP_BYTES_MAX;
        if fits {
            Ok(())
        } else {
            Err(MemberRefusal::GroupFull)
        }
    }
}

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

    // This spares the heartbeats of static members a search.
    let sender = member_id.and_then(|id| members.get(id));
    if sender.is_some_and(|it| it.client().instance_id.as_deref() == Some(instance_id)) {
        return Ok(());
    }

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

/// Returns `GroupFull` if adding or updating one member of a share group would exceed its limits, which are the same at
/// every feature level.
///
/// `count` is the number of members after the change, and `size_bytes` is the new size of the added or updated
/// member. `known` is the id of that member if it is already in the group.
pub(crate) fn check_limits<M: Member>(
    members: &Members<M>,
    known: Option<&MemberId>,
    count: usize,
    size_bytes: usize,
) -> Result<(), MemberRefusal> {
    let mut footprint = Footprint::without(members, known);
    footprint.count = count;
    footprint.records_bytes += size_bytes;
    footprint.check(Level::LARGE_GROUPS.previous())
}
