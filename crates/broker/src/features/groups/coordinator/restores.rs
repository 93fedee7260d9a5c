//! Finds the groups that read a topic which is being restored, and delays joins until the restored offsets apply.
//!
//! Kafka consumers keep their positions by topic name, so they would carry them from a deleted topic into the restored
//! one. Native consumers and the consumers of queues use topic ids, and need nothing of this.
//!
//! Invariant: from when a restore is loaded until its topic exists, no member begins to subscribe to the name. This
//! follows from the metadata alone, so it also holds after a failover.

use floe_group::classic::{assigned_partitions, subscribed_topics};
use floe_group::consumer::{Heartbeat, JOIN_EPOCH, TopicPattern};
use floe_group::{CONSUMER, MemberRefusal, MemberRequest};
use floe_metadata::State;
use floe_model::{GroupName, TopicName};

use super::ActiveCoordinator;
use super::members::is_kafka;
use crate::features::groups::request::Readers;

impl ActiveCoordinator {
    /// The groups of Kafka consumers that may have a position in a topic of this name.
    pub(super) fn readers(&self, topic: &TopicName) -> Readers {
        let state = self.core.metadata.state();
        let mut readers = Readers::default();

        for (name, group) in self.groups.iter() {
            if !is_kafka(group.kind()) {
                continue;
            }

            let is_reader = group.is_subscribed(topic.as_str()) || is_assigned(&state, name, topic);
            if is_reader && group.protocol_type() == CONSUMER && group.member_count() > 0 {
                readers.groups.push(name.clone());
            } else if !group.replication().is_idle() {
                readers.busy.insert(name.clone());
            }
        }
        readers
    }

    /// Notes that an expelled member is about to learn of it. A commit proves nothing, because a producer may send it.
    pub(super) fn note_expelled(&self, name: &GroupName, request: &MemberRequest) {
        if let Some(unaware) = self.coordinator.vacancies.lock().get_mut(name)
            && let Some(sender) = request.sender()
            && !matches!(request, MemberRequest::Commit(..))
        {
            unaware.remove(sender);
        }
    }

    /// Whether the client has to repeat its request later, because the offsets at which it would start are changing.
    pub(super) fn must_wait(
        &self,
        state: &State,
        name: &GroupName,
        request: &MemberRequest,
    ) -> bool {
        let is_join = match request {
            MemberRequest::Join(_) | MemberRequest::NativeJoin(_) => true,
            MemberRequest::ConsumerHeartbeat(beat) => beat.member_epoch == JOIN_EPOCH,
            _ => false,
        };
        if is_join && self.coordinator.vacancies.lock().contains_key(name) {
            return true;
        }

        let mut restores = state.restores().all_running();
        restores.any(|it| self.begins_to_read(name, request, &it.topic.name) && it.is_loaded())
    }

    /// The answer to a request that has to wait. An expelled member must learn of that at once, because kafka-python abandons a
    /// join when its metadata changes back, and would read on from its old position without being a member.
    pub(super) fn refusal_of_waiting(
        &self,
        name: &GroupName,
        request: &MemberRequest,
    ) -> MemberRefusal {
        let (MemberRequest::Join(_), Some(sender)) = (request, request.sender()) else {
            return MemberRefusal::Loading;
        };

        let description = self.groups.get(name).map(|group| group.describe());
        let mut members = description.iter().flat_map(|it| &it.members);
        if members.any(|member| member.member_id == sender.as_str()) {
            MemberRefusal::Loading
        } else {
            MemberRefusal::UnknownMember
        }
    }

    fn begins_to_read(&self, name: &GroupName, request: &MemberRequest, topic: &TopicName) -> bool {
        match request {
            MemberRequest::Join(join) if join.protocol_type == CONSUMER => {
                let metadata = join.protocols.first().map(|one| one.metadata.as_slice());
                let topics = metadata.and_then(subscribed_topics);
                topics.is_none_or(|topics| topics.contains(topic.as_str()))
            }
            MemberRequest::ConsumerHeartbeat(beat) if beat.member_epoch == JOIN_EPOCH => {
                subscribes(beat, topic)
            }
            // A member can also change its subscription. One that was expelled must be told so instead.
            MemberRequest::ConsumerHeartbeat(beat) if beat.member_epoch > JOIN_EPOCH => {
                let group = self.groups.get(name).filter(|it| it.member_count() > 0);
                subscribes(beat, topic) && group.is_some_and(|it| !it.is_subscribed(topic.as_str()))
            }
            _ => false,
        }
    }
}

/// Whether the stored assignment of a classic group has the topic. The next coordinator would continue with it.
fn is_assigned(state: &State, group: &GroupName, topic: &TopicName) -> bool {
    let records = state.group(group).into_iter();
    let assignments = records.flat_map(|record| record.assignments.values());

    assignments
        .filter_map(|bytes| assigned_partitions(bytes))
        .any(|assigned| assigned.contains_key(topic.as_str()))
}

fn subscribes(beat: &Heartbeat, topic: &TopicName) -> bool {
    let pattern = beat.pattern.as_deref();
    let pattern = pattern.and_then(|text| TopicPattern::new(text).ok());

    beat.topics.as_ref().is_some_and(|it| it.contains(topic))
        || pattern.is_some_and(|it| it.matches(topic.as_str()))
}
