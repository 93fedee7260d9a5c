//! Applies consumer group rebalances and allocates producer ids.
//!
//! Invariants:
//! - Only the current coordinator can change a group: the command must carry the recorded epoch.
//! - A rebalance is a compare-and-set on the group's generation.
//! - Generations, fencing tokens and producer ids never decrease.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{
    FencingToken, Generation, GroupName, LeaderEpoch, Level, MemberId, MemberRecord,
    MembershipKind, PartitionOwner, ProducerId, TopicIdPartition,
};

use super::{Change, Reach};
use crate::state::group_record::RetiredGroup;
use crate::{GroupRecord, MetadataEffect, MetadataRefusal, Rebalance, RebalanceDelta, State};

/// The most producer ids in one block. Ids are never reused, so one faulty request must not use up many.
const PRODUCER_IDS_MAX: u32 = 1_000_000;
/// How many deleted groups keep their own counters, from feature level 10 on. Without a limit, clients that use a new
/// group at every start would grow the metadata forever.
pub(super) const RETIRED_GROUPS_MAX: usize = 10_000;
/// The first token of every group.
const TOKENS_FIRST: FencingToken = FencingToken(1);

pub(super) fn coordinator_epoch(
    state: &mut State,
    offsets_partition: u32,
    epoch: LeaderEpoch,
) -> Change {
    let Some(partition) = state.offsets.get_mut(offsets_partition as usize) else {
        return Err(MetadataRefusal::UnknownOffsetsPartition { offsets_partition });
    };
    let current = partition.coordinator_epoch;
    match epoch.cmp(&current) {
        std::cmp::Ordering::Less => Err(MetadataRefusal::CoordinatorFenced {
            current,
            given: epoch,
        }),
        std::cmp::Ordering::Equal => Ok((MetadataEffect::Done, Reach::Nothing)),
        std::cmp::Ordering::Greater => {
            Arc::make_mut(partition).coordinator_epoch = epoch;
            Ok((MetadataEffect::Done, Reach::Facts))
        }
    }
}

pub(super) fn allocate_producer_ids(state: &mut State, count: u32) -> Change {
    if !(1..=PRODUCER_IDS_MAX).contains(&count) {
        return Err(MetadataRefusal::InvalidCount {
            given: count,
            max: PRODUCER_IDS_MAX,
        });
    }
    let first = state.next_producer;
    let end = first
        .0
        .checked_add(i64::from(count))
        .ok_or(MetadataRefusal::Exhausted)?;
    state.next_producer = ProducerId(end);
    Ok((MetadataEffect::ProducerIds { first, count }, Reach::Facts))
}

pub(super) fn complete_rebalance(state: &mut State, rebalance: Rebalance) -> Change {
    check_coordinator(state, &rebalance.group, rebalance.coordinator_epoch)?;
    let (current, given) = (
        state.generation_of(&rebalance.group),
        rebalance.expected_generation,
    );
    if current != given {
        return Err(MetadataRefusal::GenerationMismatch {
            group: rebalance.group,
            current,
            given,
        });
    }
    if rebalance.members.len() > GROUP_MEMBERS_MAX {
        let given = u32::try_from(rebalance.members.len()).unwrap_or(u32::MAX);
        return Err(MetadataRefusal::TooManyMembers {
            given,
            max: GROUP_MEMBERS_MAX as u32,
        });
    }
    let is_share = |kind| kind == MembershipKind::Share;
    let recorded = state.group(&rebalance.group);
    if recorded.is_some_and(|it| is_share(it.kind) != is_share(rebalance.kind))
        || (rebalance.kind != MembershipKind::Native && !rebalance.owners.is_empty())
    {
        return Err(MetadataRefusal::WrongKind);
    }
    let is_not_member = |owner: &&MemberId| !rebalance.members.contains_key(*owner);
    if let Some(member_id) = rebalance.owners.values().find(is_not_member) {
        return Err(MetadataRefusal::UnknownMember {
            member_id: member_id.clone(),
        });
    }
    let generation = following(current)?;
    let (owners, next_token) = assign_tokens(state, &rebalance.group, rebalance.owners)?;
    let tokens = owners
        .iter()
        .map(|(&partition, owner)| (partition, owner.token))
        .collect();

    // The members from before a failback only time out, so they do not count.
    let is_new = |id: &MemberId| recorded.is_none_or(|it| !it.members.contains_key(id));
    if is_share(rebalance.kind) && rebalance.members.keys().any(is_new) {
        state.take_over_queue(&rebalance.group);
    }

    let record = GroupRecord {
        generation,
        kind: rebalance.kind,
        protocol: rebalance.protocol,
        members: rebalance.members,
        assignments: BTreeMap::new(),
        owners,
        next_token,
    };
    state.retired_groups.remove_mut(&rebalance.group);
    state.groups.insert_mut(rebalance.group, Arc::new(record));
    Ok((
        MetadataEffect::Rebalanced { generation, tokens },
        Reach::Facts,
    ))
}

pub(super) fn amend(state: &mut State, delta: RebalanceDelta) -> Change {
    let Some(base) = state.group(&delta.group) else {
        return Err(MetadataRefusal::UnknownGroup { group: delta.group });
    };

    // The comparison of the generations refuses a delta of any other base.
    let rebalance = Rebalance {
        kind: base.kind,
        members: delta.members.applied_to(base.members.clone()),
        owners: delta.owners.applied_to(base.owner_ids()),
        group: delta.group,
        expected_generation: delta.expected_generation,
        coordinator_epoch: delta.coordinator_epoch,
        protocol: delta.protocol,
    };
    complete_rebalance(state, rebalance)
}

/// The new generation makes a coordinator that is about to store another kind of group load this one instead.
pub(super) fn create_share_group(
    state: &mut State,
    group: &GroupName,
) -> Result<(), MetadataRefusal> {
    let (owners, next_token) = assign_tokens(state, group, BTreeMap::new())?;
    let record = GroupRecord {
        generation: following(state.generation_of(group))?,
        kind: MembershipKind::Share,
        protocol: String::new(),
        members: BTreeMap::new(),
        assignments: BTreeMap::new(),
        owners,
        next_token,
    };
    state.retired_groups.remove_mut(group);
    state.groups.insert_mut(group.clone(), Arc::new(record));
    Ok(())
}

fn following(generation: Generation) -> Result<Generation, MetadataRefusal> {
    let next = generation
        .0
        .checked_add(1)
        .ok_or(MetadataRefusal::Exhausted)?;
    Ok(Generation(next))
}

/// Assigns each owned partition a fencing token, the number that identifies one period of ownership by one consumer. A
/// partition keeps its token if its owner is unchanged, and otherwise gets a new token.
fn assign_tokens(
    state: &State,
    group: &GroupName,
    owners: BTreeMap<TopicIdPartition, MemberId>,
) -> Result<(BTreeMap<TopicIdPartition, PartitionOwner>, FencingToken), MetadataRefusal> {
    let record = state.group(group);
    let retired = || state.retired_group(group).map(|retired| retired.next_token);
    let mut next = record
        .map(|record| record.next_token)
        .or_else(retired)
        .unwrap_or(TOKENS_FIRST);

    let mut owned = BTreeMap::new();
    for (partition, member_id) in owners {
        if state.partition(&partition).is_none() {
            continue;
        }

        let kept = record
            .and_then(|record| record.owners.get(&partition))
            .filter(|former| former.member_id == member_id)
            .map(|former| former.token);
        let token = match kept {
            Some(token) => token,
            None => {
                let token = next;
                next = FencingToken(token.0.checked_add(1).ok_or(MetadataRefusal::Exhausted)?);
                token
            }
        };
        owned.insert(partition, PartitionOwner { member_id, token });
    }

    Ok((owned, next))
}

pub(super) fn store_assignment(
    state: &mut State,
    group: GroupName,
    given: Generation,
    coordinator_epoch: LeaderEpoch,
    assignments: BTreeMap<MemberId, Vec<u8>>,
) -> Change {
    check_coordinator(state, &group, coordinator_epoch)?;
    let Some(record) = state.groups.get_mut(&group) else {
        return Err(MetadataRefusal::UnknownGroup { group });
    };

    let current = record.generation;
    if current != given {
        return Err(MetadataRefusal::GenerationMismatch {
            group,
            current,
            given,
        });
    }
    if record.kind != MembershipKind::Classic {
        return Err(MetadataRefusal::WrongKind);
    }
    if let Some(member_id) = assignments
        .keys()
        .find(|id| !record.members.contains_key(*id))
    {
        return Err(MetadataRefusal::UnknownMember {
            member_id: member_id.clone(),
        });
    }

    if record.assignments == assignments {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    Arc::make_mut(record).assignments = assignments;
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// The old and new id of a static member that has rejoined.
pub(super) struct Replacement {
    pub(super) former: MemberId,
    pub(super) heir: MemberId,
    pub(super) record: MemberRecord,
}

pub(super) fn replace_member(
    state: &mut State,
    group: GroupName,
    given: Generation,
    coordinator_epoch: LeaderEpoch,
    replacement: Replacement,
) -> Change {
    check_coordinator(state, &group, coordinator_epoch)?;
    let Some(known) = state.groups.get_mut(&group) else {
        return Err(MetadataRefusal::UnknownGroup { group });
    };

    let current = known.generation;
    if current != given {
        return Err(MetadataRefusal::GenerationMismatch {
            group,
            current,
            given,
        });
    }
    if known.kind != MembershipKind::Classic {
        return Err(MetadataRefusal::WrongKind);
    }

    let Replacement {
        former,
        heir,
        record,
    } = replacement;
    if !known.members.contains_key(&former) {
        return Err(MetadataRefusal::UnknownMember { member_id: former });
    }

    let known = Arc::make_mut(known);
    known.members.remove(&former);
    known.members.insert(heir.clone(), record);
    if let Some(assignment) = known.assignments.remove(&former) {
        known.assignments.insert(heir, assignment);
    }
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// Deletes a consumer group that has no members, and increases its generation to fence requests that are still in
/// flight. The metadata may have no record of the group, if only standalone consumers have committed offsets to it.
pub(super) fn delete(
    state: &mut State,
    group: GroupName,
    coordinator_epoch: LeaderEpoch,
) -> Change {
    check_coordinator(state, &group, coordinator_epoch)?;

    let last = match state.groups.get(&group) {
        Some(record) if !record.members.is_empty() => {
            let members = u32::try_from(record.members.len()).unwrap_or(u32::MAX);
            return Err(MetadataRefusal::GroupNotEmpty { group, members });
        }
        Some(record) => Some(RetiredGroup {
            generation: record.generation,
            next_token: record.next_token,
        }),
        None => state.retired_group(&group),
    };
    let retired = RetiredGroup {
        generation: following(last.map_or(Generation::default(), |last| last.generation))?,
        next_token: last.map_or(TOKENS_FIRST, |last| last.next_token),
    };

    state.groups.remove_mut(&group);
    state.unsubscribe_group(&group);
    state.retired_groups.insert_mut(group, retired);

    if state.level() >= Level::BUDGETS_AND_REPAIR
        && state.retired_groups.size() > RETIRED_GROUPS_MAX
    {
        forget_retired(state);
    }
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// Replaces the counters of all deleted groups with their maximum. Otherwise an application that generates a group name
/// at every start would grow the metadata forever.
fn forget_retired(state: &mut State) {
    let retired = std::mem::take(&mut state.retired_groups);
    let all = retired.values().copied().chain(state.forgotten_groups);
    state.forgotten_groups = all.reduce(|one, other| RetiredGroup {
        generation: one.generation.max(other.generation),
        next_token: one.next_token.max(other.next_token),
    });
}

fn check_coordinator(
    state: &State,
    group: &GroupName,
    given: LeaderEpoch,
) -> Result<(), MetadataRefusal> {
    let current = state.coordinator_epoch(group);
    match current == given {
        true => Ok(()),
        false => Err(MetadataRefusal::CoordinatorFenced { current, given }),
    }
}
