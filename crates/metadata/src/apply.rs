//! Applies metadata commands. This is the only way in which a running node's metadata changes.
//!
//! Each command has its own function, and related commands share a file.
//!
//! Invariants:
//! - A refused command leaves the state unchanged.
//! - An accepted command reports the scope of its change, which determines the versions that
//!   increase.

mod access;
mod closings;
mod damage;
mod desired_state;
mod groups;
mod mirrors;
mod moves;
mod nodes;
mod operations;
mod recoveries;
mod recovery;
mod reports;
mod restores;
mod schemas;
mod share_groups;
mod topics;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::RequestId;

pub use self::closings::ClosingStep;
pub use self::mirrors::MirrorEdit;
pub use self::recoveries::{LostDisk, NewRecovery, RecoveryStep, Takeover};
pub use self::restores::{NewRestore, RestoreStep};
pub use self::schemas::{NewVersion, SchemaEdit};
pub use self::share_groups::ShareEdit;
pub use self::topics::place_on_live_nodes;
use crate::{Command, MetadataEffect, MetadataRefusal, Outcome, State};

/// The scope of the change that a command made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// Nothing changed.
    Nothing,
    /// The metadata changed, but not its layout (Raft groups, replicas, tombstones and topic settings).
    Facts,
    /// The layout changed: Raft groups, replicas, tombstones or topic settings.
    Layout,
}

type Change = Result<(MetadataEffect, Reach), MetadataRefusal>;

/// Applies one command.
///
/// # Errors
/// The command is refused and the state is unchanged. Every node refuses it in the same way.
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
        (None, _) => Err(MetadataRefusal::NotFormed),
        (Some(_), command) if command.level() > state.level() => Err(MetadataRefusal::BelowLevel {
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

/// Applies a command at most once per request id. A repeated request changes nothing and returns
/// the original outcome.
///
/// # Errors
/// The command is refused. Refusals are remembered like other outcomes.
pub fn apply_request(state: &mut State, id: RequestId, command: Command) -> Outcome {
    if let Some(answer) = state.answered.answer(id) {
        return answer.clone();
    }
    let outcome = apply(state, command);
    if !matches!(
        outcome,
        Err(MetadataRefusal::NotFormed | MetadataRefusal::BelowLevel { .. })
    ) {
        Arc::make_mut(&mut state.answered).remember(id, outcome.clone());
    }
    outcome
}

#[expect(clippy::too_many_lines, reason = "a table: one arm per command")]
fn apply_formed(state: &mut State, command: Command) -> Change {
    match command {
        Command::Form { .. } => Err(MetadataRefusal::AlreadyFormed),
        Command::RegisterNode { node, at_ms } => nodes::register(state, node, at_ms),
        Command::CreateTopic(topic) => topics::create(state, topic, None),
        Command::DeleteTopic { topic_id, at_ms } => topics::delete(state, topic_id, at_ms),
        Command::CloseTopic {
            topic_id,
            step,
            at_ms,
        } => closings::step(state, topic_id, step, at_ms),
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
        Command::AmendGroup(delta) => groups::amend(state, delta),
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
        Command::EditTopicDefaults { replace, edits } => {
            topics::edit_defaults(state, replace, edits)
        }
        Command::EditShareGroup {
            group,
            edits,
            at_ms,
        } => share_groups::edit(state, &group, edits, at_ms),
        Command::EditMirror { name, edits, at_ms } => mirrors::edit(state, &name, edits, at_ms),
        Command::EditSchemas(edit) => schemas::edit(state, *edit),
        Command::RestoreTopic {
            topic_id,
            step,
            at_ms,
        } => restores::step(state, topic_id, step, at_ms),
        Command::Recover(step) => recoveries::step(state, step),
        Command::ExpireBackups { before_ms } => Ok(restores::expire_backups(state, before_ms)),
        Command::MarkUnreadable { group, offsets } => {
            state.mark_unreadable(group, offsets);
            Ok((MetadataEffect::Done, Reach::Facts))
        }
        Command::MarkReadable { group, offsets } => {
            state.mark_readable(group, offsets);
            Ok((MetadataEffect::Done, Reach::Facts))
        }
        Command::RecordBucket { marker } => {
            state.record_bucket(marker);
            Ok((MetadataEffect::Done, Reach::Facts))
        }
        Command::RecordTakeover { at_ms } => {
            state.record_takeover(at_ms);
            Ok((MetadataEffect::Done, Reach::Facts))
        }
        Command::RecordBackup { at_ms, random } => {
            state.record_backup((at_ms, random));
            Ok((MetadataEffect::Done, Reach::Facts))
        }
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
        Command::SetDesiredState { node_id, desired } => {
            operations::set_desired_state(state, node_id, desired)
        }
        Command::RemoveNode {
            node_id, node_uuid, ..
        } => operations::remove_node(state, node_id, node_uuid),
        Command::SetBalancing { is_on } => Ok(operations::set_balancing(state, is_on)),
        Command::SetMoveRate { node_id, rate } => operations::set_move_rate(state, node_id, rate),
        Command::AlterAccess { edits, seed } => access::alter(state, edits, seed),
        Command::AlterAccessWithRanges { changes, seed } => access::alter(state, changes, seed),
        Command::CopyAcls {
            source_cluster,
            edits,
            seed,
        } => access::copy_acls(state, &source_cluster, edits, seed),
        Command::WaiveCompactionOptIn => Ok(operations::waive_compaction_opt_in(state)),
        Command::RegisterListeners {
            node_id,
            node_uuid,
            incarnation,
            listeners,
        } => nodes::register_listeners(state, node_id, node_uuid, incarnation, listeners),
        Command::ReportRestored {
            node,
            forgotten_max,
            outdated,
        } => nodes::report_restored(state, node, forgotten_max, outdated),
        Command::StoreTokenKeys { source, keys } => {
            Ok(access::store_token_keys(state, source, keys))
        }
        Command::ChangeOwnPassword {
            user,
            current,
            edits,
        } => access::change_own_password(state, &user, &current, edits),
    }
}
