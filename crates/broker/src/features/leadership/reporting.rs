//! Reacts to role changes of the local replicas, and reports to the controller which Raft groups this node leads.
//!
//! A group is reported once its leader can serve requests. Reports are batched: changes accumulate while one report
//! is in flight. A failed report is retried if this node is still the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, LeaderReport, State};
use floe_model::RaftGroupId;
use floe_raft::RoleState;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::Leadership;
use crate::core::{Core, Slices};
use crate::error::NodeFailure;
use crate::features::replicas::reconciler;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::{PartitionEvent, PartitionListener as _};

/// The maximum number of Raft groups in one report.
const REPORT_GROUPS_MAX: usize = 4096;

/// The delay before a failed report is retried.
const RETRY: Duration = Duration::from_millis(50);

/// Handles role changes and reports new leaderships, until the future is dropped.
pub(crate) async fn run(leadership: Arc<Leadership>) {
    let core = &leadership.core;
    let mut unreported: BTreeSet<RaftGroupId> = BTreeSet::new();
    // At most one leadership report to the controller is in flight at a time. This loop keeps handling Raft role
    // changes during a report, so that no client request has to wait for the report.
    let mut reporting = FuturesUnordered::new();

    loop {
        let is_waiting = !unreported.is_empty() && reporting.is_empty();
        let changed = tokio::select! {
            Some(failed_groups) = reporting.next() => failed_groups,
            changed = core.raft.changed() => {
                let mut slices = Slices::default();
                for &group in &changed {
                    slices.visit(1).await;
                    role_changed(&leadership, group);
                }
                changed
            }
            () = tokio::time::sleep(RETRY), if is_waiting => Vec::new(),
        };
        unreported.extend(changed);

        let state = core.metadata.state();
        if !reporting.is_empty() || state.formation().is_none() {
            continue;
        }

        // A group that needs no report is dropped, because its next role change adds it again.
        let mut leaders = Vec::new();
        while leaders.len() < REPORT_GROUPS_MAX
            && let Some(group) = unreported.pop_first()
        {
            if let Some(report) = report(core, &state, group) {
                leaders.push((group, report));
            }
        }

        if !leaders.is_empty() {
            reporting.push(report_all(core, leaders));
        }
    }
}

/// Reports to the controller, in one request, that this node leads the given Raft groups. If the request fails, returns
/// the groups to report again.
async fn report_all(core: &Core, leaders: Vec<(RaftGroupId, LeaderReport)>) -> Vec<RaftGroupId> {
    let groups = leaders.iter().map(|(group, _)| *group).collect();
    let command = Command::ReportLeaders { leaders };

    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        Ok(_) => Vec::new(),
        Err(error) => {
            tracing::warn!(%error, "could not report leaders to the controller; retrying");
            tokio::time::sleep(RETRY).await;
            groups
        }
    }
}

/// Handles a change of this node's role in a Raft group.
///
/// If this node has lost the leadership of a partition, the partition's pending appends fail, because their outcome may
/// never be known.
fn role_changed(leadership: &Arc<Leadership>, group: RaftGroupId) {
    let core = &leadership.core;
    let role = core.raft.group(group).map(|raft| raft.role());
    if role.is_some_and(|role| role.state == RoleState::Stopped) && !core.stop.is_cancelled() {
        handle_stopped_replica(leadership, group);
    }

    let is_leader = role.is_some_and(|role| role.serving_epoch().is_some());
    match role {
        Some(_) => core.cluster.role_changes.note(group, is_leader),
        None => core.cluster.role_changes.forget(group),
    }
    if is_leader {
        leadership.metrics.leader_changes.inc();
    }

    if let Some(partition) = core.partitions.by_group(group) {
        if is_leader {
            partition.note_elected();
        } else {
            partition.fail_pending();
        }
        core.hooks.publish(group, PartitionEvent::LeadershipChanged);
    }
}

/// Reopens a replica that has stopped because of an error, or has the reconciler replace it if it is damaged. If it is
/// the metadata replica, the whole node fails.
fn handle_stopped_replica(leadership: &Leadership, group: RaftGroupId) {
    let core = &leadership.core;
    let raft = core.raft.group(group);
    let is_damaged = raft.is_some_and(|raft| raft.log().is_damaged().is_some());
    let is_metadata = group == RaftGroupId::METADATA;

    if is_metadata && is_damaged {
        core.fail(NodeFailure::MetadataLost);
    } else if is_metadata {
        core.fail(NodeFailure::MetadataStopped);
    } else if is_damaged {
        leadership.replicas.changed.notify_one();
    } else {
        core.spawn_until_stop(reconciler::reopen(Arc::clone(&leadership.replicas), group));
    }
}

/// Builds the report that tells the controller that this node leads `group`. Returns `None` if this node is not the
/// leader, or if the metadata already shows this leadership.
fn report(core: &Core, state: &State, group: RaftGroupId) -> Option<LeaderReport> {
    if group == RaftGroupId::METADATA {
        return None;
    }

    let epoch = core.raft.group(group)?.role().serving_epoch()?;
    let report = LeaderReport {
        node_id: core.config.node_id,
        epoch,
    };

    if state.replica_set(group)?.leader == Some(report) {
        return None;
    }
    Some(report)
}
