//! Reassigns replicas between nodes while the migration fault is active, as an operator would with Kafka's
//! tools.

use std::convert::Infallible;
use std::time::Duration;

use floe_broker::Broker;
use floe_env::Rng;
use floe_model::{NodeId, PartitionIndex, TopicName};

use super::joint::abandon_changes;
use super::{RETRY, TOPIC};
use crate::signals::Signals;

/// Between two orders, at most.
const PAUSE_MS: u64 = 800;
const LIMIT: Duration = Duration::from_secs(1);

/// Requests reassignments through this node, and abandons membership changes on it, for as long as it runs.
pub async fn migrate(broker: &Broker, signals: &Signals, rng: &Rng, nodes: u32) -> Infallible {
    tokio::select! {
        biased;
        never = abandon_changes(broker, signals, rng) => never,
        never = reassign(broker, signals, rng, nodes) => never,
    }
}

async fn reassign(broker: &Broker, signals: &Signals, rng: &Rng, nodes: u32) -> Infallible {
    loop {
        if !signals.is_migration() {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        order(broker, signals, rng, nodes).await;
        tokio::time::sleep(Duration::from_millis(1 + rng.below(PAUSE_MS))).await;
    }
}

async fn order(broker: &Broker, signals: &Signals, rng: &Rng, nodes: u32) {
    let Ok(topic) = TopicName::new(TOPIC) else {
        return;
    };
    let partitions = broker
        .topic_named(&topic)
        .map_or(0, |info| info.partitions.len() as u64);
    if partitions == 0 {
        return;
    }
    let partition = u32::try_from(rng.below(partitions)).unwrap_or(0);
    signals.migrates(partition);
    // Occasionally cancel the reassignment in progress.
    let places = (!rng.chance(0.1)).then(|| draw(rng, nodes));
    let index = PartitionIndex(partition);
    match broker
        .move_replicas(&topic, index, places.clone(), LIMIT)
        .await
    {
        Ok(_) => tracing::debug!(partition, ?places, "replicas move"),
        Err(error) => tracing::debug!(partition, %error, "replicas not moved"),
    }
}

/// Chooses all nodes or all but one, in random order. A single replica could lose data legitimately.
fn draw(rng: &Rng, nodes: u32) -> Vec<NodeId> {
    let mut left: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
    let mut drawn = Vec::new();
    while !left.is_empty() {
        let place = usize::try_from(rng.below(left.len() as u64)).unwrap_or(0);
        drawn.push(left.swap_remove(place));
    }
    if drawn.len() > 2 && rng.chance(0.6) {
        drawn.pop();
    }
    drawn
}
