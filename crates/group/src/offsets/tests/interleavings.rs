//! Property tests that interleave rebalances with commits from current and former members.

use proptest::prelude::*;

use super::*;

/// A model of a group with current and former members. Two counters stand in for the metadata's
/// generations and tokens.
#[derive(Default)]
struct World {
    state: OffsetsState,
    generation: i32,
    next_token: u64,
    /// The protocol, members and tokens of the latest fence.
    kind: Option<MembershipKind>,
    members: BTreeMap<MemberId, i32>,
    tokens: BTreeMap<TopicIdPartition, FencingToken>,
    /// Every commit credential ever issued, including those that former members still hold.
    granted: Vec<(Committer, TopicIdPartition, Option<FencingToken>)>,
}

impl World {
    fn rebalance(&mut self, kind: MembershipKind, count: usize, moved: &[bool]) {
        self.generation += 1;
        let generation = Generation(self.generation);
        self.kind = Some(kind);
        self.members = (0..count)
            .map(|place| (member(&format!("m{place}")), self.generation))
            .collect();
        let native = kind == MembershipKind::Native && count > 0;
        for (index, &moved) in (0..).zip(moved) {
            if native && (moved || !self.tokens.contains_key(&id(index))) {
                self.next_token += 1;
                self.tokens.insert(id(index), FencingToken(self.next_token));
            }
        }
        if !native {
            self.tokens.clear();
        }
        let (members, tokens) = (self.members.clone(), self.tokens.clone());
        let fence = Fence {
            group: group(),
            generation,
            kind,
            members,
            tokens,
        };
        assert_eq!(
            apply(&mut self.state, Command::Fence(fence)),
            Ok(OffsetsEffect::Done)
        );
        for (member_id, &member_epoch) in &self.members {
            let member_id = member_id.clone();
            self.granted.push((
                Committer::Classic {
                    member_id: member_id.clone(),
                    generation,
                },
                id(0),
                None,
            ));
            self.granted.push((
                Committer::Consumer {
                    member_id,
                    member_epoch,
                },
                id(0),
                None,
            ));
        }
        for (&partition, &token) in &self.tokens {
            self.granted
                .push((Committer::Owner { number: 1 }, partition, Some(token)));
        }
        self.granted.push((Committer::Standalone, id(0), None));
    }

    /// An independent implementation of the rule that decides whether a commit is accepted.
    fn is_right(&self, right: &(Committer, TopicIdPartition, Option<FencingToken>)) -> bool {
        let Some(kind) = self.kind else { return false };
        match &right.0 {
            Committer::Standalone => self.members.is_empty(),
            Committer::Classic {
                member_id,
                generation,
            } => {
                kind == MembershipKind::Classic
                    && generation.0 == self.generation
                    && self.members.contains_key(member_id)
            }
            Committer::Consumer {
                member_id,
                member_epoch,
            } => {
                kind == MembershipKind::Consumer
                    && self.members.get(member_id) == Some(member_epoch)
            }
            Committer::Native | Committer::Owner { .. } => {
                kind == MembershipKind::Native && right.2 == self.tokens.get(&right.1).copied()
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Rebalance(usize, usize, Vec<bool>),
    Commit(prop::sample::Index, i64),
    Delete,
    StaleFence(i32),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0_usize..3, 0_usize..3, proptest::collection::vec(any::<bool>(), 3))
            .prop_map(|(kind, count, moved)| Step::Rebalance(kind, count, moved)),
        6 => (any::<prop::sample::Index>(), 0_i64..1000).prop_map(|(i, o)| Step::Commit(i, o)),
        1 => Just(Step::Delete),
        1 => (1_i32..4).prop_map(Step::StaleFence),
    ]
}

proptest! {
    #[test]
    fn no_stale_commit_ever_succeeds(steps in proptest::collection::vec(step(), 1..80)) {
        let mut world = World::default();
        let mut log = Vec::new();
        for step in steps {
            match step {
                Step::Rebalance(kind, count, moved) => {
                    let kinds = [MembershipKind::Classic, MembershipKind::Consumer, MembershipKind::Native];
                    world.rebalance(kinds[kind], count, &moved);
                    let fenced = world.state.fenced(&group()).unwrap().clone();
                    log.push(Command::Fence(fenced));
                }
                Step::Commit(index, offset) if !world.granted.is_empty() => {
                    let right = index.get(&world.granted).clone();
                    let (committer, partition, token) = right.clone();
                    let before = world.state.committed(&group(), &partition).cloned();
                    let committed = CommittedOffset {
                        offset: Offset(offset), leader_epoch: None, metadata: String::new(),
                    };
                    let commit = OffsetCommit { partition, committed, token };
                    let command = Command::Commit {
                        group: group(), committer, at_ms: offset, offsets: vec![commit],
                    };
                    log.push(command.clone());
                    let outcome = apply(&mut world.state, command);
                    prop_assert_eq!(outcome == PASSED, world.is_right(&right));
                    let after = world.state.committed(&group(), &partition);
                    if outcome == PASSED {
                        prop_assert_eq!(after.unwrap().offset, Offset(offset));
                    } else {
                        prop_assert_eq!(after.cloned(), before);
                    }
                }
                // Metadata deletes only empty groups, and under a new generation.
                Step::Delete if world.members.is_empty() => {
                    let repeated = world.state.fenced(&group()).cloned();
                    world.generation += 1;
                    let generation = Generation(world.generation);
                    let command = Command::DeleteGroup { group: group(), generation };
                    log.push(command.clone());
                    prop_assert_eq!(apply(&mut world.state, command), Ok(OffsetsEffect::Done));
                    world.kind = None;
                    world.tokens.clear();
                    if let Some(repeated) = repeated {
                        log.push(Command::Fence(repeated.clone()));
                        prop_assert!(apply(&mut world.state, Command::Fence(repeated)).is_err());
                        prop_assert_eq!(world.state.fenced(&group()), None);
                    }
                }
                Step::StaleFence(behind) => {
                    let stale = fence(world.generation - behind, MembershipKind::Native, &[("z", 0)], &[(0, 0)]);
                    log.push(stale.clone());
                    prop_assert!(world.generation < 1 || apply(&mut world.state, stale).is_err());
                }
                Step::Commit(..) | Step::Delete => {}
            }
        }
        if world.generation > 0 {
            let mut twin = OffsetsState::new();
            for command in log {
                let command = decode(&encode(&command)).unwrap();
                let _same_as_before = apply(&mut twin, command);
            }
            prop_assert_eq!(twin.snapshot(), world.state.snapshot());
            prop_assert_eq!(OffsetsState::from_snapshot(&twin.snapshot()).unwrap(), twin);
        }
    }
}
