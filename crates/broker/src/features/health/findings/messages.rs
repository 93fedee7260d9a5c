//! The text of each finding: the problem, the advice, and a command that helps.

mod budgets;
mod storage;

use floe_model::{Level, NodeId};

use self::storage::{
    data_in_memory, disk_filling, disk_full, disk_hangs, journal_full, out_of_inodes,
    producers_limited, records_lost, replicas_damaged, replicas_failing, store_failed,
};
use super::finding::{Finding, MetadataVotes, Reason, Shortage};
use crate::core::{ClockDifference, UnresolvedName};
use crate::features::recovery::findings::advise_recovery;
use crate::report::message::Message;
use crate::report::wording::{Names, choose, nodes, span};

/// The advice that introduces the command `floe cluster nodes`.
const LIST_NODES: &str = "to list the nodes and their addresses";

/// Returns the text of a finding.
pub(super) fn of(finding: &Finding) -> Message {
    match finding {
        Finding::WithoutController(votes) => without_controller(votes),
        Finding::WithoutLeader(shortage) => without_leader(shortage),
        Finding::CannotCommit(shortage) => cannot_commit(shortage),
        Finding::PeerUnresolved { node, peer, name } => peer_unresolved(*node, *peer, name),
        Finding::LinkDown(one, other) => link_down(*one, *other),
        Finding::ControllerUnreachable { node, controller } => cut_off(*node, *controller),
        Finding::BackPressure(node) => back_pressure(*node),
        Finding::BudgetFilling { node, usage } => budgets::budget_filling(*node, *usage),
        Finding::QuorumInOneRack {
            rack,
            groups,
            rack_count,
        } => quorum_in_one_rack(rack, groups, *rack_count),
        Finding::RackMissing(nodes) => rack_missing(nodes),
        Finding::RackUnreachable { rack, given_up } => rack_unreachable(rack, given_up),
        Finding::DuplicateAddress {
            listener,
            address,
            nodes,
        } => duplicate_address(listener, address, nodes),
        Finding::ListenerMissing(gap) => gap.message(),
        Finding::DataInMemory(node) => data_in_memory(*node),
        Finding::AtRisk(Shortage { groups, reason }) => {
            let stops = format!("one more failure would make {groups} unavailable");
            lacking(&stops, groups, reason)
        }
        Finding::ReplicasMissing(Shortage { groups, reason }) => {
            let lacks = groups.choose("is under-replicated", "are under-replicated");
            lacking(&format!("{groups} {lacks}"), groups, reason)
        }
        Finding::MetadataAtRisk(votes) => metadata_at_risk(votes),
        Finding::NodesUnreachable {
            nodes,
            given_up,
            removable,
        } => nodes_unreachable(nodes, given_up, *removable),
        Finding::FewReplicas {
            topics,
            replicas,
            possible,
        } => few_replicas(topics, *replicas, *possible),
        Finding::StoreFailed(node) => store_failed(*node),
        Finding::DiskHangs { node, is_full } => disk_hangs(*node, *is_full),
        Finding::DiskSlow { node, speed } => storage::disk_slow(*node, speed),
        Finding::SmallWrites(node) => storage::small_writes(*node),
        Finding::DiskFull { node, leads } => disk_full(*node, *leads),
        Finding::OutOfInodes { node, refuses } => out_of_inodes(*node, *refuses),
        Finding::JournalFull { node, leads } => journal_full(*node, *leads),
        Finding::ReplicasDamaged { node, replicas } => replicas_damaged(*node, *replicas),
        Finding::RecordsLost { node, groups } => records_lost(*node, groups),
        Finding::ProducersLimited(node) => producers_limited(*node),
        Finding::ReplicasFailing { node, groups } => replicas_failing(*node, groups),
        Finding::DiskFilling {
            node,
            used_percent,
            free_bytes,
        } => disk_filling(*node, *used_percent, *free_bytes),
        Finding::ClockOff { node, difference } => clock_off(*node, *difference),
        Finding::OldBuilds { nodes, level } => old_builds(nodes, *level),
    }
}

fn cannot_commit(Shortage { groups, reason }: &Shortage) -> Message {
    let what = format!("{groups} cannot commit writes until a majority of replicas is in sync");
    let message = lacking(&what, groups, reason);
    if !reason.disk_full.is_empty() || !reason.disk_hangs.is_empty() {
        return message;
    }

    let mut advice = "writes resume when a lagging replica has caught up".to_owned();
    if reason.given_up.is_empty() || reason.given_up != reason.unreachable {
        advice += " or an unreachable node returns";
    }
    Message {
        advice,
        ..message.command("floe cluster partitions --unhealthy")
    }
}

fn peer_unresolved(node: NodeId, peer: NodeId, name: &UnresolvedName) -> Message {
    let UnresolvedName { address, cause } = name;
    Message::new(
        format!("node {node} cannot resolve {address}, the address of node {peer}: {cause}"),
        "check the DNS record and this node's resolver, or correct the address in the configuration",
    )
}

fn link_down(one: NodeId, other: NodeId) -> Message {
    Message::new(
        format!("the link between nodes {one} and {other} is down, although both are running"),
        "check routes, firewalls and name resolution between their peer addresses; their logs name the cause",
    )
}

fn cut_off(node: NodeId, controller: NodeId) -> Message {
    Message::new(
        format!(
            "node {node} cannot reach the controller, node {controller}, so its metadata is stale"
        ),
        "repair the link between the two nodes",
    )
}

fn back_pressure(node: NodeId) -> Message {
    Message::new(
        format!(
            "node {node} is slowing producers down: they send more data than it can write and replicate"
        ),
        "reduce the load, use faster disks, or add nodes and move partitions to them",
    )
    .command("floe cluster balance --dry-run")
}

fn quorum_in_one_rack(rack: &str, groups: &Names, rack_count: usize) -> Message {
    let what =
        format!("the failure of rack '{rack}' would leave {groups} without a majority of replicas");
    match rack_count {
        ..3 => Message::new(
            what,
            "tolerating the loss of a rack needs nodes in at least three racks; add them, or undo their drain with floe node drain --cancel, then move replicas",
        ),
        _ => Message::new(
            what,
            "the metadata and the group coordinators spread automatically over running nodes; to spread the partitions",
        ),
    }
    .command("floe cluster balance")
}

/// Says that these nodes have no rack.
pub(super) fn lack_rack(lacking: &[NodeId]) -> String {
    let has = choose(lacking.len(), "has", "have");
    format!("{} {has} no rack", nodes(lacking))
}

fn rack_missing(lacking: &[NodeId]) -> Message {
    Message::new(
        format!(
            "{}, so the failure of any rack may take more replicas than planned",
            lack_rack(lacking)
        ),
        "set node.rack on every node and restart those that lacked it; then spread the partitions",
    )
    .command("floe cluster balance")
}

fn rack_unreachable(rack: &str, given_up: &[NodeId]) -> Message {
    let step = match given_up {
        [] => "start them".to_owned(),
        _ => format!(
            "start them, but {} only with an empty data directory",
            nodes(given_up)
        ),
    };

    let escaped = rack.replace('\'', r"'\''");
    Message::new(
        format!("all nodes of rack '{rack}' are unreachable"),
        format!("{step}; if the rack is permanently lost, give it up, which re-creates its replicas in the other racks"),
    )
    .command(format!("floe node drain --rack '{escaped}'"))
}

fn duplicate_address(listener: &str, address: &str, sharing: &[NodeId]) -> Message {
    Message::new(
        format!(
            "{} advertise the same address, {address}, so clients reach only one of them",
            nodes(sharing)
        ),
        format!("give each node its own listeners.{listener}_advertised and restart it"),
    )
    .command("floe cluster nodes")
}

fn without_controller(votes: &MetadataVotes) -> Message {
    let MetadataVotes {
        voters,
        unreachable,
        given_up,
    } = votes;

    // An empty disk can neither vote nor join without a controller.
    let intact = with_disks(unreachable, given_up);
    if intact.is_empty() {
        let what =
            "the metadata quorum has no leader, so topics, groups and nodes cannot be changed"
                .to_owned();
        return Message::new(
            what,
            "an election normally takes seconds; if this persists, check the nodes",
        )
        .command("floe cluster nodes");
    }
    let what = format!(
        "the metadata quorum has no leader: {} {} {} of its {} votes and {} unreachable",
        nodes(unreachable),
        choose(unreachable.len(), "has", "have"),
        unreachable.len(),
        voters.len(),
        choose(unreachable.len(), "is", "are"),
    );
    let needed = (voters.len() / 2 + 1).saturating_sub(voters.len() - unreachable.len());
    with_node_list(what, &[start(needed, &intact)])
}

fn without_leader(Shortage { groups, reason }: &Shortage) -> Message {
    let what = format!("{groups} {} no leader", groups.choose("has", "have"));
    let mut reason = reason.clone();
    if reason.unreachable == reason.given_up {
        // The lag was measured against the previous leader, and it does not prevent an election.
        reason.lagging.clear();
        reason.disk_hangs.clear();
    }
    if reason.missing() == 0 {
        return Message::new(
            what,
            "an election is in progress and normally takes seconds; if this persists, check the replicas",
        )
        .command("floe cluster partitions --unhealthy");
    }

    let what = with_causes(&what, groups, &reason);
    let intact = with_disks(&reason.unreachable, &reason.given_up);
    if !intact.is_empty() {
        // An unreachable node may have the only intact replica, so it must be started before anything is given up.
        let mut steps = disk_steps(&reason);
        steps.push(start(reason.needed(), &intact));
        if reason.is_majority_lost {
            steps.push("then use floe cluster recover".to_owned());
        } else if reason.needed() > 0 {
            steps.push("if the disks are lost, use floe cluster recover".to_owned());
        }
        return with_node_list(what, &steps);
    }

    if reason.is_majority_lost {
        return advise_recovery(what);
    }
    if reason.incomplete.len() == reason.replicas {
        return Message::new(
            what,
            "no complete replica is left to recover from, but repaired replicas resume once all of their nodes run; \
             see which partitions are affected",
        )
        .command("floe cluster partitions --unhealthy");
    }
    if !reason.incomplete.is_empty() && 2 * reason.missing() >= reason.replicas {
        return Message::new(
            what,
            "the intact replicas are not a majority, so waiting does not help; repair a damaged replica or recover \
             from a surviving one; see what a recovery would keep",
        )
        .command("floe cluster recover");
    }
    to_restore_replicas(what, &reason)
}

/// Describes the state of under-replicated groups, which nodes cause it, and what helps.
fn lacking(what: &str, groups: &Names, reason: &Reason) -> Message {
    to_restore_replicas(with_causes(what, groups, reason), reason)
}

/// Appends the nodes whose replicas are not in sync to the problem description `what`.
fn with_causes(what: &str, groups: &Names, reason: &Reason) -> String {
    let its = groups.choose("its", "their");
    let mut why = Vec::new();
    let unreachable = reason.unreachable.len();
    if unreachable > 0 {
        let share = match reason.replicas {
            1 => format!("{its} only {}", groups.choose("replica", "replicas")),
            replicas => format!("{unreachable} of {its} {replicas} replicas"),
        };
        why.push(format!(
            "{} {} {share} and {} unreachable",
            nodes(&reason.unreachable),
            choose(unreachable, "has", "have"),
            choose(unreachable, "is", "are"),
        ));
    }
    if !reason.incomplete.is_empty() {
        why.push(format!(
            "{} {} a damaged or incomplete replica",
            nodes(&reason.incomplete),
            choose(reason.incomplete.len(), "has", "have"),
        ));
    }
    let mut lagging = reason.lagging.clone();
    lagging.retain(|node| !reason.disk_hangs.contains(node));
    if !lagging.is_empty() {
        why.push(format!(
            "{} {} lagging behind the leader",
            nodes(&lagging),
            choose(lagging.len(), "is", "are"),
        ));
    }
    if !reason.disk_hangs.is_empty() {
        why.push(format!("disk writes hang on {}", nodes(&reason.disk_hangs)));
    }
    format!("{what}: {}", why.join("; "))
}

fn to_restore_replicas(what: String, reason: &Reason) -> Message {
    let mut steps = disk_steps(reason);
    if !reason.unreachable.is_empty() {
        steps.extend(steps_to_return(
            reason.needed(),
            &reason.unreachable,
            &reason.given_up,
        ));
        return with_node_list(what, &steps);
    }

    let step = steps
        .first()
        .map_or("wait until replica recovery has finished", String::as_str);
    Message::new(what, format!("{step}; see which partitions are affected"))
        .command("floe cluster partitions --unhealthy")
}

/// The advice for the disks that keep replicas from catching up.
fn disk_steps(reason: &Reason) -> Vec<String> {
    let mut steps = Vec::new();
    if !reason.disk_hangs.is_empty() {
        let hanging = nodes(&reason.disk_hangs);
        steps.push(format!("check the disk and the kernel log on {hanging}"));
    }
    if !reason.disk_full.is_empty() {
        steps.push(format!(
            "free disk space on {}, because a replica on a full disk cannot catch up",
            nodes(&reason.disk_full)
        ));
    }
    steps
}

/// A message whose advice consists of `steps`, and of the command that lists the nodes.
fn with_node_list(what: String, steps: &[String]) -> Message {
    let advice = format!("{}; {LIST_NODES}", steps.join("; "));
    Message::new(what, advice).command("floe cluster nodes")
}

/// The unreachable nodes that can still start on their disks.
fn with_disks(unreachable: &[NodeId], given_up: &[NodeId]) -> Vec<NodeId> {
    let intact = unreachable.iter().filter(|node| !given_up.contains(node));
    intact.copied().collect()
}

/// The advice to [`start`] the unreachable nodes that have their disks, and to replace the others.
fn steps_to_return(needed: usize, unreachable: &[NodeId], given_up: &[NodeId]) -> Vec<String> {
    let intact = with_disks(unreachable, given_up);
    let first = (!intact.is_empty()).then(|| start(needed, &intact));
    first.into_iter().chain(replace(given_up)).collect()
}

/// The advice for nodes whose disks were given up, if there are any.
fn replace(given_up: &[NodeId]) -> Option<String> {
    let how = match given_up.len() {
        0 => return None,
        1 => "with an empty data directory or remove it, because its disk was given up",
        _ => "with empty data directories or remove them, because their disks were given up",
    };
    Some(format!("start {} {how}", nodes(given_up)))
}

/// The advice to start `needed` of the unreachable nodes, or all of them if `needed` is zero.
fn start(needed: usize, unreachable: &[NodeId]) -> String {
    let names = nodes(unreachable);
    match needed {
        1 if unreachable.len() > 1 => format!("start one of {names}"),
        2.. if needed < unreachable.len() => format!("start {needed} of {names}"),
        _ => format!("start {names}"),
    }
}

fn metadata_at_risk(votes: &MetadataVotes) -> Message {
    let MetadataVotes {
        voters,
        unreachable,
        given_up,
    } = votes;
    if unreachable.is_empty() {
        let what = format!(
            "the metadata quorum consists only of {}, so it cannot tolerate a node failure",
            nodes(voters)
        );
        return Message::new(
            what,
            "run at least three nodes, so that the quorum has three voters",
        )
        .command("floe cluster nodes");
    }
    let more = votes.failures_tolerated();
    let tolerance = match more {
        0 => "cannot tolerate another node failure".to_owned(),
        _ => format!(
            "can tolerate {more} more node {}",
            choose(more, "failure", "failures")
        ),
    };
    let what = format!(
        "the metadata quorum {tolerance}: {} {} unreachable",
        nodes(unreachable),
        choose(unreachable.len(), "is a voter and is", "are voters and are"),
    );
    with_node_list(what, &steps_to_return(0, unreachable, given_up))
}

fn nodes_unreachable(
    unreachable: &[NodeId],
    given_up: &[NodeId],
    removable: Option<NodeId>,
) -> Message {
    let is = choose(unreachable.len(), "is", "are");
    let what = format!("{} {is} unreachable", nodes(unreachable));

    let intact = with_disks(unreachable, given_up);
    let mut steps = Vec::new();
    if !intact.is_empty() {
        steps.push(start(0, &intact));
        steps.push(
            "if a machine is permanently lost, start a new one with the same node.id".to_owned(),
        );
    }
    steps.extend(replace(given_up));

    let Some(node) = removable else {
        return with_node_list(what, &steps);
    };
    let advice = match given_up {
        [] => format!("{}, or remove the node", steps.join("; ")),
        _ => format!("{}; to remove node {node}", steps.join("; ")),
    };
    Message::new(what, advice).command(format!("floe node remove {node}"))
}

fn few_replicas(topics: &Names, replicas: u32, possible: u32) -> Message {
    let what = format!(
        "{} {} replication factor {replicas} and cannot tolerate a node failure",
        topics.as_topics(),
        topics.choose("has", "have"),
    );
    Message::new(
        what,
        format!("increase the replication factor to {possible}"),
    )
    .command(format!(
        "floe topic alter {} --replication {possible}",
        topics.or("TOPIC")
    ))
}

fn clock_off(node: NodeId, difference: ClockDifference) -> Message {
    let by = span(difference.ahead_ms.unsigned_abs());
    let way = match difference.ahead_ms > 0 {
        true => "ahead of",
        false => "behind",
    };
    let what = match difference.is_disputed {
        true => format!(
            "node {node}'s clock is {by} {way} another node's, and it is unclear which clock is wrong"
        ),
        false => format!(
            "node {node}'s clock is {by} {way} the other nodes' clocks, so the node uses their time"
        ),
    };
    Message::new(what, "synchronize the clock:  timedatectl set-ntp true")
}

fn old_builds(older: &[NodeId], level: Level) -> Message {
    let (run, it) = (
        choose(older.len(), "runs", "run"),
        choose(older.len(), "it", "them"),
    );
    Message::new(
        format!(
            "{} {run} an older build, so the cluster stays at feature level {level}",
            nodes(older)
        ),
        format!("upgrade {it}; to see the version of each node"),
    )
    .command("floe cluster upgrade --dry-run")
}
