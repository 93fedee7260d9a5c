//! Keeps the console from blaming ACLs for replicas that its list of topics lacks.
//!
//! The pages take a node's replicas that are in no listed topic to be hidden from the user. The nodes and the topics are
//! listed at different moments, so a topic that is deleted in between would look the same.

use floe_admin::health::hidden_replicas;
use floe_client::{Admin, NodeInfo, TopicInfo};

/// Counts only the replicas in `topics`, if ACLs hide nothing from the user of `admin`.
pub(super) async fn correct_counts(admin: &Admin, nodes: &mut [NodeInfo], topics: &[TopicInfo]) {
    let has_unlisted = nodes.iter().any(|node| hidden_replicas(topics, node) > 0);
    if !has_unlisted || !Box::pin(admin.bypasses_acls()).await.unwrap_or(false) {
        return;
    }

    for node in nodes {
        let unlisted = u32::try_from(hidden_replicas(topics, node)).unwrap_or(u32::MAX);
        node.replicas = node.replicas.saturating_sub(unlisted);
    }
}
