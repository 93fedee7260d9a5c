//! A simulation of a native group with its metadata, offsets log and clients. The invariants are
//! checked after every step.

use floe_model::Offset;

use super::*;
use crate::offsets::{self, CommittedOffset, Committer, OffsetCommit};
use crate::replication::tests::Backend;

/// One simulation step. Indexes are taken modulo the number of candidates.
#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    Join(u8),
    Heartbeat {
        client: u8,
        is_reply_lost: bool,
    },
    Leave(u8),
    Commit(u8),
    Pass(u16),
    /// The pending proposal or fence succeeds. The next two variants lose the request or its
    /// response.
    Arrive,
    Lose,
    LoseAnswer,
    Grow,
    FailOver {
        is_arriving: bool,
    },
}

impl Arbitrary for Act {
    type Parameters = ();
    type Strategy = BoxedStrategy<Self>;

    fn arbitrary_with((): ()) -> Self::Strategy {
        prop_oneof![
            2 => (0_u8..5).prop_map(Act::Join),
            8 => (0_u8..5, prop::bool::weighted(0.2))
                .prop_map(|(client, is_reply_lost)| Act::Heartbeat { client, is_reply_lost }),
            1 => (0_u8..5).prop_map(Act::Leave),
            4 => (0_u8..5).prop_map(Act::Commit),
            3 => prop_oneof![0_u16..600, 0_u16..12_000].prop_map(Act::Pass),
            6 => Just(Act::Arrive),
            1 => Just(Act::Lose),
            1 => Just(Act::LoseAnswer),
            1 => Just(Act::Grow),
            1 => any::<bool>().prop_map(|is_arriving| Act::FailOver { is_arriving }),
        ]
        .boxed()
    }
}

/// What a client believes.
#[derive(Default)]
struct Client {
    life: u32,
    is_member: bool,
    generation: Generation,
    held: BTreeMap<TopicIdPartition, FencingToken>,
}

pub(super) struct World {
    now_ms: u64,
    assignor: Assignor,
    partitions: u32,
    group: ConsumerGroup,
    clients: Vec<Client>,
    backend: Backend,
    /// The highest token that any client has received for each partition.
    heard: BTreeMap<TopicIdPartition, FencingToken>,
}

impl World {
    pub(super) fn new(assignor: Assignor) -> Self {
        Self {
            now_ms: 0,
            assignor,
            partitions: 5,
            group: super::group(5),
            clients: (0..5).map(|_| Client::default()).collect(),
            backend: Backend::default(),
            heard: BTreeMap::new(),
        }
    }

    fn member_id(&self, client: usize) -> MemberId {
        member(&format!("c{client}-{}", self.clients[client].life))
    }

    pub(super) fn act(&mut self, act: Act) {
        match act {
            Act::Join(client) => self.join(client.into()),
            Act::Heartbeat {
                client,
                is_reply_lost,
            } => {
                self.heartbeat(client.into(), is_reply_lost);
            }
            Act::Leave(client) => self.leave(client.into()),
            Act::Commit(client) => self.commit(client.into()),
            Act::Pass(ms) => {
                self.now_ms += u64::from(ms);
                if self
                    .group
                    .next_deadline_ms()
                    .is_some_and(|due| due <= self.now_ms)
                {
                    self.event(Event::Tick);
                }
            }
            Act::Arrive => self.arrive(true, true),
            Act::Lose => self.arrive(false, false),
            Act::LoseAnswer => self.arrive(true, false),
            Act::Grow => {
                self.partitions = (self.partitions + 1).min(9);
                self.event(Event::TopicsChanged(topics(self.partitions).into()));
            }
            Act::FailOver { is_arriving } => self.fail_over(is_arriving),
        }
    }

    /// Feeds the group; keeps what it sends.
    fn event(&mut self, event: Event) {
        for action in self.group.on_event(self.now_ms, event) {
            self.backend.send(action);
        }
    }

    /// Asks the group, which answers at once.
    fn ask(&mut self, request: MemberRequest) -> Result<Answer, MemberRefusal> {
        let mut actions = self.group.on_event(self.now_ms, asked(request)).into_iter();
        let Some(Action::Answer(Ticket(1), answer)) = actions.next() else {
            panic!("no answer");
        };
        actions.for_each(|action| self.backend.send(action));
        answer
    }

    fn join(&mut self, client: usize) {
        if !self.clients[client].is_member {
            self.clients[client].life += 1;
        }
        let join = super::join(self.member_id(client).as_str(), self.assignor);
        match self.ask(MemberRequest::NativeJoin(join)) {
            Ok(Answer::NativeJoin(_)) => self.clients[client].is_member = true,
            other => panic!("join answered {other:?}"),
        }
    }

    fn heartbeat(&mut self, client: usize, is_reply_lost: bool) {
        if !self.clients[client].is_member {
            return;
        }
        let Client {
            generation, held, ..
        } = &self.clients[client];
        let (generation, held) = (*generation, held.keys().copied().collect());
        let member_id = self.member_id(client);
        let answer = self.ask(MemberRequest::NativeHeartbeat(NativeHeartbeat {
            member_id,
            generation,
            held,
        }));
        if is_reply_lost {
            return;
        }
        let known = &mut self.clients[client];
        match answer {
            Ok(Answer::NativeHeartbeat(NativeHeartbeatReply {
                generation,
                partitions,
                ..
            })) => {
                assert!(generation >= known.generation, "a generation went back");
                for (&id, &token) in &partitions {
                    let heard = self.heard.entry(id).or_insert(token);
                    assert!(token >= *heard, "a token went back");
                    *heard = token;
                }
                (known.generation, known.held) = (generation, partitions);
            }
            Err(MemberRefusal::UnknownMember) => known.is_member = false,
            Err(MemberRefusal::Loading) => {}
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    fn leave(&mut self, client: usize) {
        if self.clients[client].is_member {
            let member_id = self.member_id(client);
            let _left_or_unknown = self.ask(MemberRequest::NativeLeave(member_id));
            self.clients[client].is_member = false;
        }
    }

    /// Commits every partition that the client believes it holds. A fenced client then drops them.
    fn commit(&mut self, client: usize) {
        for (&partition, &token) in &self.clients[client].held {
            let commit = OffsetCommit {
                partition,
                committed: CommittedOffset {
                    offset: Offset(0),
                    leader_epoch: None,
                    metadata: String::new(),
                },
                token: Some(token),
            };
            let command = offsets::Command::Commit {
                group: GroupName::new("g").unwrap(),
                committer: Committer::Owner { number: 1 },
                at_ms: 0,
                offsets: vec![commit],
            };
            let outcome = offsets::apply(&mut self.backend.log, 0, command);
            let passed = outcome == Ok(offsets::OffsetsEffect::Done);
            assert!(
                !passed || token >= self.heard[&partition],
                "a stale commit passed"
            );
            let replication = &self.group.replication;
            let is_owner = replication.tokens().get(&partition) == Some(&token);
            assert!(
                passed || !is_owner || !replication.is_idle(),
                "the owner was refused"
            );
        }
        if !self.clients[client].is_member {
            let Client {
                held, generation, ..
            } = &mut self.clients[client];
            held.clear();
            *generation = Generation(0);
        }
    }

    /// Resolves the pending step. `happens` tells whether it is applied, and `is_answered` whether
    /// the group gets the result.
    fn arrive(&mut self, happens: bool, is_answered: bool) {
        self.check_handover();
        if let Some(event) = self.backend.arrive(happens, is_answered) {
            self.event(event);
        }
    }

    /// Checks that the pending proposal takes no partition from a member that still holds it.
    fn check_handover(&self) {
        let Some(Action::Propose(Proposal::Rebalance {
            expected,
            members,
            owners,
            ..
        })) = &self.backend.sent
        else {
            return;
        };
        let record = &self.backend.record;
        for (id, member_id) in owners.iter().filter(|_| *expected == record.generation) {
            let former = record.owners.get(id).map(|former| &former.member_id);
            let former =
                former.filter(|former| *former != member_id && members.contains_key(*former));
            let holds = (0..self.clients.len()).any(|client| {
                let Client {
                    is_member, held, ..
                } = &self.clients[client];
                former == Some(&self.member_id(client)) && *is_member && held.contains_key(id)
            });
            assert!(!holds, "{id} taken from a member that holds it");
        }
    }

    /// Fails over to a new coordinator. The old one's pending step is applied first or not at all.
    fn fail_over(&mut self, is_arriving: bool) {
        if is_arriving {
            self.check_handover();
        }
        let _nobody_hears_it = self.backend.arrive(is_arriving, false);
        let record = self.backend.record.clone();
        self.group = super::group_at(record.generation.0, self.partitions);
        if record.generation > Generation(0) {
            let actions = self.group.restore(self.now_ms, record);
            actions
                .into_iter()
                .for_each(|action| self.backend.send(action));
        }
    }

    /// Runs without faults until each partition is held by exactly one client, its owner.
    pub(super) fn settle(&mut self) {
        let mut behaving = 0;
        for round in 0..150 {
            self.act(Act::Pass(300));
            while self.backend.sent.is_some() {
                self.arrive(true, true);
            }
            for client in 0..self.clients.len() {
                self.heartbeat(client, false);
                self.commit(client);
            }
            let members = self
                .clients
                .iter()
                .filter(|client| client.is_member)
                .count();
            assert!(
                round == 0 || members == behaving,
                "a member that behaves was thrown out"
            );
            behaving = members;
        }
        let members: BTreeSet<_> = (0..self.clients.len())
            .filter(|&client| self.clients[client].is_member)
            .map(|client| self.member_id(client))
            .collect();
        assert_eq!(
            self.group.members.keys().cloned().collect::<BTreeSet<_>>(),
            members
        );
        let expected = if members.is_empty() {
            GroupState::Empty
        } else {
            GroupState::Stable
        };
        assert_eq!(self.group.state(), expected);
        let owned = self.group.members.values();
        let owned: usize = owned.map(|member| member.assigned.len()).sum();
        assert_eq!(
            owned,
            if members.is_empty() {
                0
            } else {
                self.partitions as usize
            }
        );
        let held: Vec<_> = self
            .clients
            .iter()
            .filter(|c| c.is_member)
            .map(|c| c.held.len())
            .collect();
        assert_eq!(held.iter().sum::<usize>(), owned);
        let spread = held.iter().max().unwrap_or(&0) - held.iter().min().unwrap_or(&0);
        assert!(spread <= 1, "uneven: {held:?}");
        self.check_record();
    }

    /// Checks that the metadata, the offsets log and the group's state agree.
    fn check_record(&self) {
        let record = &self.backend.record;
        let replication = &self.group.replication;
        assert_eq!(replication.generation(), record.generation);
        for (member_id, member) in &self.group.members {
            assert_eq!(record.members[member_id], member.native_record());
            let is_owner = |id| record.owners[id].member_id == *member_id;
            assert!(member.assigned.iter().all(is_owner));
        }
        assert_eq!(record.members.len(), self.group.members.len());
        if record.generation > Generation(0) {
            let fenced = self.backend.log.fenced(&GroupName::new("g").unwrap());
            let fenced = fenced.unwrap();
            assert_eq!(fenced.generation, record.generation);
            let owners = record.owners.iter();
            let tokens = owners.map(|(id, owner)| (id, &owner.token));
            assert!(fenced.tokens.iter().eq(tokens));
            assert!(fenced.members.keys().eq(record.members.keys()));
        }
    }
}
