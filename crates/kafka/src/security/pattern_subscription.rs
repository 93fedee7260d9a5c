//! Resolves regular expression subscriptions when ACLs are enforced, so that a member matches only
//! the topics that it may describe.
//!
//! The group coordinator would match the pattern against all topics. The gateway therefore has it store the pattern in
//! its dormant form, and passes the matching topic names on with each heartbeat.
//!
//! Invariant: the member's record in the metadata has the pattern, because a client does not repeat it on a new connection.

use floe_access::{Operation, Phase, Resource};
use floe_broker::api::consumer::{Heartbeat, TopicPattern, stored_pattern};
use floe_model::{GroupName, MembershipKind, TopicName};
use parking_lot::Mutex;

use crate::context::RequestContext;

/// The pattern that a connection has compiled last.
#[derive(Debug, Default)]
pub(crate) struct PatternCache(Mutex<Option<TopicPattern>>);

impl PatternCache {
    fn compile(&self, text: &str) -> Option<TopicPattern> {
        let mut last = self.0.lock();
        if last.as_ref().is_none_or(|it| it.as_str() != text) {
            *last = TopicPattern::active(text).ok();
        }
        last.clone()
    }
}

impl RequestContext {
    /// Replaces the member's pattern with the matching topic names while ACLs are enforced, and restores it afterwards.
    pub(crate) fn name_topics(&self, group: &GroupName, beat: &mut Heartbeat) {
        let broker = self.broker();
        let cache = &self.connection.pattern;
        let state = broker.metadata_state();
        let record = state
            .group(group)
            .filter(|it| it.kind == MembershipKind::Consumer);
        let member = record.and_then(|it| it.members.get(&beat.member_id));
        let (stored, mut named) = member.and_then(stored_pattern).unwrap_or_default();

        let dormant = TopicPattern::inside_dormant(&stored).and_then(|text| cache.compile(text));
        if let Some(dormant) = &dormant {
            named.retain(|name| !dormant.matches(name.as_str()));
            beat.topics.get_or_insert_with(|| named.clone());
            beat.pattern
                .get_or_insert_with(|| dormant.as_str().to_owned());
        }

        let text = beat.pattern.as_deref().unwrap_or(&stored);
        if text.is_empty() || matches!(broker.access_phase(), Some(Phase::Open | Phase::Prepared)) {
            return;
        }
        // An invalid pattern stays in the heartbeat, so that the coordinator rejects it.
        let Some(pattern) = cache.compile(text) else {
            return;
        };

        let sees = |name: &&TopicName| {
            let topic = Resource::Topic(name.as_str());
            broker.sees(&self.principal, Operation::Describe, topic)
        };
        let names = state.topics_by_name().map(|topic| &topic.name);
        let found = names.filter(|name| pattern.matches(name.as_str()));
        beat.topics
            .get_or_insert(named)
            .extend(found.filter(sees).cloned());
        beat.pattern = Some(pattern.to_dormant());
    }
}
