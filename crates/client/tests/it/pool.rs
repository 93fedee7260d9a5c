//! Single writes with pooled producers, through lost responses and lost producer state.

use std::time::Duration;

use floe_client::{ErrorCode, ProducerPool, Record};

use crate::fake::{Cluster, Fault, at};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn clients_continue_one_sequence_and_no_retry_repeats_a_record() {
    let cluster = Cluster::start(2).await;
    let orders = cluster.topic("orders", 1);
    let pool = ProducerPool::default();
    let first_id = cluster.shared.state.lock().next_producer;
    let faults = [
        Fault::AppendThenCut,
        Fault::AppendThenTimeout,
        Fault::Refuse(ErrorCode::NotLeader),
        Fault::ForgetProducers,
    ];

    for (number, fault) in (0_u32..).zip(faults) {
        let leader = 1 + number % 2;
        cluster.move_leader(&orders, 0, leader);
        cluster.fault(leader, fault);

        let writer = pool.writer(&cluster.client().await);
        let sent = writer.send("orders", Record::new(number.to_string()), TIMEOUT);
        assert_eq!(sent.await.unwrap().offset, at(number.into()), "{fault:?}");
    }

    assert_eq!(cluster.values(&orders, 0), ["0", "1", "2", "3"]);
    let ids = cluster.shared.state.lock().next_producer - first_id;
    assert_eq!(ids, 2, "only the forgotten producer was replaced");
}

#[tokio::test]
async fn a_refusal_after_a_lost_response_leaves_the_outcome_unknown() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.topic("orders", 1);
    cluster.fault(1, Fault::AppendThenTimeout);
    cluster.fault(1, Fault::Refuse(ErrorCode::OutOfOrderSequence));

    let writer = ProducerPool::default().writer(&cluster.client().await);
    let sent = writer.send("orders", Record::new("once"), TIMEOUT).await;
    assert!(sent.unwrap_err().is_outcome_unknown());
    assert_eq!(cluster.values(&orders, 0), ["once"]);
}
