//! Warns before the removal of a node that other nodes list in `cluster.seeds`.
//!
//! Invariant: the warning is omitted only if some node has reported its seeds.

use std::time::Duration;

use floe_client::NodeSetting;
use floe_process::stderr::say;
use futures::future::join_all;

use crate::connect::connection::Connection;

/// The timeout for asking a node about its settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the remaining nodes for their seeds, and warns if `node` is or may be one of them.
pub(super) async fn warn_if_seed(connection: &Connection, node: u32) {
    let admin = connection.admin().timeout(SETTINGS_TIMEOUT);
    let cluster = admin.cluster().await;
    let mut others = cluster.map(|cluster| cluster.nodes).unwrap_or_default();
    others.retain(|other| other.alive && other.node.0 != node);

    let asked = others.iter().map(|it| admin.node_settings(&it.client_addr));
    let answers = join_all(asked).await;
    let reported: Vec<NodeSetting> = answers.into_iter().flatten().flatten().collect();

    if let Some(warning) = warning(node, &reported) {
        say(warning);
    }
}

/// `reported` has the settings of all nodes that responded.
fn warning(node: u32, reported: &[NodeSetting]) -> Option<String> {
    let mut lists = reported.iter().filter(|it| it.name == "cluster.seeds");
    let is = if reported.is_empty() {
        "may be"
    } else if lists.any(|list| is_listed(node, &list.value)) {
        "is"
    } else {
        return None;
    };

    Some(format!(
        "warning: node {node} {is} in cluster.seeds; replace it there with a remaining node, on all nodes, because a new \
         or empty node can join only through a running seed"
    ))
}

/// Whether a list of the form `NODE_ID@HOST:PORT,...` has `node`.
fn is_listed(node: u32, seeds: &str) -> bool {
    let mut seeds = seeds.split(',').filter_map(|seed| seed.split_once('@'));
    seeds.any(|(id, _)| id.trim().parse::<u32>() == Ok(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_of_any_node_causes_the_warning_and_so_do_unknown_seeds() {
        let reported = ["1@a:1, 2@b:4", "", "13@c:1"].map(|seeds| NodeSetting {
            name: "cluster.seeds".to_owned(),
            value: seeds.to_owned(),
            is_default: false,
            source: String::new(),
            description: String::new(),
        });

        assert!(warning(2, &reported).unwrap().contains("node 2 is in"));
        assert!(warning(13, &reported).unwrap().contains("node 13 is in"));
        assert_eq!(warning(3, &reported), None);
        assert_eq!(warning(4, &reported), None);
        assert!(warning(4, &[]).unwrap().contains("node 4 may be in"));
    }
}
