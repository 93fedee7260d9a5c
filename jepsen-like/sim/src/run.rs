//! Runs one seed from the formation of the cluster to the verdict.
//!
//! The phases are setup, faults (which one of the [`episodes`] may interrupt), [`liveness`] (only a majority is healed), convergence (everything is healed,
//! and every partition must acknowledge again in bounded time), stop, an optional power cut of all nodes, and
//! the final read. The scenarios `backup` and `zones` have phases of their own, in [`disasters`] and [`zones`].

mod conversions;
mod days;
mod disasters;
mod episodes;
mod hosts;
mod liveness;
mod lost_disks;
mod recovery;
mod repair;
mod tiered;
mod transactions;
mod zones;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_env::Rng;
use floe_jepsen::{Action, Header, Plan, SCHEMA};
use floe_model::{LogIndex, RaftGroupId};
use turmoil::{Builder, Sim};

use self::hosts::{start_clients, start_other_clients, start_servers};
use crate::book::Book;
use crate::cluster::{Server, client_seeds};
use crate::machine;
use crate::nemesis::{Machines, Nemesis};
use crate::net::Links;
use crate::oracle::Oracle;
use crate::plan::{Bias, Episode, Fault, NemesisPlan, Scenario, ZonePlan};
use crate::signals::{Phase, Signals};
use crate::verdict::Verdict;
use crate::workload::transactions::{TOPICS, TransactionVersion};
use crate::workload::{Rollout, TOPIC, Topic, Workload};

const CLIENTS: u32 = 3;
/// The number of groups that consume the topic: one with native clients and one with Kafka clients.
const GROUPS: usize = 2;

/// Time limits of the phases, in virtual time. Missing one is a liveness failure.
const SETTLE_LIMIT: Duration = Duration::from_secs(40);
const SETUP_LIMIT: Duration = Duration::from_secs(30);
const CONVERGE_LIMIT: Duration = Duration::from_secs(20);
const STOP_LIMIT: Duration = Duration::from_secs(60);
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// How long the power is off before the final reading.
const DARK: Duration = Duration::from_secs(1);
/// The duration of a fault that ends only when it is healed.
const UNTIL_HEALED: Duration = Duration::from_secs(3_600);
/// The length of a simulation step. A message arrives in the next step at the earliest.
const STEP: Duration = Duration::from_millis(2);
/// Runs whose latency can exceed this never go below it, so that their leaders pipeline small entries.
const DISTANT_LATENCY: Duration = Duration::from_millis(7);
/// Between two looks of the oracle.
const ORACLE_PERIOD_STEPS: u64 = 5;
/// The time between the two final comparisons of replicated state.
const STATES_PAUSE: Duration = Duration::from_millis(300);
/// The interval, in steps, for checking whether all replicas are equal.
const SETTLE_PERIOD_STEPS: u64 = 25;

/// Everything that decides a run.
pub struct Run {
    /// Where all randomness comes from.
    pub seed: u64,
    /// What breaks.
    pub plan: NemesisPlan,
    /// Whether syncs only pretend to succeed, in which case the run must fail.
    pub lying_disks: bool,
    /// Whether to stop at the first violation, for callers that only need to know whether there is one.
    pub stops_at_trouble: bool,
}

impl Run {
    /// A run whose plan follows from the seed.
    pub fn from_seed(seed: u64, length: Duration, bias: Bias) -> Self {
        let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let rng = Rng::from_seed(seed).fork();
        let plan = NemesisPlan::from_seed(&rng, length_ms, client_hosts(bias.scenario), bias);
        Self {
            seed,
            plan,
            lying_disks: false,
            stops_at_trouble: false,
        }
    }

    /// Runs all phases and checks the history.
    ///
    /// # Errors
    /// A node panicked, or the history is malformed.
    pub fn execute(&self) -> Result<Verdict, Box<dyn std::error::Error>> {
        let book = Book::open(&self.header())?;
        let rng = Rng::from_seed(self.seed);
        let max_latency = Duration::from_millis(1 + rng.below(8));
        let mut sim = self.builder(max_latency).build();
        let mut stage = Stage::set(&mut sim, &rng, max_latency, &self.plan, &book);
        stage.stops_at_trouble = self.stops_at_trouble;

        let has_history = self.plan.scenario.has_history();
        let played = if let Some(zones) = &self.plan.zones {
            stage.play_zones(&mut sim, self, zones)
        } else if has_history {
            stage.play(&mut sim, self)
        } else {
            stage.play_disasters(&mut sim, &self.plan)
        };
        match played {
            Err(error) if error.is::<FirstTrouble>() => {}
            played => played?,
        }

        if has_history && let Some(doubt) = stage.oracle.doubt() {
            book.doubt(doubt);
        }
        let has_recovered = stage
            .signals
            .effects()
            .contains_key(lost_disks::RECOVERED_PARTITIONS);
        if self.plan.scenario == Scenario::Recover && !has_recovered {
            book.doubt("no partition was recovered".to_owned());
        }
        for server in &stage.servers {
            server.count_writes();
            server.count_extra_connections(&stage.servers);
        }
        let mut verdict =
            Verdict::of(self.seed, self.plan.scenario, &book, stage.nemesis.landed())?;
        verdict.effects = stage.signals.effects();
        Ok(verdict)
    }

    fn header(&self) -> Header {
        let fault = |timed| serde_json::to_string(timed).expect("a fault is plain data");
        Header {
            schema: SCHEMA,
            seed: self.seed,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            plan: Plan {
                workload: "append-and-read".to_owned(),
                nemesis: self.plan.faults.iter().map(fault).collect(),
                faults_min: self.plan.faults_min,
                coverage_min: self.coverage_min(),
                dense_offsets: true,
                transactional_topics: TOPICS.map(str::to_owned).into(),
                whole_logs: true,
                ..Plan::default()
            },
        }
    }

    /// The events that must occur for the run to count, each with its minimum number.
    fn coverage_min(&self) -> BTreeMap<String, u64> {
        if !self.plan.scenario.has_history() {
            return BTreeMap::new();
        }

        let least = least_seen(&self.plan);
        let seen = ["kafka-batch", "kafka-commit"];
        let mut minimums: BTreeMap<String, u64> = seen.map(|what| (what.to_owned(), least)).into();
        minimums.insert("transaction-commit".to_owned(), CLIENTS.into());

        // A leader redirects a consumer only to a follower in another zone.
        let zones = self.plan.zones.as_ref();
        let can_redirect = self.plan.nodes > 1 && zones.is_none_or(ZonePlan::starts_in_all_zones);
        minimums.insert("follower-fetch".to_owned(), can_redirect.into());
        minimums
    }

    fn builder(&self, max_latency: Duration) -> Builder {
        let min_latency = match max_latency > DISTANT_LATENCY {
            true => DISTANT_LATENCY,
            false => Duration::from_micros(200),
        };

        let mut builder = Builder::new();
        builder
            .rng_seed(self.seed)
            // The phases have limits of their own.
            .simulation_duration(Duration::from_secs(100_000))
            .tick_duration(STEP)
            .min_message_latency(min_latency)
            .max_message_latency(max_latency)
            // This bounds both the segments in flight per connection and a listener's backlog.
            .tcp_capacity(1024)
            .epoch(std::time::UNIX_EPOCH + machine::EPOCH)
            .enable_random_order();
        builder
    }
}

/// The number of client hosts that faults can cut off.
fn client_hosts(scenario: Scenario) -> u32 {
    if scenario.has_history() { CLIENTS } else { 1 }
}

/// How often each required event must be seen for the run to count.
fn least_seen(plan: &NemesisPlan) -> u64 {
    1 + plan.length_ms / 6_000
}

/// The simulation with its actors in place.
struct Stage {
    servers: Vec<Server>,
    workload: Workload,
    signals: Signals,
    nemesis: Nemesis,
    oracle: Oracle,
    book: Book,
    links: Links,
    rng: Rng,
    steps: u64,
    /// The last entry of the metadata when the faults began.
    setup_index: LogIndex,
    is_oracle_paused: bool,
    stops_at_trouble: bool,
}

/// The run ended with the first trouble.
#[derive(Debug)]
struct FirstTrouble;

impl std::fmt::Display for FirstTrouble {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("in trouble")
    }
}

impl std::error::Error for FirstTrouble {}

fn has_skew(plan: &NemesisPlan) -> bool {
    plan.faults
        .iter()
        .any(|timed| matches!(timed.fault, Fault::Skew { .. }))
}

impl Stage {
    fn set(
        sim: &mut Sim<'_>,
        rng: &Rng,
        max_latency: Duration,
        plan: &NemesisPlan,
        book: &Book,
    ) -> Self {
        let links = Links::default();
        let signals = Signals::new(plan.episode.is_some_and(Episode::is_recovery));
        let servers = start_servers(sim, rng, plan, &links, book, &signals);
        let workload = Workload {
            book: book.clone(),
            signals: signals.clone(),
            links: links.clone(),
            nodes: plan.nodes,
            seeds: client_seeds(plan.nodes),
            topic: Topic {
                name: TOPIC,
                label: TOPIC.to_owned(),
                partitions: plan.partitions,
            },
            rollout: Rollout::new(CLIENTS, &signals, rng.fork()),
            transaction_version: match rng.chance(0.5) {
                true => TransactionVersion::One,
                false => TransactionVersion::Two,
            },
            has_small_budgets: plan.limits.budgets.is_some(),
            is_tiered: plan.limits.is_tiered,
            has_skew: has_skew(plan),
            is_recovery_online: plan.scenario == Scenario::Recover,
            backlog_leader: plan.liveness.and_then(|liveness| liveness.backlog?.leader),
        };
        if plan.scenario.has_history() {
            start_clients(sim, rng, &links, &workload);
            if plan.zones.is_none() {
                start_other_clients(sim, rng, &links, workload.clone(), servers.clone());
            }
        }
        let machines = Machines {
            servers: servers.clone(),
            clients: client_hosts(plan.scenario),
            links: links.clone(),
            max_latency,
            signals: signals.clone(),
            fragile: plan.fragile,
            damaged: RefCell::default(),
        };
        let nemesis = Nemesis::new(machines, book.clone());
        Self {
            servers,
            workload,
            signals,
            nemesis,
            oracle: Oracle::default(),
            book: book.clone(),
            links,
            rng: rng.clone(),
            steps: 0,
            setup_index: LogIndex(0),
            is_oracle_paused: false,
            stops_at_trouble: false,
        }
    }

    fn play(&mut self, sim: &mut Sim<'_>, run: &Run) -> turmoil::Result {
        let plan = &run.plan;
        let signals = self.signals.clone();
        if !self.until(sim, SETUP_LIMIT, |_, _| signals.is_topic_ready())? {
            self.book
                .trouble("the topics could not be created".to_owned());
            return Ok(());
        }
        if plan.scenario == Scenario::Days {
            self.let_days_pass(sim)?;
        }
        if run.lying_disks {
            self.servers.iter().for_each(Server::make_disk_lie);
        }
        self.signals.enter(Phase::Faults);
        let metadata = self
            .servers
            .iter()
            .filter_map(|server| server.replica(RaftGroupId::METADATA));
        let last = metadata.filter_map(|replica| replica.log().last_log_id());
        self.setup_index = last.map(|id| id.index).max().unwrap_or(LogIndex(0));
        if let Some(episode) = plan.episode {
            self.inject(sim, plan, &(0..plan.length_ms / 2))?;
            self.play_episode(sim, episode)?;
            self.inject(sim, plan, &(plan.length_ms / 2..plan.length_ms))?;
        } else {
            self.inject(sim, plan, &(0..plan.length_ms))?;
        }

        let bucket = self.servers[0].bucket().cloned();
        let bucket_under_faults = bucket.as_ref().map(|bucket| bucket.contents().clone());
        if let Some(bucket) = bucket.as_ref().filter(|_| self.rng.chance(0.3)) {
            bucket.contents().plant_foreign_backup();
        }
        if let Some(liveness) = &plan.liveness {
            self.check_liveness(sim, liveness)?;
        }
        self.converge(sim, plan)?;
        self.await_conversions(sim)?;
        self.stop_clients(sim)?;
        self.await_healing(sim)?;
        self.settle(sim)?;
        if plan.final_power_cut {
            self.nemesis
                .inflict(sim, Fault::PowerCutAll { torn: true }, DARK);
            self.until(sim, DARK * 2, |_, _| false)?;
        }
        self.signals.enter(Phase::Drain);
        self.until(sim, DRAIN_LIMIT * 2, |_, is_finished| is_finished)?;
        if let Some(bucket) = bucket {
            self.await_sweeps(sim, &bucket)?;
            if plan.scenario == Scenario::Tiered {
                let earlier = bucket_under_faults
                    .filter(|it| it.newest_backup().is_some() && self.rng.chance(0.5));
                self.restore_cluster(sim, &bucket, earlier)?;
            }
        }
        Ok(())
    }

    /// Injects the faults of one period of the plan.
    fn inject(
        &mut self,
        sim: &mut Sim<'_>,
        plan: &NemesisPlan,
        period_ms: &Range<u64>,
    ) -> turmoil::Result {
        self.nemesis.begin(plan, period_ms, sim.elapsed());
        self.wait(sim, Duration::from_millis(period_ms.end - period_ms.start))
    }

    /// Heals all faults, and requires every partition to be written and consumed again.
    fn converge(&mut self, sim: &mut Sim<'_>, plan: &NemesisPlan) -> turmoil::Result {
        let signals = self.signals.clone();
        self.nemesis.heal(sim);
        let book = self.book.at(sim.elapsed());
        book.note(book.new_process(), Action::Phase("heal".to_owned()));
        self.signals.enter(Phase::Converge);
        let all = plan.partitions as usize;
        if !self.until(sim, CONVERGE_LIMIT, |_, _| signals.converged() == all)? {
            self.book.trouble(format!(
                "only {} of {all} partitions could be written {} s after all was healed",
                signals.converged(),
                CONVERGE_LIMIT.as_secs(),
            ));
        }
        let (all, times) = (GROUPS * all, least_seen(plan));
        let consumed = || signals.consumed_count(times);
        if !self.until(sim, CONVERGE_LIMIT, |_, _| consumed() == all)? {
            self.book.trouble(format!(
                "the groups committed only {} of {all} partitions {times} times since all was \
                 healed",
                consumed(),
            ));
        }
        Ok(())
    }

    /// Stops the clients, and requires their transactions to end.
    fn stop_clients(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let signals = self.signals.clone();
        signals.enter(Phase::Stop);
        if !self.until(sim, STOP_LIMIT, |_, _| signals.finished() == CLIENTS)? {
            self.book.trouble("a client did not stop".to_owned());
        }
        self.await_transactions(sim)
    }

    /// Requires all replicas to become equal after the writes have stopped.
    fn settle(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let begun = sim.elapsed();
        let is_equal = |stage: &Self, _| {
            stage.steps.is_multiple_of(SETTLE_PERIOD_STEPS)
                && stage.oracle.unsettled(&stage.servers).is_none()
        };
        if !self.until(sim, SETTLE_LIMIT, is_equal)? {
            let why = self.oracle.unsettled(&self.servers).unwrap_or_default();
            self.book.trouble(format!(
                "the replicas are not equal {} s after the last write: {why}",
                SETTLE_LIMIT.as_secs()
            ));
        }
        tracing::info!(elapsed = ?(sim.elapsed() - begun), "settled");
        self.oracle.awaits_manifests = false;
        self.oracle
            .look_at_states(&self.servers, &self.signals, &self.book);
        self.until(sim, STATES_PAUSE, |_, _| false)?;
        self.oracle
            .look_at_states(&self.servers, &self.signals, &self.book);
        Ok(())
    }

    /// Steps the simulation until `is_done` holds. Returns `false` if `limit` passes first.
    fn until(
        &mut self,
        sim: &mut Sim<'_>,
        limit: Duration,
        is_done: impl Fn(&Self, bool) -> bool,
    ) -> Result<bool, Box<dyn std::error::Error>> {
        let end = sim.elapsed() + limit;
        while sim.elapsed() < end {
            machine::set_clocks(sim.elapsed());
            if self.nemesis.is_due(sim.elapsed()) && !self.is_oracle_paused {
                self.oracle
                    .look(sim.elapsed(), &self.servers, &self.signals, &self.book);
            }
            self.nemesis.step(sim);
            let is_finished = sim.step()?;
            self.steps += 1;
            if self.steps.is_multiple_of(ORACLE_PERIOD_STEPS) && !self.is_oracle_paused {
                self.oracle
                    .look(sim.elapsed(), &self.servers, &self.signals, &self.book);
                if self.stops_at_trouble && !self.book.troubles().is_empty() {
                    return Err(FirstTrouble.into());
                }
            }
            if is_done(self, is_finished) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
