//! A simulation of a classic group with its metadata, offsets log and clients. The invariants are
//! checked after every step.

use std::collections::BTreeSet;

use floe_model::{MembershipKind, Offset, PartitionIndex, TopicId, TopicIdPartition};

use super::*;
use crate::classic::MemberMetadata;
use crate::offsets::{self, CommittedOffset, OffsetCommit};
use crate::replication::tests::Backend;

const CLIENTS: usize = 4;

/// One thing that may happen.
#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    Join(u8),
    Sync(u8),
    Heartbeat(u8),
    Leave(u8),
    /// The client restarts and loses its member id. A static client keeps its instance id.
    Restart(u8),
    Commit(u8),
    Pass(u16),
    /// The pending proposal or fence succeeds. The next two variants lose the request or its
    /// response.
    Arrive,
    Lose,
    LoseAnswer,
    /// All idle clients join and sync, and all pending messages are delivered.
    Settle,
    FailOver {
        is_arriving: bool,
    },
}

impl Arbitrary for Act {
    type Parameters = ();
    type Strategy = BoxedStrategy<Self>;

    fn arbitrary_with((): ()) -> Self::Strategy {
        let client = || 0..CLIENTS as u8;
        prop_oneof![
            6 => client().prop_map(Act::Join),
            6 => client().prop_map(Act::Sync),
            3 => client().prop_map(Act::Heartbeat),
            1 => client().prop_map(Act::Leave),
            1 => client().prop_map(Act::Restart),
            4 => client().prop_map(Act::Commit),
            3 => prop_oneof![0_u16..600, 0_u16..12_000].prop_map(Act::Pass),
            10 => Just(Act::Arrive),
            1 => Just(Act::Lose),
            1 => Just(Act::LoseAnswer),
            2 => Just(Act::Settle),
            1 => any::<bool>().prop_map(|is_arriving| Act::FailOver { is_arriving }),
        ]
        .boxed()
    }
}

/// A client's view of its membership. The first two clients are static, and the third must obtain a
/// member id before it joins.
#[derive(Default)]
struct Client {
    member_id: Option<String>,
    generation: i32,
    is_leader: bool,
    members: Vec<String>,
    /// The client's identity before its last restart, which delayed requests still carry.
    former: Option<Claim>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    Join,
    Sync,
    Heartbeat,
    Leave,
    Commit,
}

pub(super) struct World {
    now_ms: u64,
    delay: u32,
    group: ClassicGroup,
    clients: Vec<Client>,
    next_id: u64,
    asked: BTreeMap<Ticket, (usize, Intent)>,
    backend: Backend,
    /// The highest generation that any client has received.
    heard: i32,
}

fn name() -> GroupName {
    GroupName::new("g").unwrap()
}

fn instance_of(client: usize) -> Option<String> {
    (client < 2).then(|| format!("i{client}"))
}

impl World {
    pub(super) fn new(delay: u32) -> Self {
        Self {
            now_ms: 0,
            delay,
            group: super::group(delay),
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            next_id: 0,
            asked: BTreeMap::new(),
            backend: Backend::default(),
            heard: 0,
        }
    }

    pub(super) fn act(&mut self, act: Act) {
        match act {
            Act::Join(client) => self.join(client.into()),
            Act::Sync(client) => self.sync(client.into()),
            Act::Heartbeat(client) => self.claim_and(client.into(), Intent::Heartbeat),
            Act::Leave(client) => self.claim_and(client.into(), Intent::Leave),
            Act::Commit(client) => {
                self.claim_and(client.into(), Intent::Commit);
                self.commit_late(client.into());
            }
            Act::Restart(client) => {
                let client = usize::from(client);
                let former = self.claim(client);
                self.clients[client] = Client {
                    former,
                    ..Client::default()
                };
                self.asked.retain(|_, (asking, _)| *asking != client);
            }
            Act::Pass(ms) => self.pass(ms.into()),
            Act::Arrive => self.arrive(true, true),
            Act::Lose => self.arrive(false, false),
            Act::LoseAnswer => self.arrive(true, false),
            Act::Settle => self.settle(),
            Act::FailOver { is_arriving } => self.fail_over(is_arriving),
        }
        self.check();
    }

    fn claim(&self, client: usize) -> Option<Claim> {
        let known = &self.clients[client];
        Some(Claim {
            member_id: super::member(known.member_id.as_deref()?),
            instance_id: instance_of(client),
            generation: Generation(known.generation),
        })
    }

    fn claim_and(&mut self, client: usize, intent: Intent) {
        let Some(claim) = self.claim(client) else {
            return;
        };
        let request = match intent {
            Intent::Heartbeat => MemberRequest::Heartbeat(claim),
            Intent::Commit => MemberRequest::Commit(claim, Vec::new()),
            Intent::Leave | Intent::Join | Intent::Sync => MemberRequest::Leave(vec![Departure {
                member_id: Some(claim.member_id),
                instance_id: claim.instance_id,
            }]),
        };
        self.ask(client, intent, request);
    }

    fn is_busy(&self, client: usize) -> bool {
        let busy = [(client, Intent::Join), (client, Intent::Sync)];
        self.asked.values().any(|asked| busy.contains(asked))
    }

    fn join(&mut self, client: usize) {
        if self.is_busy(client) {
            return;
        }
        self.next_id += 1;
        let known = self.clients[client].member_id.as_deref();
        let mut join = super::join(known, &format!("c{client}-{}", self.next_id));
        join.client.instance_id = instance_of(client);
        join.is_id_required = client == 2;
        self.ask(client, Intent::Join, MemberRequest::Join(join));
    }

    fn sync(&mut self, client: usize) {
        let is_busy = self.is_busy(client);
        let claim = self.claim(client);
        let Some(claim) = claim.filter(|claim| !is_busy && claim.generation.0 > 0) else {
            return;
        };
        let known = &self.clients[client];
        let assignment = |id: &String| (super::member(id), id.clone().into_bytes());
        let sync = Sync {
            claim,
            protocol_type: Some("consumer".to_owned()),
            protocol: Some("range".to_owned()),
            assignments: match known.is_leader {
                true => known.members.iter().map(assignment).collect(),
                false => Vec::new(),
            },
        };
        self.ask(client, Intent::Sync, MemberRequest::Sync(sync));
    }

    fn ask(&mut self, client: usize, intent: Intent, request: MemberRequest) {
        self.next_id += 1;
        self.asked.insert(Ticket(self.next_id), (client, intent));
        self.event(asked(self.next_id, request));
    }

    fn event(&mut self, event: Event) {
        for action in self.group.on_event(self.now_ms, event) {
            match action {
                Action::Answer(ticket, answer) => {
                    // A client that has restarted does not receive the response.
                    if let Some((client, intent)) = self.asked.remove(&ticket) {
                        self.answer(client, intent, answer);
                    }
                }
                sent => self.backend.send(sent),
            }
        }
    }

    fn answer(&mut self, client: usize, intent: Intent, answer: Reply) {
        let known = &mut self.clients[client];
        match (intent, answer) {
            (Intent::Join, Ok(Answer::Join(joined))) => self.joined(client, &joined),
            (Intent::Join, Ok(Answer::MemberIdRequired(id))) => {
                known.member_id = Some(id.as_str().to_owned());
                known.generation = 0;
            }
            (Intent::Sync, Ok(Answer::Sync(synced))) => {
                let id = super::member(known.member_id.as_deref().unwrap());
                let stored = self.backend.record.assignments.get(&id);
                assert_eq!(stored, Some(&synced.assignment), "not in metadata");
            }
            (Intent::Commit, Ok(Answer::Commit(_))) => {
                let claim = self.claim(client).unwrap();
                if self.commit(&claim) {
                    assert_eq!(claim.generation.0, self.heard, "a stale commit passed");
                }
            }
            (Intent::Heartbeat, Ok(Answer::Done)) | (Intent::Leave, Ok(Answer::Leave(_))) => {}
            (_, Err(MemberRefusal::UnknownMember | MemberRefusal::FencedInstance)) => {
                known.member_id = None;
                known.generation = 0;
            }
            (_, Err(_)) => {}
            (_, answer) => panic!("{answer:?}"),
        }
    }

    fn joined(&mut self, client: usize, joined: &JoinReply) {
        let known = &mut self.clients[client];
        let generation = joined.generation.0;
        assert!(generation >= known.generation, "a generation went back");
        assert!(generation >= self.heard, "an old generation was joined");
        assert_eq!(
            joined.generation, self.backend.record.generation,
            "not in metadata"
        );
        assert!(self.backend.record.members.contains_key(&joined.member_id));
        let fence = self.backend.log.fenced(&name()).unwrap();
        assert_eq!(fence.generation, joined.generation, "not in the fence");
        assert!(fence.members.contains_key(&joined.member_id));
        self.heard = generation;
        let id = |one: &MemberMetadata| one.member_id.as_str().to_owned();
        known.is_leader = joined.leader.as_ref() == Some(&joined.member_id);
        known.members = joined.members.iter().map(id).collect();
        known.member_id = Some(joined.member_id.as_str().to_owned());
        known.generation = generation;
    }

    /// Applies a commit directly to the offsets log, as if it had been delayed after validation.
    fn commit(&mut self, claim: &Claim) -> bool {
        let partition = TopicIdPartition {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let command = offsets::Command::Commit {
            group: name(),
            committer: Committer::Classic {
                member_id: claim.member_id.clone(),
                generation: claim.generation,
            },
            at_ms: 0,
            offsets: vec![OffsetCommit {
                partition,
                committed: CommittedOffset {
                    offset: Offset(1),
                    leader_epoch: None,
                    metadata: String::new(),
                },
                token: None,
            }],
        };
        offsets::apply(&mut self.backend.log, 0, command).is_ok()
    }

    /// Checks that a commit from before a restart is refused once the static member has rejoined.
    fn commit_late(&mut self, client: usize) {
        let known = &self.clients[client];
        let is_back = instance_of(client).is_some() && known.generation > 0;
        let Some(former) = known.former.clone().filter(|_| is_back) else {
            return;
        };
        if self.commit(&former) {
            let id = self.clients[client].member_id.as_deref();
            assert_eq!(
                id,
                Some(former.member_id.as_str()),
                "a former member committed"
            );
        }
    }

    fn settle(&mut self) {
        for _ in 0..3 {
            for client in 0..CLIENTS {
                self.join(client);
            }
            self.arrive(true, true);
            self.arrive(true, true);
        }
        self.pass(self.delay.into());
        for _ in 0..2 {
            self.arrive(true, true);
            self.arrive(true, true);
            for client in 0..CLIENTS {
                self.sync(client);
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        // Limit the iterations, because a deadline that never advances would loop forever.
        for _ in 0..20 {
            match self.group.next_deadline_ms() {
                Some(due) if due <= self.now_ms => self.event(Event::Tick),
                _ => return,
            }
        }
        panic!("the deadline stands still at {}", self.now_ms);
    }

    /// Resolves the pending step. `happens` tells whether it is applied, and `is_heard` whether the
    /// group gets the result.
    fn arrive(&mut self, happens: bool, is_heard: bool) {
        if let Some(event) = self.backend.arrive(happens, is_heard) {
            self.event(event);
        }
    }

    /// Fails over to a new coordinator. The old one's pending step may still be applied, and
    /// waiting clients retry.
    fn fail_over(&mut self, is_arriving: bool) {
        let _nobody_hears_it = self.backend.arrive(is_arriving, false);
        self.asked.clear();
        let record = self.backend.record.clone();
        self.group = ClassicGroup::new(name(), record.generation, super::limits(self.delay));
        for action in self.group.restore(self.now_ms, record) {
            self.backend.send(action);
        }
    }

    fn check(&self) {
        let recorded = self.backend.record.members.values();
        let described = self.group.describe().members;
        let instances: [Vec<_>; 2] = [
            recorded.filter_map(|one| one.instance_id.clone()).collect(),
            described
                .into_iter()
                .filter_map(|one| one.client.instance_id)
                .collect(),
        ];
        for instances in instances {
            let distinct: BTreeSet<_> = instances.iter().collect();
            assert_eq!(
                distinct.len(),
                instances.len(),
                "two members of one instance"
            );
        }
        if let Some(fence) = self.backend.log.fenced(&name()) {
            assert_eq!(fence.kind, MembershipKind::Classic);
            assert!(fence.generation <= self.backend.record.generation);
        }
    }

    /// Checks that every request is eventually answered when no messages are lost.
    pub(super) fn answer_everything(&mut self) {
        for _ in 0..200 {
            if self.asked.is_empty() {
                return;
            }
            self.arrive(true, true);
            self.pass(1_000);
            self.check();
        }
        panic!("{} questions were never answered", self.asked.len());
    }
}
