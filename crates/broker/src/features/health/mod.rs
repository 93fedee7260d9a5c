//! Samples the health of this node, and collects the metrics, budgets and findings of all features.
//!
//! The samples become the health report that the node sends to its peers. `core/cluster/liveness.rs` draws the
//! conclusions from these reports.

pub(crate) mod advice;
mod back_pressure;
pub(crate) mod budgets;
mod catch_up;
mod findings;
mod hot_node;
mod light_connections;
pub(crate) mod metrics;
mod peer_names;
mod producer_limit;
mod readiness;
mod replica_lag;
mod slow_disk;
mod traffic;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_metadata::State;
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{HealthReport, NodeFacts, NodeFindings, TrafficSample};
use parking_lot::Mutex;

use self::back_pressure::{BackPressure, CommitWaits, DoubleWrites};
use self::findings::Finding;
pub(crate) use self::findings::findings_of_node;
use self::hot_node::LedTraffic;
use self::light_connections::{LightConnections, lightest_in_cluster};
use self::producer_limit::{ProducerLimit, Sample, lowest_limit};
use self::replica_lag::LagTracker;
use crate::core::{Core, Feature, Selection, SharedScan};
use crate::features::fetch::Fetching;
use crate::features::produce::Producing;
use crate::features::replicas::Replicas;
use crate::report::budget::{BudgetUsage, GatewayUsage};
use crate::report::findings::{Findings, Subject};

/// The interval at which this node samples the health of its peers and followers. The health thresholds are numbers of
/// samples rather than durations, so that a pause of this process does not make its peers look unhealthy.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The link to a peer is reported as down after the failure detector's timeout has passed and this many further health
/// samples have found no connection.
const LINK_DOWN_SAMPLES: u64 = 3;

/// The latest results of this node's health checks.
pub(crate) struct Health {
    core: Arc<Core>,
    producing: Arc<Producing>,
    fetching: Arc<Fetching>,
    replicas: Arc<Replicas>,
    /// The number of replicas on this node that have not caught up with their leaders since the node restarted. `None`
    /// until the node has counted them for the first time.
    pub(crate) recovering_replicas: Mutex<Option<usize>>,
    /// The Raft groups in which this node's replica should be a voter, but has not been reported as one.
    unpromoted: Mutex<Selection>,
    /// A local partition that was available at the last search.
    available_partition: Mutex<Option<RaftGroupId>>,
    pub(crate) metrics_scan: SharedScan<String>,
    pub(crate) findings_scan: SharedScan<NodeFindings>,
    /// Whether produce requests have been waiting for memory for many seconds.
    has_back_pressure: AtomicBool,
    /// Whether entries that are written twice have saturated the disk for many seconds.
    is_limited_by_double_writes: AtomicBool,
    /// The traffic counters of the last hour, oldest first.
    traffic: Mutex<VecDeque<TrafficSample>>,
    led_traffic: Mutex<LedTraffic>,
    pub(crate) http_watches: GatewayUsage,
}

impl Health {
    pub(crate) fn new(
        core: &Arc<Core>,
        producing: &Arc<Producing>,
        fetching: &Arc<Fetching>,
        replicas: &Arc<Replicas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            producing: Arc::clone(producing),
            fetching: Arc::clone(fetching),
            replicas: Arc::clone(replicas),
            recovering_replicas: Mutex::default(),
            unpromoted: Mutex::default(),
            available_partition: Mutex::default(),
            metrics_scan: SharedScan::new(metrics::render),
            findings_scan: SharedScan::new(findings_of_node),
            has_back_pressure: AtomicBool::default(),
            is_limited_by_double_writes: AtomicBool::default(),
            traffic: Mutex::default(),
            led_traffic: Mutex::default(),
            http_watches: GatewayUsage::default(),
        })
    }
}

impl Feature for Health {
    fn start(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(sample(Arc::clone(&self)));
        core.spawn_until_stop(slow_disk::run(Arc::clone(core)));
        core.spawn_until_stop(peer_names::run(Arc::clone(core)));
        core.spawn_until_stop(catch_up::run(Arc::clone(&self)));
    }

    fn facts(&self, facts: &mut NodeFacts) {
        facts.led_bytes_per_s = self.led_traffic.lock().latest_bytes_per_s();
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::local::all(self)
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        let disk = findings::local::check_storage(self, state);
        found.add(Subject::Disk, disk.iter().map(Finding::report));
        let machine = findings::local::check_machine(self);
        found.add(Subject::Machine, machine.iter().map(Finding::report));
        found.add(Subject::Other, hot_node::check(self, state));
    }
}

/// Keeps this node's own report current. Runs until it is dropped.
async fn sample(health: Arc<Health>) {
    let core = &health.core;
    let me = core.config.node_id;
    let mut lag = LagTracker::default();
    let mut producer_limit = ProducerLimit::default();
    let mut light_connections = LightConnections::default();
    let congestion = &health.producing.load.congestion;
    let mut back_pressure = BackPressure::default();
    let mut commit_waits = CommitWaits::default();
    let mut double_writes = DoubleWrites::default();
    let mut disconnected_samples: BTreeMap<NodeId, u64> = BTreeMap::new();
    let samples_max = LINK_DOWN_SAMPLES + core.config.raft.suspect_after.as_secs();
    loop {
        traffic::sample(&health);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        health.find_available_partition().await;
        hot_node::sample(&health).await;
        let lagging = lag.sample(core).await;
        let resigned = core.resigned_leaderships().await;

        let peers = core.peers().into_iter();
        disconnected_samples = peers
            .filter(|&peer| !core.is_connected(peer) && core.is_running(peer))
            .map(|peer| (peer, disconnected_samples.get(&peer).map_or(1, |n| n + 1)))
            .collect();
        let down = disconnected_samples.iter();
        let down = down.filter(|(_, samples)| **samples >= samples_max);
        let report = HealthReport {
            unreachable: down.map(|(&peer, _)| peer).collect(),
            lagging: Arc::new(lagging),
            resigned: Arc::new(resigned),
            withheld: Arc::new(core.withheld_replicas()),
            producer_bytes_per_s: producer_limit.sample(Sample::of(core)),
            light_connection_bytes: light_connections.sample(
                congestion.take_lightest_bytes(),
                core.journal.is_saturated(),
            ),
            // The connected peers are filled in when the report is sent.
            ..HealthReport::default()
        };
        let before = core.health.report_of(me);
        for peer in report.unreachable.difference(&before.unreachable) {
            let cause = core.link_fault(*peer);
            tracing::warn!(%peer, %cause, "a peer is running, but this node cannot reach it");
        }
        if report != before {
            core.raft.set_cut_off_peers(report.unreachable.clone());
            core.health.store(me, report, core.env.clock.now());
            core.health.own_report_changed.notify_one();
        }
        health.producing.load.limit_connections(lowest_limit(core));
        congestion.set_light_connection(lightest_in_cluster(core));
        let (commits, work) = (&core.metrics.append_seconds, core.journal.disk_work());
        let waited_s = health.producing.metrics.throttled.get()
            + core.raft.back_pressure_s()
            + commit_waits.sample(commits.count(), commits.sum(), work.journal_bytes);
        let is_sustained = back_pressure.sample(waited_s);
        let flag = &health.has_back_pressure;
        flag.store(is_sustained, Ordering::Relaxed);

        let is_limited = double_writes.sample(&core.journal.metrics(), core.journal.is_saturated());
        let flag = &health.is_limited_by_double_writes;
        flag.store(is_limited, Ordering::Relaxed);
    }
}
