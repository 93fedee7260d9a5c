//! Decides how each Raft group without a majority continues. It changes nothing.

use floe_metadata::{NewRecovery, RaftGroupOwner, Recovery, RecoverySource, ReplicaSet, State};
use floe_model::{NodeId, Offset, RaftGroupId, Term};
use floe_raft::survivor::TERMS_AFTER_LOSS;
use floe_remote::{BACKUPS_FOLDER, Backup, Stamp};
use floe_rpc::{GroupRecovery, RecoveredLog, RecoveryOrigin};

use super::backup_store;
use super::survey::Survey;
use super::verdict::{self, Remaining, Survivor};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::core::{Core, Slices};
use crate::error::Error;
use crate::metadata::terms::newest_term;
use crate::report::wording::partition_of;

/// The plan for one Raft group.
pub(super) struct PlannedGroup {
    pub(super) group: RaftGroupId,
    pub(super) report: GroupRecovery,
    /// The decision to store, unless the group is blocked or its recovery is running.
    pub(super) decision: Option<NewRecovery>,
}

/// What the bucket has.
#[derive(Default)]
struct Backups {
    /// The names of all backups, oldest first.
    stamps: Vec<Stamp>,
    newest: Backup,
}

/// The first voter of a group, and where its log comes from.
struct Choice {
    node: NodeId,
    source: RecoverySource,
    log: RecoveredLog,
}

struct Planner<'a> {
    core: &'a Core,
    state: &'a State,
    survey: Survey,
    backups: Backups,
}

/// Plans the recovery of all groups that have no majority outside the retired disks of `state`.
pub(super) async fn plan(
    core: &Core,
    state: &State,
    without_bucket: bool,
) -> Result<Vec<PlannedGroup>, Error> {
    let mut slices = Slices::default();
    let is_affected =
        |set: &ReplicaSet| state.has_lost_replica(set) || state.recovery(set.raft_group).is_some();

    // A leader may not have noticed yet that its followers are gone.
    let mut suspects = Vec::new();
    for set in state.replica_sets() {
        slices.visit(1).await;
        if is_affected(set) || core.availability(state, set).leader.is_none() {
            suspects.push(set);
        }
    }

    let groups: Vec<_> = suspects.iter().map(|set| set.raft_group).collect();
    let mut planner = Planner {
        core,
        state,
        survey: Survey::take(core, state, &groups).await,
        backups: Backups::default(),
    };

    let mut stopped = Vec::new();
    for set in suspects {
        slices.visit(1).await;
        if !planner.can_continue(set) {
            stopped.push(set);
        }
    }

    if !without_bucket && stopped.iter().any(|set| is_affected(set)) {
        planner.backups = read_backups(core, state).await?;
    }

    let mut planned = Vec::new();
    for set in stopped {
        slices.visit(1).await;
        planned.extend(planner.plan_group(set));
    }
    Ok(planned)
}

async fn read_backups(core: &Core, state: &State) -> Result<Backups, Error> {
    let Some(marker) = state.bucket_marker() else {
        return Ok(Backups::default());
    };

    let backups = match backup_store(core, state) {
        Some(store) => list_backups(store, marker)
            .await
            .map_err(|error| error.to_string()),
        None => Err("remote.url is not set on this node".to_owned()),
    };
    backups.map_err(|reason| {
        Error::invalid_request(format!(
            "cannot read the backups; if they are lost too, pass --without-bucket: {reason}"
        ))
    })
}

async fn list_backups(store: BackupStore<'_>, marker: u64) -> Result<Backups, BackupError> {
    // A wrong bucket would look like one without backups.
    store.check_marker_exists(marker).await?;

    let stamps = store.stamps(BACKUPS_FOLDER).await?;
    let newest = match stamps.last() {
        Some(&stamp) => store.backup(stamp).await?,
        None => Backup::default(),
    };
    Ok(Backups { stamps, newest })
}

impl Planner<'_> {
    fn can_continue(&self, set: &ReplicaSet) -> bool {
        let founders: Vec<_> = set.founding.iter().map(|it| it.replica_id).collect();
        self.state.recovery(set.raft_group).is_none()
            && verdict::can_continue(&self.remaining(set), &founders)
    }

    /// Plans a group that cannot continue. Returns `None` if no lost disk is the reason.
    fn plan_group(&self, set: &ReplicaSet) -> Option<PlannedGroup> {
        let state = self.state;
        let group = set.raft_group;
        let mut planned = PlannedGroup {
            group,
            report: GroupRecovery::default(),
            decision: None,
        };
        planned.report.of = partition_of(state, group);

        if let Some(running) = state.viable_recovery(set).filter(|it| self.has_source(it)) {
            planned.report.origin = origin_of(running.source, RecoveredLog::default());
            planned.report.node = Some(running.first_voter.node_id);
            planned.report.is_running = true;
            return Some(planned);
        }

        let remaining = self.remaining(set);
        let earlier = state.recovery(group);
        if let Some(blockers) = verdict::blockers(&remaining) {
            planned.report.origin = RecoveryOrigin::Blocked(blockers);
            return Some(planned);
        }
        if earlier.is_none() && !state.has_lost_replica(set) {
            return None;
        }

        // An earlier first voter may have used its term before it was lost.
        let newest = verdict::newest_term(&remaining)
            .max(newest_term(state, group))
            .max(earlier.map_or(Term(0), |earlier| earlier.term));

        let choice = self.choose(group, &remaining);
        planned.report.origin = origin_of(choice.source, choice.log);
        planned.report.node = Some(choice.node);
        planned.decision = Some(NewRecovery {
            group,
            basis: state.recovery_basis(set),
            node_id: choice.node,
            source: choice.source,
            term: Term(newest.0 + TERMS_AFTER_LOSS),
        });
        Some(planned)
    }

    /// Whether a recovery can still get its log. A backup may have expired, or have been given up with its bucket.
    fn has_source(&self, recovery: &Recovery) -> bool {
        match recovery.source {
            RecoverySource::Backup { at_ms, random } => {
                self.backups.stamps.contains(&Stamp { at_ms, random })
            }
            RecoverySource::Replica(_) | RecoverySource::Empty => true,
        }
    }

    fn remaining(&self, set: &ReplicaSet) -> Vec<Remaining<'_>> {
        // A partly loaded backup is no survivor.
        let loader = self.state.recovery(set.raft_group).and_then(|earlier| {
            let is_loaded = matches!(earlier.source, RecoverySource::Backup { .. });
            is_loaded.then_some(earlier.first_voter)
        });

        let kept = set
            .kept()
            .filter(|replica| !self.state.is_retired(&replica.node_uuid))
            .filter(|replica| Some(**replica) != loader);
        kept.map(|replica| Remaining {
            replica: *replica,
            surveyed: self.survey.replica(set.raft_group, replica),
        })
        .collect()
    }

    fn choose(&self, group: RaftGroupId, remaining: &[Remaining<'_>]) -> Choice {
        let is_partition = matches!(
            self.state.owner_of(group),
            Some(RaftGroupOwner::Partition(_))
        );
        let survivor = verdict::best_survivor(remaining);

        // A new replica displaces the one on its node, so that should be a node without a log.
        let absent = remaining.iter().find(|it| it.is_absent());
        let host = absent.map_or_else(
            || self.other_node(group, remaining),
            |it| it.replica.node_id,
        );

        // Committed offsets from a survivor are kept even if they are older, as by `floe log survive`.
        let saved = self.backups.newest.group(group).filter(|saved| {
            let is_later = |it: &Survivor<'_>| is_partition && saved.saved_offset > it.log.end;
            saved.has_content() && survivor.as_ref().is_none_or(is_later)
        });
        let log_of = |end: Offset, confirmed_end: Offset, at_ms: i64| {
            let mut log = RecoveredLog::default();
            log.end = is_partition.then_some(end);
            log.confirmed_end = is_partition.then_some(confirmed_end);
            log.at_ms = (at_ms > 0).then_some(at_ms);
            log
        };

        if let Some((saved, &Stamp { at_ms, random })) = saved.zip(self.backups.stamps.last()) {
            return Choice {
                node: host,
                source: RecoverySource::Backup { at_ms, random },
                log: log_of(saved.saved_offset, saved.saved_offset, saved.at_ms),
            };
        }
        match survivor {
            Some(Survivor { node, log }) => Choice {
                node,
                source: RecoverySource::Replica(log.replica),
                log: log_of(log.end, log.confirmed_end, log.last_appended_at_ms),
            },
            None => Choice {
                node: host,
                source: RecoverySource::Empty,
                log: RecoveredLog::default(),
            },
        }
    }

    /// A running node that has none of the `remaining` replicas, if there is one. The groups are spread over such nodes.
    fn other_node(&self, group: RaftGroupId, remaining: &[Remaining<'_>]) -> NodeId {
        let has_replica = |node| remaining.iter().any(|it| it.replica.node_id == node);
        let nodes = self.state.nodes().map(|node| node.registration.node_id);
        let mut running: Vec<_> = nodes
            .filter(|&node| self.survey.has_answered(node) && !has_replica(node))
            .collect();

        // The node takes the place of the first lost replica, so one in that replica's rack keeps the spread.
        let rack_of = |node| self.state.node(node).map(|it| &it.registration.rack);
        let set = self.state.replica_set(group);
        let mut replicas = set.into_iter().flat_map(|set| &set.replicas);
        let lost = replicas.find(|it| self.state.is_retired(&it.node_uuid));
        let rack = lost.and_then(|lost| rack_of(lost.node_id));
        if running.iter().any(|&node| rack_of(node) == rack) {
            running.retain(|&node| rack_of(node) == rack);
        }

        let place = group.0 as usize % running.len().max(1);
        running
            .get(place)
            .copied()
            .unwrap_or(self.core.config.node_id)
    }
}

fn origin_of(source: RecoverySource, log: RecoveredLog) -> RecoveryOrigin {
    match source {
        RecoverySource::Replica(_) => RecoveryOrigin::Replica(log),
        RecoverySource::Backup { .. } => RecoveryOrigin::Backup(log),
        RecoverySource::Empty => RecoveryOrigin::Empty,
    }
}
