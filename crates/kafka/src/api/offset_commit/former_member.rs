//! Keeps a consumer that has lost its membership from committing its old positions as a non-member (ADR 80).
//!
//! aiokafka forgets its generation when it is expelled, and commits before it joins again. An empty group would take that
//! for a tool's reset, and lose the offsets that an operator has just stored. Only the connection tells the two apart.
//!
//! Invariant: a connection remembers one group, so the state of all connections is bounded by their number.

use std::time::Duration;

use floe_kafka_codec::KafkaError;
use parking_lot::Mutex;

use crate::context::RequestContext;

/// A consumer has this long by default to finish its work and join again. One that has begun to assign its own partitions
/// instead may commit after it.
const REJOIN_LIMIT: Duration = Duration::from_secs(300);

/// The group that has last told a connection that it is no member.
#[derive(Debug, Default)]
pub(crate) struct FormerMembership(Mutex<Option<Dismissal>>);

#[derive(Debug)]
struct Dismissal {
    group: String,
    at: Duration,
}

impl RequestContext {
    /// Notes the error with which a request of a classic group's member is answered.
    pub(crate) fn note_member_error(&self, group: &str, error: KafkaError) {
        if error == KafkaError::UNKNOWN_MEMBER_ID || error == KafkaError::ILLEGAL_GENERATION {
            *self.connection.former_membership.0.lock() = Some(Dismissal {
                group: group.to_owned(),
                at: self.env().clock.now(),
            });
        }
    }

    /// Notes that the client has a new assignment, for which it reads the committed offsets.
    pub(crate) fn note_assignment(&self, group: &str) {
        let mut dismissal = self.connection.former_membership.0.lock();
        dismissal.take_if(|it| it.group == group);
    }

    /// Whether the client has lost its membership of the group, and has not joined again.
    pub(crate) fn is_former_member(&self, group: &str) -> bool {
        let now = self.env().clock.now();
        let dismissal = self.connection.former_membership.0.lock();

        dismissal
            .as_ref()
            .is_some_and(|it| it.group == group && now < it.at + REJOIN_LIMIT)
    }
}
