#![allow(clippy::unwrap_used)]

use floe_model::{ClusterId, Incarnation, Level, NodeUuid};
use proptest::prelude::*;

use super::*;
use crate::{Command, NodeRegistration, apply};

fn registration(id: u32) -> NodeRegistration {
    NodeRegistration {
        node_id: NodeId(id),
        node_uuid: NodeUuid([id as u8; 16]),
        incarnation: Incarnation(1),
        client_addr: format!("host{id}:9192"),
        peer_addr: format!("host{id}:9292"),
        kafka_addr: None,
        http_addr: None,
        rack: None,
    }
}

/// A cluster at level 2, founded by some nodes and joined by others.
fn cluster(founders: u32, nodes: u32) -> State {
    let mut state = State::new();
    let form = Command::Form {
        cluster_id: ClusterId([9; 16]),
        name: "floe".to_owned(),
        seeds: (1..=founders).map(registration).collect(),
        at_ms: 1,
    };
    apply(&mut state, form).unwrap();
    for id in founders + 1..=nodes {
        let node = registration(id);
        apply(&mut state, Command::RegisterNode { node, at_ms: 2 }).unwrap();
    }
    let level = Level::REASSIGNMENT;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 3 }).unwrap();
    state
}

fn candidates(state: &State) -> Vec<Candidate> {
    let candidate = |node: &crate::NodeRecord| Candidate {
        node_id: node.registration.node_id,
        rack: None,
        stays: true,
        is_lost: false,
        is_settled: true,
    };
    state.nodes().map(candidate).collect()
}

/// Applies steps until none is left, and returns the voters.
fn settle(state: &mut State, candidates: &[Candidate]) -> Vec<u32> {
    for _ in 0..20 {
        let Some(nodes) = next(state, candidates) else {
            let set = state.metadata_set.replicas.iter();
            let votes = set.take(state.metadata_votes());
            return votes.map(|one| one.node_id.0).collect();
        };
        apply(state, Command::SetVoters { nodes }).unwrap();
    }
    panic!("the voters never settle");
}

#[test]
fn a_cluster_that_grows_from_one_node_gets_three_and_then_five_voters() {
    for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (7, 5)] {
        let mut state = cluster(1, nodes);
        let all = candidates(&state);
        assert_eq!(settle(&mut state, &all).len(), voters, "{nodes} nodes");
    }
}

#[test]
fn a_voter_that_is_lost_is_succeeded_and_without_a_successor_kept() {
    let mut state = cluster(3, 4);
    let mut all = candidates(&state);
    (all[1].is_lost, all[1].is_settled) = (true, false);
    assert_eq!(settle(&mut state, &all), [1, 4, 3]);
    (all[2].is_lost, all[2].is_settled) = (true, false);
    assert_eq!(
        settle(&mut state, &all),
        [1, 4, 3],
        "nobody is left to vote"
    );
}

#[test]
fn two_of_five_that_are_lost_leave_three() {
    let mut state = cluster(5, 5);
    let mut all = candidates(&state);
    for lost in [0, 3] {
        (all[lost].is_lost, all[lost].is_settled) = (true, false);
    }
    assert_eq!(settle(&mut state, &all), [2, 3, 5]);
}

#[test]
fn fewer_than_three_come_only_by_removal() {
    let mut state = cluster(3, 3);
    let mut all = candidates(&state);
    for lost in [0, 1] {
        (all[lost].is_lost, all[lost].is_settled) = (true, false);
    }
    assert_eq!(settle(&mut state, &all), [1, 2, 3]);
    let mut all = candidates(&state);
    all[0].stays = false;
    assert_eq!(settle(&mut state, &all).len(), 1);
    assert_ne!(settle(&mut state, &all), [1]);
}

#[test]
fn newcomers_vote_once_they_have_been_there_for_a_while() {
    let mut state = cluster(1, 3);
    let mut all = candidates(&state);
    all[2].is_settled = false;
    assert_eq!(settle(&mut state, &all), [1]);
    all[2].is_settled = true;
    assert_eq!(settle(&mut state, &all), [1, 2, 3]);
}

#[test]
fn successors_come_from_the_racks_that_vote_least() {
    let mut state = cluster(3, 5);
    let mut all = candidates(&state);
    for (one, rack) in all.iter_mut().zip(["a", "b", "c", "b", "a"]) {
        one.rack = Some(rack.to_owned());
        one.is_settled = one.node_id.0 != 2;
    }
    // Two nodes are unavailable, so three voters remain.
    (all[1].is_lost, all[3].stays) = (true, true);
    let first = next(&state, &all).unwrap();
    assert_eq!(
        first,
        [1, 4, 3].map(NodeId),
        "rack b has no vote but the lost one"
    );
    assert_eq!(settle(&mut state, &all).len(), 3);
}

/// A cluster whose racks are named by letters, one letter per node.
struct Site {
    state: State,
    racks: Vec<char>,
}

impl Site {
    fn new(founders: u32, racks: &str) -> Self {
        Self {
            state: cluster(founders, racks.len() as u32),
            racks: racks.chars().collect(),
        }
    }

    /// The nodes while those of the racks in `lost` are lost.
    fn nodes(&self, lost: &str) -> Vec<Candidate> {
        let mut nodes = candidates(&self.state);
        for (node, &rack) in nodes.iter_mut().zip(&self.racks) {
            node.rack = Some(rack.to_string());
            node.is_lost = lost.contains(rack);
            node.is_settled = !node.is_lost;
        }
        nodes
    }

    /// Applies all steps, and returns the sorted racks of the voters.
    fn settle(&mut self, nodes: &[Candidate]) -> String {
        let voters = settle(&mut self.state, nodes).into_iter();
        let mut racks: Vec<char> = voters.map(|id| self.racks[id as usize - 1]).collect();
        racks.sort_unstable();
        racks.into_iter().collect()
    }

    fn settle_without(&mut self, lost: &str) -> String {
        let nodes = self.nodes(lost);
        self.settle(&nodes)
    }
}

#[test]
fn seeds_in_one_rack_give_up_their_majority_if_that_helps() {
    assert_eq!(Site::new(3, "aaabbcc").settle_without(""), "aabbc");
    assert_eq!(Site::new(3, "aaabc").settle_without(""), "abc");
    assert_eq!(Site::new(5, "aaabc").settle_without(""), "abc");
    assert_eq!(Site::new(3, "aaab").settle_without(""), "aaa");
}

#[test]
fn a_lost_rack_keeps_one_vote_until_it_is_drained() {
    let mut site = Site::new(5, "abcabcabc");
    assert_eq!(site.settle_without("c"), "aabbc");
    assert_eq!(site.settle_without("a"), "abbcc");
    assert_eq!(next(&site.state, &site.nodes("")), None);

    let mut nodes = site.nodes("a");
    for node in &mut nodes {
        node.stays = !node.is_lost;
    }
    assert_eq!(site.settle(&nodes), "bbbcc");
}

#[test]
fn a_quorum_without_a_spare_vote_gives_up_its_spread_until_the_rack_has_settled() {
    let mut site = Site::new(3, "abca");
    assert_eq!(site.settle_without("c"), "aab");

    let mut nodes = site.nodes("");
    nodes[2].is_settled = false;
    assert_eq!(site.settle(&nodes), "aab");
    assert_eq!(site.settle_without(""), "abc");
}

#[test]
fn the_quorum_does_not_shrink_to_voters_that_are_unreachable() {
    let site = Site::new(5, "aaabc");
    let mut nodes = site.nodes("");
    nodes[4].is_settled = false;

    assert_eq!(next(&site.state, &nodes), None);
}

proptest! {
    /// `settle` fails if the steps do not end.
    #[test]
    fn no_rack_has_a_majority_after_any_history(
        racks in "[a-d]{0,5}abc",
        founders in 1_u32..=3,
        history in proptest::collection::vec(proptest::collection::vec(0_u8..6, 8), 0..4),
    ) {
        let mut site = Site::new(founders, &racks);
        for conditions in history {
            let mut nodes = site.nodes("");
            for (node, condition) in nodes.iter_mut().zip(conditions) {
                node.is_lost = condition == 0;
                node.is_settled = condition > 1;
                node.stays = condition != 2;
            }
            site.settle(&nodes);
        }

        let voters = site.settle_without("");
        for rack in voters.chars() {
            prop_assert!(2 * voters.matches(rack).count() < voters.len(), "{}", voters);
        }
    }
}
