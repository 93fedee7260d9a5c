//! What consumers see of open, committed and aborted transactions.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AbortedTransaction, FetchPartitionResponse, FetchRequest, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic,
};

use super::{
    ID, NONE, Producer, READ_COMMITTED, READ_UNCOMMITTED, TV1, TV2, fetch, isolated_fetch, start,
    until_stable,
};
use crate::incremental_fetch::{Reader, cases};
use crate::server::{Client, batch};

const LATEST: i64 = -1;

fn has_records(read: &FetchPartitionResponse) -> bool {
    read.records
        .as_ref()
        .is_some_and(|records| !records.is_empty())
}

async fn list_offset(client: &mut Client, timestamp: i64, isolation_level: i8) -> i64 {
    let request = ListOffsetsRequest {
        isolation_level,
        topics: vec![ListOffsetsTopic {
            name: "t".to_owned(),
            partitions: vec![ListOffsetsPartition {
                timestamp,
                ..ListOffsetsPartition::default()
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    let found = client
        .call(7, &request)
        .await
        .topics
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(found.error_code, NONE);
    found.offset
}

#[tokio::test]
async fn an_open_transaction_holds_back_committed_reads_until_it_commits() {
    for protocol in [TV1, TV2] {
        let (server, mut client) = start().await;
        let mut producer = Producer::start(&mut client, ID, protocol).await;
        assert_eq!(producer.send(&mut client, "t").await, 0);
        assert_eq!(producer.send(&mut client, "u").await, 0);
        assert_eq!(client.produce("t", batch(&["plain"])).await, (NONE, 1));
        // An offset between the last stable offset and the high watermark is not out of range.
        for offset in 0..=2 {
            let read = fetch(&mut client, "t", offset, READ_COMMITTED).await;
            assert_eq!(
                (
                    read.error_code,
                    read.last_stable_offset,
                    read.high_watermark
                ),
                (NONE, 0, 2)
            );
            assert!(!has_records(&read));
        }
        let read = fetch(&mut client, "t", 0, READ_UNCOMMITTED).await;
        assert!(has_records(&read) && read.last_stable_offset == 0);
        assert_eq!(list_offset(&mut client, LATEST, READ_COMMITTED).await, 0);
        assert_eq!(list_offset(&mut client, LATEST, READ_UNCOMMITTED).await, 2);
        assert_eq!(list_offset(&mut client, 0, READ_COMMITTED).await, -1);
        assert_eq!(list_offset(&mut client, 0, READ_UNCOMMITTED).await, 0);

        assert_eq!(producer.end(&mut client, true).await, NONE);
        assert_eq!(producer.epoch, i16::from(protocol == TV2));
        until_stable(&mut client, "t", 3).await;
        until_stable(&mut client, "u", 2).await;
        let read = fetch(&mut client, "t", 0, READ_COMMITTED).await;
        assert!(has_records(&read));
        assert_eq!(read.aborted_transactions, Some(Vec::new()));
        server.stop().await;
    }
}

#[tokio::test]
async fn only_committed_reads_of_its_range_list_an_aborted_transaction() {
    for protocol in [TV1, TV2] {
        let (server, mut client) = start().await;
        let mut producer = Producer::start(&mut client, ID, protocol).await;
        for (committed, offset) in [(true, 0), (false, 2), (true, 4)] {
            assert_eq!(producer.send(&mut client, "t").await, offset);
            assert_eq!(producer.end(&mut client, committed).await, NONE);
            until_stable(&mut client, "t", offset + 2).await;
        }
        let aborted = AbortedTransaction {
            producer_id: producer.producer_id,
            first_offset: 2,
        };
        let server = server.restart().await;
        let mut client = server.connect().await;
        let listed = |read: FetchPartitionResponse| read.aborted_transactions;
        assert_eq!(
            listed(fetch(&mut client, "t", 0, READ_COMMITTED).await),
            Some(vec![aborted])
        );
        assert_eq!(
            listed(fetch(&mut client, "t", 4, READ_COMMITTED).await),
            Some(Vec::new())
        );
        assert_eq!(
            listed(fetch(&mut client, "t", 0, READ_UNCOMMITTED).await),
            None
        );
        server.stop().await;
    }
}

#[tokio::test]
async fn a_waiting_committed_fetch_wakes_when_the_transaction_commits() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    producer.send(&mut client, "t").await;
    let mut reader = server.connect().await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..isolated_fetch("t", 0, READ_COMMITTED)
    };
    reader.send(12, &request).await;
    assert_eq!(producer.end(&mut client, true).await, NONE);
    let (_, response) = reader.answer::<FetchRequest>(12).await;
    assert!(has_records(&response.responses[0].partitions[0]));
    server.stop().await;
}

#[tokio::test]
async fn a_commit_reaches_the_readers_for_which_its_partition_was_quiet() {
    let (server, mut client) = start().await;
    server.topic("wide", 2, &[]).await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    producer.send(&mut client, "wide").await;

    let mut readers = Vec::new();
    for case in cases() {
        let mut reader = Reader::new(server.connect().await, "wide", case);
        reader.request.isolation_level = READ_COMMITTED;
        reader.settle(&mut client).await;
        readers.push(reader);
    }

    assert_eq!(producer.end(&mut client, true).await, NONE);
    until_stable(&mut client, "wide", 2).await;
    for mut reader in readers {
        let news = reader.news().await;
        assert!(has_records(&news));
        assert_eq!(news.last_stable_offset, 2);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_fetch_session_reports_a_new_last_stable_offset_once() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    producer.send(&mut client, "t").await;
    let first = FetchRequest {
        session_epoch: 0,
        ..isolated_fetch("t", 0, READ_COMMITTED)
    };
    let opened = client.call(12, &first).await;
    assert_eq!(opened.responses[0].partitions[0].last_stable_offset, 0);
    let next = |session_epoch, offset| FetchRequest {
        session_id: opened.session_id,
        session_epoch,
        ..isolated_fetch("t", offset, READ_COMMITTED)
    };
    assert_eq!(client.call(12, &next(1, 0)).await.responses, []);
    assert_eq!(producer.end(&mut client, true).await, NONE);
    until_stable(&mut client, "t", 2).await;
    let changed = client.call(12, &next(2, 2)).await;
    assert_eq!(changed.responses[0].partitions[0].last_stable_offset, 2);
    assert_eq!(client.call(12, &next(3, 2)).await.responses, []);
    server.stop().await;
}

#[tokio::test]
async fn a_transaction_that_outlives_its_timeout_is_aborted_and_cannot_commit() {
    let run = async |protocol| {
        let (server, mut client) = start().await;
        // The record must be written before the timeout, even if adding its partition is slow.
        let mut producer = Producer::with_timeout(&mut client, ID, protocol, 2_500).await;
        producer.send(&mut client, "t").await;
        until_stable(&mut client, "t", 2).await;
        let read = fetch(&mut client, "t", 0, READ_COMMITTED).await;
        assert_eq!(read.aborted_transactions.map(|all| all.len()), Some(1));
        let refused = producer.end(&mut client, true).await;
        assert_eq!(refused, KafkaError::PRODUCER_FENCED);
        server.stop().await;
    };
    tokio::join!(Box::pin(run(TV1)), Box::pin(run(TV2)));
}

/// Flink commits a transaction again when it restores from a checkpoint.
#[tokio::test]
async fn a_commit_can_be_repeated_after_a_restart_but_not_reversed() {
    for protocol in [TV1, TV2] {
        let (server, mut client) = start().await;
        let mut producer = Producer::start(&mut client, ID, protocol).await;
        producer.send(&mut client, "t").await;
        let restored = producer.clone();
        assert_eq!(producer.end(&mut client, true).await, NONE);
        let server = server.restart().await;
        let mut client = server.connect().await;
        assert_eq!(restored.clone().end_with(&mut client, 4, true).await, NONE);
        let mut retried = restored.clone();
        assert_eq!(retried.end(&mut client, true).await, NONE);
        assert_eq!(retried.epoch, producer.epoch);
        let reversed = restored.clone().end_with(&mut client, 4, false).await;
        assert_eq!(reversed, KafkaError::INVALID_TXN_STATE);
        until_stable(&mut client, "t", 2).await;
        server.stop().await;
    }
}

#[tokio::test]
async fn a_producer_can_change_its_protocol_between_transactions_and_abort_empty_ones() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV1).await;
    for (protocol, offset) in [(TV1, 0), (TV2, 2), (TV1, 4), (TV2, 6)] {
        producer.protocol = protocol;
        assert_eq!(producer.send(&mut client, "t").await, offset);
        assert_eq!(producer.end(&mut client, true).await, NONE);
    }
    for epoch in 3..6 {
        assert_eq!(producer.end(&mut client, false).await, NONE);
        assert_eq!(producer.epoch, epoch);
    }
    until_stable(&mut client, "t", 8).await;
    server.stop().await;
}
