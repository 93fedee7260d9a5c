//! Remembers the producers that ask for weak durability (ADR 71).
//!
//! Invariant: the table has at most [`ENTRIES_MAX`] entries, and reports nothing older than [`WINDOW`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use floe_model::{Acks, TopicId, truncated};

const ENTRIES_MAX: usize = 1024;
const WINDOW: Duration = Duration::from_secs(15 * 60);
pub(super) const CLIENT_ID_BYTES_MAX: usize = 128;
/// A full table of producers is searched for old entries at most this often.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);

/// The latest request of a producer for one topic.
#[derive(Clone, Copy)]
pub(crate) struct WeakWrite {
    pub(crate) acks: Acks,
    pub(crate) host: IpAddr,
    pub(crate) at: Duration,
}

/// The producers with `acks=0` or `acks=1`, by topic and client id.
#[derive(Default)]
pub(crate) struct WeakProducers {
    topics: BTreeMap<TopicId, BTreeMap<String, WeakWrite>>,
    count: usize,
    purged_at: Duration,
}

impl WeakProducers {
    /// Allocates only for a new producer, and ignores it if the table is full.
    pub(crate) fn note(&mut self, topic: TopicId, client_id: &str, write: WeakWrite) {
        let client_id = truncated(client_id, CLIENT_ID_BYTES_MAX);
        let clients = self.topics.get_mut(&topic);
        if let Some(known) = clients.and_then(|clients| clients.get_mut(client_id)) {
            *known = write;
            return;
        }
        if self.count == ENTRIES_MAX && write.at >= self.purged_at + PURGE_INTERVAL {
            self.purge(write.at);
        }
        if self.count < ENTRIES_MAX {
            self.count += 1;
            self.topics
                .entry(topic)
                .or_default()
                .insert(client_id.to_owned(), write);
        }
    }

    fn purge(&mut self, now: Duration) {
        self.topics.retain(|_, clients| {
            clients.retain(|_, write| now <= write.at + WINDOW);
            !clients.is_empty()
        });
        self.count = self.topics.values().map(BTreeMap::len).sum();
        self.purged_at = now;
    }

    pub(crate) fn recent(&mut self, now: Duration) -> Vec<(TopicId, String, WeakWrite)> {
        self.purge(now);
        let mut recent = Vec::new();
        for (topic, clients) in &self.topics {
            recent.extend(
                clients
                    .iter()
                    .map(|(id, write)| (*topic, id.clone(), *write)),
            );
        }
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

    #[test]
    fn producers_are_bounded_and_forgotten() {
        let write = |at| WeakWrite {
            acks: Acks::Leader,
            host: [127, 0, 0, 1].into(),
            at,
        };
        let (mut producers, topic) = (WeakProducers::default(), TopicId([1; 16]));
        for number in 0..2 * ENTRIES_MAX {
            producers.note(topic, &number.to_string(), write(Duration::ZERO));
        }
        assert_eq!(producers.recent(WINDOW).len(), ENTRIES_MAX);
        producers.note(topic, "0", write(WEEK));
        producers.note(topic, &"€".repeat(999), write(WEEK));
        let ids: Vec<_> = producers
            .recent(WEEK)
            .into_iter()
            .map(|one| one.1)
            .collect();
        assert_eq!(ids, ["0".to_owned(), "€".repeat(42)]);
        assert!(producers.recent(2 * WEEK).is_empty());
    }
}
