//! Resolves regular expression subscriptions when ACLs are enforced, so that a member matches only
//! the topics that it may describe.
//!
//! The group coordinator would match the pattern against all topics. The gateway therefore keeps
//! the pattern with the member's connection, and passes the matching topic names on with each
//! heartbeat. Clients send their pattern again on every new connection.

use std::collections::BTreeSet;

use floe_access::{Operation, Phase, Resource};
use floe_broker::api::consumer::{Heartbeat, TopicPattern};
use floe_model::{MemberId, TopicName};
use parking_lot::Mutex;

use crate::context::RequestContext;

/// The pattern subscription of the member on this connection.
#[derive(Debug, Default)]
pub(crate) struct PatternSubscription(Mutex<Option<Subscription>>);

#[derive(Debug)]
struct Subscription {
    member_id: MemberId,
    pattern: TopicPattern,
    /// The topics that the member also subscribes to by name.
    topics: BTreeSet<TopicName>,
}

impl RequestContext {
    /// Replaces the pattern in a heartbeat with the matching topic names, if ACLs are enforced.
    pub(crate) fn name_topics(&self, beat: &mut Heartbeat) {
        if self.broker().access_phase() != Some(Phase::Closed) {
            return;
        }
        let mut subscription = self.connection.pattern.0.lock();
        match beat.pattern.as_deref() {
            Some("") => *subscription = None,
            Some(text) => {
                // Leave an invalid pattern in the heartbeat, so that the coordinator rejects it.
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
