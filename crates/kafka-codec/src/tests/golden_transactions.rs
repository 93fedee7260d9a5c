//! The frames of the transaction APIs byte by byte, written down from the protocol's rules. They must never change.

use crate::KafkaError;
use crate::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult, DescribeTransactionsRequest, DescribeTransactionsResponse,
    DescribedTransaction, DescribedTransactionTopic, EndTxnRequest, EndTxnResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
};
use crate::tests::golden::{check_request, check_response};

#[test]
fn add_partitions_to_txn_of_version_0() {
    let request = AddPartitionsToTxnRequest {
        transactions: Vec::new(),
        v3_and_below_transactional_id: "x".into(),
        v3_and_below_producer_id: 9,
        v3_and_below_producer_epoch: 2,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: "t".into(),
            partitions: vec![4],
        }],
    };
    let hex = "0000002d 0018 0000 00000001 0007 72646b61666b61
        0001 78 0000000000000009 0002 00000001 0001 74 00000001 00000004";
    check_request(&request, 0, hex);
    let response = AddPartitionsToTxnResponse {
        throttle_time_ms: 0,
        error_code: KafkaError::NONE,
        results_by_transaction: Vec::new(),
        results_by_topic_v3_and_below: vec![AddPartitionsToTxnTopicResult {
            name: "t".into(),
            results_by_partition: vec![AddPartitionsToTxnPartitionResult {
                partition_index: 4,
                partition_error_code: KafkaError::CONCURRENT_TRANSACTIONS,
            }],
        }],
    };
    let hex = "00000019 00000001 00000000 00000001 0001 74 00000001 00000004 0033";
    check_response::<AddPartitionsToTxnRequest>(&response, 0, hex);
}

#[test]
fn add_offsets_to_txn_of_version_3() {
    let request = AddOffsetsToTxnRequest {
        transactional_id: "x".into(),
        producer_id: 9,
        producer_epoch: 2,
        group_id: "g".into(),
    };
    let hex = "00000021 0019 0003 00000001 0007 72646b61666b61 00
        02 78 0000000000000009 0002 02 67 00";
    check_request(&request, 3, hex);
    let response = AddOffsetsToTxnResponse {
        throttle_time_ms: 0,
        error_code: KafkaError::PRODUCER_FENCED,
    };
    check_response::<AddOffsetsToTxnRequest>(&response, 3, "0000000c 00000001 00 00000000 005a 00");
}

#[test]
fn only_version_5_of_end_txn_returns_the_next_producer_id_and_epoch() {
    let request = EndTxnRequest {
        transactional_id: "x".into(),
        producer_id: 9,
        producer_epoch: 2,
        committed: true,
    };
    let hex = "0000001f 001a 0001 00000001 0007 72646b61666b61
        0001 78 0000000000000009 0002 01";
    check_request(&request, 1, hex);
    let hex = "0000000c 00000001 00 00000000 0000 00";
    check_response::<EndTxnRequest>(&EndTxnResponse::default(), 4, hex);
    let response = EndTxnResponse {
        producer_id: 9,
        producer_epoch: 3,
        ..Default::default()
    };
    let hex = "00000016 00000001 00 00000000 0000 0000000000000009 0003 00";
    check_response::<EndTxnRequest>(&response, 5, hex);
}

#[test]
fn txn_offset_commit_of_version_3_names_the_member() {
    let request = TxnOffsetCommitRequest {
        transactional_id: "x".into(),
        group_id: "g".into(),
        producer_id: 9,
        producer_epoch: 2,
        generation_id: 7,
        member_id: "m".into(),
        group_instance_id: None,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![TxnOffsetCommitRequestPartition {
                partition_index: 4,
                committed_offset: 42,
                ..Default::default()
            }],
        }],
    };
    let hex = "0000003f 001c 0003 00000001 0007 72646b61666b61 00
        02 78 02 67 0000000000000009 0002 00000007 02 6d 00
        02 02 74 02 00000004 000000000000002a ffffffff 00 00 00 00";
    check_request(&request, 3, hex);
    let response = TxnOffsetCommitResponse {
        throttle_time_ms: 0,
        topics: vec![OffsetCommitResponseTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitResponsePartition {
                partition_index: 4,
                error_code: KafkaError::ILLEGAL_GENERATION,
            }],
        }],
    };
    let hex = "00000016 00000001 00 00000000 02 02 74 02 00000004 0016 00 00 00";
    check_response::<TxnOffsetCommitRequest>(&response, 3, hex);
}

#[test]
fn describe_transactions_of_version_0() {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["x".into()],
    };
    let hex = "00000016 0041 0000 00000001 0007 72646b61666b61 00 02 02 78 00";
    check_request(&request, 0, hex);
    let response = DescribeTransactionsResponse {
        throttle_time_ms: 0,
        transaction_states: vec![DescribedTransaction {
            error_code: KafkaError::NONE,
            transactional_id: "x".into(),
            transaction_state: "Ongoing".into(),
            transaction_timeout_ms: 60_000,
            transaction_start_time_ms: 5,
            producer_id: 9,
            producer_epoch: 2,
            topics: vec![DescribedTransactionTopic {
                topic: "t".into(),
                partitions: vec![4],
            }],
        }],
    };
    let hex = "00000037 00000001 00 00000000
        02 0000 02 78 08 4f6e676f696e67 0000ea60 0000000000000005 0000000000000009 0002
        02 02 74 02 00000004 00 00 00";
    check_response::<DescribeTransactionsRequest>(&response, 0, hex);
}
