//! A test cluster with a gateway on every node.

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_broker::api::{ElectLeaders, PartitionKey, Produce, ProducePart};
use floe_broker::{Broker, NodeConfig};
use floe_env::Env;
use floe_kafka::{Gateway, GatewayLimits};
use floe_kafka_codec::Request;
use floe_kafka_codec::messages::{CreatableTopic, CreateTopicsRequest};
use floe_model::{Acks, NodeId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicName};
use floe_record::{BatchBuilder, Compression, Record};
use floe_test_cluster::send_produce;
pub(crate) use floe_testkit::eventually;
use floe_testkit::until;
use tokio::io::AsyncWriteExt as _;

pub(crate) use crate::server::Client;
use crate::server::start_with_gateway;

/// A running cluster.
pub(crate) struct Cluster {
    gateways: BTreeMap<u32, Gateway>,
    nodes: floe_test_cluster::Cluster,
}

impl Cluster {
    pub(crate) async fn start(count: u32) -> Self {
        Self::start_with(count, |_| {}).await
    }

    /// Starts nodes whose configuration `tune` has changed.
    pub(crate) async fn start_with(count: u32, tune: fn(&mut NodeConfig)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = floe_test_cluster::Cluster::stopped_on(dir, count, |config| {
            config.default_partitions = 2;
        });
        let mut gateways = BTreeMap::new();
        for id in 1..=count {
            let mut config = nodes.config(NodeId(id));
            tune(&mut config);
            let (env, limits) = (Env::real().unwrap(), GatewayLimits::default());
            gateways.insert(
                id,
                start_with_gateway(&mut nodes, config, env, limits).await,
            );
        }
        nodes.ready().await;

        // A ready node may not have applied the registrations of the others. This request waits until it has.
        for broker in nodes.brokers() {
            eventually("current metadata", async || {
                Box::pin(broker.node_states()).await.is_ok()
            })
            .await;
        }
        Self { gateways, nodes }
    }

    pub(crate) fn broker(&self, id: u32) -> Broker {
        self.nodes.broker(id)
    }

    pub(crate) async fn connect(&self, id: u32) -> Client {
        Client::connect(&self.gateways[&id]).await
    }

    /// The key of a partition and the node that leads it.
    pub(crate) async fn leader(&self, topic: &str, partition: u32) -> (PartitionKey, u32) {
        let name = TopicName::new(topic).unwrap();
        let topic_id = self.broker(1).known_topic(&name).await.unwrap();
        let key = PartitionKey {
            topic_id,
            partition: PartitionIndex(partition),
        };
        let leads = |id: &u32| {
            let ends = self.broker(*id).log_ends(key);
            ends.is_some_and(|ends| ends.serving_epoch.is_some())
        };
        let leader = until("a leader", || self.gateways.keys().copied().rfind(leads)).await;
        (key, leader)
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
        let replies = send_produce(&self.broker(leader), request).await.unwrap();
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
            let mut nodes = self.nodes.brokers().into_iter();
            nodes.all(|node| node.topic_id_named(&name).is_some())
        })
        .await;
    }

    pub(crate) async fn stop_node(&mut self, id: u32) {
        self.nodes.stop_node(NodeId(id)).await;
        self.gateways.remove(&id).unwrap().shutdown().await;
    }

    /// Stops a node that hands nothing over.
    pub(crate) async fn kill_node(&mut self, id: u32) {
        self.nodes.kill_node(NodeId(id)).await;
        self.gateways.remove(&id).unwrap().shutdown().await;
    }

    pub(crate) async fn stop(mut self) {
        for id in self.nodes.ids() {
            self.stop_node(id.0).await;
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

impl Client {
    /// Like [`Client::call`], for a node that may close the connection.
    pub(crate) async fn try_call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> std::io::Result<R::Response> {
        self.correlation_id += 1;
        let frame = request
            .to_frame(version, self.correlation_id, Some("test"))
            .unwrap();
        self.stream.write_all(&frame.to_bytes()).await?;
        let bytes = self
            .frame()
            .await
            .ok_or(std::io::ErrorKind::UnexpectedEof)?;
        let (header, response) = R::decode_response(&bytes, version).unwrap();
        assert_eq!(header.correlation_id, self.correlation_id);
        Ok(response)
    }
}
