//! Findings about the cluster as a whole: the metadata quorum, unreachable nodes, outdated builds and low
//! replication factors.

use std::collections::BTreeMap;

use floe_metadata::{DesiredNodeState, State};
use floe_model::NodeId;
use floe_raft::RaftGroup;

use super::finding::{Finding, MetadataVotes};
use crate::core::Core;
use crate::features::recovery::findings::given_up_among;
use crate::report::wording::Names;

/// The replication factor that a partition needs in order to tolerate a failure.
const REPLICAS_SAFE: u32 = 3;

impl MetadataVotes {
    /// Returns the voters of the metadata quorum and which of them are unreachable. Returns `None` if this node has no
    /// replica of the metadata yet.
    pub(crate) fn of(core: &Core) -> Option<Self> {
        let voters = core.controller.group().as_ref().map(RaftGroup::voters)?;
        let voters: Vec<_> = voters.iter().map(|voter| voter.node_id).collect();
        let unreachable = voters.iter().filter(|&&node| !core.is_running(node));
        let unreachable: Vec<_> = unreachable.copied().collect();
        Some(Self {
            given_up: given_up_among(&core.metadata.state(), &unreachable),
            unreachable,
            voters,
        })
    }

    /// How many more voters may fail.
    pub(crate) fn failures_tolerated(&self) -> usize {
        let alive = self.voters.len() - self.unreachable.len();
        alive.saturating_sub(self.voters.len() / 2 + 1)
    }
}

pub(super) fn check(core: &Core, state: &State) -> Vec<Finding> {
    let mut findings = Vec::new();
    let metadata = check_metadata(core, state);
    let has_controller = !matches!(metadata, Some(Finding::WithoutController(_)));
    findings.extend(metadata);
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let unreachable: Vec<_> = nodes.filter(|&node| !core.is_running(node)).collect();
    if !unreachable.is_empty() {
        let mut candidates = unreachable.iter().copied();
        let removable = candidates.find(|&node| has_controller && can_remove(core, state, node));
        findings.push(Finding::NodesUnreachable {
            given_up: given_up_among(state, &unreachable),
            nodes: unreachable,
            removable,
        });
    }
    let links = core.broken_links().into_iter();
    findings.extend(links.map(|(one, other)| Finding::LinkDown(one, other)));
    findings.extend(check_topics(state));
    findings.extend(check_builds(core, state));
    findings
}

/// Whether every replica on the unreachable node `lost` can be moved to another node. Disk space is not considered.
fn can_remove(core: &Core, state: &State, lost: NodeId) -> bool {
    let stays = |&node: &NodeId| {
        core.is_running(node) && matches!(state.desired_state(node), DesiredNodeState::Stay)
    };
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let staying: Vec<_> = nodes.filter(stays).collect();
    state.replica_sets().all(|set| {
        let replicas: Vec<_> = set.replicas.iter().map(|one| one.node_id).collect();
        !replicas.contains(&lost) || can_replace(&replicas, lost, &staying)
    })
}

/// Whether a Raft group can replace its replica on `lost`: the other replicas must be running and form a majority,
/// and another node must be available.
pub(super) fn can_replace(replicas: &[NodeId], lost: NodeId, staying: &[NodeId]) -> bool {
    let mut others = replicas.iter().filter(|&&node| node != lost);
    replicas.len() >= REPLICAS_SAFE as usize
        && staying.len() >= replicas.len()
        && others.all(|node| staying.contains(node))
}

fn check_metadata(core: &Core, state: &State) -> Option<Finding> {
    let votes = MetadataVotes::of(core)?;
    let Some(controller) = core.working_controller() else {
        return Some(Finding::WithoutController(votes));
    };
    if !core.is_alive(controller) {
        let node = core.config.node_id;
        return Some(Finding::ControllerUnreachable { node, controller });
    }
    // A single-node cluster is assumed to be intentional, so it is not reported as having too few voters.
    let has_too_few_voters = votes.voters.len() < 3 && state.nodes().count() > 1;
    let is_short = has_too_few_voters || !votes.unreachable.is_empty();
    is_short.then_some(Finding::MetadataAtRisk(votes))
}

/// Finds the nodes whose older builds prevent raising the feature level.
fn check_builds(core: &Core, state: &State) -> Option<Finding> {
    let (level, newest) = (state.level(), core.config.level_newest);
    let is_older = |node: &NodeId| {
        let process = core.raft.process_at(*node);
        core.is_alive(*node) && process.is_some_and(|process| process.levels.newest < newest)
    };
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let nodes: Vec<_> = nodes.filter(is_older).collect();
    (level < newest && !nodes.is_empty()).then_some(Finding::OldBuilds { nodes, level })
}

/// Finds the topics that tolerate no failure, although the cluster has enough nodes for more replicas.
fn check_topics(state: &State) -> impl Iterator<Item = Finding> {
    let nodes = u32::try_from(state.nodes().count()).unwrap_or(u32::MAX);
    let possible = nodes.min(REPLICAS_SAFE);
    let mut few: BTreeMap<u32, Names> = BTreeMap::new();
    for topic in state.topics_by_name() {
        let replicas = topic.replicas_min();
        if replicas < possible {
            let names = few.entry(replicas).or_default();
            names.add(|| topic.name.to_string());
        }
    }
    few.into_iter()
        .map(move |(replicas, topics)| Finding::FewReplicas {
            topics,
            replicas,
            possible,
        })
}
