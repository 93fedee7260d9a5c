//! A cluster in one process: nodes on loopback that share one state, speak the real protocol and
//! misbehave on demand. Its partitions check sequences as a broker does.

mod groups;
mod log;
mod service;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{
    Client, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicName,
};
use floe_env::{Connection, Env, Listener};
use floe_model::{ClusterId, Incarnation, NodeUuid};
use floe_rpc::{ClientPort, PeerIdentity, ServerLimits, Topics, serve_client};
pub(crate) use floe_testkit::eventually;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::groups::Groups;
pub(crate) use self::log::Log;
use self::service::Service;
pub(crate) use self::transactions::Transactions;

/// No answer is given up so soon: who needs less has not waited for one that never came.
pub(crate) const AT_ONCE: Duration = Duration::from_secs(4);

pub(crate) const CLUSTER: ClusterId = ClusterId([9; 16]);

/// What a node does with a produce request instead of answering well.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Refuses each part; nothing is appended.
    Refuse(ErrorCode),
    /// Appends, then answers each part with an unknown outcome.
    AppendThenTimeout,
    /// Appends, then cuts every connection of the node.
    AppendThenCut,
    /// Appends, and never answers.
    AppendThenSilence,
    /// Cuts every connection of the node first.
    Cut,
    /// Appends, but forgets what it knows of producers first.
    ForgetProducers,
}

/// One produce request as a node saw it.
#[derive(Clone, Debug)]
pub(crate) struct SeenRequest {
    /// Of each batch: partition, base sequence, record count.
    pub(crate) batches: Vec<(PartitionIndex, i32, i32)>,
}

pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) partitions: Vec<Log>,
}

/// What all nodes share.
pub(crate) struct State {
    pub(crate) addrs: BTreeMap<NodeId, String>,
    pub(crate) topics: BTreeMap<TopicName, Topic>,
    pub(crate) metadata_version: u64,
    pub(crate) next_producer: i64,
    pub(crate) next_topic: u8,
    pub(crate) faults: BTreeMap<NodeId, VecDeque<Fault>>,
    pub(crate) seen: Vec<SeenRequest>,
    pub(crate) gives_hints: bool,
    /// While set, produce requests wait.
    pub(crate) holds_produce: bool,
    /// How long each node takes to look up offsets.
    pub(crate) lookup_delays: BTreeMap<NodeId, Duration>,
    /// The offset lookups that have arrived.
    pub(crate) lookups: usize,
    /// Fetches that have no answer yet.
    pub(crate) open_fetches: usize,
    /// While set, nobody gets a producer id.
    pub(crate) lacks_controller: bool,
    /// While set, requests for a producer id fail with an error that is not retriable.
    pub(crate) refuses_producer_ids: bool,
    pub(crate) producer_id_requests: usize,
    pub(crate) groups: Groups,
    pub(crate) transactions: Transactions,
    pub(crate) cuts: BTreeMap<NodeId, CancellationToken>,
    /// Of all groups.
    pub(crate) coordinator: NodeId,
    /// What nodes that are cut off from the others say of the topics, and whom they take for the
    /// coordinator.
    pub(crate) old_news: BTreeMap<NodeId, (Topics, NodeId)>,
    /// Nodes of the first release, which end the connection on a newer request.
    pub(crate) older: BTreeSet<NodeId>,
    /// The requests that belong to fetch sessions, in order of arrival.
    pub(crate) session_fetches: Vec<floe_rpc::SessionFetch>,
}

pub(crate) struct FakeCore {
    pub(crate) state: Mutex<State>,
    /// Something was appended, committed or released.
    pub(crate) changed: Notify,
}

struct Node {
    id: NodeId,
    paused: watch::Sender<bool>,
    stop: CancellationToken,
}

pub(crate) struct Cluster {
    pub(crate) shared: Arc<FakeCore>,
    pub(crate) env: Env,
    nodes: Vec<Node>,
    tasks: JoinSet<()>,
}

impl Cluster {
    pub(crate) async fn start(node_count: u32) -> Self {
        let env = Env::real().unwrap();
        let shared = Arc::new(FakeCore {
            state: Mutex::new(State {
                addrs: BTreeMap::new(),
                topics: BTreeMap::new(),
                metadata_version: 1,
                next_producer: 100,
                next_topic: 1,
                faults: BTreeMap::new(),
                seen: Vec::new(),
                gives_hints: true,
                holds_produce: false,
                lookup_delays: BTreeMap::new(),
                lookups: 0,
                open_fetches: 0,
                lacks_controller: false,
                refuses_producer_ids: false,
                producer_id_requests: 0,
                groups: Groups::default(),
                transactions: Transactions::default(),
                cuts: BTreeMap::new(),
                coordinator: NodeId(1),
                old_news: BTreeMap::new(),
                older: BTreeSet::new(),
                session_fetches: Vec::new(),
            }),
            changed: Notify::new(),
        });
        let mut cluster = Self {
            shared,
            env,
            nodes: Vec::new(),
            tasks: JoinSet::new(),
        };
        for id in 1..=node_count {
            cluster.start_node(NodeId(id)).await;
        }
        cluster
    }

    async fn start_node(&mut self, id: NodeId) {
        let listener = self.env.net.listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().to_string();
        let (paused, watch) = watch::channel(false);
        let stop = CancellationToken::new();
        {
            let mut state = self.shared.state.lock();
            state.addrs.insert(id, addr);
            state.cuts.insert(id, CancellationToken::new());
        }
        let shared = Arc::clone(&self.shared);
        self.tasks
            .spawn(accept(shared, id, listener, watch, stop.clone()));
        self.nodes.push(Node { id, paused, stop });
    }

    /// Every node's address, as a user would list them.
    pub(crate) fn seeds(&self) -> String {
        let state = self.shared.state.lock();
        state.addrs.values().cloned().collect::<Vec<_>>().join(",")
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect_in(self.env.clone(), &self.seeds())
            .await
            .unwrap()
    }

    /// Makes a topic whose partition i is led by node i mod n.
    pub(crate) fn topic(&self, name: &str, partition_count: u32) -> TopicName {
        let name = TopicName::new(name).unwrap();
        self.shared.state.lock().create(&name, partition_count);
        name
    }

    /// Gives a topic one more partition, with these values in it.
    pub(crate) fn grow(&self, topic: &TopicName, values: &[&str]) {
        let mut state = self.shared.state.lock();
        state.metadata_version += 1;
        let leader = state.addrs.keys().next().copied();
        let mut log = Log {
            leader,
            ..Log::default()
        };
        log.fill(values);
        let topic = state.topics.get_mut(topic).unwrap();
        topic.partitions.push(log);
    }

    /// Deletes a topic and makes another one of the same name.
    pub(crate) fn make_again(&self, topic: &TopicName, partition_count: u32) {
        let mut state = self.shared.state.lock();
        state.topics.remove(topic);
        state.create(topic, partition_count);
    }

    pub(crate) fn partition<T>(
        &self,
        topic: &TopicName,
        partition: u32,
        look: impl FnOnce(&mut Log) -> T,
    ) -> T {
        let mut state = self.shared.state.lock();
        let topic = state.topics.get_mut(topic).unwrap();
        let found = look(&mut topic.partitions[partition as usize]);
        drop(state);
        self.shared.changed.notify_waiters();
        found
    }

    /// Every value of a partition, in order.
    pub(crate) fn values(&self, topic: &TopicName, partition: u32) -> Vec<String> {
        self.partition(topic, partition, |log| log.values())
    }

    pub(crate) fn move_leader(&self, topic: &TopicName, partition: u32, to: u32) {
        self.partition(topic, partition, |log| {
            log.leader = Some(NodeId(to));
            log.epoch = LeaderEpoch(log.epoch.0 + 1);
        });
    }

    pub(crate) fn fault(&self, node: u32, fault: Fault) {
        let mut state = self.shared.state.lock();
        state
            .faults
            .entry(NodeId(node))
            .or_default()
            .push_back(fault);
    }

    pub(crate) fn hold_produce(&self, holds: bool) {
        self.shared.state.lock().holds_produce = holds;
        self.shared.changed.notify_waiters();
    }

    /// Waits until no reader asks for more: one with room asks again within milliseconds.
    pub(crate) async fn no_fetches(&self) {
        let mut quiet_since = tokio::time::Instant::now();
        eventually("no reader asks for more", async || {
            if self.shared.state.lock().open_fetches > 0 {
                quiet_since = tokio::time::Instant::now();
            }
            quiet_since.elapsed() > Duration::from_millis(100)
        })
        .await;
    }

    pub(crate) fn seen(&self) -> Vec<SeenRequest> {
        self.shared.state.lock().seen.clone()
    }

    /// Cuts a node off from the others, not from clients: it hears no news and gives no hints.
    pub(crate) fn isolate(&self, node: u32) {
        let mut state = self.shared.state.lock();
        state.gives_hints = false;
        let now = (state.layout(|_| true), state.coordinator);
        state.old_news.insert(NodeId(node), now);
    }

    pub(crate) fn rejoin(&self, node: u32) {
        self.shared.state.lock().old_news.remove(&NodeId(node));
    }

    /// Has another node coordinate the groups.
    pub(crate) fn move_coordinator(&self, node: u32) {
        self.shared.state.lock().coordinator = NodeId(node);
    }

    /// Stops answering, as a stopped process does: connections stay.
    pub(crate) fn pause(&self, node: u32, is_paused: bool) {
        let node = self
            .nodes
            .iter()
            .find(|other| other.id == NodeId(node))
            .unwrap();
        node.paused.send_replace(is_paused);
    }

    /// Ends a node: its connections break and its port refuses.
    pub(crate) fn kill(&self, node: u32) {
        let node = self
            .nodes
            .iter()
            .find(|other| other.id == NodeId(node))
            .unwrap();
        node.stop.cancel();
        self.shared.state.lock().cuts[&node.id].cancel();
    }
}

impl State {
    pub(crate) fn create(&mut self, name: &TopicName, partition_count: u32) -> TopicId {
        let id = TopicId([self.next_topic; 16]);
        self.next_topic += 1;
        self.metadata_version += 1;
        let nodes: Vec<NodeId> = self.addrs.keys().copied().collect();
        let partitions = (0..partition_count as usize).map(|place| Log {
            leader: Some(nodes[place % nodes.len()]),
            ..Log::default()
        });
        let partitions = partitions.collect();
        self.topics.insert(name.clone(), Topic { id, partitions });
        id
    }

    pub(crate) fn log(&mut self, key: floe_client::PartitionKey) -> Option<&mut Log> {
        let topic = self
            .topics
            .values_mut()
            .find(|topic| topic.id == key.topic_id)?;
        topic.partitions.get_mut(key.partition.0 as usize)
    }
}

async fn accept(
    shared: Arc<FakeCore>,
    id: NodeId,
    mut listener: Box<dyn Listener>,
    paused: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    let mut sessions = JoinSet::new();
    loop {
        let connection = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted.unwrap(),
        };
        sessions.spawn(serve(Arc::clone(&shared), id, connection, paused.clone()));
    }
}

async fn serve(
    shared: Arc<FakeCore>,
    id: NodeId,
    connection: Connection,
    paused: watch::Receiver<bool>,
) {
    let mut me = PeerIdentity {
        cluster_id: Some(CLUSTER),
        cluster_name: "fake".to_owned(),
        node_id: id,
        node_uuid: NodeUuid([id.0 as u8; 16]),
        incarnation: Incarnation(1),
        levels: floe_rpc::Levels::default(),
        peer_addr: String::new(),
    };
    if !shared.state.lock().older.contains(&id) {
        me.levels.newest = floe_client::Level::NEWEST;
    }

    let cut = shared.state.lock().cuts[&id].clone();
    let service = Service {
        shared,
        id,
        sessions: Arc::default(),
    };
    let handler = move |_, request| {
        let (service, mut paused) = (service.clone(), paused.clone());
        async move {
            paused.wait_for(|paused| !paused).await.unwrap();
            service.serve(request).await
        }
    };
    // A client that goes is no failure of the test.
    let limits = ServerLimits::default();
    let port = ClientPort {
        me: &me,
        tls: None,
        gate: None,
        read_gate: None,
    };
    drop(serve_client(connection, port, limits, |_| handler, pending::<()>, cut).await);
}

/// Watches for `window` that `condition` holds: for what must not happen, which no event announces.
pub(crate) async fn holds_for(what: &str, window: Duration, mut condition: impl FnMut() -> bool) {
    let broken = async {
        while condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let in_window = tokio::time::timeout(window, broken).await;
    assert!(in_window.is_err(), "no longer so: {what}");
}

/// An offset, for comparisons.
pub(crate) fn at(offset: i64) -> Offset {
    Offset(offset)
}
