//! A simulation of a group with clients of both protocols, lost responses, unconfirmed writes and coordinator failovers,
//! against the real offsets state machine. It checks its invariants after every response and every write.

use std::collections::{BTreeSet, VecDeque};

use floe_model::{Generation, GroupName, MemberId, MembershipKind, TopicId, TopicIdPartition};

use super::client::{Consumer, Partitions, Step, Style, TOPIC};
use super::topic;
use crate::offsets::{self, Command, Committer, OffsetsRefusal};
use crate::replication::tests::Backend;
use crate::{
    Action, Answer, Claim, Event, GroupState, KafkaGroup, MemberRefusal, MemberRequest, Membership,
    Ticket, TopicShape, Topics, classic, consumer,
};

/// A commit that a client may have sent while it held the partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ownership {
    partition: TopicIdPartition,
    member_id: MemberId,
    epoch: i32,
}

pub(super) struct World {
    pub(super) now_ms: u64,
    pub(super) group: KafkaGroup,
    pub(super) clients: Vec<Consumer>,
    /// The coordinator fails when this reaches zero. It counts down before and after each write.
    pub(super) steps_to_failure: Option<usize>,
    shape: TopicShape,
    backend: Backend,
    wanted: VecDeque<Action>,
    tickets: u64,
    ownerships: BTreeSet<Ownership>,
    /// The ownerships whose partition another member has received since.
    ended: BTreeSet<Ownership>,
}

fn group_name() -> GroupName {
    GroupName::new("g").unwrap()
}

fn topics(shape: TopicShape) -> Topics {
    [(topic(TOPIC), shape)].into_iter().collect()
}

fn empty_group(kind: MembershipKind, generation: Generation, shape: TopicShape) -> KafkaGroup {
    let classic_limits = classic::Limits {
        initial_rebalance_delay_ms: 0,
        ..classic::Limits::default()
    };
    let limits = consumer::Limits::default();
    KafkaGroup::new(
        group_name(),
        kind,
        generation,
        topics(shape).into(),
        classic_limits,
        limits,
    )
}

impl World {
    pub(super) fn new(partitions: u32) -> Self {
        let shape = TopicShape {
            topic_id: TopicId([1; 16]),
            partitions,
        };
        Self {
            now_ms: 0,
            group: empty_group(MembershipKind::Classic, Generation(0), shape),
            clients: Vec::new(),
            steps_to_failure: None,
            shape,
            backend: Backend::default(),
            wanted: VecDeque::new(),
            tickets: 0,
            ownerships: BTreeSet::new(),
            ended: BTreeSet::new(),
        }
    }

    /// A settled group of dynamic members.
    pub(super) fn of(partitions: u32, styles: &[Style]) -> Self {
        let mut world = Self::new(partitions);
        for &style in styles {
            world.start(style, None);
            world.settle();
        }
        world
    }

    /// Adds a client, and returns its number.
    pub(super) fn start(&mut self, style: Style, instance_id: Option<&str>) -> usize {
        self.clients.push(Consumer::new(style, instance_id));
        self.clients.len() - 1
    }

    pub(super) fn event(&mut self, event: Event) {
        let actions = self.group.on_event(self.now_ms, event);
        self.wanted.extend(actions);
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        if self
            .group
            .next_deadline_ms()
            .is_some_and(|at_ms| at_ms <= self.now_ms)
        {
            self.event(Event::Tick);
        }
    }

    pub(super) fn change_topic(&mut self, change: impl FnOnce(&mut TopicShape)) {
        change(&mut self.shape);
        self.event(Event::TopicsChanged(topics(self.shape).into()));
    }

    /// Passes a request to the group as its coordinator does, which replaces an empty group of another kind.
    fn route(&mut self, request: MemberRequest) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);

        if let Some(kind) = request.kind()
            && kind != self.group.kind()
            && self.group.member_count() == 0
        {
            if !request.is_join() || !self.group.is_vacant() {
                let refusal = if request.is_join() {
                    MemberRefusal::Loading
                } else {
                    MemberRefusal::UnknownMember
                };
                self.wanted.push_back(Action::Answer(ticket, Err(refusal)));
                return ticket;
            }
            self.load(kind);
        }

        self.event(Event::Request(ticket, request));
        ticket
    }

    fn load(&mut self, kind: MembershipKind) {
        let record = self.backend.record.clone();
        self.group = empty_group(kind, record.generation, self.shape);
        if self.backend.kind.is_some() {
            self.wanted.extend(self.group.restore(self.now_ms, record));
        }
    }

    /// Has a client send its next request, unless it is waiting for a response.
    pub(super) fn send(&mut self, who: usize) {
        let client = &mut self.clients[who];
        if client.asked.is_none()
            && let Some(request) = client.request(self.tickets, self.shape)
        {
            self.clients[who].asked = Some(self.route(request));
        }
    }

    /// Like `send`, and completes what follows without faults.
    pub(super) fn step(&mut self, who: usize) {
        self.send(who);
        self.flush();
    }

    pub(super) fn close(&mut self, who: usize) {
        if let Some(request) = self.clients[who].close() {
            self.route(request);
        }
    }

    fn take_answer(&mut self, ticket: Ticket) -> Option<Result<Answer, MemberRefusal>> {
        let is_it =
            |one: &Action| matches!(one, Action::Answer(answered, _) if *answered == ticket);
        let place = self.wanted.iter().position(is_it)?;
        match self.wanted.remove(place) {
            Some(Action::Answer(_, answer)) => Some(answer),
            _ => None,
        }
    }

    /// Sends a request of no client, and performs the writes that its response waits for.
    pub(super) fn ask(&mut self, request: MemberRequest) -> Result<Answer, MemberRefusal> {
        let ticket = self.route(request);
        loop {
            if let Some(answer) = self.take_answer(ticket) {
                return answer;
            }
            assert!(!self.wanted.is_empty(), "no response");
            self.deliver(true, true);
        }
    }

    /// The coordinator's check of a commit.
    pub(super) fn committer(
        &mut self,
        claim: Claim,
        partitions: &Partitions,
    ) -> Result<Committer, MemberRefusal> {
        let partitions = partitions.iter().copied().collect();
        match self.ask(MemberRequest::Commit(claim, partitions))? {
            Answer::Commit(committer) => Ok(committer),
            other => panic!("{other:?}"),
        }
    }

    /// The offsets log's check of a commit.
    pub(super) fn apply(&mut self, committer: Committer) -> Result<(), OffsetsRefusal> {
        let commit = Command::Commit {
            group: group_name(),
            committer,
            at_ms: 0,
            offsets: Vec::new(),
        };
        offsets::apply(&mut self.backend.log, 0, commit).map(drop)
    }

    /// Whether the offsets log would accept a commit with this epoch or generation, however the coordinator checked it.
    fn may_commit(&mut self, member_id: &MemberId, epoch: i32) -> bool {
        let classic = Committer::Classic {
            member_id: member_id.clone(),
            generation: Generation(epoch),
        };
        let consumer = Committer::Consumer {
            member_id: member_id.clone(),
            member_epoch: epoch,
        };
        self.apply(classic).is_ok() || self.apply(consumer).is_ok()
    }

    /// Performs the coordinator's next action. A write or a response may get lost, and so may the outcome of a write.
    pub(super) fn deliver(&mut self, happens: bool, is_heard: bool) {
        let Some(action) = self.wanted.pop_front() else {
            return;
        };

        if let Action::Answer(ticket, answer) = action {
            let answer = if is_heard {
                answer
            } else {
                Err(MemberRefusal::NotCoordinator)
            };
            if let Some(client) = self
                .clients
                .iter_mut()
                .find(|one| one.asked == Some(ticket))
            {
                client.hear(answer, self.shape);
            }
        } else if !self.fails_now() {
            self.backend.send(action);
            let outcome = self.backend.arrive(happens, is_heard).unwrap();
            if !self.fails_now() {
                self.event(outcome);
            }
        }
        self.check();
    }

    pub(super) fn flush(&mut self) {
        while !self.wanted.is_empty() {
            self.deliver(true, true);
        }
    }

    fn fails_now(&mut self) -> bool {
        let is_due = self.steps_to_failure == Some(0);
        self.steps_to_failure = self.steps_to_failure.and_then(|steps| steps.checked_sub(1));
        if is_due {
            self.fail_over();
        }
        is_due
    }

    pub(super) fn fail_over(&mut self) {
        self.wanted.clear();
        for client in self.clients.iter_mut().filter(|one| one.asked.is_some()) {
            client.hear(Err(MemberRefusal::NotCoordinator), self.shape);
        }
        self.load(self.backend.kind.unwrap_or(MembershipKind::Classic));
    }

    /// What the clients hold and can commit for.
    fn current_ownerships(&mut self) -> Vec<Ownership> {
        let mut ownerships = Vec::new();
        for who in 0..self.clients.len() {
            let epoch = self.clients[who].epoch;
            if let Some(member_id) = self.clients[who].id.clone()
                && self.may_commit(&member_id, epoch)
            {
                ownerships.extend(self.clients[who].holds.iter().map(|&partition| Ownership {
                    partition,
                    member_id: member_id.clone(),
                    epoch,
                }));
            }
        }
        ownerships
    }

    /// Checks that no partition has two owners, and that no commit of a former owner can succeed.
    fn check(&mut self) {
        let mut owned = BTreeSet::new();
        for ownership in self.current_ownerships() {
            assert!(
                owned.insert(ownership.partition),
                "two owners: {:#?}",
                self.clients
            );

            let is_ended = |former: &Ownership| {
                former.partition == ownership.partition && former.member_id != ownership.member_id
            };
            self.ended
                .extend(self.ownerships.iter().filter(|it| is_ended(it)).cloned());
            self.ownerships.retain(|it| !is_ended(it));
            self.ownerships.insert(ownership);
        }

        // The id of a member that has left never returns with one of its epochs.
        let fence = self.backend.log.fenced(&group_name());
        self.ended
            .retain(|it| fence.is_some_and(|fence| fence.members.contains_key(&it.member_id)));

        for former in self.ended.clone() {
            assert!(
                !self.may_commit(&former.member_id, former.epoch),
                "{former:?}"
            );

            let claim = Claim {
                member_id: former.member_id.clone(),
                instance_id: None,
                generation: Generation(former.epoch),
            };
            if let Ok(committer) = self.committer(claim, &[former.partition].into()) {
                assert!(self.apply(committer).is_err(), "{former:?}");
            }
        }
    }

    /// Lets every client take one step.
    pub(super) fn round(&mut self) {
        for who in 0..self.clients.len() {
            if self.clients[who].style == Style::Consumer {
                self.clients[who].release();
            }
            self.step(who);
        }
    }

    fn is_settled(&mut self) -> bool {
        let owned = self.current_ownerships().len();
        let live: Vec<_> = self
            .clients
            .iter()
            .filter(|one| one.step != Step::Gone)
            .collect();
        if live.is_empty() {
            return self.group.is_vacant();
        }

        let is_classic = live.iter().all(|one| one.style != Style::Consumer);
        let is_steady = |one: &&Consumer| one.step == Step::Heartbeat && one.holds == one.told;
        self.group.state() == GroupState::Stable
            && self.group.member_count() == live.len()
            && (self.backend.kind == Some(MembershipKind::Classic)) == is_classic
            && live.iter().all(is_steady)
            && owned == self.shape.partitions as usize
    }

    /// Runs without faults until the group has its members' protocol, and every partition an owner that can commit.
    pub(super) fn settle(&mut self) {
        for round in 1..=200 {
            self.flush();
            if self.is_settled() {
                return;
            }

            // The leader of a classic group notices new partitions by itself.
            if round % 50 == 0 && self.group.kind() == MembershipKind::Classic {
                let steady = self
                    .clients
                    .iter_mut()
                    .filter(|one| one.step == Step::Heartbeat);
                steady.for_each(|one| one.step = Step::Join);
            }
            self.round();
            self.pass(2_000);
        }
        panic!("{:#?} {:#?}", self.clients, self.group.describe());
    }
}
