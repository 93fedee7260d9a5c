//! What running producers are told about a deleted topic that is created again or restored.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::NodeConfig;
use floe_env::{Bucket, BucketError, Env, FolderBucket, Listing};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::ApiVersionsRequest;
use floe_model::{NodeId, TopicName};
use floe_testkit::eventually;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::metadata::named;
use crate::server::{Client, Server, batch};

/// A bucket that can hold back the reads of new objects, such as the plan of a restore.
#[derive(Debug)]
struct HoldingBucket {
    folder: FolderBucket,
    /// The objects that were stored since the hold began.
    held: Mutex<Option<BTreeSet<String>>>,
}

impl HoldingBucket {
    fn holds(&self, name: &str) -> bool {
        let held = self.held.lock();
        held.as_ref().is_some_and(|held| held.contains(name))
    }
}

impl fmt::Display for HoldingBucket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.folder, formatter)
    }
}

impl Bucket for HoldingBucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        if let Some(held) = &mut *self.held.lock() {
            held.insert(name.to_owned());
        }
        self.folder.put(name, parts)
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let name = name.to_owned();
        Box::pin(async move {
            while self.holds(&name) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            self.folder.get(&name, range).await
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        self.folder.list(folder)
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.folder.delete(names)
    }
}

async fn delete(server: &Server, name: &str) {
    let name = TopicName::new(name).unwrap();
    server.broker().delete_topic(name).await.unwrap();
}

async fn lookup(client: &mut Client, name: &str, auto_create: bool) -> KafkaError {
    client.call(12, &named(name, auto_create)).await.topics[0].error_code
}

#[tokio::test]
async fn librdkafka_is_not_told_that_a_topic_is_missing_once_it_exists_again() {
    let server = Server::start().await;
    let missing = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;

    for (software, expected) in [
        ("librdkafka", KafkaError::LEADER_NOT_AVAILABLE),
        ("confluent-kafka-python", KafkaError::LEADER_NOT_AVAILABLE),
        ("apache-kafka-java", missing),
    ] {
        let mut client = server.connect().await;
        let introduction = ApiVersionsRequest {
            client_software_name: software.to_owned(),
            client_software_version: "1".to_owned(),
        };
        client.call(4, &introduction).await;

        let topic = software;
        assert_eq!(lookup(&mut client, topic, true).await, missing);
        delete(&server, topic).await;

        assert_eq!(lookup(&mut client, topic, false).await, missing);
        assert_eq!(lookup(&mut client, topic, true).await, expected);
        assert_eq!(lookup(&mut client, topic, true).await, KafkaError::NONE);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_wait_for_a_topic_that_is_being_restored() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Arc::new(HoldingBucket {
        folder: FolderBucket::new(folder.path().to_owned(), &Env::real().unwrap()),
        held: Mutex::default(),
    });
    let tune = |config: &mut NodeConfig| config.remote.bucket = Some(Arc::clone(&bucket) as _);
    let server = Server::tuned(GatewayLimits::default(), tune).await;
    let mut client = server.connect().await;

    server
        .topic("t", 1, &[("remote.storage.enable", "true")])
        .await;
    delete(&server, "t").await;
    let (error, _) = client.produce("t", batch(&["value"])).await;
    assert_eq!(error, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);

    *bucket.held.lock() = Some(BTreeSet::new());
    let address = server.cluster.client_addr(NodeId(1));
    let native = floe_client::Client::connect(&address).await.unwrap();
    let restore = Box::pin(native.admin().restore_topic("t").send());
    let meanwhile = async {
        eventually("the name to be reserved", async || {
            let state = server.broker().metadata_state();
            state.restores().all_running().count() == 1
        })
        .await;

        for auto_create in [false, true] {
            let error = lookup(&mut client, "t", auto_create).await;
            assert_eq!(error, KafkaError::LEADER_NOT_AVAILABLE);
        }
        let (error, _) = client.produce("t", batch(&["value"])).await;
        assert_eq!(error, KafkaError::NOT_LEADER_OR_FOLLOWER);
        *bucket.held.lock() = None;
    };

    let (restored, ()) = tokio::join!(restore, meanwhile);
    restored.unwrap();
    assert_eq!(lookup(&mut client, "t", true).await, KafkaError::NONE);
    server.stop().await;
}
