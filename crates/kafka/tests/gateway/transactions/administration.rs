//! What `kafka-transactions` shows of transactions.

use floe_kafka_codec::messages::{
    DescribeProducersRequest, DescribeProducersTopic, DescribeTransactionsRequest,
    DescribedTransaction, ListTransactionsRequest,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use super::producer::call;
use super::{ID, NONE, Producer, TV2, eventually, start, until_stable};
use crate::server::{Client, batch};

/// The ids in the given states, or in any state if none is given.
pub(super) async fn listed(client: &mut Client, states: &[&str]) -> Vec<String> {
    let request = ListTransactionsRequest {
        state_filters: states.iter().map(|&state| state.to_owned()).collect(),
        ..ListTransactionsRequest::default()
    };
    let response = call(client, 2, &request, |response| response.error_code).await;
    let states = response.transaction_states.into_iter();
    states.map(|state| state.transactional_id).collect()
}

pub(super) async fn described(client: &mut Client, id: &str) -> DescribedTransaction {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.to_owned()],
    };
    let mut response = call(client, 0, &request, |response| {
        response.transaction_states[0].error_code
    })
    .await;
    response.transaction_states.remove(0)
}

/// The first offset of the open transaction, and the coordinator epoch, of the only producer of `t`.
async fn producer_of_t(client: &mut Client) -> (i64, i32) {
    let topics = vec![DescribeProducersTopic {
        name: "t".to_owned(),
        partition_indexes: vec![0],
    }];
    let response = client.call(0, &DescribeProducersRequest { topics }).await;
    let producer = &response.topics[0].partitions[0].active_producers[0];
    (
        producer.current_txn_start_offset,
        producer.coordinator_epoch,
    )
}

#[tokio::test]
async fn an_open_transaction_is_listed_and_described_with_its_partitions() {
    let (server, mut client) = start().await;
    Producer::start(&mut client, "idle", TV2).await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    client.produce("t", batch(&["plain"])).await;
    producer.send(&mut client, "t").await;
    producer.stage(&mut client, 1).await;

    assert_eq!(listed(&mut client, &[]).await, [ID, "idle"]);
    assert_eq!(listed(&mut client, &["Ongoing"]).await, [ID]);
    let open = described(&mut client, ID).await;
    assert_eq!(
        (open.error_code, open.transaction_state.as_str()),
        (NONE, "Ongoing")
    );
    assert_eq!(
        (open.producer_id, open.producer_epoch),
        (producer.producer_id, producer.epoch)
    );
    assert!(open.transaction_timeout_ms == 60_000 && open.transaction_start_time_ms > 0);
    let topics: Vec<_> = open
        .topics
        .iter()
        .map(|one| (one.topic.as_str(), one.partitions.clone()))
        .collect();
    assert_eq!(topics, [("t", vec![0])]);
    assert_eq!(producer_of_t(&mut client).await, (1, -1));

    assert_eq!(producer.end(&mut client, true).await, NONE);
    until_stable(&mut client, "t", 3).await;
    eventually("the completed commit", async || {
        listed(&mut client, &["CompleteCommit"]).await == [ID]
    })
    .await;
    assert_eq!(described(&mut client, ID).await.topics, []);
    let (first_offset, coordinator_epoch) = producer_of_t(&mut client).await;
    assert!(first_offset == -1 && coordinator_epoch > 0);
    let unknown = Producer::made_up("unknown");
    let refused = unknown
        .try_api(&mut client, ApiKey::DescribeTransactions)
        .await;
    assert_eq!(refused, KafkaError::TRANSACTIONAL_ID_NOT_FOUND);
    server.stop().await;
}
