//! Keeps the cluster-wide topic defaults, and shares them with the topics.
//!
//! Invariant: the settings of every stored topic refer to the current defaults, so no reader can overlook them.

use std::sync::Arc;

use crate::{State, Topic, TopicDefaults};

impl State {
    /// The defaults that were set for all topics.
    #[must_use]
    pub fn topic_defaults(&self) -> &TopicDefaults {
        &self.topic_defaults
    }

    /// Stores every topic again with the current defaults, which also reports it as changed.
    pub(crate) fn share_topic_defaults(&mut self) {
        let topics = self.topics.clone();
        for topic in topics.values().map(Arc::as_ref) {
            self.store_topic(Topic::clone(topic));
        }
    }
}
