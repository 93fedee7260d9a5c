//! The part of a bundle that concerns the whole cluster: its members, feature levels, diagnosis and topics.
//!
//! Invariant: without a controller, all of it comes from the metadata of one node.

use std::collections::BTreeMap;

use floe_admin::gaps::{Gaps, Subject};
use floe_admin::health::Diagnosis;
use floe_client::{
    Admin, ClusterInfo, ClusterLevel, NodeId, NodeInfo, NodeState, PartitionInfo, TopicInfo,
    UpgradeCluster,
};
use serde::Serialize;

use super::all_topics;
use super::omissions::Omissions;

const NO_CONTROLLER: &str = "there is no controller";

#[derive(Serialize)]
pub(super) struct ClusterPart {
    cluster_id: String,
    name: String,
    controller: Option<NodeId>,
    coordinators: Vec<Option<NodeId>>,
    metadata_version: u64,
    members: Vec<NodeInfo>,
    node_states: Option<Vec<NodeState>>,
    feature_levels: Option<ClusterLevel>,
    diagnosis: Diagnosis,
    topics: Option<Vec<TopicPart>>,
    #[serde(skip)]
    cluster_omissions: Omissions,
    #[serde(skip)]
    topic_omissions: Omissions,
}

#[derive(Serialize)]
struct TopicPart {
    name: String,
    topic_id: String,
    configs: BTreeMap<String, String>,
    partitions: Vec<PartitionInfo>,
}

impl ClusterPart {
    pub(super) async fn collect(admin: &Admin, info: &ClusterInfo) -> Self {
        let dry_run = UpgradeCluster {
            without: Vec::new(),
            is_question: true,
        };
        let (node_states, feature_levels, diagnosis, topics) = futures::join!(
            Box::pin(node_states(admin, info)),
            Box::pin(admin.upgrade_cluster(dry_run)),
            Box::pin(diagnose(admin, info)),
            Box::pin(admin.topics()),
        );

        let mut cluster_omissions = Omissions::default();
        if info.controller.is_none() {
            cluster_omissions.add("a confirmed layout", NO_CONTROLLER.to_owned());
        }
        let node_states = cluster_omissions.keep("the states of the nodes", node_states);
        let feature_levels = feature_levels.map_err(|error| error.to_string());
        let feature_levels = cluster_omissions.keep("the feature levels", feature_levels);

        let mut topic_omissions = Omissions::default();
        let topics = topics.map_err(|error| error.to_string());
        let topics = topic_omissions.keep("the list of topics", topics);

        Self {
            cluster_id: info.cluster_id.to_string(),
            name: info.name.clone(),
            controller: info.controller,
            coordinators: info.coordinators.clone(),
            metadata_version: info.metadata_version,
            members: info.nodes.clone(),
            node_states,
            feature_levels,
            diagnosis,
            topics: topics.map(|topics| topics.into_iter().map(TopicPart::new).collect()),
            cluster_omissions,
            topic_omissions,
        }
    }

    pub(super) fn add_gaps(&self, gaps: &mut Gaps) {
        self.cluster_omissions.report(Subject::Controller, gaps);
        self.topic_omissions.report(all_topics(), gaps);
    }
}

impl TopicPart {
    fn new(topic: TopicInfo) -> Self {
        Self {
            name: topic.name.to_string(),
            topic_id: topic.topic_id.to_string(),
            configs: topic.configs,
            partitions: topic.partitions,
        }
    }
}

/// Without a controller, a request for confirmed states would only be retried until its timeout.
async fn node_states(admin: &Admin, info: &ClusterInfo) -> Result<Vec<NodeState>, String> {
    let informant = info.nodes.iter().find(|node| node.node == info.answered_by);
    let states = match (info.controller, informant) {
        (None, Some(node)) => admin.last_known_nodes(&node.client_addr).await,
        _ => admin.node_states().await,
    };
    states.map_err(|error| error.to_string())
}

/// The suggested commands get no connection flags, which would name the caller's files.
async fn diagnose(admin: &Admin, info: &ClusterInfo) -> Diagnosis {
    let mut diagnosis = Diagnosis::ask(admin, &info.nodes, "").await;

    // Orphans can be recognized only if all coordinators respond.
    if diagnosis.unknown.is_empty() && info.coordinators.iter().all(Option::is_some) {
        diagnosis.add_orphaned_transactions(admin, "").await;
    }
    diagnosis
}
