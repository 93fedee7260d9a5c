//! Transactions in both versions of the protocol, by raw frames.

mod administration;
mod offsets;
mod producer;
mod records;
mod refusals;
mod rights;

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{FetchPartitionResponse, FetchRequest};
use floe_testkit::eventually;

pub(crate) use self::producer::Producer;
use self::producer::{TV1, TV2};
use crate::server::{Client, Server, fetch_request};

const NONE: KafkaError = KafkaError::NONE;
const ID: &str = "billing";
const GROUP: &str = "readers";
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// A node that serves transactions, with the topics `t` and `u` of one partition each.
async fn start() -> (Server, Client) {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    server.topic("u", 1, &[]).await;
    eventually("the last stable offset", async || {
        server.broker().supports_transactions()
    })
    .await;
    let client = server.connect().await;
    (server, client)
}

fn isolated_fetch(topic: &str, offset: i64, isolation_level: i8) -> FetchRequest {
    FetchRequest {
        isolation_level,
        ..fetch_request(topic, offset)
    }
}

async fn fetch(
    client: &mut Client,
    topic: &str,
    offset: i64,
    isolation_level: i8,
) -> FetchPartitionResponse {
    let mut response = client
        .call(12, &isolated_fetch(topic, offset, isolation_level))
        .await;
    response.responses.remove(0).partitions.remove(0)
}

/// Waits until the markers have made the last stable offset of a topic reach `end`.
async fn until_stable(client: &mut Client, topic: &str, end: i64) {
    eventually("the last stable offset", async || {
        fetch(client, topic, 0, READ_COMMITTED)
            .await
            .last_stable_offset
            == end
    })
    .await;
}
