//! Findings about a node whose disk was restored to an older state, with their text.

use std::time::Duration;

use floe_metadata::State;
use floe_model::NodeId;
use floe_rpc::{FindingReport, Severity};

use crate::features::lifecycle::Lifecycle;
use crate::report::message::Message;
use crate::report::wording::{Names, choose, name_of};

/// How long the loss of an only replica's newest records is reported.
const REWOUND_REPORTED_FOR: Duration = Duration::from_secs(86_400);

/// What a restored node is doing, or waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RestoreStage {
    /// The cluster's feature level has no command to replace the metadata replica.
    BelowLevel,
    /// The metadata quorum has not replaced the node's replica yet.
    AwaitsController,
    /// This many replicas are being replaced.
    Rebuilding(usize),
    /// These Raft groups have no majority without the node.
    WithoutMajority(Names),
    /// These Raft groups continued from their only replica.
    Rewound(Names),
}

pub(crate) fn check(lifecycle: &Lifecycle, state: &State) -> Vec<FindingReport> {
    let core = &lifecycle.core;
    let node = core.config.node_id;
    let finding = |stage: RestoreStage| {
        stage
            .message(node)
            .finding("node_restored", Some(node), stage.severity())
    };
    if core.journal.starts().is_all_outdated() {
        return vec![finding(match *lifecycle.restore.is_below_level.lock() {
            true => RestoreStage::BelowLevel,
            false => RestoreStage::AwaitsController,
        })];
    }
    let (mut rebuilding, mut stuck, mut rewound) = (0, Names::default(), Names::default());
    for (set, _) in core.outdated_replicas(state) {
        let others = set.replicas.iter().filter(|one| one.node_id != node);
        let usable =
            others.filter(|one| !state.is_damaged(one.replica_id) && core.is_running(one.node_id));
        match 2 * usable.count() > set.kept().count() || set.kept().count() == 1 {
            true => rebuilding += 1,
            false => stuck.add(|| name_of(state, set.raft_group)),
        }
    }
    if let Some((since, groups)) = &*lifecycle.restore.rewound.lock()
        && core.env.clock.now().saturating_sub(*since) < REWOUND_REPORTED_FOR
    {
        let existing = groups
            .iter()
            .filter(|&&group| state.replica_set(group).is_some());
        existing.for_each(|&group| rewound.add(|| name_of(state, group)));
    }
    let stages = [
        (rebuilding > 0).then_some(RestoreStage::Rebuilding(rebuilding)),
        (!stuck.is_empty()).then_some(RestoreStage::WithoutMajority(stuck)),
        (!rewound.is_empty()).then_some(RestoreStage::Rewound(rewound)),
    ];
    stages.into_iter().flatten().map(finding).collect()
}

impl RestoreStage {
    pub(super) fn severity(&self) -> Severity {
        match self {
            Self::BelowLevel | Self::AwaitsController | Self::WithoutMajority(_) => Severity::Error,
            Self::Rebuilding(_) | Self::Rewound(_) => Severity::Warning,
        }
    }

    pub(super) fn message(&self, node: NodeId) -> Message {
        let restored = format!("node {node}'s data directory was restored to an older state");
        let accept = "stop this node and let its outdated replicas vote, which can lose records:  \
                      floe log accept-restore DIR --accept-loss";
        match self {
            Self::BelowLevel => Message::new(
                format!("{restored}, and the cluster's feature level is too low to rebuild it"),
                "start the node with an empty data directory, or finish the upgrade",
            )
            .command("floe cluster upgrade"),
            Self::AwaitsController => Message::new(
                format!("{restored}, so it does not vote until the other nodes have replaced its metadata replica"),
                format!("start the other nodes, and the rebuild proceeds automatically; if they can never form a majority, {accept}"),
            ),
            Self::Rebuilding(replicas) => Message::new(
                format!("{restored}, and {replicas} of its replicas {} being rebuilt", choose(*replicas, "is", "are")),
                "replicas are rebuilt from other nodes automatically; keep the other nodes running meanwhile",
            )
            .command("floe cluster partitions --unhealthy"),
            Self::WithoutMajority(groups) => Message::new(
                format!("{restored}, and the other replicas of {groups} form no majority that could replace its replica"),
                format!("start the nodes with the other replicas; if too few exist, {accept}"),
            ),
            Self::Rewound(groups) => Message::new(
                format!("{restored}, and it had the only replica of {groups}, so any later records are lost"),
                "new records follow a gap in the offsets; restart any producer that has failed",
            ),
        }
    }
}
