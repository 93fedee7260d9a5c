//! Rebalance notifications for members of a consumer group.

use floe_model::TopicPartition;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// The number of events buffered for a slow subscriber.
pub(super) const EVENTS_KEPT: usize = 64;

/// A change in the partitions assigned to a group member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebalanceEvent {
    /// These partitions were assigned to the consumer.
    Assigned(Vec<TopicPartition>),
    /// These partitions were released in an orderly rebalance. With auto-commit, their processed
    /// messages were committed first. To act before the release, use
    /// [`before_revoke`](crate::ConsumerBuilder::before_revoke).
    Revoked(Vec<TopicPartition>),
    /// These partitions were reassigned without an orderly release, for example after a session
    /// timeout. Other members may already be reading them from the last committed offsets.
    Lost(Vec<TopicPartition>),
}

/// A subscription to rebalance events. Returned by
/// [`Consumer::rebalance_events`](crate::Consumer::rebalance_events).
#[derive(Debug)]
pub struct RebalanceEvents {
    pub(super) events: broadcast::Receiver<RebalanceEvent>,
}

impl RebalanceEvents {
    /// Waits for the next event. Returns `None` after the consumer is closed or dropped. A
    /// subscriber that falls behind receives only the newest 64 events. This method is cancel safe.
    pub async fn next(&mut self) -> Option<RebalanceEvent> {
        loop {
            match self.events.recv().await {
                Ok(event) => return Some(event),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}
