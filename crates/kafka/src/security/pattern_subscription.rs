//! Subscriptions by regular expression where rules are kept to: members find the topics that they may know of.
//!
//! A consumer group matches a pattern with all topics. So the pattern stays here, on the connection of the member,
//! and with each heartbeat the group is told the names that it finds. Clients say their pattern again on every
//! new connection.

use std::collections::BTreeSet;

use floe_access::{Operation, Phase, Resource};
use floe_broker::api::consumer::{Heartbeat, TopicPattern};
use floe_model::{MemberId, TopicName};
use parking_lot::Mutex;

use crate::context::RequestContext;

/// What the member of a connection subscribes to.
#[derive(Debug, Default)]
pub(crate) struct PatternSubscription(Mutex<Option<Subscription>>);

#[derive(Debug)]
struct Subscription {
    member_id: MemberId,
    pattern: TopicPattern,
    /// Named besides.
    topics: BTreeSet<TopicName>,
}

impl RequestContext {
    /// Puts names in the place of a pattern, where the member may not know of every topic.
    pub(crate) fn name_topics(&self, beat: &mut Heartbeat) {
        if self.broker().access_phase() != Some(Phase::Closed) {
            return;
        }
        let mut subscription = self.connection.pattern.0.lock();
        match beat.pattern.as_deref() {
            Some("") => *subscription = None,
            Some(text) => {
                // One that is none the group refuses.
                let Ok(pattern) = TopicPattern::new(text) else {
                    return;
                };
                *subscription = Some(Subscription {
                    member_id: beat.member_id.clone(),
                    pattern,
                    topics: beat.topics.clone().unwrap_or_default(),
                });
                beat.pattern = Some(String::new());
            }
            None => {}
        }
        let subscription = subscription.as_mut();
        let Some(subscription) = subscription.filter(|one| one.member_id == beat.member_id) else {
            return;
        };
        if let Some(topics) = &beat.topics {
            subscription.topics.clone_from(topics);
        }
        let state = self.broker().metadata_state();
        let sees = |name: &&TopicName| {
            let topic = Resource::Topic(name.as_str());
            self.broker()
                .sees(&self.principal, Operation::Describe, topic)
        };
        let names = state.topics_by_name().map(|topic| &topic.name);
        let found = names.filter(|name| subscription.pattern.matches(name.as_str()));
        let found = found.filter(sees).cloned();
        beat.topics = Some(found.chain(subscription.topics.iter().cloned()).collect());
    }
}
