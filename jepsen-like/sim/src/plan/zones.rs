//! The plan of the scenario `zones`: rounds with one outage each, and an operator who does not wait for them to end.
//!
//! Invariants:
//! - The outages of two rounds do not overlap.
//! - At most one node per zone is drained, so that five replicas can always be spread over the zones.
//! - The clocks never leap so far that producers, offsets or records expire.

use floe_env::Rng;
use serde::{Deserialize, Serialize};

use super::{Fault, Limits, NemesisPlan, Scenario, TimedFault, Victim, pick};
use crate::cluster::{ZONES, zone_of};

const NODES: u32 = 9;
const PARTITIONS: u32 = 4;
/// The seed nodes to choose from: all nodes, one per zone, a single zone, and two unequal zones.
const SEED_NODES: &[&[u32]] = &[
    &[1, 2, 3, 4, 5, 6, 7, 8, 9],
    &[1, 2, 3, 4, 5, 6, 7, 8, 9],
    &[1, 2, 3],
    &[1, 2, 3],
    &[1, 4, 7],
    &[1, 2, 4, 5, 7],
];

/// A round has time for moves to begin, for an outage, and for the nodes to return.
const ROUND_MS: u64 = 8_000;
/// The latest start of an outage in its round.
const OUTAGE_START_MS: u64 = 2_500;
/// The simulated part of a long outage. It leaves the controller three steps after the leap.
const OUTAGE_MS: u64 = 4_500;
/// The time in which the other nodes notice an outage. An earlier leap would not count toward its length.
const DETECTION_MS: u64 = 1_500;
/// The time in which returning nodes have usually started.
const RETURN_MS: u64 = 700;
const _: () = assert!(OUTAGE_START_MS + OUTAGE_MS + RETURN_MS < ROUND_MS);

/// What outages skip: too little for any replacement, enough for voters and coordinators, and enough for partitions.
const OUTAGE_LEAPS_S: &[u64] = &[20, 80, 600, 2_400, 3_600, 10_800];
/// This ends the probation of a node that has joined or returned.
const PROBATION_LEAP_S: u64 = 120;
/// Half of the day after which idle producers expire.
const SKIPPED_MAX_S: u64 = 12 * 3_600;

/// What happens in the scenario `zones` besides its faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZonePlan {
    /// The nodes that found the cluster. The others wait for [`ZoneEvent::Grow`].
    pub seed_nodes: Vec<u32>,
    /// The events, in order of time.
    pub events: Vec<TimedEvent>,
    /// The zone that fails before the final read.
    pub last_zone: u32,
}

/// One event with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedEvent {
    /// When it happens. A request is repeated from then on, until the cluster accepts it.
    pub at_ms: u64,
    /// What happens.
    #[serde(flatten)]
    pub event: ZoneEvent,
}

/// A leap of the clocks, or an action of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum ZoneEvent {
    /// All clocks advance at once.
    Leap {
        /// By how much.
        seconds: u64,
    },
    /// The nodes that are not seeds start for the first time.
    Grow,
    /// A topic is created.
    CreateTopic {
        /// Its replication factor.
        replication: u32,
    },
    /// A node is drained.
    Drain {
        /// The node.
        node: u32,
        /// The time after which the drain is cancelled, if it is.
        cancel_after_ms: Option<u64>,
    },
    /// The cluster is balanced.
    Balance,
}

impl ZonePlan {
    /// Whether every zone has a seed node. Otherwise the first partitions are not spread until the operator balances them.
    pub fn starts_in_all_zones(&self) -> bool {
        let has_seed = |zone: &u32| self.seed_nodes.iter().any(|node| zone_of(*node) == *zone);
        ZONES.iter().all(has_seed)
    }
}

/// Draws a plan with as many rounds as fit into `length_ms`, and at least one.
pub(super) fn draw(rng: &Rng, length_ms: u64) -> NemesisPlan {
    let rounds = (length_ms / ROUND_MS).max(1);
    let length_ms = rounds * ROUND_MS;
    let mut draft = Draft {
        rng,
        faults: Vec::new(),
        skipped_s: 0,
        zones: ZonePlan {
            seed_nodes: pick(rng, SEED_NODES).to_vec(),
            events: Vec::new(),
            last_zone: pick(rng, &ZONES),
        },
    };

    draft.add_growth();
    draft.add_operations(length_ms);
    for round in 0..rounds {
        draft.add_round(round * ROUND_MS);
    }
    draft.faults.sort_by_key(|timed| timed.at_ms);
    draft.zones.events.sort_by_key(|timed| timed.at_ms);

    NemesisPlan {
        nodes: NODES,
        partitions: PARTITIONS,
        length_ms,
        faults: draft.faults,
        faults_min: rounds,
        final_power_cut: false,
        limits: Limits::draw(rng, Scenario::Zones),
        liveness: None,
        scenario: Scenario::Zones,
        episode: None,
        fragile: None,
        zones: Some(draft.zones),
    }
}

struct Draft<'a> {
    rng: &'a Rng,
    faults: Vec<TimedFault>,
    zones: ZonePlan,
    /// The sum of the leaps so far.
    skipped_s: u64,
}

impl Draft<'_> {
    fn add_growth(&mut self) {
        if self.zones.seed_nodes.len() == NODES as usize {
            return;
        }

        // Without all zones, the first outage would often hit no node or all of them.
        let at_ms = if self.zones.starts_in_all_zones() {
            self.rng.below(ROUND_MS)
        } else {
            0
        };
        self.add_event(at_ms, ZoneEvent::Grow);
    }

    /// Drains and balancing are rare enough that many runs have neither, because they can repair what an outage has left.
    fn add_operations(&mut self, length_ms: u64) {
        let rng = self.rng;
        self.add_event(0, ZoneEvent::CreateTopic { replication: 5 });

        for zone in ZONES {
            if rng.chance(0.2) {
                let drain = ZoneEvent::Drain {
                    node: self.node_in(zone),
                    cancel_after_ms: rng.chance(0.4).then(|| rng.below(ROUND_MS / 2)),
                };
                self.add_event(rng.below(length_ms), drain);
            }
        }

        if rng.chance(0.35) {
            self.add_event(rng.below(length_ms), ZoneEvent::Balance);
        }
    }

    fn add_round(&mut self, start_ms: u64) {
        let rng = self.rng;
        let at_ms = start_ms + OUTAGE_START_MS - rng.below(OUTAGE_START_MS / 2);
        let is_long = rng.chance(0.85);
        let for_ms = if is_long {
            OUTAGE_MS
        } else {
            1 + rng.below(OUTAGE_MS)
        };
        let fault = self.outage();
        self.faults.push(TimedFault {
            at_ms,
            for_ms,
            fault,
        });

        if is_long {
            self.add_leap(at_ms + DETECTION_MS, pick(rng, OUTAGE_LEAPS_S));
        }
        if rng.chance(0.6) {
            let replication = pick(rng, &[3, 5]);
            let creation = ZoneEvent::CreateTopic { replication };
            self.add_event(at_ms + rng.below(for_ms), creation);
        }

        // The next outage then interrupts the moves back to the returned nodes.
        if rng.chance(0.7) {
            self.add_leap(at_ms + for_ms + RETURN_MS, PROBATION_LEAP_S);
        }

        // Another node must then continue the moves that this one has begun.
        if rng.chance(0.3) {
            let victim = pick(rng, &[Victim::Controller, Victim::BusiestLeader]);
            self.faults.push(TimedFault {
                at_ms: start_ms + rng.below(ROUND_MS),
                for_ms: rng.below(DETECTION_MS),
                fault: Fault::Kill { victim },
            });
        }
    }

    fn outage(&self) -> Fault {
        let zone = pick(self.rng, &ZONES);

        match self.rng.below(6) {
            // The replicas of a single node are replaced within its zone.
            0 => Fault::Kill {
                victim: Victim::Node(self.node_in(zone)),
            },
            1 | 2 => Fault::CutZone { zone },
            _ => Fault::CrashZone {
                zone,
                is_power_cut: self.rng.chance(0.5),
            },
        }
    }

    fn node_in(&self, zone: u32) -> u32 {
        let nodes: Vec<u32> = (1..=NODES).filter(|node| zone_of(*node) == zone).collect();
        pick(self.rng, &nodes)
    }

    fn add_leap(&mut self, at_ms: u64, seconds: u64) {
        if self.skipped_s + seconds <= SKIPPED_MAX_S {
            self.skipped_s += seconds;
            self.add_event(at_ms, ZoneEvent::Leap { seconds });
        }
    }

    fn add_event(&mut self, at_ms: u64, event: ZoneEvent) {
        self.zones.events.push(TimedEvent { at_ms, event });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn plans_of_any_length_stay_within_what_floe_guarantees() {
        for seed in 0..100 {
            let plan = draw(&Rng::from_seed(seed), seed * 4_000);
            let zones = plan.zones.unwrap();
            let mut skipped_s = 0;
            let mut drained_zones = BTreeSet::new();
            let mut has_all_nodes = zones.seed_nodes.len() == NODES as usize;

            for timed in &zones.events {
                assert!(timed.at_ms < plan.length_ms);
                match timed.event {
                    ZoneEvent::Leap { seconds } => skipped_s += seconds,
                    ZoneEvent::Grow => has_all_nodes = true,
                    ZoneEvent::Drain { node, .. } => assert!(drained_zones.insert(zone_of(node))),
                    ZoneEvent::CreateTopic { .. } | ZoneEvent::Balance => {}
                }
            }

            assert!(has_all_nodes);
            assert!(skipped_s <= SKIPPED_MAX_S);
            assert!(plan.faults_min > 0);
        }
    }

    #[test]
    fn every_kind_of_outage_lasts_for_hours_in_some_plan() {
        let mut kinds = BTreeSet::new();

        for seed in 0..200 {
            let plan = draw(&Rng::from_seed(seed), 2 * ROUND_MS);
            let events = plan.zones.unwrap().events;
            for outage in plan.faults {
                let noticed_ms = outage.at_ms + DETECTION_MS..outage.at_ms + outage.for_ms;
                let mut during = events.iter().filter(|it| noticed_ms.contains(&it.at_ms));
                if during.any(|it| matches!(it.event, ZoneEvent::Leap { seconds: 3_600.. })) {
                    kinds.insert(outage.fault.name());
                }
            }
        }

        let all = BTreeSet::from(["cut-zone", "kill", "kill-zone", "power-cut-zone"]);
        assert_eq!(kinds, all);
    }
}
