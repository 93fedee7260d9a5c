//! Keeps transferring leaderships while the storm fault is active.

use std::time::Duration;

use floe_client::{Client, ElectLeaders, NodeId, TopicName};
use floe_env::Env;

use super::{RETRY, TOPIC, Workload, queue};
use crate::signals::Phase;

/// Between two moves.
const PAUSE: Duration = Duration::from_millis(150);

/// Works until everything was healed.
pub async fn storm(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let Some(client) = workload.connect(env).await else {
        return;
    };
    while workload.signals.phase() < Phase::Stop {
        if !workload.signals.is_storm() {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let node = u32::try_from(1 + env.rng.below(3)).unwrap_or(1);
        tokio::join!(
            move_leaders(&client, TOPIC, NodeId(node)),
            move_leaders(&client, queue::TOPIC, NodeId(node)),
            move_leaders(&client, queue::ORDERED_TOPIC, NodeId(node))
        );
        tokio::time::sleep(PAUSE).await;
    }
}

async fn move_leaders(client: &Client, topic: &str, to: NodeId) {
    let request = ElectLeaders {
        topic: TopicName::new(topic).ok(),
        partition: None,
        to: Some(to),
    };
    let admin = client.admin();
    let moved = tokio::time::timeout(Duration::from_secs(1), admin.elect_leaders(request));
    if let Ok(Err(error)) = moved.await {
        tracing::debug!(%error, "leaders not moved");
    }
}
