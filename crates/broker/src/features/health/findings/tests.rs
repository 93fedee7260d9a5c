//! Tests of the text of findings.

use floe_model::NodeId;

use super::finding::{Reason, Shortage};
use super::*;
use crate::report::wording::Names;

fn shortage(groups: &[&str], replicas: usize, unreachable: &[u32], incomplete: &[u32]) -> Shortage {
    let mut names = Names::default();
    for group in groups {
        names.add(|| (*group).to_owned());
    }
    let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
    Shortage {
        groups: names,
        reason: Reason {
            replicas,
            unreachable: ids(unreachable),
            given_up: Vec::new(),
            incomplete: ids(incomplete),
            lagging: Vec::new(),
            disk_hangs: Vec::new(),
            disk_full: Vec::new(),
            is_majority_lost: false,
        },
    }
}

fn said(finding: &Finding) -> String {
    let report = finding.report();
    format!("{}. {}", report.what, report.advice)
}

#[test]
fn group_coordinators_are_counted_apart_from_the_partitions_of_topics() {
    let mut names = shortage(&["a-0", "a-1", "a-2", "a-3"], 3, &[], &[]).groups;
    (0..8).for_each(|index| names.add_coordinator(index));
    assert_eq!(
        names.to_string(),
        "a-0, a-1, a-2, 1 more and 8 group coordinators"
    );
    let mut names = Names::default();
    names.add_coordinator(5);
    assert_eq!(names.to_string(), "group coordinator 5");
    assert_eq!(names.choose("has", "have"), "has");
}

#[test]
fn the_text_names_the_unreachable_nodes_and_which_to_start() {
    let one = Finding::WithoutLeader(shortage(&["orders-3"], 3, &[2, 4], &[]));
    assert_eq!(
        said(&one),
        "orders-3 has no leader: nodes 2 and 4 have 2 of its 3 replicas and are unreachable. start one of nodes 2 and 4; if the disks are lost, use floe cluster recover; to list the nodes and their addresses"
    );
    let many = ["a-0", "a-1", "a-2", "a-3", "b-0"];
    let many = Finding::WithoutLeader(shortage(&many, 1, &[2], &[]));
    assert_eq!(
        said(&many),
        "a-0, a-1, a-2 and 2 more have no leader: node 2 has their only replicas and is unreachable. start node 2; if the disks are lost, use floe cluster recover; to list the nodes and their addresses"
    );
    let elected = Finding::WithoutLeader(shortage(&["orders-3"], 3, &[], &[]));
    assert!(said(&elected).starts_with("orders-3 has no leader. an election"));
    let risky = Finding::AtRisk(shortage(&["orders-3"], 3, &[], &[4]));
    assert!(
        said(&risky)
            .starts_with("one more failure would make orders-3 unavailable: node 4 has a damaged")
    );
    let five = Finding::ReplicasMissing(shortage(&["orders-3"], 5, &[4], &[]));
    assert!(
        said(&five).starts_with("orders-3 is under-replicated: node 4 has 1 of its 5 replicas")
    );
}

#[test]
fn a_majority_that_needs_more_than_one_node_says_how_many() {
    let lost = Finding::WithoutLeader(shortage(&["orders-3"], 5, &[1, 2, 3, 4], &[]));
    assert!(
        said(&lost).contains("start 2 of nodes 1, 2, 3 and 4;"),
        "{}",
        said(&lost)
    );
    let all = Finding::WithoutLeader(shortage(&["orders-3"], 2, &[1, 2], &[]));
    assert!(
        said(&all).contains("start nodes 1 and 2;"),
        "{}",
        said(&all)
    );
}

#[test]
fn giving_up_records_is_not_advised_while_an_intact_replica_may_be_on_a_stopped_node() {
    let advice = |unreachable: &[u32]| {
        let damaged = shortage(&["orders-3"], 3, unreachable, &[1, 2]);
        Finding::WithoutLeader(damaged).report().advice
    };
    assert!(advice(&[3]).starts_with("start node 3;"));
    assert!(advice(&[]).contains("repair a damaged replica"));
}

#[test]
fn a_replica_on_a_full_disk_is_not_expected_to_catch_up() {
    let full = |unreachable: &[u32]| {
        let mut full = shortage(&["orders-3"], 3, unreachable, &[]);
        full.reason.lagging.push(NodeId(3));
        full.reason.disk_full.push(NodeId(3));
        full
    };
    let free = "free disk space on node 3, because a replica on a full disk cannot catch up";
    let risky = Finding::AtRisk(full(&[])).report().advice;
    assert_eq!(risky, format!("{free}; see which partitions are affected"));
    let stuck = Finding::CannotCommit(full(&[1])).report().advice;
    assert!(
        stuck.starts_with(&format!("{free}; start node 1;")),
        "{stuck}"
    );
}

#[test]
fn lag_does_not_explain_a_missing_leader() {
    let mut electing = shortage(&["orders-3"], 3, &[], &[]);
    electing.reason.lagging.push(NodeId(3));
    let text = said(&Finding::WithoutLeader(electing));
    assert!(
        text.starts_with("orders-3 has no leader. an election is in progress"),
        "{text}"
    );
}

#[test]
fn removal_is_suggested_only_if_the_replicas_can_be_replaced() {
    let can_replace = |replicas: &[u32], staying: &[u32]| {
        let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        super::cluster::can_replace(&ids(replicas), NodeId(1), &ids(staying))
    };
    assert!(can_replace(&[1, 2, 3], &[2, 3, 4]));
    assert!(!can_replace(&[1, 2, 3], &[2, 3]), "no other node");
    assert!(!can_replace(&[1, 2, 3], &[3, 4, 5]), "no majority");
    assert!(!can_replace(&[1], &[2, 3]), "the only replica");
    let command = |removable| {
        let nodes = vec![NodeId(1)];
        Finding::NodesUnreachable {
            nodes,
            given_up: Vec::new(),
            removable,
        }
        .report()
        .command
    };
    assert_eq!(command(None).unwrap(), "floe cluster nodes");
    assert_eq!(command(Some(NodeId(1))).unwrap(), "floe node remove 1");
}

#[test]
fn metadata_on_one_node_is_told_from_metadata_that_lacks_a_voter() {
    let votes = |voters: &[u32], unreachable: &[u32]| {
        let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
        MetadataVotes {
            voters: ids(voters),
            given_up: Vec::new(),
            unreachable: ids(unreachable),
        }
    };
    let alone = votes(&[1], &[]);
    assert_eq!(alone.failures_tolerated(), 0);
    let text = said(&Finding::MetadataAtRisk(alone));
    assert!(
        text.starts_with("the metadata quorum consists only of node 1,"),
        "{text}"
    );
    let short = votes(&[1, 2, 3, 4, 5], &[4]);
    assert_eq!(short.failures_tolerated(), 1);
    let text = said(&Finding::MetadataAtRisk(short));
    assert!(
        text.contains("node 4 is a voter and is unreachable"),
        "{text}"
    );
    assert!(text.contains("can tolerate 1 more node failure:"), "{text}");
}

#[test]
fn a_node_is_never_to_be_started_on_a_disk_that_was_given_up() {
    let advice = |finding: Finding| finding.report().advice;
    let given_up = || vec![NodeId(3)];
    let without_3 = |unreachable: &[u32], is_majority_lost| {
        let mut shortage = shortage(&["orders-3"], 3, unreachable, &[]);
        shortage.reason.given_up = given_up();
        shortage.reason.is_majority_lost = is_majority_lost;
        shortage
    };
    let votes = |unreachable: &[u32]| MetadataVotes {
        voters: [1, 2, 3].map(NodeId).into(),
        unreachable: unreachable.iter().copied().map(NodeId).collect(),
        given_up: given_up(),
    };

    let silent = Finding::NodesUnreachable {
        nodes: given_up(),
        given_up: given_up(),
        removable: Some(NodeId(3)),
    };
    for finding in [
        silent,
        Finding::AtRisk(without_3(&[3], false)),
        Finding::MetadataAtRisk(votes(&[3])),
    ] {
        let text = advice(finding);
        assert!(
            text.starts_with("start node 3 with an empty data directory or remove it"),
            "{text}"
        );
    }

    // An empty disk does not help to elect a leader.
    for finding in [
        Finding::WithoutLeader(without_3(&[2, 3], false)),
        Finding::WithoutLeader(without_3(&[2, 3], true)),
        Finding::WithoutController(votes(&[2, 3])),
    ] {
        let text = advice(finding);
        assert!(
            text.starts_with("start node 2;") && !text.contains('3'),
            "{text}"
        );
    }

    let lost = advice(Finding::WithoutLeader(without_3(&[3], true)));
    assert!(lost.starts_with("waiting does not help"), "{lost}");
    let stuck = advice(Finding::CannotCommit(without_3(&[3], false)));
    assert!(!stuck.contains("returns"), "{stuck}");
    let rack = advice(Finding::RackUnreachable {
        rack: "a".to_owned(),
        given_up: given_up(),
    });
    assert!(rack.contains("node 3 only with an empty"), "{rack}");
}
