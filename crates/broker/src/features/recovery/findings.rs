//! Reports the Raft groups and the new disks that wait for `floe cluster recover`.

use floe_metadata::{ReplicaSet, State};
use floe_model::NodeId;
use floe_rpc::FindingReport;

use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::{Names, name_of};

const COMMAND: &str = "floe cluster recover";

pub(super) fn check(core: &Core, state: &State) -> Vec<FindingReport> {
    let mut findings = Vec::from_iter(majority_lost(core, state));
    findings.extend(recovery_running(state));
    findings.extend(waiting_replacements(core, state));
    findings
}

fn majority_lost(core: &Core, state: &State) -> Option<FindingReport> {
    let has_lost_disk = state.dead_replicas().next().is_some()
        || state.recoveries().next().is_some()
        || state
            .nodes()
            .any(|node| state.is_retired(&node.registration.node_uuid));
    if !has_lost_disk {
        return None;
    }

    let mut groups = Names::default();
    for set in state.replica_sets() {
        if needs_recovery(state, set) && core.availability(state, set).leader.is_none() {
            groups.add(|| name_of(state, set.raft_group));
        }
    }
    if groups.is_empty() {
        return None;
    }

    let what = format!(
        "{groups} {} lost the majority of {} replicas for good",
        groups.choose("has", "have"),
        groups.choose("its", "their")
    );
    Some(advise_recovery(what).error("majority_lost", None))
}

/// The message for Raft groups that [need a recovery](needs_recovery).
pub(crate) fn advise_recovery(what: String) -> Message {
    let advice = "waiting does not help; to see what a recovery would keep";
    Message::new(what, advice).command(COMMAND)
}

/// Those of the `nodes` whose disks were given up, and have not been replaced yet.
pub(crate) fn given_up_among(state: &State, nodes: &[NodeId]) -> Vec<NodeId> {
    let is_given_up = |node: &NodeId| {
        let member = state.node(*node);
        member.is_some_and(|member| state.is_retired(&member.registration.node_uuid))
    };
    nodes.iter().copied().filter(is_given_up).collect()
}

/// Whether the group's last reported voters have no majority outside the retired disks, and no recovery is running.
pub(crate) fn needs_recovery(state: &State, set: &ReplicaSet) -> bool {
    if state.recovery(set.raft_group).is_some() {
        return state.viable_recovery(set).is_none();
    }

    let voters = set.voters();
    let remaining = set.kept().filter(|replica| {
        voters.contains(&replica.replica_id) && !state.is_retired(&replica.node_uuid)
    });
    state.has_lost_replica(set) && 2 * remaining.count() <= voters.len()
}

fn recovery_running(state: &State) -> Option<FindingReport> {
    let mut groups = Names::default();
    for (group, _) in state.recoveries() {
        let set = state.replica_set(group);
        if set.is_some_and(|set| state.viable_recovery(set).is_some()) {
            groups.add(|| name_of(state, group));
        }
    }
    if groups.is_empty() {
        return None;
    }

    let message = Message::new(
        format!("{groups} {} being recovered", groups.choose("is", "are")),
        "if this persists, read the log of the node that continues them; to see which node that is",
    );
    Some(message.command(COMMAND).error("recovery_running", None))
}

fn waiting_replacements(core: &Core, state: &State) -> Vec<FindingReport> {
    let mut findings = Vec::new();
    for member in state.nodes().map(|node| &node.registration) {
        let node = member.node_id;
        let is_replaced = core
            .raft
            .disk_of(node)
            .is_some_and(|disk| disk != member.node_uuid && !state.is_retired(&disk));
        let needs_old_disk = |set: &ReplicaSet| {
            let can_vote = |other| {
                core.reaches_registered_disk(other) && !core.health.withholds(other, set.raft_group)
            };
            state.needs_disk_of(set, node, &can_vote)
        };
        if !is_replaced || !core.is_alive(node) || !state.hosted_by(node).any(needs_old_disk) {
            continue;
        }

        let message = Message::new(
            format!(
                "node {node} runs on a new disk, and waits because some partitions have no majority without its old one"
            ),
            "start it on the old disk; if that is lost, see what a recovery would keep",
        );
        findings.push(message.command(COMMAND).error("waiting_for_old_disk", None));
    }
    findings
}
