//! UnregisterBroker: only for nodes that are silent and have nothing left.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::UnregisterBrokerRequest;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_node_that_runs_is_not_forgotten_and_the_answer_names_the_command() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.connect(1).await;
    let runs = client
        .call(0, &UnregisterBrokerRequest { broker_id: 3 })
        .await;
    assert_eq!(runs.error_code, KafkaError::INVALID_REQUEST);
    let text = runs.error_message.unwrap();
    assert!(
        text.contains("node 3 is running; use floe node remove 3"),
        "{text}"
    );
    for broker_id in [-1, 9] {
        let unknown = client.call(0, &UnregisterBrokerRequest { broker_id }).await;
        assert_eq!(unknown.error_code, KafkaError::BROKER_ID_NOT_REGISTERED);
    }
    cluster.stop().await;
}
