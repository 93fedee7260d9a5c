//! A node that has stopped leaves no memory behind.

use std::net::Ipv4Addr;
use std::sync::Arc;

use floe_access::Principal;
use floe_broker::{Admin, NodeConfig, start_node};
use floe_env::Env;
use floe_model::NodeId;

use crate::harness::{PATIENCE, eventually, topic_name};

/// Every feature holds the node's core, which holds the clock, so a cycle of references anywhere would keep that alive.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_node_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = NodeConfig::single(NodeId(1), dir.path().to_owned());
    config.journal.journal_bytes = 64 << 20;
    config.journal.journal_segment_bytes = 8 << 20;
    config.journal.prewrite = false;

    let env = Env::real().unwrap();
    let clock = Arc::downgrade(&env.clock);
    let node = start_node(config, env).await.unwrap();
    let broker = node.broker();
    eventually("readiness", async || broker.readiness().is_empty()).await;

    let principal = Principal::anonymous(Ipv4Addr::LOCALHOST.into());
    let admin = Admin::new(&broker, &principal);
    admin.create_for_kafka(&topic_name("orders")).await.unwrap();
    drop(broker);
    assert_ne!(clock.strong_count(), 0);

    node.shutdown(PATIENCE).await.unwrap();
    eventually("the node to be freed", async || clock.strong_count() == 0).await;
}
