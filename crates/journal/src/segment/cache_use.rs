//! Decides whether a replica's partition segments are written through the page cache.
//!
//! Filling the page cache costs more CPU time than the writes themselves, so it is done only for records that a
//! consumer is likely to read from this node. The decision affects only speed, never the contents of a file.

use std::time::Duration;

use crate::shared::Node;

/// For this long after a fetch from a partition's segments, the partition counts as having a lagging consumer.
const CONSUMER_LAGS_FOR: Duration = Duration::from_secs(30);

/// What is known about the readers of one replica's segments.
#[derive(Default)]
pub(crate) struct CacheUse {
    /// Whether this replica appended its newest entry as the leader. Most consumers read from the leader.
    pub(crate) is_leader: bool,
    /// When a consumer last needed records that were no longer in memory.
    pub(crate) fetched_at: Option<Duration>,
}

impl CacheUse {
    /// Whether the replica's segments belong in the page cache. A leader caches them for consumers that start later.
    /// While segment writes hold up producers, it does so only for a consumer that already lags, as a follower
    /// always does.
    pub(crate) fn is_worthwhile(&self, node: &Node) -> bool {
        self.is_worthwhile_if(node, node.budget.is_backlogged())
    }

    pub(crate) fn is_worthwhile_if(&self, node: &Node, holds_up_producers: bool) -> bool {
        let is_recent = |at| node.clock.now() < at + CONSUMER_LAGS_FOR;
        (self.is_leader && !holds_up_producers) || self.fetched_at.is_some_and(is_recent)
    }
}
