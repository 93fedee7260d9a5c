//! Share groups (KIP-932): their members, their records and their offsets.

use floe_model::TopicId;

use crate::describe::messages;
use crate::messages::{
    DescribedAssignment, LeaderIdAndEpoch, MemberAssignment, NodeEndpoint, TopicIdPartitions,
};
use crate::{KafkaError, RecordSlices};

messages! {
    /// Joins, stays in or leaves a share group. The member epoch is 0 to join and -1 to leave, and null means unchanged.
    struct ShareGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        rack_id: Option<String>,
        subscribed_topic_names: Option<Vec<String>>,
    }

    /// The member's epoch, and its assignment if that has changed.
    struct ShareGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<MemberAssignment>,
    }

    /// Asks for share groups with their members.
    struct ShareGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
    }

    /// The groups.
    struct ShareGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedShareGroup>,
    }

    struct DescribedShareGroup {
        error_code: KafkaError,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: String,
        members: Vec<DescribedShareGroupMember>,
        authorized_operations: i32 = i32::MIN,
    }

    struct DescribedShareGroupMember {
        member_id: String,
        rack_id: Option<String>,
        member_epoch: i32,
        client_id: String,
        client_host: String,
        subscribed_topic_names: Vec<String>,
        assignment: DescribedAssignment,
    }

    /// Acknowledges records, and locks new ones. The session epoch is 0 to open a session and -1 to close it.
    struct ShareFetchRequest {
        group_id: Option<String>,
        member_id: Option<String>,
        share_session_epoch: i32,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        max_records: i32,
        batch_size: i32,
        share_acquire_mode: i8 [2..],
        is_renew_ack: bool [2..],
        topics: Vec<ShareTopic>,
        forgotten_topics_data: Vec<TopicIdPartitions>,
    }

    struct ShareTopic {
        topic_id: TopicId,
        partitions: Vec<SharePartition>,
    }

    struct SharePartition {
        partition_index: i32,
        acknowledgement_batches: Vec<AcknowledgementBatch>,
    }

    struct AcknowledgementBatch {
        first_offset: i64,
        last_offset: i64,
        acknowledge_types: Vec<i8>,
    }

    /// The results of the acknowledgements, and the batches that contain the acquired records.
    struct ShareFetchResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        acquisition_lock_timeout_ms: i32,
        responses: Vec<ShareFetchTopicResponse>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    struct ShareFetchTopicResponse {
        topic_id: TopicId,
        partitions: Vec<ShareFetchPartitionResponse>,
    }

    struct ShareFetchPartitionResponse {
        partition_index: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        acknowledge_error_code: KafkaError,
        acknowledge_error_message: Option<String>,
        current_leader: LeaderIdAndEpoch,
        records: RecordSlices,
        acquired_records: Vec<AcquiredRecords>,
    }

    struct AcquiredRecords {
        first_offset: i64,
        last_offset: i64,
        delivery_count: i16,
    }

    /// Acknowledges records without locking new ones.
    struct ShareAcknowledgeRequest {
        group_id: Option<String>,
        member_id: Option<String>,
        share_session_epoch: i32,
        is_renew_ack: bool [2..],
        topics: Vec<ShareTopic>,
    }

    /// The result for each partition.
    struct ShareAcknowledgeResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        acquisition_lock_timeout_ms: i32 [2..],
        responses: Vec<ShareAcknowledgeTopicResponse>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    struct ShareAcknowledgeTopicResponse {
        topic_id: TopicId,
        partitions: Vec<ShareAcknowledgePartitionResponse>,
    }

    struct ShareAcknowledgePartitionResponse {
        partition_index: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        current_leader: LeaderIdAndEpoch,
    }

    /// Asks for the start offsets of share groups. Null topics stand for all of a group's.
    struct DescribeShareGroupOffsetsRequest {
        groups: Vec<ShareOffsetsGroupQuery>,
    }

    struct ShareOffsetsGroupQuery {
        group_id: String,
        topics: Option<Vec<ShareOffsetsTopicQuery>>,
    }

    struct ShareOffsetsTopicQuery {
        topic_name: String,
        partitions: Vec<i32>,
    }

    /// The start offset and the lag of each partition, or -1 where the group has not started.
    struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<ShareOffsetsGroup>,
    }

    struct ShareOffsetsGroup {
        group_id: String,
        topics: Vec<ShareOffsetsTopic>,
        error_code: KafkaError,
        error_message: Option<String>,
    }

    struct ShareOffsetsTopic {
        topic_name: String,
        topic_id: TopicId,
        partitions: Vec<ShareOffsetsPartition>,
    }

    struct ShareOffsetsPartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        lag: i64 [1..] = -1,
        error_code: KafkaError,
        error_message: Option<String>,
    }

    /// Makes a share group without members start again at these offsets.
    struct AlterShareGroupOffsetsRequest {
        group_id: String,
        topics: Vec<AlterShareOffsetsTopic>,
    }

    struct AlterShareOffsetsTopic {
        topic_name: String,
        partitions: Vec<AlterShareOffsetsPartition>,
    }

    struct AlterShareOffsetsPartition {
        partition_index: i32,
        start_offset: i64,
    }

    /// The result for each partition.
    struct AlterShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        responses: Vec<AlterShareOffsetsTopicResponse>,
    }

    struct AlterShareOffsetsTopicResponse {
        topic_name: String,
        topic_id: TopicId,
        partitions: Vec<AlterShareOffsetsPartitionResponse>,
    }

    struct AlterShareOffsetsPartitionResponse {
        partition_index: i32,
        error_code: KafkaError,
        error_message: Option<String>,
    }

    /// Deletes the progress of a share group without members in these topics.
    struct DeleteShareGroupOffsetsRequest {
        group_id: String,
        topics: Vec<DeleteShareOffsetsTopic>,
    }

    struct DeleteShareOffsetsTopic {
        topic_name: String,
    }

    /// The result for each topic.
    struct DeleteShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        responses: Vec<DeleteShareOffsetsTopicResponse>,
    }

    struct DeleteShareOffsetsTopicResponse {
        topic_name: String,
        topic_id: TopicId,
        error_code: KafkaError,
        error_message: Option<String>,
    }
}
