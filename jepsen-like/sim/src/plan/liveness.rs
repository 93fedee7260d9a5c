//! The plan of the liveness phase: which node stays faulty, and how far a healed node lags.
//!
//! Invariant: a node whose disk may have rotted is never part of the majority, because it may refuse to start.

use floe_env::Rng;
use serde::{Deserialize, Serialize};

use super::limits::pick;
use super::{Fault, Limits, Victim};

/// The faults that remain while a majority of the nodes must make progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessPlan {
    /// The node that is not healed. All others form the majority.
    pub minority: u32,
    /// A fault that the minority suffers in addition to those that it has when the phase begins.
    pub lasting: Fault,
    /// The time between healing the majority and measuring progress. A cluster that recovers and then
    /// returns leadership to the faulty node must fail too.
    pub delay_ms: u64,
    /// The backlog that a node of the majority has to catch up on.
    pub backlog: Option<Backlog>,
}

/// Records that are written while one node is unavailable, just before that node is needed for every quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// Makes a node of the majority unavailable until the records are written.
    pub outage: Fault,
    /// The node that is to lead their partition. If that is the minority, the lagging node catches up under a
    /// new leader.
    pub leader: Option<u32>,
    /// The size of the records.
    pub bytes: u64,
}

impl LivenessPlan {
    /// Draws a plan. `rotten` is the node whose disk may have rotted.
    pub(super) fn draw(rng: &Rng, nodes: u32, rotten: Option<u32>, limits: &Limits) -> Self {
        let mut majority: Vec<u32> = (1..=nodes).collect();
        let minority = rotten.unwrap_or_else(|| pick(rng, &majority));
        majority.retain(|node| *node != minority);
        let victim = Victim::Node(pick(rng, &majority));
        let outages = [
            Fault::Kill { victim },
            Fault::Stop { victim },
            Fault::Pause { victim },
            Fault::Isolate { victim },
        ];
        Self {
            minority,
            lasting: lasting_fault(rng, minority, pick(rng, &majority)),
            delay_ms: rng.below(4_000),
            backlog: rng.chance(0.6).then(|| Backlog {
                outage: pick(rng, &outages),
                leader: rng.chance(0.75).then_some(minority),
                bytes: limits.backlog_bytes(),
            }),
        }
    }
}

/// A fault of `minority`, or of its link to `peer`.
fn lasting_fault(rng: &Rng, minority: u32, peer: u32) -> Fault {
    let victim = Victim::Node(minority);
    let one_way = |from, to| Fault::CutOneWay { from, to };
    let (a, b) = (minority, peer);
    let faults = [
        Fault::Kill { victim },
        Fault::PowerCut { victim, torn: true },
        Fault::Pause { victim },
        Fault::Isolate { victim },
        Fault::HalfDeaf { victim, deaf: true },
        Fault::HalfDeaf {
            victim,
            deaf: false,
        },
        Fault::Cut { a, b },
        one_way(minority, peer),
        one_way(peer, minority),
        Fault::DiskFull { victim },
        Fault::DiskHangs { victim },
    ];
    pick(rng, &faults)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Bias, NemesisPlan};

    #[test]
    fn the_lagging_node_is_in_the_majority_and_a_rotten_node_is_not() {
        let (mut backlogs, mut rots) = (0, 0);
        for seed in 0..200 {
            let plan = NemesisPlan::from_seed(&Rng::from_seed(seed), 30_000, 3, Bias::default());
            let liveness = plan.liveness.expect("every seed has a liveness phase");
            for timed in &plan.faults {
                if let Fault::Rot { node, .. } = timed.fault {
                    assert_eq!(node, liveness.minority);
                    rots += 1;
                }
            }
            if let Some(
                Fault::Kill { victim }
                | Fault::Stop { victim }
                | Fault::Pause { victim }
                | Fault::Isolate { victim },
            ) = liveness.backlog.map(|backlog| backlog.outage)
            {
                assert_ne!(victim, Victim::Node(liveness.minority));
                backlogs += 1;
            }
        }
        assert!(backlogs > 0 && rots > 0);
    }
}
