//! Compound faults: timed sequences of faults that reach states which random ones rarely do.
//!
//! Invariant: each function returns a time by which its last step has begun, so that the next fault comes after it.

use floe_env::Rng;

use super::{Generator, one_of};
use crate::plan::{Fault, TimedFault, Victim, pick};

/// Restarts a node while its last replies are delayed, so that they arrive after its peers have checked its logs.
pub(super) fn late_replies(rng: &Rng, nodes: u32, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
    let victim = Victim::Node(one_of(rng, nodes));
    let dies_at_ms = at_ms + 100 + rng.below(200);

    faults.extend([
        TimedFault {
            at_ms,
            for_ms: 700 + rng.below(600),
            fault: Fault::LateReplies { victim },
        },
        TimedFault {
            at_ms: dies_at_ms,
            for_ms: 1 + rng.below(30),
            fault: Fault::Kill { victim },
        },
    ]);
    dies_at_ms
}

impl Generator {
    /// Crashes one node repeatedly during its crash recovery.
    pub(super) fn crash_loop(&self, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        self.crashes(one_of(&self.rng, self.nodes), 150, at_ms, faults)
    }

    /// Keeps a node away until the others have purged the entries that it lacks, then crashes it repeatedly
    /// while it installs their snapshots.
    pub(super) fn rejoin(&self, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        let node = one_of(&self.rng, self.nodes);
        let victim = Victim::Node(node);
        // A leader waits a while for a missing follower before it purges the entries.
        let for_ms = 6_000 + self.rng.below(5_000);
        faults.push(TimedFault {
            at_ms,
            for_ms,
            fault: Fault::Isolate { victim },
        });
        // No other fault runs meanwhile, because the other nodes must keep writing and trimming.
        self.crashes(node, 600, at_ms + for_ms + self.rng.below(300), faults)
    }

    /// Makes a node lead partitions whose logs are newer than its metadata. It returns from an isolation just as the
    /// controller is cut off, and the third node stops and transfers its leaderships before a new controller is elected.
    pub(super) fn stale_leader(&self, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        // Node 1 is the most likely controller.
        let [stale, third] = pick(&self.rng, &[[2, 3], [3, 2]]).map(Victim::Node);
        let away_ms = 5_000;
        let returns_at_ms = at_ms + away_ms;
        let stops_at_ms = returns_at_ms + 300 + self.rng.below(400);

        faults.extend([
            TimedFault {
                at_ms,
                for_ms: away_ms,
                fault: Fault::Isolate { victim: stale },
            },
            TimedFault {
                at_ms: returns_at_ms - 20,
                for_ms: 3_000,
                fault: Fault::Isolate {
                    victim: Victim::Controller,
                },
            },
            TimedFault {
                at_ms: stops_at_ms,
                for_ms: 300,
                fault: Fault::Stop { victim: third },
            },
        ]);
        stops_at_ms
    }

    /// Adds several comebacks in a row, undisturbed by other faults, because only few of them cause a
    /// truncation.
    pub(super) fn comebacks(&self, mut at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        for _ in 0..2 + self.rng.below(4) {
            at_ms = self.comeback(at_ms, faults) + 100 + self.rng.below(400);
        }
        at_ms
    }

    /// Isolates a node together with all clients, and crashes it soon after it has rejoined and truncated its
    /// uncommitted entries. No client writes to the other nodes meanwhile, so the replacement entries are fewer
    /// than the truncated ones.
    fn comeback(&self, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        let node = one_of(&self.rng, self.nodes);
        let victim = Victim::Node(node);
        // Long enough for the other nodes to elect a leader, and then for this node to learn of it.
        let alone_ms = 500 + self.rng.below(200);
        let back_ms = 200 + self.rng.below(300);
        let mut add = |at_ms, for_ms, fault| {
            faults.push(TimedFault {
                at_ms,
                for_ms,
                fault,
            });
        };
        add(at_ms, alone_ms, Fault::Isolate { victim });
        for client in 1..=self.clients {
            for node in (1..=self.nodes).filter(|other| *other != node) {
                add(at_ms, alone_ms + back_ms, Fault::CutClient { client, node });
            }
        }
        let dies_ms = at_ms + alone_ms + back_ms;
        add(dies_ms, 1 + self.rng.below(30), Fault::Kill { victim });
        dies_ms
    }

    /// Adds kills and power cuts of one node, at most `pause_ms` apart.
    fn crashes(
        &self,
        node: u32,
        pause_ms: u64,
        mut at_ms: u64,
        faults: &mut Vec<TimedFault>,
    ) -> u64 {
        let victim = Victim::Node(node);
        for _ in 0..2 + self.rng.below(5) {
            let for_ms = 1 + self.rng.below(30);
            let torn = self.rng.chance(0.5);
            let fault = if self.rng.chance(0.5) {
                Fault::Kill { victim }
            } else {
                Fault::PowerCut { victim, torn }
            };
            faults.push(TimedFault {
                at_ms,
                for_ms,
                fault,
            });
            at_ms += for_ms + 5 + self.rng.below(pause_ms);
        }
        at_ms
    }

    /// A link that comes and goes.
    pub(super) fn flap(&self, mut at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        let (a, b) = self.pair();
        for _ in 0..3 + self.rng.below(6) {
            let for_ms = 10 + self.rng.below(150);
            faults.push(TimedFault {
                at_ms,
                for_ms,
                fault: Fault::Cut { a, b },
            });
            at_ms += for_ms + 10 + self.rng.below(150);
        }
        at_ms
    }

    /// Makes a wall clock jump back and forth.
    pub(super) fn skew_strobe(&self, mut at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        let node = one_of(&self.rng, self.nodes);
        for _ in 0..2 + self.rng.below(4) {
            let for_ms = 20 + self.rng.below(300);
            faults.push(TimedFault {
                at_ms,
                for_ms,
                fault: self.skew(node),
            });
            at_ms += for_ms + 20 + self.rng.below(200);
        }
        at_ms
    }
}
