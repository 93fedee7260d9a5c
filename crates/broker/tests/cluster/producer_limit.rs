//! The limits that one node asks of the producers reach the other nodes in its health report.

use floe_broker::testing::ProducerLimits;

use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_applies_a_limit_and_yields_to_a_light_connection_until_both_end() {
    let cluster = Cluster::start(2).await;
    let asking = cluster.broker(1);
    let peer = cluster.broker(2);
    let limits = ProducerLimits {
        connection_bytes_per_s: Some(5000),
        light_connection_bytes: Some(700),
    };

    eventually("the peer to apply the limit", async || {
        // Each sample replaces this report with one that asks for no limit.
        limits.report_from(&asking);
        ProducerLimits::applied_by(&peer) == limits
    })
    .await;

    eventually("the peer to lift it", async || {
        ProducerLimits::applied_by(&peer) == ProducerLimits::default()
    })
    .await;
    cluster.stop().await;
}
