//! What running clients are told about a deleted topic that is created again or restored.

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
use floe_kafka_codec::messages::{
    ApiVersionsRequest, FetchPartitionResponse, JoinGroupRequest, JoinGroupRequestProtocol,
};
use floe_model::{NodeId, TopicId, TopicName};
use floe_testkit::eventually;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::metadata::named;
use crate::server::{Client, Server, batch, fetch_request};
use crate::share_groups::{fetch, ranges};
use crate::share_sessions::{GROUP, TOPIC, try_create_group};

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
            ..Default::default()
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

/// A node whose bucket is `folder`, with the tiered topic [`TOPIC`].
async fn serve_tiered(folder: &tempfile::TempDir) -> (Server, TopicId) {
    let bucket = Arc::new(FolderBucket::new(
        folder.path().to_owned(),
        &Env::real().unwrap(),
    ));
    let tune = |config: &mut NodeConfig| config.remote.bucket = Some(Arc::clone(&bucket) as _);
    let server = Server::tuned(GatewayLimits::default(), tune).await;

    let topic_id = server
        .topic(TOPIC, 1, &[("remote.storage.enable", "true")])
        .await;
    (server, topic_id)
}

async fn admin_of(server: &Server) -> floe_client::Admin {
    let address = server.cluster.client_addr(NodeId(1));
    floe_client::Client::connect(&address)
        .await
        .unwrap()
        .admin()
}

async fn kafka_id(client: &mut Client, name: &str) -> TopicId {
    client.call(12, &named(name, false)).await.topics[0].topic_id
}

async fn fetch_by_id(client: &mut Client, topic_id: TopicId) -> FetchPartitionResponse {
    let mut request = fetch_request("", 0);
    request.topics[0].topic_id = topic_id;

    let mut topic = client.call(13, &request).await.responses.remove(0);
    assert_eq!(topic.topic_id, topic_id);
    topic.partitions.remove(0)
}

async fn append(client: &mut Client) {
    eventually("an append", async || {
        client.produce(TOPIC, batch(&["value"])).await.0 == KafkaError::NONE
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_topic_that_returns_in_place_with_every_record_keeps_its_id() {
    let folder = tempfile::tempdir().unwrap();
    let (server, first_id) = serve_tiered(&folder).await;
    let admin = admin_of(&server).await;
    let mut client = server.connect().await;

    for end in 1..=2 {
        append(&mut client).await;
        delete(&server, TOPIC).await;
        let missing = fetch_by_id(&mut client, first_id).await;
        assert_eq!(missing.error_code, KafkaError::UNKNOWN_TOPIC_ID);

        Box::pin(admin.restore_topic(TOPIC).send()).await.unwrap();
        assert_eq!(kafka_id(&mut client, TOPIC).await, first_id);
        eventually("the records", async || {
            fetch_by_id(&mut client, first_id).await.high_watermark == end
        })
        .await;
    }

    let earlier = Box::pin(admin.write_backup()).await.unwrap();
    Box::pin(admin.restore_topic(TOPIC).new_name("copy").send())
        .await
        .unwrap();
    assert_ne!(kafka_id(&mut client, "copy").await, first_id);

    // A client may have read the record that the earlier backup lacks.
    append(&mut client).await;
    delete(&server, TOPIC).await;
    let rewind = admin
        .restore_topic(TOPIC)
        .at_ms(earlier.at_ms)
        .accept_loss();
    Box::pin(rewind.send()).await.unwrap();

    assert_ne!(kafka_id(&mut client, TOPIC).await, first_id);
    let stale = fetch_by_id(&mut client, first_id).await;
    assert_eq!(stale.error_code, KafkaError::UNKNOWN_TOPIC_ID);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_session_that_has_missed_its_topic_starts_again_when_that_returns() {
    let folder = tempfile::tempdir().unwrap();
    let (server, topic_id) = serve_tiered(&folder).await;
    let mut client = server.connect().await;
    eventually("the group", async || try_create_group(&mut client).await).await;
    let opening = fetch(GROUP, 0, ranges(topic_id, &[]));
    assert_eq!(client.call(1, &opening).await.error_code, KafkaError::NONE);

    delete(&server, TOPIC).await;
    client.call(1, &fetch(GROUP, 1, Vec::new())).await;
    let admin = admin_of(&server).await;
    Box::pin(admin.restore_topic(TOPIC).send()).await.unwrap();

    let next = client.call(1, &fetch(GROUP, 2, Vec::new())).await;
    assert_eq!(next.error_code, KafkaError::SHARE_SESSION_NOT_FOUND);

    append(&mut client).await;
    eventually("the record", async || {
        let topics = client.call(1, &opening).await.responses;
        topics.iter().any(|topic| {
            topic.topic_id == topic_id && !topic.partitions[0].acquired_records.is_empty()
        })
    })
    .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_rejoins_during_a_restore_learns_that_it_was_expelled() {
    let folder = tempfile::tempdir().unwrap();
    let (server, _) = serve_tiered(&folder).await;
    let admin = admin_of(&server).await;
    let mut client = server.connect().await;

    let length = u8::try_from(TOPIC.len()).unwrap();
    let subscription = [&[0, 0, 0, 0, 0, 1, 0, length], TOPIC.as_bytes(), &[0xff; 4]].concat();
    let mut join = JoinGroupRequest {
        group_id: "billing".to_owned(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: subscription.into(),
        }],
        ..JoinGroupRequest::default()
    };
    eventually("the membership", async || {
        let response = client.call(2, &join).await;
        join.member_id = response.member_id;
        response.error_code == KafkaError::NONE
    })
    .await;
    append(&mut client).await;
    delete(&server, TOPIC).await;

    // The restore waits some seconds for the member to notice.
    let restore = Box::pin(admin.restore_topic(TOPIC).send());
    let rejoin = async {
        eventually("the expulsion", async || {
            let group = admin.describe_group("billing").await;
            !group.is_ok_and(|group| !group.members.is_empty())
        })
        .await;
        client.call(2, &join).await.error_code
    };
    let (restored, error) = tokio::join!(restore, Box::pin(rejoin));

    restored.unwrap();
    assert_eq!(error, KafkaError::UNKNOWN_MEMBER_ID);
    server.stop().await;
}
