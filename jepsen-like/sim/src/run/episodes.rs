//! The episodes of the scenarios: restored volumes, slow disks and idle producers here, and recoveries in [`recovery`](super::recovery).
//!
//! Invariant: an episode begins with all faults healed, so that it stays within what Floe guarantees to survive.

use std::time::Duration;

use floe_env::Env;
use floe_model::{LeaderEpoch, NodeId};
use turmoil::Sim;

use super::{SETTLE_LIMIT, SETTLE_PERIOD_STEPS, Stage, UNTIL_HEALED};
use crate::cluster::{Server, client_seeds};
use crate::plan::{Episode, Fault, Victim};
use crate::workload::{TOPIC, hoard_producers};

/// The time in which the nodes replicate what they lack after they have reconnected.
const CALM: Duration = Duration::from_secs(1);
/// The time in which two nodes elect leaders, and clients write to them.
const WRITING: Duration = Duration::from_secs(3);
/// The time for which a node is down when it is restarted.
const RESTART: Duration = Duration::from_millis(50);
/// The time in which a node with a slow disk must give up its leaderships.
const HANDOVER_LIMIT: Duration = Duration::from_secs(20);
/// The first part of that time, in which the disk is not known to be slow. Leaderships that the node has lost for another
/// reason may return meanwhile.
const DETECTION: Duration = Duration::from_secs(5);
/// How long disks stay slow while the leaders must not move.
const SLOW_PERIOD: Duration = Duration::from_secs(10);
/// The time in which the scrub must have found and healed all damage. It is many scrub periods.
const HEALING_LIMIT: Duration = Duration::from_secs(40);

impl Stage {
    /// Heals all faults and plays the episode.
    pub(super) fn play_episode(&mut self, sim: &mut Sim<'_>, episode: Episode) -> turmoil::Result {
        self.calm(sim)?;
        tracing::info!(?episode, "episode");
        match episode {
            Episode::Restore {
                node,
                witness,
                is_witness_killed,
                restarts,
            } => {
                let victim = Victim::Node(witness);
                let outage = match is_witness_killed {
                    true => Fault::Kill { victim },
                    false => Fault::Isolate { victim },
                };
                self.restore(sim, node, witness, outage, restarts)?;
            }
            Episode::SlowDisk { stall_ms } => self.slow_down_a_leader(sim, stall_ms)?,
            Episode::SlowDisks { stall_ms } => self.slow_down_all(sim, stall_ms)?,
            Episode::Producers => self.crowd_with_producers(sim)?,
            Episode::Repair {
                choice,
                is_power_cut,
            } => self.repair(sim, choice, is_power_cut)?,
            Episode::Survive { node, lag_ms } => self.survive(sim, node, lag_ms)?,
            Episode::Recover(plan) => self.lose_disks(sim, plan)?,
        }
        self.nemesis.heal(sim);
        Ok(())
    }

    /// Requires that no node still uses a damaged file, unless it has lost votes or log ends.
    pub(super) fn await_healing(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let damaged = |stage: &Self| {
            let servers = stage.servers.iter().filter(|server| server.rots() == 0);
            let files = servers.map(|server| (server.name(), server.damaged_files()));
            files
                .filter(|(_, files)| !files.is_empty())
                .collect::<Vec<_>>()
        };
        if !self.poll(sim, HEALING_LIMIT, |stage| damaged(stage).is_empty())? {
            let what = format!(
                "damage remains after {HEALING_LIMIT:?}: {:?}",
                damaged(self)
            );
            self.book.at(sim.elapsed()).trouble(what);
        }
        let failed = self
            .servers
            .iter()
            .map(|server| server.disk().failed_reads());
        self.signals.count_effect("failed-reads", failed.sum());
        Ok(())
    }

    /// Heals all faults, and waits until every node runs and has the metadata of this moment.
    fn calm(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        self.nemesis.heal(sim);
        debug_assert_eq!(self.signals.moving_faults(), 0);

        let versions = |stage: &Self| -> Vec<Option<u64>> {
            let version = |server: &Server| {
                let broker = server.broker().filter(|_| server.works())?;
                let state = broker.metadata_state();
                state.formation().is_some().then(|| state.version())
            };
            stage.servers.iter().map(version).collect()
        };
        self.poll(sim, SETTLE_LIMIT, |stage| !versions(stage).contains(&None))?;
        self.wait(sim, CALM)?;
        let newest = versions(self).into_iter().max().flatten();
        let is_current = |stage: &Self| versions(stage).iter().all(|one| *one >= newest);
        self.require(
            sim,
            "the nodes did not catch up after all faults were healed",
            is_current,
        )?;
        self.wait(sim, CALM)
    }

    fn restore(
        &mut self,
        sim: &mut Sim<'_>,
        node: u32,
        witness: u32,
        outage: Fault,
        restarts: u64,
    ) -> turmoil::Result {
        let (server, victim) = (self.server(node), Victim::Node(node));
        let snapshot = server.disk().snapshot();
        let incarnations = |stage: &Self| -> Vec<_> {
            let known = |server: &Server| {
                Some(
                    server
                        .broker()?
                        .metadata_state()
                        .node(NodeId(node))?
                        .registration
                        .incarnation,
                )
            };
            stage.servers.iter().map(known).collect()
        };
        let earlier = incarnations(self).into_iter().max().flatten();
        self.nemesis.inflict(sim, Fault::Kill { victim }, RESTART);
        let is_known = |stage: &Self| incarnations(stage).iter().all(|one| *one > earlier);
        if !self.require(sim, "a restarted node was not registered", is_known)? {
            return Ok(());
        }
        self.wait(sim, CALM)?;
        self.nemesis.inflict(sim, outage, UNTIL_HEALED);
        self.wait(sim, WRITING)?;

        let mut all = self.servers.iter().map(Server::node);
        let keeper = all
            .find(|other| ![node, witness].contains(other))
            .unwrap_or(witness);
        let kill_keeper = Fault::Kill {
            victim: Victim::Node(keeper),
        };
        self.nemesis.inflict(sim, kill_keeper, UNTIL_HEALED);
        self.nemesis.inflict(sim, Fault::Kill { victim }, RESTART);
        server.restore_disk(&snapshot);
        self.signals.count_effect("restored-volumes", 1);
        for _ in 0..restarts {
            self.wait(sim, RESTART * 8)?;
            self.nemesis.inflict(sim, Fault::Kill { victim }, RESTART);
        }
        // Together, the restored node and the witness would be a majority that lacks acknowledged records.
        self.nemesis.heal_all_but(sim, keeper);
        self.wait(sim, WRITING * 2)
    }

    fn slow_down_a_leader(&mut self, sim: &mut Sim<'_>, stall_ms: u64) -> turmoil::Result {
        let Some(server) = self
            .servers
            .iter()
            .max_by_key(|server| led(server).len())
            .cloned()
        else {
            return Ok(());
        };
        let (victim, before) = (Victim::Node(server.node()), led(&server).len());
        self.nemesis
            .inflict(sim, Fault::DiskSlow { victim, stall_ms }, UNTIL_HEALED);
        self.wait(sim, DETECTION)?;
        let limit = HANDOVER_LIMIT.saturating_sub(DETECTION);
        let has_moved = self.poll(sim, limit, |_| led(&server).is_empty())?;
        if has_moved {
            self.signals
                .count_effect("leaders-moved-off-slow-disks", before as u64);
        }
        if !has_moved || self.poll(sim, SLOW_PERIOD, |_| !led(&server).is_empty())? {
            let verb = if has_moved {
                "leads again"
            } else {
                "still leads"
            };
            self.book.at(sim.elapsed()).trouble(format!(
                "{} {verb} partitions of {TOPIC}, although its disk takes {stall_ms} ms per operation",
                server.name()
            ));
        }
        Ok(())
    }

    fn slow_down_all(&mut self, sim: &mut Sim<'_>, stall_ms: u64) -> turmoil::Result {
        // After the earlier faults, a leadership can return in several steps, which the slow disks would be blamed for.
        self.poll(sim, SETTLE_LIMIT, |stage| {
            stage.servers.iter().all(sees_preferred_leaders)
        })?;

        let leaders = |stage: &Self| stage.servers.iter().flat_map(led).collect::<Vec<_>>();
        let before = leaders(self);
        for server in self.servers.clone() {
            let victim = Victim::Node(server.node());
            self.nemesis
                .inflict(sim, Fault::DiskSlow { victim, stall_ms }, UNTIL_HEALED);
        }
        self.wait(sim, SLOW_PERIOD)?;
        self.signals.count_effect("equally-slow-disks", 1);
        // A partition may still return to its preferred leader after the earlier faults.
        for (partition, epoch) in leaders(self) {
            let is_older =
                |(other, was): &(u32, LeaderEpoch)| *other == partition && was.0 + 1 < epoch.0;
            if before.iter().any(is_older) {
                self.book.at(sim.elapsed()).trouble(format!(
                    "{TOPIC}/{partition} changed its leader repeatedly, although all disks are equally slow"
                ));
            }
        }
        Ok(())
    }

    fn crowd_with_producers(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let (seeds, book) = (client_seeds(self.nodes()), self.book.clone());
        let signals = self.signals.clone();
        let crowd =
            move |env: Env| async move { hoard_producers(&seeds, &env, &book, &signals).await };
        if self.operate(sim, "producers", crowd)?.is_none() {
            let what = "a new producer still waits, although the idle ones could be evicted";
            self.book.at(sim.elapsed()).trouble(what);
        }
        // The deletion of a topic also makes room for one producer.
        for _ in 0..SETTLE_LIMIT.as_secs() {
            if self.servers.iter().all(has_room_for_producers) {
                return Ok(());
            }
            self.wait(sim, Duration::from_secs(1))?;
        }
        self.book
            .at(sim.elapsed())
            .trouble("the idle producers were not evicted");
        Ok(())
    }

    pub(super) fn server(&self, node: u32) -> Server {
        self.servers[node as usize - 1].clone()
    }

    pub(super) fn wait(&mut self, sim: &mut Sim<'_>, time: Duration) -> turmoil::Result {
        self.until(sim, time, |_, _| false).map(drop)
    }

    /// Waits for a condition that is too expensive to evaluate in every step.
    pub(super) fn poll(
        &mut self,
        sim: &mut Sim<'_>,
        limit: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> turmoil::Result<bool> {
        let is_due = |stage: &Self| stage.steps.is_multiple_of(SETTLE_PERIOD_STEPS);
        self.until(sim, limit, |stage, _| is_due(stage) && holds(stage))
    }

    /// Waits for a condition, and reports `failure` if it does not hold in time.
    pub(super) fn require(
        &mut self,
        sim: &mut Sim<'_>,
        failure: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> turmoil::Result<bool> {
        let has_held = self.poll(sim, SETTLE_LIMIT, holds)?;
        if !has_held {
            self.log_replicas();
            self.book.at(sim.elapsed()).trouble(failure);
        }
        Ok(has_held)
    }
}

/// Whether a node's metrics show that a third of its budget for producer state is free.
fn has_room_for_producers(server: &Server) -> bool {
    let text = server
        .broker()
        .map(|broker| broker.metrics_text())
        .unwrap_or_default();
    let value = |name: &str| {
        let series = format!("floe_budget_{name}{{kind=\"producer_state_bytes\"}} ");
        text.lines()
            .find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok())
    };
    value("used")
        .zip(value("limit"))
        .is_some_and(|(used, limit)| 3 * used <= 2 * limit)
}

/// The partitions of the main topic that a node serves as their leader, each with its epoch.
fn led(server: &Server) -> Vec<(u32, LeaderEpoch)> {
    let partitions = server
        .status()
        .into_iter()
        .flat_map(|status| status.partitions);
    let ours = partitions.filter(|one| one.topic.as_str() == TOPIC);
    ours.filter_map(|one| {
        let epoch = server.replica(one.raft_group)?.role().serving_epoch()?;
        Some((one.partition.0, epoch))
    })
    .collect()
}

/// Whether each of the server's partitions of the topic is led by its preferred replica.
fn sees_preferred_leaders(server: &Server) -> bool {
    let (Some(broker), Some(status)) = (server.broker(), server.status()) else {
        return false;
    };
    let state = broker.metadata_state();

    let mut ours = status
        .partitions
        .iter()
        .filter(|one| one.topic.as_str() == TOPIC);
    ours.all(|one| {
        let topic = state.topic_named(&one.topic);
        let partition = topic.and_then(|topic| topic.partition(one.partition));
        partition.is_some_and(|it| it.replica_set.preferred_leader() == one.leader)
    })
}
