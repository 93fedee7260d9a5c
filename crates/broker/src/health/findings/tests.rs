//! The words of findings, as the person on duty reads them.

use floe_model::NodeId;

use super::finding::{Names, Reason, Shortage};
use super::*;

fn shortage(groups: &[&str], replicas: usize, silent: &[u32], incomplete: &[u32]) -> Shortage {
    let mut names = Names::default();
    for group in groups {
        names.add(|| (*group).to_owned());
    }
    let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
    Shortage {
        groups: names,
        reason: Reason {
            replicas,
            silent: ids(silent),
            incomplete: ids(incomplete),
            lagging: Vec::new(),
        },
    }
}

fn said(finding: &Finding) -> String {
    let report = finding.report();
    format!("{}. {}", report.what, report.advice)
}

#[test]
fn who_is_silent_and_what_to_start_is_said() {
    let one = Finding::WithoutLeader(shortage(&["orders-3"], 3, &[2, 4], &[]));
    assert_eq!(
        said(&one),
        "orders-3 has no leader: nodes 2 and 4 have 2 of its 3 copies and are silent. start one of them; see where they ran"
    );
    let many = ["a-0", "a-1", "a-2", "a-3", "b-0"];
    let many = Finding::WithoutLeader(shortage(&many, 1, &[2], &[]));
    assert_eq!(
        said(&many),
        "a-0, a-1, a-2 and 2 more have no leader: node 2 has their only copies and is silent. start it; see where it ran"
    );
    let elected = Finding::WithoutLeader(shortage(&["orders-3"], 3, &[], &[]));
    assert!(said(&elected).starts_with("orders-3 has no leader. one is elected"));
    let risky = Finding::AtRisk(shortage(&["orders-3"], 3, &[], &[4]));
    assert!(said(&risky).starts_with("one more failure stops orders-3: what node 4 has is not"));
    let five = Finding::ReplicasMissing(shortage(&["orders-3"], 5, &[4], &[]));
    assert!(said(&five).starts_with("orders-3 lacks copies: node 4 has 1 of its 5 copies"));
}

#[test]
fn a_majority_that_needs_more_than_one_node_says_how_many() {
    let lost = Finding::WithoutLeader(shortage(&["orders-3"], 5, &[1, 2, 3, 4], &[]));
    assert!(said(&lost).contains("start 2 of them;"), "{}", said(&lost));
    let all = Finding::WithoutLeader(shortage(&["orders-3"], 2, &[1, 2], &[]));
    assert!(said(&all).contains("start them;"), "{}", said(&all));
}

#[test]
fn metadata_on_one_node_is_told_from_metadata_that_lacks_a_voter() {
    let votes = |voters: &[u32], silent: &[u32]| {
        let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
        MetadataVotes {
            voters: ids(voters),
            silent: ids(silent),
        }
    };
    let alone = votes(&[1], &[]);
    assert_eq!(alone.failures_tolerated(), 0);
    let text = said(&Finding::MetadataAtRisk(alone));
    assert!(text.starts_with("the metadata rests on node 1:"), "{text}");
    let short = votes(&[1, 2, 3, 4, 5], &[4]);
    assert_eq!(short.failures_tolerated(), 1);
    let text = said(&Finding::MetadataAtRisk(short));
    assert!(
        text.starts_with("node 4 votes on the metadata and is silent"),
        "{text}"
    );
    assert!(text.contains("bears 1 more failure."), "{text}");
}
