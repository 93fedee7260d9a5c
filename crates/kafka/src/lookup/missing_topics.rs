//! Logs the missing topics that Kafka clients request, because such clients usually wait silently.

use std::collections::BTreeSet;

use floe_model::TopicName;
use parking_lot::Mutex;

use crate::context::RequestContext;

/// The maximum number of topics that are logged. Clients choose the names, so the set of logged ones needs a bound.
const TOPICS_MAX: usize = 1_000;

/// The missing topics that have already been logged.
#[derive(Default)]
pub(crate) struct MissingTopics {
    /// Locked only for one read.
    logged: Mutex<BTreeSet<TopicName>>,
}

impl MissingTopics {
    /// Logs the first request for a missing topic, unless topics are created automatically.
    pub(crate) fn note(&self, cx: &RequestContext, topic: &TopicName) {
        if cx.broker().config().creates_topics_for_kafka() || !self.is_first(topic) {
            return;
        }
        let (peer_addr, client_id) = (cx.peer_addr, cx.client_id.as_deref().unwrap_or(""));
        tracing::warn!(
            %topic, %peer_addr, client_id,
            "a Kafka client is waiting for a topic that does not exist: \
             create it with `floe topic create`, or set topics.auto_create"
        );
    }

    fn is_first(&self, topic: &TopicName) -> bool {
        let mut logged = self.logged.lock();
        logged.len() < TOPICS_MAX && logged.insert(topic.clone())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn each_topic_is_told_once_and_a_client_that_makes_names_up_does_not_fill_the_log() {
        let missing = MissingTopics::default();
        let is_first = |number: usize| {
            let topic = TopicName::new(format!("t{number}")).unwrap();
            missing.is_first(&topic)
        };
        assert!(is_first(0) && !is_first(0));
        let logged = (0..2 * TOPICS_MAX).filter(|&number| is_first(number));
        assert_eq!(logged.count(), TOPICS_MAX - 1);
    }
}
