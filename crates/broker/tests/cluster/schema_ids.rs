//! Topics that require their records to name a registered schema. `tests/schemas` has the tests with Kafka clients.

use std::sync::Arc;

use bytes::Bytes;
use floe_broker::NodeConfig;
use floe_broker::api::{BatchFault, Error, SchemaParsers};
use floe_client::Client;
use floe_model::schema::{
    JobError, JobOutput, Schema, SchemaGuid, SchemaId, SchemaJob, SchemaType, frame,
};
use floe_model::{ErrorCode, NodeId, Offset};
use floe_record::{BatchBuilder, Compression, Header, Record};
use floe_rpc::{PartitionKey, SchemaChange, SchemaImport};
use futures::future::BoxFuture;

use crate::harness::{Cluster, code, key_of, produce};
use crate::retention::create;

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");

/// Validation needs no parser, so the tests import schemas that none has accepted.
#[derive(Debug)]
struct RefusingParsers;

impl SchemaParsers for RefusingParsers {
    fn run(&self, _job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        Box::pin(async { Err(JobError::Invalid("no schema".into())) })
    }
}

fn with_parsers(config: &mut NodeConfig) {
    config.schema_parsers = Some(Arc::new(RefusingParsers));
}

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    client: Client,
}

impl Site {
    pub(crate) async fn start(nodes: u32) -> Self {
        let cluster = Cluster::start_with(nodes, with_parsers).await;
        let client = Client::connect(&cluster.client_addr(NodeId(1)))
            .await
            .unwrap();
        Self { cluster, client }
    }

    pub(crate) async fn topic(&self, name: &str, settings: &[(&str, &str)]) -> PartitionKey {
        key_of(&create(&self.cluster.broker(1), name, settings).await, 0)
    }

    async fn change(&self, change: SchemaChange) {
        self.client
            .admin()
            .schema_registry(change)
            .await
            .unwrap()
            .unwrap();
    }

    /// Adds a schema whose GUID repeats its id.
    pub(crate) async fn register(&self, subject: &str, id: u8) {
        let schema = Schema {
            schema_type: SchemaType::Avro,
            text: id.to_string().into(),
            references: Vec::new(),
        };
        let import = SchemaImport {
            subject: subject.parse().unwrap(),
            version: None,
            id: SchemaId(id.into()),
            guid: Some(SchemaGuid([id; 16])),
            schema,
            is_deleted: false,
            needs_mode: false,
            keeps_invalid: true,
        };
        self.change(SchemaChange::Import(import)).await;
    }

    /// The places of the records for which a batch is refused. It is empty if the batch is written.
    async fn refused(&self, key: PartitionKey, records: &[Record]) -> Vec<u32> {
        let (_, leader) = self.cluster.leader(key).await;
        let error = match produce(&leader, key, batch(records, Compression::None)).await {
            Ok(_) => return Vec::new(),
            Err(error) => error,
        };

        assert_eq!(error.code(), ErrorCode::InvalidRecord);
        if let Error::InvalidBatch { fault, .. } = &error
            && let BatchFault::Records { indexes, .. } = &**fault
        {
            return indexes.clone();
        }
        panic!("{error} names no records");
    }
}

pub(crate) fn batch(records: &[Record], compression: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for record in records {
        builder.push(record);
    }
    builder.build()
}

fn value(bytes: impl Into<Bytes>) -> Record {
    Record {
        value: Some(bytes.into()),
        ..Record::default()
    }
}

fn with_id(id: u8) -> Record {
    value(frame(SchemaId(id.into()), b"payload"))
}

fn with_guid(mut record: Record, part: &str, id: u8) -> Record {
    record.headers.push(Header {
        key: format!("__{part}_schema_id").into(),
        value: Some([&[1][..], &[id; 16]].concat().into()),
    });
    record
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_is_refused_for_each_record_that_names_no_schema_of_the_subject() {
    let site = Site::start(1).await;
    let key = site.topic("orders", &[VALUES]).await;
    site.register("orders-value", 1).await;
    site.register("orders-value-old", 17).await;

    let valid = [
        with_id(1),
        Record::default(),
        with_guid(value("bare"), "value", 1),
    ];
    let invalid = [
        with_id(17),
        with_id(99),
        value(""),
        value("text"),
        with_guid(with_id(1), "value", 17),
        with_guid(value("bare"), "key", 1),
        with_guid(valid[2].clone(), "value", 99),
    ];
    for record in invalid {
        let records = [&valid[..], &[record.clone(), with_id(1), record]].concat();
        assert_eq!(site.refused(key, &records).await, [3, 5]);
    }

    let broker = site.cluster.broker(1);
    for (place, compression) in (0..).zip(Compression::ALL) {
        let refusal = produce(&broker, key, batch(&[with_id(17)], compression)).await;
        let reason = refusal.unwrap_err().to_string();
        assert!(
            reason.contains("id 17, which is not in the subject 'orders-value'"),
            "{reason}"
        );

        let written = produce(&broker, key, batch(&valid, compression)).await;
        assert_eq!(written, Ok(Offset(3 * place)));
    }
    site.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_other_strategies_have_their_own_subjects() {
    let site = Site::start(1).await;
    for (id, subject) in (1..).zip([
        "keyed-key",
        "keyed-value",
        "TopicRecord-shop.Order",
        "shop.Order",
    ]) {
        site.register(subject, id).await;
    }

    let key = site
        .topic("keyed", &[("confluent.key.schema.validation", "true")])
        .await;
    let keyed = |id| Record {
        key: with_id(id).value,
        ..value("text")
    };
    let records = [
        keyed(1),
        keyed(2),
        value("no key"),
        with_guid(keyed(2), "key", 1),
    ];
    assert_eq!(site.refused(key, &records).await, [1]);

    for (name, expected) in [("TopicRecord", &[1, 2][..]), ("Record", &[2])] {
        let class = format!("io.confluent.kafka.serializers.subject.{name}NameStrategy");
        let key = site
            .topic(
                name,
                &[VALUES, ("confluent.value.subject.name.strategy", &class)],
            )
            .await;
        assert_eq!(site.refused(key, &[3, 4, 5].map(with_id)).await, expected);
    }
    site.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_is_valid_until_it_is_deleted_permanently() {
    let site = Site::start(1).await;
    let key = site.topic("orders", &[VALUES]).await;
    site.register("orders-value", 1).await;
    site.register("other-value", 1).await;

    for (is_permanent, expected) in [(false, 0), (true, 1)] {
        let subject = "orders-value".parse().unwrap();
        site.change(SchemaChange::Delete {
            subject,
            version: None,
            is_permanent,
        })
        .await;
        assert_eq!(site.refused(key, &[with_id(1)]).await.len(), expected);
    }
    site.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idempotent_producer_continues_after_a_refusal() {
    let site = Site::start(1).await;
    site.topic("orders", &[VALUES]).await;
    site.register("orders-value", 1).await;

    let producer = site.client.producer("orders").build().await.unwrap();
    let record = |id| floe_client::Record::new(frame(SchemaId(id), b""));
    for offset in 0..2 {
        let refusal = producer.send(record(2)).await.unwrap_err();
        assert_eq!(refusal.code(), Some(ErrorCode::InvalidRecord));
        producer.send(record(1)).await.unwrap();
        assert_eq!(
            crate::retention::replicas(&site.cluster)[0].high_watermark,
            Offset(offset + 1)
        );
    }
    site.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_stale_metadata_never_refuses_a_new_schema_for_good() {
    let mut site = Site::start(3).await;
    site.register("orders-value", 1).await;
    let request = site
        .client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .replication(1);
    let topic = request.config(VALUES.0, VALUES.1).send().await.unwrap();
    let key = key_of(&topic, 0);
    let (id, leader) = site.cluster.leader(key).await;
    let other = NodeId(id.0 % 3 + 1);
    site.client = Client::connect(&site.cluster.client_addr(other))
        .await
        .unwrap();
    let sent = |id| batch(&[with_id(id)], Compression::None);

    for schema in 2..20 {
        site.register("orders-value", schema).await;
        site.cluster.produce(key, &sent(schema)).await;
    }

    site.cluster.cut_off(id);
    site.register("orders-value", 20).await;
    assert!(code(produce(&leader, key, sent(20)).await).is_retriable());
    assert_eq!(produce(&leader, key, sent(1)).await, Ok(Offset(18)));
    assert_eq!(site.refused(key, &[value("text"), with_id(20)]).await, [0]);

    site.cluster.heal();
    assert_eq!(site.cluster.produce(key, &sent(20)).await, Offset(19));
    site.cluster.stop().await;
}
