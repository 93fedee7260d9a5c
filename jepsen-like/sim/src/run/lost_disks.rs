//! The episode of the scenario `recover`: two of five disks are lost, and `floe cluster recover` continues the Raft groups
//! that had a replica on both.
//!
//! Invariants:
//! - The history excuses only what the dry run has reported, because the response to a later request can be lost.
//! - The checker requires groups and Kafka producers to start again after a loss. The [`consumers`] show that they need not.
//! - Returning disks get no writes, because the manual allows those to be lost.

mod consumers;
mod report;

use std::sync::Arc;
use std::time::Duration;

use floe_env::Rng;
use floe_jepsen::Action;
use floe_metadata::{ReplicaSet, State};
use floe_model::{NodeId, Term};
use floe_raft::survivor::is_after_loss;
use turmoil::Sim;

use self::report::{Outage, Report};
use super::recovery::OUTAGE;
use super::{CLIENTS, SETTLE_LIMIT, Stage, UNTIL_HEALED};
use crate::cluster::Server;
use crate::oracle::Oracle;
use crate::plan::{Fault, LostDisks, Victim, pick};
use crate::workload::TOPIC;

/// The effect without which a run of this scenario is inconclusive.
pub(super) const RECOVERED_PARTITIONS: &str = "recovered-partitions";

/// The time in which the consumers commit their first offsets.
const WARMUP: Duration = Duration::from_secs(1);
/// The longest time until the operator replaces a disk.
const REPLACEMENT_MAX: Duration = Duration::from_secs(2);
/// How long a fault waits for a recovery that it can interrupt.
const AMBUSH_LIMIT: Duration = Duration::from_secs(2);
/// A takeover lasts about this long.
const TAKEOVER: Duration = Duration::from_millis(30);
/// The longest fault during the recovery.
const INTERRUPTION_MAX: Duration = Duration::from_millis(800);
/// The time in which returning nodes start and elect leaders among themselves.
const APART: Duration = Duration::from_secs(3);

impl Stage {
    pub(super) fn lose_disks(&mut self, sim: &mut Sim<'_>, plan: LostDisks) -> turmoil::Result {
        let rng = Rng::from_seed(plan.choice);
        let workload = self.workload.clone();
        self.launch(sim, "consumers", |env| consumers::run(workload, env));
        self.wait(sim, WARMUP)?;

        let outage = self.cause_outage(sim, plan, &rng)?;
        let report = self.preview(sim, &outage)?;
        self.accept_loss(sim, &report, plan, &rng)?;

        self.return_disks(sim, &outage, &rng)?;
        for &node in &outage.named {
            self.server(node.0).replace_lost_disk();
        }

        self.resume_clients(sim)?;
        let failure = "the replicas were not rebuilt after the recovery";
        if self.require(sim, failure, Self::is_rebuilt)? {
            for violation in report.check_replicas(&self.servers) {
                self.book.at(sim.elapsed()).trouble(violation);
            }
        }

        self.oracle = Oracle::default();
        self.is_oracle_paused = false;
        Ok(())
    }

    /// Lets one replica of a partition lag, loses the disks of the other two, and replaces those that are not to be named.
    fn cause_outage(
        &mut self,
        sim: &mut Sim<'_>,
        plan: LostDisks,
        rng: &Rng,
    ) -> turmoil::Result<Outage> {
        let state = self.newest_metadata().ok_or("no node runs")?;
        let topic = state.topics().find(|topic| topic.name.as_str() == TOPIC);
        let partitions: Vec<_> = topic.iter().flat_map(|topic| &topic.partitions).collect();
        let replicas = &pick(rng, &partitions).replica_set.replicas;
        let mut lost: Vec<NodeId> = replicas.iter().map(|replica| replica.node_id).collect();
        lost.rotate_left(pick(rng, &[0, 1, 2]));
        let survivor = lost.remove(0);

        let victim = Victim::Node(survivor.0);
        self.nemesis
            .inflict(sim, Fault::Isolate { victim }, UNTIL_HEALED);
        self.wait(sim, Duration::from_millis(plan.lag_ms))?;

        // The oracle expects every Raft group to keep its committed entries.
        self.is_oracle_paused = true;
        let (named, replaced) = lost.split_at(plan.named_count.min(lost.len()));
        for node in &lost {
            if plan.are_named_suspended && named.contains(node) {
                self.server(node.0).pause();
            } else {
                let victim = Victim::Node(node.0);
                let cut = Fault::PowerCut { victim, torn: true };
                self.nemesis.inflict(sim, cut, UNTIL_HEALED);
            }
            self.server(node.0).lose_disk();
        }
        self.nemesis.heal(sim);
        self.wait(sim, rng.jitter(Duration::ZERO, REPLACEMENT_MAX))?;

        for node in replaced {
            self.server(node.0).replace_lost_disk();
        }
        self.signals.begin_recovery();
        self.wait(sim, OUTAGE)?;

        Ok(Outage {
            named: named.to_vec(),
            lost,
            before: state,
        })
    }

    /// Makes the dry run, and records its report as the history's loss.
    fn preview(&mut self, sim: &mut Sim<'_>, outage: &Outage) -> turmoil::Result<Report> {
        let seeds = self.workload.seeds.clone();
        let outage = outage.clone();
        let previewed = self.operate(sim, "dry-run", |env| Report::ask(outage, seeds, env))?;
        let report = match previewed {
            Some(Ok(report)) => report,
            Some(Err(why)) => return self.give_up(sim, &why),
            None => return self.give_up(sim, "the dry run stays empty or blocked"),
        };

        let loss = report.loss();
        tracing::info!(?loss, "reported");
        let book = self.book.at(sim.elapsed());
        book.note(book.new_process(), Action::Loss(loss.clone()));
        self.signals.report_loss(loss);
        Ok(report)
    }

    /// Repeats the request until nothing is left to recover, while nodes fail.
    fn accept_loss(
        &mut self,
        sim: &mut Sim<'_>,
        report: &Report,
        plan: LostDisks,
        rng: &Rng,
    ) -> turmoil::Result {
        let seeds = self.workload.seeds.clone();
        let accepted = report.clone();
        let is_start_calm = rng.chance(0.8);
        let command = move |env| accepted.accept(seeds, env, is_start_calm);
        let outcome = self.launch(sim, "recovery", command);

        if plan.outdates_first_voter {
            self.outdate_first_voter(sim)?;
        }
        for round in 0..plan.interruptions {
            if is_start_calm || round > 0 {
                let is_due = |stage: &Self, _| stage.first_voter().is_some();
                self.until(sim, AMBUSH_LIMIT, is_due)?;
            }

            // Without a delay, the fault can also destroy the response.
            if rng.chance(0.5) {
                self.wait(sim, rng.jitter(Duration::ZERO, TAKEOVER))?;
            }
            self.interrupt(sim, rng)?;
        }

        self.until(sim, SETTLE_LIMIT, |_, _| outcome.borrow().is_some())?;
        self.nemesis.heal(sim);
        match outcome.take() {
            Some(Ok(())) => {
                report.count_effects(&self.signals);
                Ok(())
            }
            Some(Err(why)) => self.give_up(sim, &why),
            None => {
                self.log_replicas();
                self.give_up(sim, "the recovery does not end")
            }
        }
    }

    /// Cuts a first voter off from the controller just after that has ended its recovery, while the other nodes reach it.
    fn outdate_first_voter(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let is_due = |stage: &Self, _| stage.outdating_cut().is_some();
        self.until(sim, AMBUSH_LIMIT, is_due)?;
        let Some(cut) = self.outdating_cut() else {
            return Ok(());
        };

        self.nemesis.inflict(sim, cut, INTERRUPTION_MAX);
        self.signals.count_effect("first-voters-outdated", 1);
        self.wait(sim, INTERRUPTION_MAX)
    }

    fn outdating_cut(&self) -> Option<Fault> {
        let newest = self.newest_metadata()?;

        self.servers.iter().find_map(|server| {
            let own = server.broker()?.metadata_state();
            own.recoveries().find(|(group, recovery)| {
                recovery.first_voter.node_id == server.node_id()
                    && newest.recovery(*group).is_none()
            })?;

            Some(Fault::Cut {
                a: server.node(),
                b: server.status()?.controller?.0,
            })
        })
    }

    /// Injects one fault, usually into a first voter that has not finished, and waits for its end.
    fn interrupt(&mut self, sim: &mut Sim<'_>, rng: &Rng) -> turmoil::Result {
        let first_voter = self.first_voter();
        let victim = match first_voter {
            Some(node) if rng.chance(0.7) => Victim::Node(node.0),
            _ => Victim::Controller,
        };
        let torn = rng.chance(0.5);
        let stall_ms = 1 + rng.below(50);
        let faults = [
            Fault::Kill { victim },
            Fault::PowerCut { victim, torn },
            Fault::PowerCutAll { torn },
            Fault::DiskSlow { victim, stall_ms },
            Fault::Isolate { victim },
        ];

        let lasts = rng.jitter(TAKEOVER, INTERRUPTION_MAX);
        if self.nemesis.inflict(sim, pick(rng, &faults), lasts) && first_voter.is_some() {
            self.signals.count_effect("recoveries-interrupted", 1);
        }
        self.wait(sim, lasts)
    }

    /// Lets the named nodes run on their old disks. They reach only each other at first, and must exit once they reach the cluster.
    fn return_disks(&mut self, sim: &mut Sim<'_>, outage: &Outage, rng: &Rng) -> turmoil::Result {
        let returning: Vec<Server> = outage.named.iter().map(|it| self.server(it.0)).collect();
        if returning.is_empty() {
            return Ok(());
        }

        for other in (1..=self.nodes()).filter(|node| !outage.named.contains(&NodeId(*node))) {
            let lasts = rng.jitter(APART, 2 * APART);
            for server in &returning {
                let cut = Fault::Cut {
                    a: server.node(),
                    b: other,
                };
                self.nemesis.inflict(sim, cut, lasts);
            }
        }
        for server in &returning {
            let node = server.node();
            for client in 1..=CLIENTS {
                self.nemesis
                    .inflict(sim, Fault::CutClient { client, node }, UNTIL_HEALED);
            }
            server.return_lost_disk();
            server.resume();
        }

        let is_informed = || returning.iter().any(|it| knows_new_term(it, outage));
        let are_fenced = || returning.iter().all(Server::is_disk_lost);
        self.until(sim, SETTLE_LIMIT, |_, _| is_informed() || are_fenced())?;
        if is_informed() {
            let why = "a replica on a returning disk has learned the term of the recovered group, and could be elected above it";
            return self.give_up(sim, why);
        }
        if !are_fenced() {
            return self.give_up(sim, "a node keeps running on a disk that was given up");
        }

        self.signals
            .count_effect("disks-fenced", returning.len() as u64);
        self.nemesis.heal(sim);
        Ok(())
    }

    fn newest_metadata(&self) -> Option<Arc<State>> {
        let brokers = self.servers.iter().filter_map(Server::broker);
        let states = brokers.map(|broker| broker.metadata_state());
        states.max_by_key(|state| state.version())
    }

    /// The node that must take over a Raft group, if any recovery is unfinished.
    fn first_voter(&self) -> Option<NodeId> {
        let state = self.newest_metadata()?;
        let (_, recovery) = state.recoveries().next()?;
        Some(recovery.first_voter.node_id)
    }

    /// Whether every assigned replica is a voter on a disk that is in use.
    fn is_rebuilt(&self) -> bool {
        self.newest_metadata().is_some_and(|state| {
            let is_whole = |set: &ReplicaSet| {
                let voters = set.voters();
                let is_assigned = |id| set.replicas.iter().any(|it| it.replica_id == id);
                voters.len() == set.replicas.len()
                    && voters.into_iter().all(is_assigned)
                    && !state.has_lost_replica(set)
            };
            state.replica_sets().all(is_whole)
        })
    }
}

/// Whether a replica from before the outage has a term from after it.
fn knows_new_term(server: &Server, outage: &Outage) -> bool {
    let replicas = server.broker().map(|broker| broker.replicas());

    replicas.unwrap_or_default().iter().any(|replica| {
        let set = outage.before.replica_set(replica.id());
        let before = set.and_then(|set| set.replica_on(server.node_id()));
        before.is_some_and(|before| before.replica_id == replica.replica_id())
            && is_after_loss(Term(0), replica.ballot().term)
    })
}
