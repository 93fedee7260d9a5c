//! What the session of a native consumer remembers.

use floe_model::{ErrorCode, GroupName, NodeId, PartitionIndex, TopicId};
use floe_rpc::{PartitionKey, QueueFetch, QueueMember, QueueRecords};

use super::{QUEUE, Queue};
use crate::harness::{Cluster, PATIENCE};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_do_not_exist_take_nothing_from_the_budget() {
    let cluster = Cluster::start(1).await;
    let key = Queue::create(&cluster, &[], &[]).await.key;
    cluster.leader(key).await;
    let connection = cluster.connect(NodeId(1)).await;

    let fetch = async |partitions: Vec<PartitionKey>| {
        let request = QueueFetch {
            member: QueueMember {
                group: GroupName::new(QUEUE).unwrap(),
                member_id: "m".to_owned(),
            },
            partitions,
            records_max: 1,
            bytes_max: 1_000,
            wait_ms_max: 0,
        };
        let call = connection.call(PATIENCE, |api, context| async move {
            api.queue_fetch(context, request).await
        });
        call.await.unwrap().unwrap()
    };
    let is_used = |count: usize| {
        let line = format!("floe_budget_used{{kind=\"share_session_partitions\"}} {count}\n");
        cluster.broker(1).metrics_text().contains(&line)
    };

    let unknown_partition = PartitionKey {
        partition: PartitionIndex(1),
        ..key
    };
    let unknown_topic = PartitionKey {
        topic_id: TopicId([7; 16]),
        ..key
    };
    for unknown in [unknown_partition, unknown_topic] {
        fetch(vec![key]).await;
        assert!(is_used(1));

        let (refused, outcome) = fetch(vec![key, unknown]).await.parts.remove(0);
        assert_eq!(refused, unknown);
        assert_eq!(
            outcome.unwrap_err().code,
            ErrorCode::UnknownTopicOrPartition
        );
        assert!(is_used(0));
        assert_eq!(fetch(Vec::new()).await, QueueRecords::LIST_AGAIN);
    }
    cluster.stop().await;
}
