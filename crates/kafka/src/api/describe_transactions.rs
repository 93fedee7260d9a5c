//! DescribeTransactions: returns the state of transactional ids that this node coordinates.
//!
//! The response lists only the partitions of topics that the client may describe. A transaction's offsets partitions
//! are not listed, because `__consumer_offsets` is only a view in Floe.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{PartitionKey, TransactionInfo};
use floe_kafka_codec::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
    DescribedTransactionTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicName;

use crate::api::list_transactions::state_name;
use crate::context::RequestContext;
use crate::errors::transaction::coordinator_error;
use crate::lookup::topic_lookup::TopicNames;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    let mut seen = BTreeSet::new();
    for transactional_id in request.transactional_ids {
        if !seen.insert(transactional_id.clone()) {
            continue;
        }

        transaction_states.push(match find(cx, &transactional_id).await {
            Ok(found) => described(cx, found),
            Err(error_code) => DescribedTransaction {
                error_code,
                transactional_id,
                ..DescribedTransaction::default()
            },
        });
    }

    DescribeTransactionsResponse {
        throttle_time_ms: 0,
        transaction_states,
    }
}

async fn find(cx: &RequestContext, id: &str) -> Result<TransactionInfo, KafkaError> {
    let id = cx
        .transactional_id(ApiKey::DescribeTransactions, id)
        .await?;
    let found = cx.broker().describe_transaction(&id).await;
    let found = found.map_err(|failure| coordinator_error(&failure))?;
    found.ok_or(KafkaError::TRANSACTIONAL_ID_NOT_FOUND)
}

fn described(cx: &RequestContext, found: TransactionInfo) -> DescribedTransaction {
    DescribedTransaction {
        error_code: KafkaError::NONE,
        transaction_state: state_name(found.phase).to_owned(),
        transaction_timeout_ms: i32::try_from(found.timeout_ms).unwrap_or(i32::MAX),
        transaction_start_time_ms: found.began_at_ms.unwrap_or(-1),
        producer_id: found.producer_id.0,
        producer_epoch: found.producer_epoch.0,
        topics: visible_topics(cx, &found.partitions),
        transactional_id: found.transactional_id,
    }
}

fn visible_topics(
    cx: &RequestContext,
    partitions: &[PartitionKey],
) -> Vec<DescribedTransactionTopic> {
    let mut names = TopicNames::new(cx);
    let mut topics: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
    for key in partitions {
        let name = names.of(key.topic_id);
        if let Some(name) = name.filter(|name| cx.sees_topic(name.as_str())) {
            let index = i32::try_from(key.partition.0).unwrap_or(i32::MAX);
            topics.entry(name.clone()).or_default().push(index);
        }
    }
    let topic = |(name, partitions): (TopicName, _)| DescribedTransactionTopic {
        topic: name.into(),
        partitions,
    };
    topics.into_iter().map(topic).collect()
}
