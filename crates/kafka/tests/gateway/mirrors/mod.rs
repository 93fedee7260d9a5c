//! Mirrors between two clusters in this process.

mod cutover;
mod faults;
mod features;
mod fetching;
mod lost_markers;
mod obstacles;
mod records;
mod recovery;
mod relay;
mod schemas;
mod standby;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::api::{Endpoint, Sources};
use floe_client::{
    Admin, Client, MirrorAction, MirrorName, MirrorOutcome, MirrorPhase, MirrorProgress,
    MirrorTopic, MirrorVerification, Record, Start, TopicPartition,
};
use floe_env::{Env, FolderBucket};
use floe_kafka::{Gateway, GatewayLimits};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use floe_model::{NodeId, Offset, PartitionIndex, TopicName};
use floe_test_cluster::Cluster;
use floe_testkit::eventually;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::server::{self, start_with_gateway};

const TOPIC: &str = "orders";

/// The configuration of the source `old`, which tests can change.
#[derive(Default)]
struct Configured(Mutex<Option<Endpoint>>);

impl std::fmt::Debug for Configured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Configured")
    }
}

impl Sources for Configured {
    fn read(&self, _: &MirrorName) -> BoxFuture<'_, Result<Endpoint, String>> {
        Box::pin(std::future::ready(
            self.0
                .lock()
                .clone()
                .ok_or_else(|| "no such file".to_owned()),
        ))
    }
}

struct Site {
    nodes: Cluster,
    gateways: BTreeMap<u32, Gateway>,
    source: Arc<Configured>,
    client: Client,
}

fn name() -> MirrorName {
    "old".parse().unwrap()
}

fn topics() -> Vec<TopicName> {
    vec![TopicName::new(TOPIC).unwrap()]
}

async fn start_node(nodes: &mut Cluster, id: u32, source: &Arc<Configured>) -> Gateway {
    let mut config = nodes.config(NodeId(id));
    (config.mirror.sources, config.mirror.interval) =
        (Some(source.clone() as _), Duration::from_millis(100));
    config.retention_check = Duration::from_millis(100);
    let folder = config.data_dir.with_file_name("bucket");
    if folder.exists() {
        config.remote.bucket = Some(Arc::new(FolderBucket::new(folder, &Env::real().unwrap())));
        config.remote.backup_interval = Duration::from_millis(200);
    }
    start_with_gateway(
        nodes,
        config,
        Env::real().unwrap(),
        GatewayLimits::default(),
    )
    .await
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => copy_dir(&entry.path(), &to.join(entry.file_name())),
            false => drop(std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

impl Site {
    async fn start(count: u32) -> Self {
        let (mut nodes, source) = (
            Cluster::stopped_on(tempfile::tempdir().unwrap(), count, |_| {}),
            Arc::default(),
        );
        let mut gateways = BTreeMap::new();
        for id in 1..=count {
            gateways.insert(id, start_node(&mut nodes, id, &source).await);
        }
        nodes.ready().await;
        let seeds: Vec<_> = nodes
            .ids()
            .into_iter()
            .map(|id| nodes.client_addr(id))
            .collect();
        Self {
            client: Client::connect(&seeds.join(",")).await.unwrap(),
            nodes,
            gateways,
            source,
        }
    }

    /// Two clusters, of which the first has [`TOPIC`] and is the source of the second.
    async fn pair(count: u32, settings: &[(&str, &str)]) -> (Self, Self) {
        let (old, new) = tokio::join!(Box::pin(Self::start(1)), Box::pin(Self::start(count)));
        let request = old.admin().create_topic(TOPIC).partitions(1);
        settings
            .iter()
            .fold(request, |it, (name, value)| it.config(*name, *value))
            .send()
            .await
            .unwrap();
        new.point_at(&old);
        (old, new)
    }

    fn point_at(&self, other: &Self) {
        let bootstrap = other
            .gateways
            .values()
            .map(|it| it.local_addr().to_string())
            .collect();
        *self.source.0.lock() = Some(Endpoint {
            bootstrap,
            ..Endpoint::default()
        });
    }

    fn admin(&self) -> Admin {
        self.client.admin()
    }

    async fn kill(&mut self, id: u32) {
        self.nodes.kill_node(NodeId(id)).await;
        self.gateways.remove(&id).unwrap().shutdown().await;
    }

    async fn restart(&mut self, id: u32) {
        self.gateways
            .insert(id, start_node(&mut self.nodes, id, &self.source).await);
        self.reconnect(id).await;
    }

    /// A restarted node has new ports.
    async fn reconnect(&mut self, id: u32) {
        self.nodes.ready().await;
        self.client = Client::connect(&self.nodes.client_addr(NodeId(id)))
            .await
            .unwrap();
    }

    /// Copies the disk of the only node.
    async fn back_up(&mut self) -> tempfile::TempDir {
        let backup = tempfile::tempdir().unwrap();
        self.kill(1).await;
        copy_dir(&self.nodes.data_dir(NodeId(1)), backup.path());
        self.restart(1).await;
        backup
    }

    /// Stops the only node, and replaces its disk.
    async fn roll_back(&mut self, backup: &Path) {
        self.kill(1).await;
        self.nodes.wipe(NodeId(1));
        copy_dir(backup, &self.nodes.data_dir(NodeId(1)));
    }

    /// Loses everything since the backup, and continues after `floe log survive`.
    async fn survive(&mut self, backup: &Path) {
        self.roll_back(backup).await;
        Box::pin(floe_broker::survive(
            &self.nodes.data_dir(NodeId(1)),
            &Env::real().unwrap(),
            false,
        ))
        .await
        .unwrap();
        self.restart(1).await;
    }

    async fn stop(self, other: Self) {
        for site in [self, other] {
            for gateway in site.gateways.into_values() {
                gateway.shutdown().await;
            }
            site.nodes.stop().await;
        }
    }

    async fn kafka(&self) -> server::Client {
        server::Client::connect(self.gateways.values().next().unwrap()).await
    }

    /// Writes one batch for each value, which is also its key.
    async fn write(&self, values: &[&str]) {
        let producer = self.client.producer(TOPIC).build().await.unwrap();
        for value in values {
            producer
                .send(
                    Record::new(value.to_string())
                        .key(value.to_string())
                        .partition(0),
                )
                .await
                .unwrap();
        }
    }

    /// The committed records of partition 0.
    async fn read(&self) -> Vec<(i64, String)> {
        let bound =
            async |at| self.admin().offsets(TOPIC, at).await.unwrap()[&PartitionIndex(0)].unwrap();
        let (mut next, end, mut found) = (
            bound(Start::Start).await,
            self.admin().last_stable_offsets(TOPIC).await.unwrap()[&PartitionIndex(0)],
            Vec::new(),
        );
        while Some(next) < end {
            let piece = self
                .client
                .pieces()
                .read(
                    &TopicPartition::new(TOPIC, 0).unwrap(),
                    next,
                    1 << 20,
                    Duration::from_secs(10),
                )
                .await
                .unwrap();
            found.extend(piece.messages.iter().map(|it| {
                (
                    it.offset.0,
                    String::from_utf8_lossy(it.value.as_deref().unwrap_or_default()).into_owned(),
                )
            }));
            next = piece.next_offset;
        }
        found
    }

    async fn commit(&self, offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition {
            committed_offset: offset,
            ..OffsetCommitRequestPartition::default()
        }];
        let topics = vec![OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];
        let request = OffsetCommitRequest {
            group_id: "billing".to_owned(),
            topics,
            ..OffsetCommitRequest::default()
        };
        let mut kafka = self.kafka().await;
        eventually("a commit", async || {
            kafka.call(8, &request).await.topics[0].partitions[0].error_code == KafkaError::NONE
        })
        .await;
    }

    async fn committed(&self) -> Option<i64> {
        Some(
            self.admin()
                .group_offsets("billing")
                .await
                .ok()?
                .first()?
                .offset
                .0,
        )
    }

    async fn change(&self, action: MirrorAction) -> Result<MirrorOutcome, String> {
        Box::pin(self.admin().change_mirror(&name(), action))
            .await
            .map_err(|it| it.to_string())
    }

    async fn add(&self, replace: Vec<TopicName>) -> Result<MirrorOutcome, String> {
        self.change(MirrorAction::Add {
            topics: vec!["or*".to_owned()],
            groups: None,
            rate: None,
            replace,
        })
        .await
    }

    async fn status(&self) -> MirrorTopic {
        let topics = self.admin().mirrors().await.unwrap().remove(0).topics;
        topics
            .into_iter()
            .find(|it| it.name.as_str() == TOPIC)
            .unwrap()
    }

    async fn reaches(&self, what: &str, condition: impl Fn(&MirrorProgress) -> bool) {
        eventually(what, async || {
            self.status().await.partitions[0]
                .as_ref()
                .is_some_and(&condition)
        })
        .await;
    }

    async fn reaches_offset(&self, offset: i64) {
        self.reaches("the records", |it| {
            it.end == Offset(offset) && it.has_caught_up && it.fault.is_none()
        })
        .await;
    }

    async fn stops_with(&self, reason: &str) {
        self.reaches(reason, |it| {
            it.is_stopped && it.fault.as_ref().is_some_and(|it| it.contains(reason))
        })
        .await;
    }

    async fn reports(&self, finding: &str, text: &str) {
        let has = || {
            self.nodes
                .brokers()
                .iter()
                .flat_map(|it| it.findings().findings)
                .any(|it| it.name == finding && format!("{it:?}").contains(text))
        };
        eventually(finding, async || has()).await;
    }

    async fn verify(&self) -> MirrorVerification {
        let (id, mut result) = (Env::real().unwrap().rng.next_u64(), None);
        eventually("a verification", async || {
            self.change(MirrorAction::Verify {
                topics: topics(),
                id,
            })
            .await
            .unwrap();
            result = self
                .status()
                .await
                .partitions
                .remove(0)
                .and_then(|it| it.verification)
                .filter(|it| it.0 == id && it.1 != MirrorVerification::Running);
            result.is_some()
        })
        .await;
        result.unwrap().1
    }

    async fn begin_promotion(&self, idle_ms: u32, timeout_ms: u32) {
        self.change(MirrorAction::Promote {
            topics: topics(),
            idle_ms,
            timeout_ms,
        })
        .await
        .unwrap();
    }

    /// Asks for a promotion, which must not begin.
    async fn refuses_to_promote(&self, reason: &str) {
        let promotion = MirrorAction::Promote {
            topics: topics(),
            idle_ms: 100,
            timeout_ms: 25_000,
        };
        let refusal = self.change(promotion).await.unwrap_err();

        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(self.status().await.phase, MirrorPhase::Mirroring);
    }

    async fn cutover(&self) -> i64 {
        eventually("the cutover", async || {
            self.status().await.cutover.is_some()
        })
        .await;
        self.status().await.cutover.unwrap()[0].0
    }

    async fn fail_over(&self) -> i64 {
        self.change(MirrorAction::FailOver(topics())).await.unwrap();
        self.cutover().await
    }
}
