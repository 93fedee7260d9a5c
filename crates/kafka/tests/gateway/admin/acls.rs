//! Rules of access, quotas, users, transactions: there are none, and tools are told so in words that
//! they know.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AclCreation, CreateAclsRequest, DeleteAclsFilter, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest, ListTransactionsRequest,
    ScramUserName,
};

use crate::cluster::Cluster;

#[tokio::test]
async fn acls_are_disabled_as_on_a_kafka_broker_without_an_authorizer() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.connect(1).await;
    let disabled = (
        KafkaError::SECURITY_DISABLED,
        Some("No Authorizer is configured on the broker".to_owned()),
    );
    for version in 1..=3 {
        let found = client.call(version, &DescribeAclsRequest::default()).await;
        assert_eq!((found.error_code, found.error_message), disabled);
        let request = CreateAclsRequest {
            creations: vec![AclCreation::default(); 2],
        };
        let made = client.call(version, &request).await.results;
        assert_eq!(made.len(), 2);
        for one in made {
            assert_eq!((one.error_code, one.error_message), disabled);
        }
        let request = DeleteAclsRequest {
            filters: vec![DeleteAclsFilter::default()],
        };
        let deleted = client.call(version, &request).await.filter_results;
        assert_eq!(deleted.len(), 1);
        assert_eq!(deleted[0].error_code, disabled.0);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn lists_of_what_there_is_none_of_are_empty() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.connect(1).await;
    for version in 0..=1 {
        let request = DescribeClientQuotasRequest::default();
        let quotas = client.call(version, &request).await;
        assert_eq!(quotas.error_code, KafkaError::NONE);
        assert_eq!(quotas.entries, Some(Vec::new()), "null would be a failure");
    }
    for version in 0..=2 {
        let request = ListTransactionsRequest {
            state_filters: vec!["Ongoing".to_owned(), "Sleeping".to_owned()],
            ..ListTransactionsRequest::default()
        };
        let mut listed = client.call(version, &request).await;
        while listed.error_code == KafkaError::COORDINATOR_LOAD_IN_PROGRESS {
            listed = client.call(version, &request).await;
        }
        assert_eq!(listed.error_code, KafkaError::NONE);
        assert_eq!(listed.transaction_states, []);
        assert_eq!(listed.unknown_state_filters, ["Sleeping"]);
    }
    let mut request = DescribeUserScramCredentialsRequest::default();
    let all = client.call(0, &request).await;
    assert_eq!((all.error_code, all.results.len()), (KafkaError::NONE, 0));
    let name = "alice".to_owned();
    request.users = Some(vec![ScramUserName { name }]);
    let named = client.call(0, &request).await.results.remove(0);
    assert_eq!(named.error_code, KafkaError::RESOURCE_NOT_FOUND);
    cluster.stop().await;
}
