//! Gives up the unreadable data of a stopped node (`floe log repair`), and makes what remains safe to use (ADR 62).
//!
//! Invariants:
//! - After a repair has changed anything, the node does not start until [`Repair::finish`] has succeeded. Until
//!   then a repeated repair finds the same lost offsets, so a caller that reports them first always reports them.
//! - The states of a node that is the whole cluster are reconciled here, as after `floe log survive`.
//! - On a node with peers no state is rewritten, because they may have what this node has lost. Its replicas keep their
//!   repair marks, and settle the loss with the peers when the node runs.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_journal::repair::{GapPolicy, GivenUp, Inspection, LogPlan, StartState};
use floe_journal::{Damage, Journal, OpenError, repair as storage};
use floe_metadata::{Replica, ReplicaSet, State};
use floe_model::ordering::OrderBy as _;
use floe_model::{Level, LogIndex, NodeId, Offset, PartitionIndex, RaftGroupId, TopicName};
use floe_raft::{Voter, survivor};

use super::gaps::HiddenTransaction;
use super::{
    ResetOffset, SurvivalError, gaps, in_group, readable, reopen_with_recorded_damage, survive_in,
};
use crate::features::tables::indexing::remove_key_files;
use crate::features::transactions::lost_records::REPAIR_DURATION_MIN;
use crate::metadata::terms::newest_term;
use crate::metadata::{MetadataMachine, MetadataWatch, publisher};
use crate::offsets_partition::{OffsetsMachine, OffsetsPartitionState};
use crate::partition::{PartitionState, snapshot};

/// What a repair has given up.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    /// The damaged Raft groups.
    pub groups: Vec<RepairedGroup>,
    /// Committed offsets that were beyond the end of a repaired log, and are reset to that end.
    pub reset_offsets: Vec<ResetOffset>,
    /// Whether the cluster has other nodes. They may still have some of what was given up.
    pub has_peers: bool,
    /// Whether the repair has marked the directory with a feature level that older releases refuse.
    pub has_raised_format: bool,
    /// Whether the loss is settled, because the node has no peers to ask.
    is_reconciled: bool,
}

impl Repair {
    /// How long the node must have been stopped before the repair is reported as finished. Until then, a coordinator
    /// on another node may commit a transaction without asking the repaired partitions.
    #[must_use]
    pub fn duration_min(&self) -> Duration {
        let has_lost_records =
            |one: &RepairedGroup| !one.gaps.is_empty() || one.lost_from.is_some();
        match self.has_peers && self.groups.iter().any(has_lost_records) {
            true => REPAIR_DURATION_MIN,
            false => Duration::ZERO,
        }
    }

    /// Lets the node start again. Call this once the loss is reported and [`Self::duration_min`] has passed.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub async fn finish(&self, dir: &Path, env: &Env) -> Result<(), RepairError> {
        if self.is_reconciled {
            storage::remove_marks(dir, env).await?;
        }
        Ok(storage::finish(dir, env).await?)
    }
}

/// The loss of one Raft group.
#[derive(Clone, Debug)]
pub struct RepairedGroup {
    /// The group.
    pub group: RaftGroupId,
    /// Its partition. `None` for the metadata, a coordinator, or a group that the metadata does not know.
    pub partition: Option<(TopicName, PartitionIndex)>,
    /// What was damaged.
    pub damage: Damage,
    /// The first lost entry. A log without a partition has lost all later entries too.
    pub from_index: LogIndex,
    /// The offsets of the records that are lost within the log, ascending.
    pub gaps: Vec<Range<Offset>>,
    /// Where the partition's log ends now, if it may have been longer.
    pub lost_from: Option<Offset>,
    /// The transactions that now count as aborted, because their markers may be lost.
    pub hidden: Vec<HiddenTransaction>,
    /// Whether the replica can run again.
    pub is_repaired: bool,
}

/// Why a repair did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The logs could not be read or written.
    #[error(transparent)]
    Storage(#[from] storage::RepairError),
    /// The states could not be reconciled.
    #[error(transparent)]
    Reconciliation(#[from] SurvivalError),
    /// Nothing was changed, because only a truncation could repair the only replica of a partition.
    #[error(
        "the readable records of {0}/{1} can be kept only from feature level 10 on, which the cluster has not reached"
    )]
    LevelTooLow(TopicName, PartitionIndex),
    /// Nothing was changed, because the nodes that this one remembers would take themselves for the whole cluster.
    #[error("the readable part of the metadata does not know the other nodes of the cluster")]
    PeersForgotten,
    /// The key files could not be removed.
    #[error("cannot remove the key files: {0}")]
    KeyFiles(#[source] io::Error),
}

impl From<OpenError> for RepairError {
    fn from(error: OpenError) -> Self {
        Self::Storage(error.into())
    }
}

/// Repairs the data directory of a stopped node, without a pause for reporting the loss.
///
/// # Errors
/// See [`RepairError`]. An interrupted repair can be repeated.
pub async fn repair(dir: &Path, env: &Env) -> Result<Repair, RepairError> {
    let repair = begin_repair(dir, env).await?;
    repair.finish(dir, env).await?;
    Ok(repair)
}

/// Does everything of a repair except [`Repair::finish`].
///
/// # Errors
/// See [`repair`].
pub async fn begin_repair(dir: &Path, env: &Env) -> Result<Repair, RepairError> {
    let found = storage::inspect(dir, env).await?;
    let (publisher, metadata) = publisher();
    let replayed = survivor::replay_readable(&found.metadata, &mut MetadataMachine::new(publisher));
    let mut nodes = replayed.map_err(in_group(RaftGroupId::METADATA))?;
    let (member_count, state) = (nodes.len(), metadata.state());
    nodes.extend(state.nodes().map(|node| node.registration.node_id));
    let has_peers = nodes.len() > 1;
    if survivor::loses_majority(&found.metadata, &nodes)
        || (member_count <= 1 && has_forgotten_peers(&found, &metadata)?)
    {
        return Err(RepairError::PeersForgotten);
    }
    let mut plans = plans(&found, &state, has_peers)?;
    let (vfs, path) = (env.vfs.clone(), dir.to_owned());
    let removed = env
        .spawn
        .blocking(move || remove_key_files(&*vfs, &path))
        .await;
    removed
        .and_then(|removed| removed)
        .map_err(RepairError::KeyFiles)?;
    let given_up = storage::mend(dir, env, found.damages.clone(), plans.clone()).await?;
    let mut repair = Repair {
        groups: given_up
            .into_iter()
            .map(|one| described(one, &state))
            .collect(),
        has_peers,
        ..Repair::default()
    };
    if repair.groups.is_empty() {
        return Ok(repair);
    }
    let journal = storage::open_unfinished(dir, env).await?;
    repair.has_raised_format = journal.level() > found.level;
    let examined = examine_gaps(&journal, &metadata, &mut repair, &mut plans).await;
    journal.shutdown().await.map_err(SurvivalError::from)?;
    examined?;
    let mut refined = found.damages;
    refined.retain(|group, _| {
        plans
            .get(group)
            .is_some_and(|plan| !plan.markers.is_empty())
    });
    if !refined.is_empty() {
        storage::mend(dir, env, refined, plans).await?;
    }
    if has_peers {
        let journal = storage::open_unfinished(dir, env).await?;
        let prepared = prepare_rejoin(&journal, &state, &repair).await;
        journal.shutdown().await.map_err(SurvivalError::from)?;
        prepared?;
    }
    // A node that has lost the formation of its cluster has nothing to reconcile, and forms the cluster again.
    if !has_peers && state.formation().is_some() {
        let journal = reopen_with_recorded_damage(|| storage::open_unfinished(dir, env)).await?;
        let reconciled = reconcile(&journal, env, &mut repair).await;
        journal.shutdown().await.map_err(SurvivalError::from)?;
        reconciled?;
    }
    Ok(repair)
}

/// Whether a metadata log whose readable part has one member is known to have had more.
fn has_forgotten_peers(
    found: &Inspection,
    metadata: &MetadataWatch,
) -> Result<bool, SurvivalError> {
    let mut machine = OffsetsMachine::new(OffsetsPartitionState::default(), metadata.clone());
    let replayed = survivor::replay_readable(&found.offsets, &mut machine);
    let members = replayed.map_err(in_group(RaftGroupId::offsets(0)))?;
    Ok(found.metadata.lost_membership.is_some() || members.len() > 1)
}

fn plans(
    found: &Inspection,
    state: &State,
    has_peers: bool,
) -> Result<BTreeMap<RaftGroupId, LogPlan>, RepairError> {
    let mut plans = BTreeMap::new();
    for (&group, damage) in &found.damages {
        let Some((topic, partition)) = state.partition_of(group) else {
            continue;
        };
        let set = &partition.replica_set;
        let is_only = set.replicas.len() == 1 && set.moving.is_none();
        // The peers could not read a gap, and marking the directory would cut this node off from them.
        let is_mixed = has_peers && found.level < Level::BUDGETS_AND_REPAIR;
        let gaps = match (is_mixed, is_only) {
            (true, true) if damage.is_in_files() => {
                return Err(RepairError::LevelTooLow(
                    topic.name.clone(),
                    partition.index,
                ));
            }
            (true, _) => GapPolicy::Never,
            (false, true) => GapPolicy::Anywhere,
            (false, false) => GapPolicy::InSegments,
        };
        let plan = LogPlan {
            gaps,
            markers: BTreeMap::new(),
            founders: survivor::membership_entry(&voters(&set.founding)),
            start_state: Some(start_state(
                set,
                found.node_id,
                is_only,
                topic.config.is_tiered(),
            )),
        };
        plans.insert(group, plan);
    }
    Ok(plans)
}

/// Builds the state of a partition that remembers nothing from before the start of its log.
fn start_state(set: &ReplicaSet, node_id: NodeId, is_only: bool, is_tiered: bool) -> StartState {
    let voters = voters(&set.replicas);
    let is_only = is_only && set.replica_on(node_id).is_some();
    Arc::new(move |start: storage::LogStart| {
        // Without a later state the replica itself would rely on these voters, but the metadata may be outdated.
        if !is_only && !start.has_later_state {
            return None;
        }
        let state = PartitionState {
            // The records before the log of a tiered partition are in the bucket, where its leader will find them.
            log_start_offset: if is_tiered {
                Offset::ZERO
            } else {
                start.first_offset
            },
            remote: is_tiered.then(Arc::default),
            next_offset: start.next_offset,
            ..PartitionState::default()
        };
        survivor::state_with_voters(
            start.id,
            start.next_offset,
            &voters,
            snapshot::encode(&state),
        )
    })
}

fn voters(replicas: &[Replica]) -> Vec<Voter> {
    let voter = |replica: &Replica| Voter {
        replica_id: replica.replica_id,
        node_id: replica.node_id,
        node_uuid: replica.node_uuid,
    };
    replicas.iter().map(voter).collect()
}

/// Completes the repair marks, and restates the memberships of only replicas.
async fn prepare_rejoin(
    journal: &Journal,
    state: &State,
    repair: &Repair,
) -> Result<(), SurvivalError> {
    let mut marks = journal.repair_marks();
    for (group, mark) in &mut marks {
        // If only the vote still shows the jump of the term after an earlier loss, it must not pass for this one's.
        if let Some(log) = journal.group(*group) {
            mark.term = mark.term.max(survivor::term_of(&log));
        }
    }
    journal.set_repair_marks(marks).await?;
    restate_only_members(journal, state, repair).await
}

/// Makes each only replica the only member of its group again, because a gap may hide a change of the membership.
/// Such a replica has made every change itself, after this node's metadata had recorded it.
async fn restate_only_members(
    journal: &Journal,
    state: &State,
    repair: &Repair,
) -> Result<(), SurvivalError> {
    if repair
        .groups
        .iter()
        .any(|one| one.group == RaftGroupId::METADATA)
    {
        return Ok(());
    }
    for one in repair.groups.iter().filter(|one| one.partition.is_some()) {
        let group = one.group;
        if let Some((log, set)) = readable(journal, group).zip(state.replica_set(group))
            && let ([only], None) = (&set.replicas[..], &set.moving)
            && survivor::replica_of(&log).is_ok_and(|stored| stored == only.replica_id)
        {
            forget_former_end(journal, one).await?;
            let restated = survivor::make_only_member(journal, &log, newest_term(state, group));
            restated.await.map_err(in_group(group))?;
        }
    }
    Ok(())
}

/// Keeps a shortened log recognizable after it gets an entry with a higher term than its former end.
async fn forget_former_end(journal: &Journal, one: &RepairedGroup) -> Result<(), SurvivalError> {
    if one.lost_from.is_some() {
        let mut marks = journal.repair_marks();
        marks.entry(one.group).or_default().former_end = None;
        journal.set_repair_marks(marks).await?;
    }
    Ok(())
}

fn described(given_up: GivenUp, state: &State) -> RepairedGroup {
    let partition = state.partition_of(given_up.group);
    let mut gaps = given_up.gaps;
    gaps.order_by_key(|gap| gap.start);
    gaps.dedup_by(|next, gap| {
        let is_adjacent = next.start <= gap.end;
        if is_adjacent {
            gap.end = gap.end.max(next.end);
        }
        is_adjacent
    });
    RepairedGroup {
        group: given_up.group,
        damage: given_up.damage,
        from_index: given_up.from_index,
        gaps,
        lost_from: given_up.lost_from.filter(|_| partition.is_some()),
        partition: partition.map(|(topic, partition)| (topic.name.clone(), partition.index)),
        hidden: Vec::new(),
        is_repaired: !given_up.is_beyond_repair,
    }
}

/// Finds the transactions that each partition's loss hides, and what its state knows about the lost markers.
async fn examine_gaps(
    journal: &Journal,
    metadata: &MetadataWatch,
    repair: &mut Repair,
    plans: &mut BTreeMap<RaftGroupId, LogPlan>,
) -> Result<(), SurvivalError> {
    for one in &mut repair.groups {
        let Some((log, plan)) = readable(journal, one.group).zip(plans.get_mut(&one.group)) else {
            continue;
        };
        let gaps::Replayed {
            state,
            hidden,
            from,
        } = gaps::replay(&log, metadata)
            .await
            .map_err(in_group(one.group))?;
        let is_new = |hidden: &HiddenTransaction| {
            one.gaps.iter().any(|gap| gap.contains(&hidden.offsets.end))
        };
        one.hidden = hidden.into_iter().filter(is_new).collect();
        if repair.has_peers && one.lost_from.is_some() {
            one.hidden.extend(gaps::all_open(&state, state.next_offset));
        }
        let known = gaps::known_markers(&log, &state, &one.gaps, from).await;
        plan.markers = known.map_err(in_group(one.group))?;
    }
    Ok(())
}

/// Makes the ids, epochs, offsets and transactions of a cluster of one node safe.
async fn reconcile(journal: &Journal, env: &Env, repair: &mut Repair) -> Result<(), SurvivalError> {
    for one in &repair.groups {
        forget_former_end(journal, one).await?;
    }
    let survival = Box::pin(survive_in(journal, None, env, false)).await?;
    repair.is_reconciled = true;
    repair.reset_offsets = survival.reset_offsets;
    for one in &mut repair.groups {
        // A replica that could not be repaired has started again, empty.
        one.is_repaired = true;
        let hidden = survival.hidden.iter().filter(|(topic, partition, _)| {
            one.partition
                .as_ref()
                .is_some_and(|named| (&named.0, &named.1) == (topic, partition))
        });
        let hidden: Vec<_> = hidden.map(|(.., hidden)| hidden.clone()).collect();
        one.hidden.extend(hidden);
    }
    Ok(())
}
