//! Applies commands: the only way in which the state of a running node changes.
//!
//! One function per command, in a file per family. Each either refuses and leaves the state
//! untouched, or changes it and says how far the change reaches, from which the versions grow.

mod access;
mod damage;
mod desired_state;
mod groups;
mod moves;
mod nodes;
mod operations;
mod recovery;
mod reports;
mod topics;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::RequestId;

pub use self::topics::places_alive;
use crate::{Command, MetadataEffect, Outcome, Refusal, State};

/// How far a command's change reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// Nothing changed.
    Nothing,
    /// Facts that readers see.
    Facts,
    /// Raft groups, replicas, tombstones or settings of topics: what nodes host, and how.
    Layout,
}

type Change = Result<(MetadataEffect, Reach), Refusal>;

/// Applies one command.
///
/// # Errors
/// The refusal; the state is then unchanged. It is an outcome like any other and identical on
/// every node.
pub fn apply(state: &mut State, command: Command) -> Outcome {
    let change = match (&state.formation, command) {
        (
            _,
            Command::Form {
                cluster_id,
                name,
                seeds,
                at_ms,
            },
        ) => nodes::form(state, cluster_id, name, seeds, at_ms),
        (None, _) => Err(Refusal::NotFormed),
        (Some(_), command) if command.level() > state.level() => Err(Refusal::BelowLevel {
            current: state.level(),
            wanted: command.level(),
        }),
        (Some(_), command) => apply_formed(state, command),
    };
    let (applied, reach) = change?;
    state.version += u64::from(reach != Reach::Nothing);
    state.layout_version += u64::from(reach == Reach::Layout);
    Ok(applied)
}

/// Applies the command of a request, unless it was before: then it changes nothing and has the
/// answer that it had.
///
/// # Errors
/// The refusal, which is remembered like any answer.
pub fn apply_request(state: &mut State, id: RequestId, command: Command) -> Outcome {
    if let Some(answer) = state.answered.answer(id) {
        return answer.clone();
    }
    let outcome = apply(state, command);
    if !matches!(
        outcome,
        Err(Refusal::NotFormed | Refusal::BelowLevel { .. })
    ) {
        Arc::make_mut(&mut state.answered).remember(id, outcome.clone());
    }
    outcome
}

#[expect(clippy::too_many_lines, reason = "a table: one arm per command")]
fn apply_formed(state: &mut State, command: Command) -> Change {
    match command {
        Command::Form { .. } => Err(Refusal::AlreadyFormed),
        Command::RegisterNode { node, at_ms } => nodes::register(state, node, at_ms),
        Command::CreateTopic(topic) => topics::create(state, topic, None),
        Command::DeleteTopic { topic_id, at_ms } => topics::delete(state, topic_id, at_ms),
        Command::AlterTopic {
            topic_id,
            configs,
            partitions,
        } => topics::alter(state, topic_id, configs, partitions, None),
        Command::ReportLeaders { leaders } => Ok(reports::leaders(state, &leaders)),
        Command::ReportMembership {
            raft_group,
            membership,
        } => reports::membership(state, raft_group, membership),
        Command::ConfirmDeleted {
            node_id,
            node_uuid,
            raft_groups,
        } => reports::confirm_deleted(state, node_id, node_uuid, &raft_groups),
        Command::CoordinatorEpoch {
            offsets_partition,
            epoch,
        } => groups::coordinator_epoch(state, offsets_partition, epoch),
        Command::AllocateProducerIds { count } => groups::allocate_producer_ids(state, count),
        Command::CompleteRebalance(rebalance) => groups::complete_rebalance(state, rebalance),
        Command::StoreAssignment {
            group,
            generation,
            coordinator_epoch,
            assignments,
        } => groups::store_assignment(state, group, generation, coordinator_epoch, assignments),
        Command::DeleteGroup {
            group,
            coordinator_epoch,
        } => groups::delete(state, group, coordinator_epoch),
        Command::EditTopicConfig {
            topic_id,
            replace,
            edits,
        } => topics::edit_config(state, topic_id, replace, edits),
        Command::CreateTopicAt { topic, nodes } => topics::create(state, topic, Some(&nodes)),
        Command::AddPartitionsAt {
            topic_id,
            partitions,
            nodes,
        } => {
            let configs = BTreeMap::new();
            topics::alter(state, topic_id, configs, Some(partitions), Some(&nodes))
        }
        Command::ReportDamaged {
            node_id,
            node_uuid,
            incarnation,
            replicas,
        } => damage::report(state, node_id, node_uuid, incarnation, &replicas),
        Command::MoveReplicas { partition, nodes } => moves::begin(state, partition, nodes),
        Command::ReportMoved {
            raft_group,
            number,
            membership,
        } => moves::end(state, raft_group, number, membership),
        Command::ReplaceMember {
            group,
            generation,
            coordinator_epoch,
            former,
            heir,
            record,
        } => {
            let replacement = groups::Replacement {
                former,
                heir,
                record,
            };
            groups::replace_member(state, group, generation, coordinator_epoch, replacement)
        }
        Command::AlterTopicAt {
            topic_id,
            configs,
            partitions,
            nodes,
        } => topics::alter(state, topic_id, configs, Some(partitions), Some(&nodes)),
        Command::RaiseLevel { level, at_ms } => Ok(operations::raise_level(state, level, at_ms)),
        Command::SetVoters { nodes } => operations::set_voters(state, &nodes),
        Command::MoveGroup {
            raft_group,
            from,
            to,
        } => moves::begin_group(state, raft_group, &from, &to),
        Command::SetWish { node_id, wish } => operations::set_wish(state, node_id, wish),
        Command::RemoveNode {
            node_id, node_uuid, ..
        } => operations::remove_node(state, node_id, node_uuid),
        Command::SetBalancing { is_on } => Ok(operations::set_balancing(state, is_on)),
        Command::SetMoveRate { node_id, rate } => operations::set_move_rate(state, node_id, rate),
        Command::AlterAccess { edits, seed } => access::alter(state, edits, seed),
        Command::ChangeOwnPassword {
            user,
            current,
            edits,
        } => access::change_own_password(state, &user, &current, edits),
    }
}
