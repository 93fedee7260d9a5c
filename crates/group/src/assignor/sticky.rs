//! The sticky assignor, which balances the members' partition counts and moves as few partitions as it can.
//!
//! Invariant: the cost of one move does not depend on the number of partitions. A member that starts first may have to
//! give up tens of thousands, and its coordinator serves nobody meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::TopicIdPartition;

use super::{Audience, Positions, partitions};

/// How many partitions a member has. Members with fewer come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    count: usize,
    member: usize,
}

/// A partition that a member has. Those that it should give up first come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Holding {
    /// Whether the member owned the partition before this assignment.
    is_settled: bool,
    id: TopicIdPartition,
}

/// The transfer of one partition. Better moves come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    taker: Load,
    holding: Holding,
    audience: usize,
    giver: usize,
}

#[derive(Default)]
struct Share {
    count: usize,
    by_audience: BTreeMap<usize, BTreeSet<Holding>>,
}

struct Assignment<'a> {
    audiences: &'a [Audience],
    present: &'a Positions,
    shares: BTreeMap<usize, Share>,
    loads: BTreeSet<Load>,
    owners: Positions,
}

pub(super) fn assign(audiences: &[Audience], present: &Positions) -> Positions {
    let mut assignment = Assignment {
        audiences,
        present,
        shares: BTreeMap::new(),
        loads: BTreeSet::new(),
        owners: Positions::new(),
    };

    let mut orphans = BTreeMap::new();
    for (number, audience) in audiences.iter().enumerate() {
        for &member in &audience.members {
            assignment.change_share(member, |_| {});
        }
        for id in audience.topics.iter().copied().flat_map(partitions) {
            match present.get(&id) {
                Some(&owner) if audience.members.binary_search(&owner).is_ok() => {
                    assignment.give(id, number, owner);
                }
                Some(_) | None => {
                    orphans.insert(id, number);
                }
            }
        }
    }

    for (id, audience) in orphans {
        if let Some(taker) = assignment.least_loaded(audience) {
            assignment.give(id, audience, taker.member);
        }
    }

    // This ends, because each move lowers the sum of the squares of the members' partition counts.
    while let Some(next) = assignment.next_move() {
        assignment.take_away(next);
        assignment.give(next.holding.id, next.audience, next.taker.member);
    }
    assignment.owners
}

impl Assignment<'_> {
    fn change_share(&mut self, member: usize, change: impl FnOnce(&mut Share)) {
        let share = self.shares.entry(member).or_default();
        let load = |count| Load { count, member };

        self.loads.remove(&load(share.count));
        change(share);
        self.loads.insert(load(share.count));
    }

    fn give(&mut self, id: TopicIdPartition, audience: usize, member: usize) {
        let is_settled = self.present.get(&id) == Some(&member);
        self.owners.insert(id, member);
        self.change_share(member, |share| {
            let holdings = share.by_audience.entry(audience).or_default();
            holdings.insert(Holding { is_settled, id });
            share.count += 1;
        });
    }

    fn take_away(&mut self, moved: Move) {
        self.change_share(moved.giver, |share| {
            let holdings = share.by_audience.entry(moved.audience).or_default();
            holdings.remove(&moved.holding);
            share.count -= 1;
        });
    }

    fn least_loaded(&self, audience: usize) -> Option<Load> {
        let members = &self.audiences[audience].members;
        let mut loads = self.loads.iter().copied();
        loads.find(|load| members.binary_search(&load.member).is_ok())
    }

    /// The best move of the fullest member that can give a partition to a member with at least two fewer.
    fn next_move(&self) -> Option<Move> {
        let fewest = self.loads.first()?.count;
        let givers = self.loads.iter().rev();
        let mut givers = givers.take_while(|giver| giver.count >= fewest + 2);

        let mut takers = BTreeMap::new();
        givers.find_map(|giver| {
            let holdings = self.shares.get(&giver.member)?.by_audience.iter();
            let moves = holdings.filter_map(|(&audience, holdings)| {
                let taker = takers.entry(audience);
                let taker = *taker.or_insert_with(|| self.least_loaded(audience));
                Some(Move {
                    taker: taker.filter(|taker| taker.count + 2 <= giver.count)?,
                    holding: *holdings.first()?,
                    audience,
                    giver: giver.member,
                })
            });
            moves.min()
        })
    }
}
