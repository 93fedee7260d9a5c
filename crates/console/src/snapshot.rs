//! Polls the cluster and keeps the latest snapshot, which all requests of one principal share.
//!
//! The poller runs only while the console is in use, so ten viewers cost the same as one and an unused
//! console costs nothing. Large clusters are polled less often. A value that cannot be fetched is reported as
//! unknown, with the reason.

mod gaps;
mod hidden_replicas;
mod offset_requests;
mod traffic;
mod unread_times;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use floe_access::Phase;
use floe_admin::cluster::NodeRow;
use floe_admin::gaps::Gaps;
use floe_admin::health::{Diagnosis, Summary};
use floe_admin::offsets::poll_offsets;
use floe_admin::topics::Undo;
use floe_broker::Broker;
use floe_client::{
    AccessFault, Admin, Client, ClientBuilder, ClusterInfo, Error, GroupListing, GroupName,
    GroupPhase, GroupPositions, NodeInfo, NodeState, Offset, PartitionKey, TopicId, TopicInfo,
    TopicSizes,
};
use floe_env::{Env, Port};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, watch};

use self::offset_requests::{Positions, ask_positions, sums};
use self::traffic::Traffic;
use crate::history::History;
use crate::lag::{GroupLag, Point};

/// The lower and upper bound of the poll interval. Within these bounds, the interval is one millisecond for each
/// partition and each committed offset in the cluster.
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Polling stops after this time without a request.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// How often the topics are listed while nothing else is polled.
const IDLE_LISTING_INTERVAL: Duration = Duration::from_secs(300);
/// A request waits for a new snapshot if the latest one is older than this.
const STALE_AFTER: Duration = Duration::from_secs(15);
/// How long a request waits for a new snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for each request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of the requests without which a poll fails. It lets them pass over several nodes that hang.
const ESSENTIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the console keeps showing a consumer group that is missing from the poll results, before it treats the
/// group as deleted. A group can be missing briefly while its coordinator moves to another node.
const MISSED_FOR: Duration = Duration::from_secs(6);
/// A group counts as unused after this time without members or commits.
const UNUSED_AFTER_MS: i64 = 24 * 3600 * 1000;

/// The state of the cluster at one poll.
pub(crate) struct ClusterSnapshot {
    /// When, ms since the epoch.
    pub(crate) at_ms: i64,
    pub(crate) cluster: ClusterInfo,
    pub(crate) nodes: Vec<NodeRow>,
    /// Empty if they could not be read.
    pub(crate) states: Vec<NodeState>,
    pub(crate) diagnosis: Diagnosis,
    pub(crate) summary: Summary,
    /// Names the topics that backups do not cover, if the user may describe the cluster.
    pub(crate) backup_warning: Option<String>,
    /// By name.
    pub(crate) topics: Vec<TopicInfo>,
    /// The end offsets of the partitions for which they are known.
    pub(crate) ends: HashMap<PartitionKey, i64>,
    /// The sizes of the replicas on the nodes that answered.
    pub(crate) sizes: TopicSizes,
    /// `None` if the user lacks the Describe permission on the cluster.
    pub(crate) traffic: Option<Traffic>,
    /// Records per second, for the topics whose rate is known.
    pub(crate) rates: HashMap<TopicId, f64>,
    /// By name.
    pub(crate) groups: Vec<GroupSnapshot>,
    /// The reason why the list of groups may be incomplete.
    pub(crate) groups_missing: Option<String>,
    /// The coordinators that have not reported their groups.
    coordinator_gaps: Gaps,
}

/// The state of a consumer group at one poll.
#[derive(Clone, Debug)]
pub(crate) struct GroupSnapshot {
    pub(crate) group: GroupName,
    pub(crate) phase: GroupPhase,
    pub(crate) members: u32,
    pub(crate) behind: GroupLag,
    /// The group's lag in each topic, in records and as the age of the oldest unread record.
    pub(crate) topics: BTreeMap<TopicId, (Option<i64>, Option<i64>)>,
    /// Whether nobody uses it any more.
    pub(crate) is_unused: bool,
}

impl ClusterSnapshot {
    fn pause(&self) -> Duration {
        let partitions = self.topics.iter().map(|topic| topic.partitions.len());
        let positions = self.groups.iter().map(|group| 1 + group.topics.len());
        let things = partitions.sum::<usize>() + positions.sum::<usize>();
        let pause = Duration::from_millis(u64::try_from(things).unwrap_or(u64::MAX));
        pause.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
    }
}

/// The result of the latest poll.
#[derive(Clone, Default)]
struct LatestPoll {
    snapshot: Option<Arc<ClusterSnapshot>>,
    begun: Option<Duration>,
    failure: Option<Error>,
}

/// Polls the cluster while the console is in use.
pub(crate) struct Poller {
    pub(crate) env: Env,
    pub(crate) broker: Broker,
    client_addr: String,
    /// The registry with which records are decoded, unless it is the cluster's own.
    pub(crate) external_registry: Option<Arc<floe_registry::ExternalRegistry>>,
    /// Has the viewer's credentials, if any.
    builder: ClientBuilder,
    client: OnceCell<Client>,
    latest: watch::Sender<LatestPoll>,
    /// Two times: when the last API request arrived, and the cutoff for stale snapshots. A snapshot whose poll began
    /// before the cutoff counts as stale.
    wanted: Mutex<(Duration, Duration)>,
    wake: Notify,
    /// The cached result of a permission check: whether the console's user may describe the cluster, and the version
    /// of the ACLs at the time of the check.
    permission: Mutex<Option<(bool, u64)>>,
    pub(crate) memory: Mutex<History>,
}

impl Poller {
    pub(crate) fn new(
        broker: Broker,
        options: &crate::ConsoleOptions,
        builder: ClientBuilder,
        env: Env,
    ) -> Self {
        Self {
            broker,
            permission: Mutex::default(),
            client_addr: options.client_addr.clone(),
            external_registry: options.external_registry.clone(),
            // This client runs inside the node, and shares its memory.
            builder: builder.limit_headers(),
            client: OnceCell::new(),
            latest: watch::Sender::default(),
            wanted: Mutex::default(),
            wake: Notify::new(),
            memory: Mutex::default(),
            env,
        }
    }

    /// Returns the client (Floe's own client library) with which the console queries the cluster. The client connects
    /// on first use.
    pub(crate) async fn client(&self) -> Result<&Client, Error> {
        let builder = self.builder.clone().from_env(self.env.clone());
        let connect = || builder.connect(&self.client_addr);
        self.client.get_or_try_init(connect).await
    }

    /// An admin client with the timeout for read-only requests.
    pub(crate) async fn admin(&self) -> Result<Admin, Error> {
        Ok(self.client().await?.admin().timeout(SNAPSHOT_TIMEOUT))
    }

    /// Returns the latest snapshot of the cluster. If that snapshot is stale, waits for the next poll, and returns
    /// the stale snapshot if the wait times out.
    pub(crate) async fn snapshot(&self) -> Result<Arc<ClusterSnapshot>, Option<Error>> {
        let now = self.env.clock.now();
        let since = {
            let mut wanted = self.wanted.lock();
            wanted.0 = now;
            wanted.1.max(now.saturating_sub(STALE_AFTER))
        };
        let mut latest = self.latest.subscribe();
        let is_new = |latest: &LatestPoll| latest.begun.is_some_and(|begun| begun >= since);
        if !is_new(&latest.borrow()) {
            self.wake.notify_one();
            drop(tokio::time::timeout(SNAPSHOT_TIMEOUT, latest.wait_for(is_new)).await);
        }
        let LatestPoll {
            snapshot, failure, ..
        } = latest.borrow().clone();
        snapshot.ok_or(failure)
    }

    /// Marks the current snapshot as stale, so that later requests see the effect of a change. The next such request
    /// starts the poll, so that a stream of writes causes none.
    pub(crate) fn expire(&self) {
        self.wanted.lock().1 = self.env.clock.now();
    }

    /// Whether any request has asked for a snapshot.
    pub(crate) fn was_asked(&self) -> bool {
        !self.wanted.lock().0.is_zero()
    }

    /// Polls the cluster repeatedly for as long as API requests keep arriving. Runs until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let begun = self.env.clock.now();
            let (asked, _) = *self.wanted.lock();
            if asked.is_zero() || begun.saturating_sub(asked) > IDLE_AFTER {
                if tokio::time::timeout(IDLE_LISTING_INTERVAL, self.wake.notified())
                    .await
                    .is_err()
                {
                    Box::pin(self.forget_deleted_topics()).await;
                }
                continue;
            }
            let outcome = Box::pin(self.take_snapshot(begun)).await;
            let mut pause = POLL_INTERVAL_MIN;
            self.latest.send_modify(|latest| {
                latest.begun = Some(begun);
                match outcome {
                    Ok(snapshot) => {
                        pause = snapshot.pause();
                        latest.snapshot = Some(Arc::new(snapshot));
                        latest.failure = None;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "the console cannot poll the cluster");
                        latest.failure = Some(error);
                    }
                }
            });
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.wake.notified() => {}
            }
        }
    }

    /// Requests for records cause no polls, but add topics to the client's cache. A listing removes the deleted ones.
    async fn forget_deleted_topics(&self) {
        if let Some(client) = self.client.get() {
            drop(client.admin().timeout(REQUEST_TIMEOUT).topics().await);
        }
    }

    async fn take_snapshot(&self, begun: Duration) -> Result<ClusterSnapshot, Error> {
        let admin = self.client().await?.admin().timeout(REQUEST_TIMEOUT);
        let patient = admin.clone().timeout(ESSENTIAL_TIMEOUT);
        let mut cluster = patient.cluster().await?;
        let alive: Vec<_> = cluster
            .nodes
            .iter()
            .filter(|node| node.alive)
            .cloned()
            .collect();
        // Read committed offsets before end offsets. End offsets only grow, so the lag cannot be negative.
        let reading = async {
            let positions = ask_positions(&admin, &cluster, &alive).await;
            let mut topics = patient.topics().await?;
            let ends = poll_offsets(&admin, &alive, &mut topics).await;
            Ok::<_, Error>((positions, topics, ends))
        };
        let health = self.node_health(&admin, &cluster, &alive);
        let ((nodes, states, mut diagnosis), reading, sizes) =
            futures::join!(health, reading, admin.topic_sizes(None));
        // A node of an older release closes the connection on this request, so it must not overlap the one for sizes.
        let (traffic, backup_warning) = self.for_operators(&admin, &alive).await.unzip();
        let (positions, topics, ends) = reading?;
        hidden_replicas::correct_counts(&admin, &mut cluster.nodes, &topics).await;
        self.ask_times(&admin, &alive, &topics, &ends, &positions)
            .await;
        let at_ms = self.env.clock.wall_ms();
        let by_id: HashMap<_, _> = topics.iter().map(|topic| (topic.topic_id, topic)).collect();
        let inputs = LagInputs {
            begun,
            at_ms,
            topics: &by_id,
            ends: &ends,
        };
        let mut memory = self.memory.lock();
        memory.note_ends(begun, sums(&topics, &ends));
        let rates = by_id.keys();
        let rates = rates.filter_map(|id| Some((*id, memory.rate(id)?)));
        let rates = rates.collect();
        let groups_missing = positions.missing();
        let coordinator_gaps = positions.gaps(&cluster);
        let groups = inputs.groups(&mut memory, positions);
        drop(memory);
        diagnosis.add_own_outage(&topics);
        let summary = Summary::new(&cluster, &topics, &states, &diagnosis);
        Ok(ClusterSnapshot {
            at_ms,
            cluster,
            nodes,
            states,
            diagnosis,
            summary,
            backup_warning: backup_warning.flatten(),
            topics,
            ends,
            sizes: sizes.unwrap_or_default(),
            traffic,
            rates,
            groups,
            groups_missing,
            coordinator_gaps,
        })
    }

    /// Fetches the traffic and the warning about backups, if the console's user has the Describe permission on the cluster.
    async fn for_operators(
        &self,
        admin: &Admin,
        alive: &[NodeInfo],
    ) -> Option<(Traffic, Option<String>)> {
        if !self.may_describe_cluster(admin).await {
            return None;
        }

        let now_ms = self.env.clock.wall_ms();
        let traffic = Traffic::ask(admin, alive, now_ms).await;
        let coverage = Undo::ask(admin, None, &std::collections::BTreeMap::new(), now_ms).await;
        Some((traffic, coverage.coverage_warning()))
    }

    /// Fetches the health of the nodes, if the console's user has the Describe permission on the cluster.
    async fn node_health(
        &self,
        admin: &Admin,
        cluster: &ClusterInfo,
        alive: &[NodeInfo],
    ) -> (Vec<NodeRow>, Vec<NodeState>, Diagnosis) {
        if !self.may_describe_cluster(admin).await {
            let nodes = cluster.nodes.iter().cloned();
            let nodes = nodes.map(|node| NodeRow::new(node, None)).collect();
            return (nodes, Vec::new(), Diagnosis::denied(alive));
        }
        let here = self.here(cluster);
        let states = async {
            match cluster.controller {
                Some(_) => admin.node_states().await,
                None => admin.last_known_nodes(&self.client_addr).await,
            }
        };
        futures::join!(
            NodeRow::ask(admin, &cluster.nodes),
            async { states.await.unwrap_or_default() },
            Diagnosis::ask(admin, alive, &here),
        )
    }

    /// Whether the console's user has the Describe permission on the cluster. Nodes log every denied request, so the
    /// console tests the permission with one request, and repeats the test only after the ACLs have changed. The
    /// console cannot evaluate the ACLs locally, because they can depend on the source address of its connection.
    async fn may_describe_cluster(&self, admin: &Admin) -> bool {
        if !self.broker.seems_closed() {
            return true;
        }
        let version = self.broker.access().version();
        let known = *self.permission.lock();
        if let Some((is_allowed, _)) = known.filter(|&(_, tested)| tested == version) {
            return is_allowed;
        }
        let is_allowed = match admin.findings(&self.client_addr).await {
            Ok(_) => true,
            Err(error) if error.access() == Some(AccessFault::Denied) => false,
            Err(_) => return true,
        };
        *self.permission.lock() = Some((is_allowed, version));
        is_allowed
    }

    /// The `--server` flag to append to suggested commands, unless the default applies or the cluster is secured.
    fn here(&self, cluster: &ClusterInfo) -> String {
        // The flag would switch off the selected profile, which holds the CA and the credentials.
        let has_users = self.broker.seems_closed() || self.broker.access().phase() != Phase::Open;
        if has_users || self.env.net.tls(Port::Client).is_some() {
            return String::new();
        }

        let own = cluster
            .nodes
            .iter()
            .find(|node| node.node == cluster.answered_by);
        match own.map(|node| node.client_addr.as_str()) {
            None | Some("127.0.0.1:9192" | "localhost:9192") => String::new(),
            Some(addr) => format!(" --server {addr}"),
        }
    }
}

/// The data of one poll that is needed to compute the lag of groups.
struct LagInputs<'a> {
    begun: Duration,
    at_ms: i64,
    topics: &'a HashMap<TopicId, &'a TopicInfo>,
    ends: &'a HashMap<PartitionKey, i64>,
}

impl LagInputs<'_> {
    fn groups(&self, memory: &mut History, positions: Positions) -> Vec<GroupSnapshot> {
        let mut groups: BTreeMap<GroupName, GroupSnapshot> = BTreeMap::new();
        for told in positions.told {
            groups.insert(told.group.clone(), self.group(memory, told));
        }
        for listed in positions.listed {
            let GroupListing {
                group,
                phase,
                members,
            } = listed;
            let why = "its coordinator runs an older build that cannot report offsets";
            let unknown = GroupSnapshot {
                group: group.clone(),
                phase,
                members,
                behind: GroupLag::unknown(why.to_owned()),
                topics: BTreeMap::new(),
                is_unused: false,
            };
            groups.entry(group).or_insert(unknown);
        }
        let any_unreachable = !positions.unreachable.is_empty();
        for (name, past) in &mut memory.groups {
            if groups.contains_key(name) {
                past.seen_at = self.begun;
                continue;
            }
            let missed_for = self.begun.saturating_sub(past.seen_at);
            if let Some(last) = &past.last
                && (any_unreachable || missed_for < MISSED_FOR)
            {
                let mut missed = last.clone();
                let why = "its coordinator is unreachable";
                missed.behind = GroupLag::unknown(why.to_owned());
                for (lag, lag_ms) in missed.topics.values_mut() {
                    (*lag, *lag_ms) = (None, None);
                }
                groups.insert(name.clone(), missed);
            }
        }
        groups.into_values().collect()
    }

    fn group(&self, memory: &mut History, told: GroupPositions) -> GroupSnapshot {
        let History { groups, times, .. } = memory;
        let past = groups.entry(told.group.clone()).or_default();
        let age_of = |at_ms: i64| {
            let age_ms = u64::try_from(self.at_ms - at_ms).unwrap_or(0);
            Duration::from_millis(age_ms)
        };
        let committed_at = told
            .active_at_ms
            .map(|at_ms| self.begun.saturating_sub(age_of(at_ms)));
        let mut topics: BTreeMap<TopicId, (Option<i64>, Option<i64>)> = BTreeMap::new();
        let (mut is_stalled, mut unknown) = (false, None);
        for stored in &told.offsets {
            let key = stored.key;
            // The topic was deleted, and its committed offsets will be removed soon.
            let Some(topic) = self.topics.get(&key.topic_id) else {
                continue;
            };
            let sum = topics.entry(key.topic_id).or_insert((Some(0), Some(0)));
            let Some(&end) = self.ends.get(&key) else {
                unknown = Some(format!(
                    "the end offset of partition {} of {} is not available",
                    key.partition, topic.name
                ));
                *sum = (None, None);
                continue;
            };
            let start = usize::try_from(key.partition.0).ok();
            let start = start.and_then(|place| topic.partitions.get(place)?.log_start_offset);
            let position = stored.offset.max(start.unwrap_or(Offset::ZERO));
            let lag = (end - position.0).max(0);
            let time = times.get(&(key, stored.offset));
            let age = time.and_then(|time| time.timestamp_ms).map(age_of);
            // Markers and aborted records count as lag, but no consumer is waiting for them.
            let is_caught_up = time.is_some_and(|time| time.is_caught_up(end));
            let unread = if is_caught_up { 0 } else { lag };
            let age_ms = match unread {
                0 => Some(0),
                _ => age.map(|age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX)),
            };
            sum.0 = sum.0.map(|sum| sum + lag);
            sum.1 = sum.1.zip(age_ms).map(|(sum, age_ms)| sum.max(age_ms));
            is_stalled |=
                past.is_stalled(key, stored.offset, unread, self.begun, committed_at, age);
        }
        past.keep_marks(|key| self.topics.contains_key(&key.topic_id));
        let lag = topics.values().map(|(lag, _)| *lag).sum::<Option<i64>>();
        let lag_ms = topics.values().map(|(_, lag_ms)| *lag_ms);
        let lag_ms = lag_ms.collect::<Option<Vec<_>>>();
        let lag_ms = lag_ms.map(|ages| ages.into_iter().max().unwrap_or(0));
        let behind = match lag {
            _ if topics.is_empty() && told.members > 0 => {
                GroupLag::unknown("it has not committed an offset yet".to_owned())
            }
            Some(lag) => {
                past.points.push(self.begun, Point { lag, lag_ms });
                GroupLag::of(&past.points.recent, is_stalled)
            }
            None => GroupLag::unknown(unknown.unwrap_or_default()),
        };
        let is_old = |at_ms: i64| self.at_ms - at_ms > UNUSED_AFTER_MS;
        let snapshot = GroupSnapshot {
            group: told.group,
            phase: told.phase,
            members: told.members,
            behind,
            topics,
            is_unused: told.members == 0 && told.active_at_ms.is_none_or(is_old),
        };
        past.last = Some(snapshot.clone());
        snapshot
    }
}
