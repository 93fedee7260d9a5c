//! The client waits for a slow leader or coordinator, but not for one that is silent or has been replaced.

use std::time::Duration;

use floe_client::{NodeId, Start};

use crate::fake::{Cluster, eventually};

/// Longer than the usual timeout of a first attempt.
const SLOW: Duration = Duration::from_millis(2300);
/// Shorter than an extended attempt, so a request fails unless it abandons a useless attempt.
const TIMEOUT: Duration = Duration::from_secs(19);

async fn with_slow_leader(delay: Duration) -> (Cluster, floe_client::TopicName) {
    let cluster = Cluster::start(2).await;
    let orders = cluster.topic("orders", 1);
    cluster.move_leader(&orders, 0, 1);
    cluster
        .shared
        .state
        .lock()
        .lookup_delays
        .insert(NodeId(1), delay);
    (cluster, orders)
}

#[tokio::test]
async fn a_slow_leader_or_coordinator_is_asked_only_once() {
    let (cluster, _) = with_slow_leader(SLOW).await;
    cluster.shared.state.lock().groups.read_delay = Some(SLOW);
    let client = cluster.client().await;
    let admin = client.admin();
    let (starts, ends, committed) = tokio::join!(
        admin.offsets("orders", Start::Start),
        admin.offsets("orders", Start::End),
        admin.group_offsets("billing"),
    );
    assert_eq!(starts.unwrap(), ends.unwrap());
    assert!(committed.unwrap().is_empty());
    assert_eq!(cluster.shared.state.lock().lookups, 2);
    assert_eq!(client.stats().retries, 0);
}

#[tokio::test]
async fn an_attempt_ends_when_its_leader_is_silent_or_replaced() {
    let run = async |is_silent: bool| {
        let (cluster, orders) = with_slow_leader(2 * TIMEOUT).await;
        let client = cluster.client().await;
        let admin = client.admin().timeout(TIMEOUT);
        let fail = async {
            eventually("the lookup", async || {
                cluster.shared.state.lock().lookups > 0
            })
            .await;
            if is_silent {
                cluster.pause(1, true);
                eventually("a retry", async || client.stats().retries > 0).await;
                cluster.pause(1, false);
            }
            cluster.move_leader(&orders, 0, 2);
        };
        let (found, ()) = tokio::join!(admin.offsets("orders", Start::Start), fail);
        assert_eq!(found.unwrap().len(), 1);
    };
    tokio::join!(Box::pin(run(true)), Box::pin(run(false)));
}
