//! Small batches that would decode to hundreds of megabytes, on their way through a node and the Rust client.

use bytes::Bytes;
use floe_client::{Client, Start, TopicPartition};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_model::{NodeId, Offset, PartitionIndex, TopicName};
use floe_record::{
    BatchBuilder, Compression, Header, IndexedBatch, Limits, Record, StampedBatch, records,
    retain_records, search_timestamps,
};

use crate::bystander::Bystander;
use crate::server::{PATIENCE, Server, produce_request, produced};

const HEADERS: usize = 50_000;
const LIMITS: Limits = Limits {
    batch_bytes_max: 16 << 20,
    decompressed_bytes_max: 64 << 20,
};

async fn native_client(server: &Server) -> Client {
    let addr = server.cluster.client_addr(NodeId(1));
    Client::connect(&addr).await.unwrap()
}

/// On a busy machine, the validation of these batches can outlast the usual timeout.
async fn produce_slowly(
    client: &mut crate::server::Client,
    topic: &str,
    batch: Bytes,
) -> (KafkaError, i64) {
    let mut request = produce_request(topic, -1, batch);
    request.timeout_ms = 30_000;
    produced(&client.call(12, &request).await)
}

fn repeated(record: &Record, count: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    (0..count).for_each(|_| builder.push(record));
    builder.build()
}

/// The headers have 5 MB, and take 160 MB once they are decoded.
fn empty_headers(key: Option<&'static str>) -> Bytes {
    let header = Header {
        key: Bytes::new(),
        value: None,
    };
    let record = Record {
        key: key.map(Bytes::from),
        value: Some(Bytes::new()),
        headers: vec![header; HEADERS],
        ..Record::default()
    };
    repeated(&record, 50)
}

/// The records have 13 MB, and take 150 MB once they are decoded.
fn empty_records() -> Bytes {
    repeated(&Record::default(), 1_400_000)
}

pub(crate) async fn batches_are_read_without_decoding_them_at_once() {
    let server = Server::start().await;
    let large = ("max.message.bytes", "8000000");
    let compacted = [("cleanup.policy", "compact"), large];
    server.topic("compacted", 1, &compacted).await;
    let native = native_client(&server).await;
    let mut bystander = Bystander::new(&server).await;
    let mut client = server.connect().await;

    for (name, batch) in [
        ("headers", empty_headers(None)),
        ("records", empty_records()),
    ] {
        let (error, _) = produce_slowly(&mut client, "compacted", batch.clone()).await;
        assert_eq!(error, KafkaError::INVALID_RECORD);
        bystander.check_memory(&format!("refusing {name}"));

        let recompressed = [("compression.type", "lz4"), large];
        server.topic(name, 1, &recompressed).await;
        let stored = produce_slowly(&mut client, name, batch.clone()).await;
        assert_eq!(stored, (KafkaError::NONE, 0));
        bystander.check_memory(&format!("recompressing {name}"));

        read_natively(&native, name).await;
        bystander.check_memory(&format!("reading {name}"));

        read_like_background_work(&StampedBatch::split(batch).unwrap());
        bystander.check_memory(&format!("filtering {name}"));
    }

    bystander.ends_well().await;
    server.stop().await;
}

async fn read_natively(client: &Client, topic: &str) {
    let reader = client.reader().topic(topic, Start::Start);
    let mut reader = reader.build().await.unwrap();
    for offset in 0..3 {
        assert_eq!(reader.next().await.unwrap().unwrap().offset, Offset(offset));
    }

    let partition = TopicPartition {
        topic: TopicName::new(topic).unwrap(),
        partition: PartitionIndex(0),
    };
    let pieces = client.pieces();
    let piece = pieces
        .read(&partition, Offset(2), 1, PATIENCE)
        .await
        .unwrap();

    // The next piece continues inside the batch.
    let offsets = piece.messages.iter().map(|it| it.offset.0);
    assert!(offsets.eq(2..piece.next_offset.0));
    assert!(piece.next_offset > Offset(2) && piece.next_offset < piece.high_watermark);
}

/// Does what queues, compaction and searches by timestamp do with a stored batch.
fn read_like_background_work(batch: &StampedBatch) {
    let wanted = Offset(7)..Offset(9);

    let indexed = IndexedBatch::new(batch, &LIMITS).unwrap();
    let part = indexed.part(std::slice::from_ref(&wanted)).unwrap();
    assert!(indexed.size_bytes() < 26 << 20);
    drop(indexed);

    let kept = retain_records(batch, &LIMITS, |it| wanted.contains(&it.offset));
    let kept = records(&kept.unwrap().unwrap(), &LIMITS).unwrap();
    assert!(kept.len() == 2 && kept == records(&part, &LIMITS).unwrap());

    let found = search_timestamps(batch, &LIMITS, wanted.start, 0).unwrap();
    assert_eq!(found.first, Some((wanted.start, 0)));
}

pub(crate) async fn the_key_index_takes_a_batch_in_steps() {
    const KEYS: usize = 120_000;
    let server = Server::start().await;
    server.topic("t", 1, &[("key.index.enable", "true")]).await;
    let native = native_client(&server).await;
    let bystander = Bystander::new(&server).await;

    let mut builder = BatchBuilder::new(Compression::Zstd);
    for number in 0..KEYS {
        builder.push(&Record {
            key: Some(number.to_string().into()),
            value: Some(Bytes::new()),
            ..Record::default()
        });
    }
    let mut client = server.connect().await;
    for batch in [builder.build(), empty_headers(Some("wide"))] {
        assert_eq!(
            produce_slowly(&mut client, "t", batch).await.0,
            KafkaError::NONE
        );
    }

    // The index ends a step, and stops for a flush, at a multiple of 1,024 records.
    let table = native.table("t").await.unwrap().timeout(PATIENCE);
    let numbers = (1..=KEYS / 1024).flat_map(|step| [step * 1024 - 1, step * 1024]);
    let numbers: Vec<_> = numbers.chain([0, KEYS - 1]).collect();
    let found = table.get_many(numbers.iter().map(usize::to_string)).await;
    let offsets = found
        .unwrap()
        .into_iter()
        .map(|it| it.unwrap().offset.0 as usize);
    assert!(offsets.eq(numbers));

    let wide = table.get("wide").await.unwrap().unwrap();
    assert_eq!(
        (wide.offset.0 as usize, wide.headers.len()),
        (KEYS + 49, HEADERS)
    );

    bystander.ends_well().await;
    server.stop().await;
}

pub(crate) async fn a_request_grows_by_a_limited_amount_when_it_is_decompressed() {
    let tune = |config: &mut floe_broker::NodeConfig| config.produce_bytes_max = 4 << 20;
    let server = Server::tuned(GatewayLimits::default(), tune).await;
    let plain = [("compression.type", "uncompressed")];
    server.topic("t", 1, &plain).await;

    let record = Record {
        value: Some(vec![0; 1_000_000].into()),
        ..Record::default()
    };
    let batch = repeated(&record, 1);
    let mut request = produce_request("t", -1, batch.clone());
    request.timeout_ms = 120_000;
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = vec![partitions[0].clone(); 50];

    // The budget holds 4 batches, and the overdraft 33.
    let mut client = server.connect().await;
    let response = client.call(12, &request).await;
    let outcomes = response.responses[0].partition_responses.iter();
    let errors: Vec<_> = outcomes.map(|it| it.error_code).collect();
    assert_eq!(errors[..37], [KafkaError::NONE; 37]);
    assert_eq!(errors[37..], [KafkaError::NOT_ENOUGH_REPLICAS; 13]);

    assert_eq!(
        produce_slowly(&mut client, "t", batch).await,
        (KafkaError::NONE, 37)
    );
    server.stop().await;
}
