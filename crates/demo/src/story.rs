//! Runs the demo, from starting the nodes to the final verdict.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{Client, Error, Start};
use floe_env::Env;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::DemoOptions;
use crate::controls::{Action, ControlError, ControlRequest};
use crate::failovers::Leaders;
use crate::fleet::{self, FleetAccount, FleetProgress};
use crate::groups::{Audit, Effects};
use crate::map::{self, MAP_GROUP, Map};
use crate::nodes::{NODES, Nodes, NodesError};
use crate::position::Position;
use crate::reading::{self, GroupAccount, GroupProgress, GroupRole};
use crate::report::{GroupReport, Report, Verdict};
use crate::senders::Senders;
use crate::snapshot::{Failover, GroupLine, NodeLine, Snapshot};
use crate::strip::LatencyChart;

pub(crate) const TOPIC: &str = "courier.location";
/// The positions that customers watch, keyed by delivery.
pub(crate) const DELIVERIES: &str = "delivery.location";
pub(crate) const PARTITIONS: u32 = 12;
const START_TIMEOUT: Duration = Duration::from_secs(30);
const SHOW_INTERVAL: Duration = Duration::from_millis(500);
/// How long a killed node stays down.
const DOWN_TIME: Duration = Duration::from_secs(5);
/// The final read of the topic, which verifies the demo's results, fails if it makes no progress for this long.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a run could not be completed. A completed run that fails verification returns a [`Report`] instead.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The map's address could not be bound.
    #[error("cannot show the map at {addr}")]
    Map {
        /// The address that was asked for.
        addr: String,
        /// The error from binding the address.
        source: std::io::Error,
    },
    /// The server of the customer's page did not start.
    #[error("cannot start the demo's app server")]
    AppServer(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The cluster did not run.
    #[error(transparent)]
    Nodes(#[from] NodesError),
    /// The cluster did not answer.
    #[error("the demo's cluster does not answer")]
    Client(#[from] Error),
    /// A part of the demo ended early.
    #[error("a part of the demo ended early")]
    Interrupted,
}

/// Runs the demo on three processes of `program`, and reports its state periodically to `show` and the map.
///
/// The run ends after `options.length` or when `stop` is cancelled, whichever comes first.
///
/// # Errors
/// The map's address cannot be bound, or the cluster does not start or stops responding.
pub async fn run(
    env: &Env,
    program: &Path,
    options: &DemoOptions,
    stop: CancellationToken,
    show: &mut (dyn FnMut(&Snapshot) + Send),
) -> Result<Report, DemoError> {
    let listener = map::listen(env, &options.map).await;
    let listener = listener.map_err(|source| DemoError::Map {
        addr: options.map.clone(),
        source,
    })?;
    let url = map::url_of(&*listener);
    let mut nodes = Nodes::start(program, options.console, env).await?;
    let client = connect(env, &mut nodes).await?;

    for (topic, partitions) in [(TOPIC, PARTITIONS), (DELIVERIES, 1)] {
        client
            .admin()
            .timeout(START_TIMEOUT)
            .create_topic(topic)
            .partitions(partitions)
            .config("key.index.enable", "true")
            .send()
            .await?;
    }

    let mut senders = Senders::start(env, &client).await?;
    let strip = watch::Sender::new(LatencyChart::default());
    let (map, orders) =
        Map::start(env, listener, options, client.clone(), strip.subscribe()).await?;
    let mut story = Story::begin(env, nodes, client, options, &stop, strip, &map);
    let mut show = |mut snapshot: Snapshot| {
        snapshot.map.clone_from(&url);
        snapshot.queue = senders.figures();
        map.show(&snapshot);
        show(&snapshot);
    };
    let outcome = story.play(options, &stop, orders, &mut show).await;
    map.show_judging();
    let judged = match outcome {
        Ok(()) => story.finish(options, &mut senders).await,
        Err(error) => Err(error),
    };
    map.end(judged.as_ref().ok()).await;
    story.nodes.stop().await;
    judged
}

/// Tries until the nodes serve.
async fn connect(env: &Env, nodes: &mut Nodes) -> Result<Client, DemoError> {
    let deadline = env.clock.now() + START_TIMEOUT;
    loop {
        nodes.check().await?;
        match Client::connect_in(env.clone(), &nodes.seeds()).await {
            Ok(client) => return Ok(client),
            Err(error) if env.clock.now() > deadline => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

struct Story {
    env: Env,
    nodes: Nodes,
    client: Client,
    started: Duration,
    tasks: JoinSet<TaskOutcome>,
    fleet_stop: CancellationToken,
    fleet: watch::Receiver<FleetProgress>,
    groups: Vec<Group>,
    target: watch::Sender<Option<Arc<Audit>>>,
    /// When the last failover began.
    failed_at: watch::Sender<Option<Duration>>,
    leaders: Leaders,
    /// The node that failed in the last failover, and whether the demo killed it.
    failed: Option<(u32, bool)>,
    /// The node that was killed and has not been restarted yet, and the time of the kill.
    down: Option<(u32, Duration)>,
    is_busiest_killed: bool,
    /// The nodes' liveness and leader counts at the last poll.
    seen: [SeenNode; NODES],
    kills: u32,
}

struct Group {
    name: &'static str,
    progress: watch::Receiver<GroupProgress>,
    is_paused: watch::Sender<bool>,
}

#[derive(Clone, Copy, Default)]
struct SeenNode {
    leaders: u32,
    is_alive: bool,
}

enum TaskOutcome {
    Fleet(Result<FleetAccount, Error>),
    Group(&'static str, Result<GroupAccount, Error>),
}

impl Story {
    fn begin(
        env: &Env,
        nodes: Nodes,
        client: Client,
        options: &DemoOptions,
        stop: &CancellationToken,
        strip: watch::Sender<LatencyChart>,
        map: &Map,
    ) -> Self {
        // This precedes the start of the clock, because a short run could otherwise end before its first position.
        let plan = fleet::FleetPlan::new(options);

        let mut tasks = JoinSet::new();
        let target = watch::Sender::new(None);
        let mut groups = Vec::new();
        for (name, effects) in Effects::all() {
            let progress = watch::Sender::new(GroupProgress::default());
            let is_paused = watch::Sender::new(false);
            let paused = is_paused.subscribe();
            groups.push(Group {
                name,
                progress: progress.subscribe(),
                is_paused,
            });
            let (env, client, target) = (env.clone(), client.clone(), target.subscribe());
            let map = (name == MAP_GROUP).then(|| map.positions());
            let (topic, role) = (TOPIC.to_owned(), GroupRole { name, effects, map });
            tasks.spawn(async move {
                let read = reading::read(env, client, topic, role, progress, paused, target);
                TaskOutcome::Group(name, read.await)
            });
        }
        let fleet_progress = watch::Sender::new(FleetProgress::default());
        let fleet = fleet_progress.subscribe();
        let failed_at = watch::Sender::new(None);
        let fleet_stop = stop.child_token();
        {
            let env = env.clone();
            let client = client.clone();
            let (failed_at, stop) = (failed_at.subscribe(), fleet_stop.clone());
            tasks.spawn(async move {
                let ride = fleet::ride(&env, &client, plan, failed_at, fleet_progress, strip, stop);
                TaskOutcome::Fleet(ride.await)
            });
        }
        let (started, env) = (env.clock.now(), env.clone());
        Self {
            env,
            nodes,
            client,
            started,
            tasks,
            fleet_stop,
            fleet,
            groups,
            target,
            failed_at,
            leaders: Leaders::default(),
            failed: None,
            down: None,
            is_busiest_killed: false,
            seen: [SeenNode::default(); NODES],
            kills: 0,
        }
    }

    /// The demo's main loop. Until the run ends, it kills and restarts nodes, pauses consumer groups, and publishes
    /// the demo's status to the terminal and the map.
    async fn play(
        &mut self,
        options: &DemoOptions,
        stop: &CancellationToken,
        mut orders: mpsc::Receiver<ControlRequest>,
        show: &mut (dyn FnMut(Snapshot) + Send),
    ) -> Result<(), DemoError> {
        let mut timer = tokio::time::interval(SHOW_INTERVAL.min(Duration::from_millis(100)));
        let mut shown_at = Duration::ZERO;
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                Some(order) = orders.recv() => {
                    let outcome = self.carry_out(&order.action).await;
                    // The browser may be gone.
                    drop(order.outcome.send(outcome));
                    // Publish the demo's status immediately, so that the user sees the effect of the button that they
                    // pressed.
                    shown_at = Duration::ZERO;
                }
                _ = timer.tick() => {}
            }
            let now = self.env.clock.now();
            let elapsed = now.saturating_sub(self.started);
            // Check whether the scheduled node kill is due before checking whether the run is over, because both can
            // become due in the same loop iteration.
            let is_kill_due = options.kill_leader_at.is_some_and(|at| elapsed >= at);
            if is_kill_due && !self.is_busiest_killed && self.down.is_none() {
                self.kill_busiest().await?;
            }
            if options.length.is_some_and(|length| elapsed >= length) {
                return Ok(());
            }
            if let Some((node, at)) = self.down
                && now > at + DOWN_TIME
            {
                self.nodes.restart(node)?;
                self.down = None;
            }
            if elapsed >= shown_at {
                shown_at = elapsed + SHOW_INTERVAL;
                show(self.snapshot(elapsed).await);
            }
        }
    }

    async fn carry_out(&mut self, action: &Action) -> Result<(), ControlError> {
        match action {
            Action::Kill { node } => {
                if !self.nodes.ids().any(|id| id == *node) {
                    return Err(ControlError::NoNode(*node));
                }
                // Refuse to kill a node while another node is down, because the partitions would lose their quorum.
                let ids: Vec<u32> = self.nodes.ids().collect();
                for (id, seen) in ids.into_iter().zip(self.seen) {
                    if !seen.is_alive || !self.nodes.is_running(id) {
                        return Err(ControlError::NodeAway(id));
                    }
                }
                self.kill(*node).await;
            }
            Action::Pause { group, is_paused } => {
                let known = self.groups.iter().find(|known| known.name == group);
                let known = known.ok_or_else(|| ControlError::NoGroup(group.clone()))?;
                known.is_paused.send_replace(*is_paused);
            }
        }
        Ok(())
    }

    async fn kill_busiest(&mut self) -> Result<(), DemoError> {
        let topic = self.client.admin().describe_topic(TOPIC).await?;
        let mut led = BTreeMap::<u32, u32>::new();
        for leader in topic
            .partitions
            .iter()
            .filter_map(|partition| partition.leader)
        {
            *led.entry(leader.0).or_default() += 1;
        }
        let busiest = led
            .into_iter()
            .max_by_key(|&(node, partitions)| (partitions, node));
        if let Some((node, _)) = busiest {
            self.kill(node).await;
            self.is_busiest_killed = true;
        }
        Ok(())
    }

    async fn kill(&mut self, node: u32) {
        let now = self.env.clock.now();
        self.failed_at.send_replace(Some(now));
        self.kills += u32::from(self.nodes.kill(node).await);
        (self.failed, self.down) = (Some((node, true)), Some((node, now)));
    }

    /// Refreshes the leaders and the nodes' liveness. If the request times out during a failover, the
    /// previous state is kept.
    async fn look_at_nodes(&mut self) {
        let admin = self.client.admin().timeout(SHOW_INTERVAL);
        let Ok(topic) = admin.describe_topic(TOPIC).await else {
            return;
        };
        let is_alive = |id| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| partition.alive_replicas.iter().any(|node| node.0 == id))
        };
        for (id, seen) in (1..).zip(&mut self.seen) {
            let leaders = topic.partitions.iter().filter_map(|p| p.leader);
            let led = leaders.filter(|leader| leader.0 == id).count();
            *seen = SeenNode {
                leaders: u32::try_from(led).unwrap_or(u32::MAX),
                is_alive: is_alive(id),
            };
        }
        let leaders = self.seen.map(|seen| seen.leaders);
        if let Some((node, since)) = self.leaders.look(leaders, self.env.clock.now()) {
            // If the demo killed the node itself, `failed_at` already holds the exact time of the kill. Keep that
            // time, because `since` is only an estimate from polling.
            let is_news = self.failed_at.borrow().is_none_or(|at| at < since);
            if is_news {
                self.failed = Some((node, false));
                self.failed_at.send_replace(Some(since));
            }
        }
    }

    async fn snapshot(&mut self, elapsed: Duration) -> Snapshot {
        self.look_at_nodes().await;
        let now = self.env.clock.now();
        let returns_in = |id| {
            let (_, at) = self.down.filter(|(node, _)| *node == id)?;
            Some(millis((at + DOWN_TIME).saturating_sub(now)))
        };
        let returns_in: Vec<_> = self.nodes.ids().map(returns_in).collect();
        let mut nodes = Vec::with_capacity(NODES);
        for ((id, seen), returns_in_ms) in (1..).zip(self.seen).zip(returns_in) {
            let running = self.nodes.is_running(id);
            nodes.push(NodeLine {
                id,
                leaders: seen.leaders,
                client_addr: self.nodes.client_addr(id),
                http_addr: self.nodes.http_addr(id),
                running,
                serving: running && seen.is_alive,
                returns_in_ms,
            });
        }
        let fleet = self.fleet.borrow().clone();
        let groups = self.groups.iter().map(|group| {
            let progress = group.progress.borrow();
            GroupLine {
                name: group.name,
                received: progress.received,
                effects: progress.effects,
                lag_records: progress.lag_records,
                lag_ms: progress.lag_ms,
                paused: *group.is_paused.borrow(),
            }
        });
        Snapshot {
            map: String::new(),
            elapsed,
            produced: fleet.produced,
            acked: fleet.acked,
            failed: fleet.failed,
            groups: groups.collect(),
            queue: crate::QueueFigures::default(),
            nodes,
            last_failover: self.failed.map(|(node, killed)| Failover {
                node,
                killed,
                at_ms: millis(self.failed_at.borrow().unwrap_or_default()),
                unavailable_ms: fleet.unavailable_ms,
            }),
        }
    }

    /// Stops the couriers, lets the groups catch up, and verifies their results against a fresh read of the
    /// log.
    async fn finish(
        &mut self,
        options: &DemoOptions,
        senders: &mut Senders,
    ) -> Result<Report, DemoError> {
        self.fleet_stop.cancel();
        for group in &self.groups {
            group.is_paused.send_replace(false);
        }
        let mut fleet = None;
        let mut groups = BTreeMap::new();
        while let Some(ended) = self.tasks.join_next().await {
            match ended.map_err(|_| DemoError::Interrupted)? {
                TaskOutcome::Fleet(account) => {
                    let account = account?;
                    let (progress, acked) = (account.progress, Arc::new(account.acked));
                    self.target.send_replace(Some(acked.clone()));
                    fleet = Some((progress, acked));
                }
                TaskOutcome::Group(name, account) => {
                    groups.insert(name, account?);
                }
            }
        }
        let (progress, acked) = fleet.ok_or(DemoError::Interrupted)?;
        let (log, mut truth) = self.fresh_read().await?;
        let messages: Vec<_> = truth
            .iter_mut()
            .flat_map(|(_, effects)| effects.take_messages())
            .map(|message| message.text)
            .collect();
        let report = Report {
            verdict: Verdict::Fail,
            produced: progress.produced,
            acked: progress.acked,
            lost: log.missing_of(&acked),
            kills: self.kills,
            queue: senders.finish(&messages).await?,
            unavailable_ms_max: progress.unavailable_ms_max,
            groups: groups
                .iter()
                .map(|(name, account)| {
                    let truth = truth.iter().find(|(truth, _)| truth == name);
                    (
                        *name,
                        group_report(account, &acked, truth.map(|(_, effects)| effects)),
                    )
                })
                .collect(),
        };
        Ok(report.judged(u32::from(options.kill_leader_at.is_some())))
    }

    /// Reads the whole topic with a new consumer, up to the current end offsets.
    async fn fresh_read(&self) -> Result<(Audit, [(&'static str, Effects); 3]), DemoError> {
        let reader = self.client.reader().topic(TOPIC, Start::Start);
        let mut reader = reader.build().await?;
        let mut left = reader.end_offsets().await?;
        left.retain(|_, end| end.0 > 0);
        let (mut log, mut truth) = (Audit::default(), Effects::all());
        while !left.is_empty() {
            let next = tokio::time::timeout(READ_TIMEOUT, reader.next()).await;
            let Ok(Some(message)) = next else { break };
            let message = message?;
            let partition = message.topic_partition();
            if left
                .get(&partition)
                .is_some_and(|end| message.offset.0 + 1 >= end.0)
            {
                left.remove(&partition);
            }
            let value = message.value.unwrap_or_default();
            if let Ok(position) = Position::from_json(&value)
                && log.arrived(position.courier, position.seq)
            {
                truth
                    .iter_mut()
                    .for_each(|(_, effects)| effects.on(&position));
            }
        }
        drop(reader.close().await);
        Ok((log, truth))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn group_report(account: &GroupAccount, acked: &Audit, truth: Option<&Effects>) -> GroupReport {
    GroupReport {
        received: account.audit.received(),
        missing: account.audit.missing_of(acked) + account.unreadable,
        duplicates: account.audit.duplicates(),
        out_of_order: account.audit.out_of_order(),
        effects: account.effects.count(),
        effects_wrong: truth.map_or(u64::MAX, |truth| account.effects.wrong(truth)),
    }
}
