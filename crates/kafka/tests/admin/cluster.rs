//! Nodes with gateways in one process, and a client that speaks raw frames.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::api::{ElectLeaders, PartitionKey, Produce, ProducePart};
use floe_broker::{Broker, Node, NodeConfig, Seed, start_node};
use floe_env::{Env, ReservedPort};
use floe_kafka::{Gateway, GatewayLimits};
use floe_kafka_codec::Request;
use floe_kafka_codec::messages::{CreatableTopic, CreateTopicsRequest};
use floe_model::{Acks, NodeId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicName};
use floe_record::{BatchBuilder, Compression, Record};
pub(crate) use floe_testkit::eventually;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Nothing here takes longer, however slow the machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// A running cluster.
pub(crate) struct Cluster {
    nodes: BTreeMap<NodeId, (Node, Gateway)>,
    _ports: Vec<ReservedPort>,
    _dir: TempDir,
}

impl Cluster {
    pub(crate) async fn start(count: u32) -> Self {
        Self::start_with(count, |_| {}).await
    }

    /// Starts nodes whose configuration `tune` has changed.
    pub(crate) async fn start_with(count: u32, tune: fn(&mut NodeConfig)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::real().unwrap();
        // Nodes must know each other's ports before they start.
        let ports: Vec<_> = (0..count).map(|_| ReservedPort::any().unwrap()).collect();
        let addrs = ports.iter().map(|port| port.addr().to_string());
        let seeds: Vec<_> = (1..)
            .map(NodeId)
            .zip(addrs)
            .map(|(node_id, peer_addr)| Seed { node_id, peer_addr })
            .collect();
        let mut nodes = BTreeMap::new();
        for seed in &seeds {
            let listener = env.net.listen("127.0.0.1:0").await.unwrap();
            let data_dir = dir.path().join(seed.node_id.to_string());
            let mut config = NodeConfig::single(seed.node_id, data_dir);
            config.peer_listen = seed.peer_addr.clone();
            config.seeds = seeds.clone();
            config.kafka_advertised = Some(listener.local_addr().to_string());
            config.journal.journal_bytes = 64 << 20;
            config.journal.journal_segment_bytes = 8 << 20;
            config.journal.prewrite = false;
            config.default_partitions = 2;
            config.classic_groups.initial_rebalance_delay_ms = 0;
            // The records here are of the year 2023, and no test is about their age.
            config.retention_check = Duration::from_secs(86_400);
            tune(&mut config);
            let node = start_node(config, env.clone()).await.unwrap();
            let limits = GatewayLimits::default();
            let gateway = Gateway::start(listener, node.broker(), &env, limits);
            nodes.insert(seed.node_id, (node, gateway));
        }
        let cluster = Self {
            nodes,
            _ports: ports,
            _dir: dir,
        };
        eventually("ready nodes", async || {
            let mut nodes = cluster.nodes.values();
            nodes.all(|(node, _)| node.broker().readiness().is_empty())
        })
        .await;
        cluster
    }

    pub(crate) fn broker(&self, id: u32) -> Broker {
        self.nodes[&NodeId(id)].0.broker()
    }

    pub(crate) async fn connect(&self, id: u32) -> Client {
        let (_, gateway) = &self.nodes[&NodeId(id)];
        let stream = TcpStream::connect(gateway.local_addr()).await.unwrap();
        Client {
            stream,
            correlation_id: 0,
        }
    }

    /// The key of a partition and the node that leads it.
    pub(crate) async fn leader(&self, topic: &str, partition: u32) -> (PartitionKey, u32) {
        let name = TopicName::new(topic).unwrap();
        let topic_id = self.broker(1).known_topic(&name).await.unwrap();
        let key = PartitionKey {
            topic_id,
            partition: PartitionIndex(partition),
        };
        let found = std::cell::Cell::new(0);
        eventually("a leader", async || {
            for (id, (node, _)) in &self.nodes {
                let ends = node.broker().log_ends(key);
                if ends.is_some_and(|ends| ends.serving_epoch.is_some()) {
                    found.set(id.0);
                }
            }
            found.get() > 0
        })
        .await;
        (key, found.get())
    }

    /// Moves the leader of a partition to another node.
    pub(crate) async fn move_leader(&self, topic: &str, partition: u32, to: u32) {
        let request = ElectLeaders {
            topic: Some(TopicName::new(topic).unwrap()),
            partition: Some(PartitionIndex(partition)),
            to: Some(NodeId(to)),
        };
        eventually("the leader on the node", async || {
            drop(self.broker(1).elect_leaders(request.clone()).await);
            self.leader(topic, partition).await.1 == to
        })
        .await;
    }

    /// Writes one record per value, each as a batch of an idempotent producer.
    pub(crate) async fn produce(
        &self,
        topic: &str,
        partition: u32,
        first_sequence: i32,
        count: i32,
    ) {
        let (key, leader) = self.leader(topic, partition).await;
        let batches = (first_sequence..first_sequence + count).map(|sequence| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
            builder.push(&Record {
                timestamp_ms: 1_700_000_000_000,
                key: Some(Bytes::from_static(b"key")),
                value: Some(Bytes::from_static(b"value")),
                headers: Vec::new(),
            });
            builder.build()
        });
        let request = Produce {
            acks: Acks::Quorum,
            timeout_ms: 10_000,
            parts: vec![ProducePart {
                key,
                batches: batches.collect(),
            }],
            transaction: None,
        };
        let (broker, account) = (self.broker(leader), std::sync::Arc::default());
        let size_bytes = request.parts[0].batches.iter().map(Bytes::len).sum();
        let admission = broker.admit_produce(&account, size_bytes, 10_000, || usize::MAX);
        let replies = broker.produce(request, admission.await).await.unwrap();
        replies[0].outcome.as_ref().unwrap();
    }

    /// Makes a topic with replicas on all nodes.
    pub(crate) async fn make(&self, name: &str, partitions: i32) {
        let request = CreateTopicsRequest {
            topics: vec![creatable(name, partitions)],
            ..CreateTopicsRequest::default()
        };
        let made = self.connect(1).await.call(7, &request).await;
        assert_eq!(made.topics[0].error_message, None);
        // Other nodes hear of it a moment later.
        let name = TopicName::new(name).unwrap();
        eventually("the topic on every node", async || {
            let mut nodes = self.nodes.values();
            nodes.all(|(node, _)| node.broker().topic_id_named(&name).is_some())
        })
        .await;
    }

    pub(crate) async fn stop_node(&mut self, id: u32) {
        let (node, gateway) = self.nodes.remove(&NodeId(id)).unwrap();
        node.shutdown(Duration::from_secs(9)).await.unwrap();
        gateway.shutdown().await;
    }

    /// Stops a node that hands nothing over.
    pub(crate) async fn kill_node(&mut self, id: u32) {
        let (node, gateway) = self.nodes.remove(&NodeId(id)).unwrap();
        // Not clean is what it is to be.
        drop(node.shutdown(Duration::ZERO).await);
        gateway.shutdown().await;
    }

    pub(crate) async fn stop(self) {
        for (_, (node, gateway)) in self.nodes {
            node.shutdown(Duration::from_secs(9)).await.unwrap();
            gateway.shutdown().await;
        }
    }
}

/// A topic to be made with the default replication.
pub(crate) fn creatable(name: &str, partitions: i32) -> CreatableTopic {
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: -1,
        ..CreatableTopic::default()
    }
}

/// A connection of a Kafka client.
pub(crate) struct Client {
    stream: TcpStream,
    correlation_id: i32,
}

impl Client {
    pub(crate) async fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_call(version, request).await.unwrap()
    }

    /// The same, with a node that may cut the client off.
    pub(crate) async fn try_call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> std::io::Result<R::Response> {
        self.correlation_id += 1;
        let frame = request
            .to_frame(version, self.correlation_id, Some("test"))
            .unwrap();
        let answer = async {
            self.stream.write_all(&frame.to_bytes()).await?;
            let size = self.stream.read_i32().await?;
            let mut bytes = vec![0; usize::try_from(size).unwrap()];
            self.stream.read_exact(&mut bytes).await?;
            std::io::Result::Ok(Bytes::from(bytes))
        };
        let bytes = tokio::time::timeout(PATIENCE, answer).await.unwrap()?;
        let (header, response) = R::decode_response(&bytes, version).unwrap();
        assert_eq!(header.correlation_id, self.correlation_id);
        Ok(response)
    }
}
