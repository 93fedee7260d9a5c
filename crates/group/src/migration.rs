//! A group of Kafka clients, which changes between the classic protocol and KIP-848 while it has members (ADR 15).
//!
//! A mixed group is a KIP-848 group in which some members send classic requests. The first KIP-848 member upgrades a stable
//! classic group. When the last one has gone, the group is downgraded.
//!
//! Invariants:
//! - The state machine is replaced only while it has no change in flight and owes no response.
//! - A conversion is stored by the new state machine's first proposal. A coordinator that fails earlier leaves the group as
//!   it was.
//! - A refused member converts nothing.

use std::sync::Arc;

use floe_model::{Generation, GroupName, Level, MembershipKind};

use crate::classic::{self, ClassicGroup};
use crate::consumer::{self, ConsumerGroup, Heartbeat, JOIN_EPOCH};
use crate::{
    Action, Description, Event, GroupState, MemberRefusal, MemberRequest, Membership, Obstacle,
    Record, Replication, Topics,
};

enum Machine {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
}

/// One classic, KIP-848 or mixed group on its coordinator.
pub struct KafkaGroup {
    machine: Machine,
    name: GroupName,
    classic_limits: classic::Limits,
    consumer_limits: consumer::Limits,
    topics: Arc<Topics>,
    level: Level,
    room_bytes: usize,
}

impl KafkaGroup {
    /// Creates an empty group, which uses KIP-848 if `kind` is `Consumer`, and otherwise the classic protocol. `generation`
    /// is 0 for a new group, or the last generation of a deleted group with the same name.
    #[must_use]
    pub fn new(
        name: GroupName,
        kind: MembershipKind,
        generation: Generation,
        topics: Arc<Topics>,
        classic_limits: classic::Limits,
        consumer_limits: consumer::Limits,
    ) -> Self {
        let machine = if kind == MembershipKind::Consumer {
            let topics = Arc::clone(&topics);
            let group = ConsumerGroup::new(name.clone(), kind, generation, topics, consumer_limits);
            Machine::Consumer(Box::new(group))
        } else {
            let group = ClassicGroup::new(name.clone(), generation, classic_limits);
            Machine::Classic(Box::new(group))
        };

        Self {
            machine,
            name,
            classic_limits,
            consumer_limits,
            topics,
            level: Level::NEWEST,
            room_bytes: usize::MAX,
        }
    }

    fn current(&self) -> &dyn Membership {
        match &self.machine {
            Machine::Classic(group) => group.as_ref(),
            Machine::Consumer(group) => group.as_ref(),
        }
    }

    fn current_mut(&mut self) -> &mut dyn Membership {
        match &mut self.machine {
            Machine::Classic(group) => group.as_mut(),
            Machine::Consumer(group) => group.as_mut(),
        }
    }

    /// Refuses a request of the other protocol, or makes the group ready for it.
    fn prepare_for(&mut self, now_ms: u64, request: &MemberRequest) -> Result<(), MemberRefusal> {
        match (&self.machine, request) {
            (Machine::Classic(group), MemberRequest::ConsumerHeartbeat(beat)) => {
                let upgraded = self.upgraded(group, beat)?;
                self.machine = Machine::Consumer(Box::new(upgraded.opened_for(now_ms, beat)?));
                Ok(())
            }
            (Machine::Consumer(_), MemberRequest::Join(_)) if self.level < Level::LARGE_GROUPS => {
                Err(MemberRefusal::CannotMix(Obstacle::FeatureLevel))
            }
            (Machine::Consumer(_), MemberRequest::Join(join)) => self.classic_limits.check(join),
            _ => Ok(()),
        }
    }

    /// The KIP-848 form of a classic group that the sender of `beat` wants to join.
    fn upgraded(
        &self,
        group: &ClassicGroup,
        beat: &Heartbeat,
    ) -> Result<ConsumerGroup, MemberRefusal> {
        if self.level < Level::LARGE_GROUPS {
            return Err(MemberRefusal::CannotUpgrade(Obstacle::FeatureLevel));
        }
        // The member may have been expelled before a downgrade, and must be told to join again.
        if beat.member_epoch != JOIN_EPOCH {
            return Err(MemberRefusal::UnknownMember);
        }
        let stable = group.as_stable()?;

        let mut upgraded = ConsumerGroup::new(
            self.name.clone(),
            MembershipKind::Consumer,
            stable.replication.generation(),
            Arc::clone(&self.topics),
            self.consumer_limits,
        );
        upgraded.set_level(self.level);
        upgraded.set_room(self.room_bytes);
        upgraded
            .adopt(&stable)
            .map_err(MemberRefusal::CannotUpgrade)?;
        Ok(upgraded)
    }

    fn downgrade_if_due(&mut self, now_ms: u64) {
        if let Machine::Consumer(group) = &self.machine
            && let Some(aligned) = group.as_aligned()
        {
            let mut downgraded =
                ClassicGroup::new(self.name.clone(), aligned.epoch, self.classic_limits);
            downgraded.set_level(self.level);
            downgraded.adopt(now_ms, aligned);
            self.machine = Machine::Classic(Box::new(downgraded));
        }
    }
}

impl Membership for KafkaGroup {
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action> {
        self.current_mut().restore(now_ms, record)
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        if let Event::TopicsChanged(topics) = &event {
            self.topics = Arc::clone(topics);
        }
        if let Event::Request(ticket, request) = &event
            && let Err(refusal) = self.prepare_for(now_ms, request)
        {
            return vec![Action::Answer(*ticket, Err(refusal))];
        }

        let is_routine = event.is_routine();
        let actions = self.current_mut().on_event(now_ms, event);
        if !is_routine {
            self.downgrade_if_due(now_ms);
        }
        actions
    }

    fn growth_bytes(&self, request: &MemberRequest) -> usize {
        if let Machine::Classic(group) = &self.machine
            && let MemberRequest::ConsumerHeartbeat(beat) = request
            && let Ok(upgraded) = self.upgraded(group, beat)
        {
            let size_bytes = upgraded.size_bytes() + upgraded.growth_bytes(request);
            return size_bytes.saturating_sub(group.size_bytes());
        }
        self.current().growth_bytes(request)
    }

    fn set_room(&mut self, room_bytes: usize) {
        self.room_bytes = room_bytes;
        self.current_mut().set_room(room_bytes);
    }

    fn set_level(&mut self, level: Level) {
        self.level = level;
        self.current_mut().set_level(level);
    }

    fn kind(&self) -> MembershipKind {
        self.current().kind()
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.current().next_deadline_ms()
    }

    fn replication(&self) -> &Replication {
        self.current().replication()
    }

    fn is_vacant(&self) -> bool {
        self.current().is_vacant()
    }

    fn member_count(&self) -> usize {
        self.current().member_count()
    }

    fn size_bytes(&self) -> usize {
        self.current().size_bytes()
    }

    fn omitted_partitions(&self) -> usize {
        self.current().omitted_partitions()
    }

    fn state(&self) -> GroupState {
        self.current().state()
    }

    fn protocol_type(&self) -> &str {
        self.current().protocol_type()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.current().is_subscribed(topic)
    }

    fn describe(&self) -> Description {
        self.current().describe()
    }
}

#[cfg(test)]
mod tests;
