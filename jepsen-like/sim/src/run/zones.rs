//! The scenario `zones`: nine nodes in three zones go through outages, and must then tolerate the loss of any zone again.
//!
//! Only clients of the history run, and they stop before the cluster is left to come to rest, which keeps a seed cheap.
//!
//! Invariants:
//! - The metadata's voters and the coordinators are checked before the final balancing, which could repair them.
//! - The final read happens while a zone is down.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use turmoil::Sim;

use super::hosts::read_everything;
use super::{DRAIN_LIMIT, FirstTrouble, Run, Stage, UNTIL_HEALED};
use crate::cluster::{Server, calendar, client_env};
use crate::oracle::GroupKind;
use crate::plan::{Fault, NemesisPlan, ZonePlan};
use crate::signals::Phase;
use crate::workload::transactions::{read_from_followers, read_transactions};
use crate::workload::zones::{balance, perform_events, start_application};
use crate::workload::{compare_logs, connect, probe, run_zombies};

/// The time after a leap in which the controller begins whatever has become due. The nodes report to it every five
/// seconds, and it takes a step every second.
const REACTION: Duration = Duration::from_secs(7);
/// The number of leaps within which the cluster must come to rest. The moves of a run need only a few seconds.
const LEAPS_MAX: u32 = 6;

impl Stage {
    pub(super) fn play_zones(
        &mut self,
        sim: &mut Sim<'_>,
        run: &Run,
        zones: &ZonePlan,
    ) -> turmoil::Result {
        let plan = &run.plan;
        let is_operator_done = self.start_zone_clients(sim, plan);
        self.insist(sim, "the topics could not be created", |stage| {
            stage.signals.is_topic_ready()
        })?;
        if run.lying_disks {
            self.servers.iter().for_each(Server::make_disk_lie);
        }

        self.signals.enter(Phase::Faults);
        self.inject(sim, plan, &(0..plan.length_ms))?;
        self.converge(sim, plan)?;
        let failure = "a node has not joined, or a request of the operator is still refused";
        self.insist(sim, failure, |_| is_operator_done.get())?;
        self.stop_clients(sim)?;

        self.await_spread(sim, zones)?;
        self.count_moves();
        self.settle(sim)?;
        self.compare_all_logs(sim)?;

        self.lose_zone(sim, zones.last_zone)?;
        self.signals.enter(Phase::Drain);
        self.until(sim, DRAIN_LIMIT * 2, |_, is_finished| is_finished)?;
        self.nemesis.heal(sim);
        Ok(())
    }

    /// Starts the clients that no fault cuts off. The returned flag is set when the operator has performed all events.
    fn start_zone_clients(&self, sim: &mut Sim<'_>, plan: &NemesisPlan) -> Rc<Cell<bool>> {
        let is_operator_done = Rc::new(Cell::new(false));
        let is_done = Rc::clone(&is_operator_done);
        let workload = self.workload.clone();
        let servers = self.servers.clone();
        let plan = plan.clone();
        let rng = self.rng.fork();

        sim.client("others", async move {
            let env = client_env("others", &rng, &workload.links);
            let operator = async {
                perform_events(&workload, &env, &servers, &plan).await;
                is_done.set(true);
                workload.signals.until(Phase::Drain).await;
                read_everything(&workload, &env).await;
            };

            tokio::join!(
                Box::pin(operator),
                Box::pin(probe(&workload, &env)),
                Box::pin(run_zombies(&workload, &env)),
                Box::pin(read_transactions(&workload, &env)),
                Box::pin(read_from_followers(&workload, &env)),
            );
            Ok(())
        });
        is_operator_done
    }

    /// Requires every Raft group to tolerate the loss of any zone. Only partitions that are older than a zone need an operator.
    fn await_spread(&mut self, sim: &mut Sim<'_>, zones: &ZonePlan) -> turmoil::Result {
        use GroupKind::{Coordinator, Metadata, Partition};

        if !zones.starts_in_all_zones() {
            self.await_rest(sim, &[Metadata, Coordinator])?;

            let seeds = self.workload.seeds.clone();
            let ordered = self.operate(sim, "balancer", move |env| async move {
                let client = connect(&seeds, &env).await;
                balance(&client).await;
            })?;
            if ordered.is_none() {
                return self.give_up(sim, "the healed cluster refuses to balance");
            }
        }

        self.await_rest(sim, &[Metadata, Coordinator, Partition])
    }

    /// Lets hours pass, until the groups of these kinds are spread and another hour causes no move.
    fn await_rest(&mut self, sim: &mut Sim<'_>, kinds: &[GroupKind]) -> turmoil::Result {
        let mut defects: Vec<String> = Vec::new();

        for _ in 0..LEAPS_MAX {
            let moves_before = self.oracle.zones.moves.clone();
            calendar::leap(calendar::HOUR);
            self.wait(sim, REACTION)?;

            let zones = &self.oracle.zones;
            defects = kinds.iter().filter_map(|it| zones.unspread(*it)).collect();
            defects.extend(zones.crowded_node());
            defects.extend(zones.unfinished(&self.servers));
            if zones.moves != moves_before {
                let moves = &zones.moves;
                defects.push(format!(
                    "still-moving: the moves rose from {moves_before:?} to {moves:?}"
                ));
            }

            if defects.is_empty() {
                return Ok(());
            }
            tracing::info!(?defects, "not at rest");
        }

        self.log_replicas();
        self.give_up(sim, &defects.join("; "))
    }

    fn count_moves(&self) {
        for (kind, count) in &self.oracle.zones.moves {
            let effect = match kind {
                GroupKind::Metadata => "voter-changes",
                GroupKind::Coordinator => "coordinator-moves",
                GroupKind::Partition => "partition-moves",
            };
            self.signals.count_effect(effect, *count);
        }
    }

    fn compare_all_logs(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let book = self.book.clone();
        let servers = self.servers.clone();
        let compared = self.operate(sim, "comparison", move |_| async move {
            compare_logs(&book, &servers).await
        })?;

        if compared.is_none() {
            let why = "the replicas were not compared to the end";
            self.book.doubt(why.to_owned());
        }
        Ok(())
    }

    /// Cuts the power of a zone, and requires the other two to lead all Raft groups and to serve a new application.
    fn lose_zone(&mut self, sim: &mut Sim<'_>, zone: u32) -> turmoil::Result {
        let outage = Fault::CrashZone {
            zone,
            is_power_cut: true,
        };
        if !self.nemesis.inflict(sim, outage, UNTIL_HEALED) {
            self.book.doubt(format!("zone {zone} did not fail"));
        }

        let failure = format!("a Raft group has no leader without zone {zone}");
        self.insist(sim, &failure, |stage| {
            stage.oracle.zones.has_all_leaders(&stage.servers)
        })?;

        let seeds = self.workload.seeds.clone();
        let started = self.operate(sim, "newcomer", move |env| async move {
            let client = connect(&seeds, &env).await;
            Box::pin(start_application(&client)).await
        })?;
        let why = match started {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => "it is still waiting".to_owned(),
        };
        self.give_up(
            sim,
            &format!("a new application fails without zone {zone}: {why}"),
        )
    }

    /// Waits for a condition, and ends the run with `failure` if it does not hold in time.
    fn insist(
        &mut self,
        sim: &mut Sim<'_>,
        failure: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> turmoil::Result {
        if self.require(sim, failure, holds)? {
            Ok(())
        } else {
            Err(FirstTrouble.into())
        }
    }
}
