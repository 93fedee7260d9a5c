//! What happens to open connections when users, passwords and ACLs change.

use floe_access::{AccessEdit, Mechanism, Operation, Resource};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AclCreation, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsFilter,
    DeleteAclsRequest, FetchRequest, MetadataRequest, ScramCredentialUpsertion,
};

use crate::access::{ADMIN, allow, password, user};
use crate::server::{Client, Server, batch, fetch_request};

/// A closed cluster in which `alice` waits for the first record of `t`.
async fn waiting_fetch() -> (Server, Client, Client) {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    server.close(&["alice"]).await;
    let read = allow("alice", Operation::Read, Resource::Topic("t"));
    server.alter(vec![read]).await;
    let mut alice = server.connect_as("alice").await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..fetch_request("t", 0)
    };
    alice.send(12, &request).await;
    // The node shares this thread, so it has started the fetch after these round trips.
    let admin = server.connect_as(ADMIN).await;
    (server, alice, admin)
}

async fn assert_fetch_is_denied(client: &mut Client) {
    let (_, response) = client.answer::<FetchRequest>(12).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, KafkaError::TOPIC_AUTHORIZATION_FAILED);
    assert!(partition.records.as_ref().unwrap().is_empty());
}

#[tokio::test]
async fn deleting_a_user_ends_waiting_and_idle_connections_though_the_name_is_created_again() {
    let (server, mut waiting, _admin) = waiting_fetch().await;
    let mut idle = server.connect_as("alice").await;
    let deletion = vec![AccessEdit::RemoveUser {
        user: user("alice"),
    }];
    let creation = password("alice", "another");
    server.alter([deletion, creation].concat()).await;
    assert_fetch_is_denied(&mut waiting).await;
    assert!(waiting.is_closed().await && idle.is_closed().await);
    let mut again = server.connect().await;
    let refused = again.log_in(Mechanism::ScramSha256, "alice", "alice").await;
    assert_eq!(refused.unwrap().0, KafkaError::SASL_AUTHENTICATION_FAILED);
    assert_eq!(server.broker().access().acls().count(), 0);
    server.stop().await;
}

#[tokio::test]
async fn a_waiting_fetch_returns_no_records_after_its_acl_is_removed() {
    let (server, mut alice, mut admin) = waiting_fetch().await;
    let access = server.broker().access();
    let removals = access
        .acls()
        .filter_map(floe_access::Acl::into_rule)
        .map(AccessEdit::RemoveRule)
        .collect();
    server.alter(removals).await;
    admin.produce("t", batch(&["secret"])).await;
    assert_fetch_is_denied(&mut alice).await;
    server.stop().await;
}

/// Sets the SCRAM-SHA-256 password `pencil`.
async fn set_pencil(client: &mut Client, name: &str) -> KafkaError {
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![ScramCredentialUpsertion {
            name: name.to_owned(),
            mechanism: 1,
            iterations: 8192,
            salt: b"salt".to_vec().into(),
            salted_password: crate::rules::pbkdf2_of_pencil().into(),
        }],
        ..AlterUserScramCredentialsRequest::default()
    };
    client.call(0, &request).await.results[0].error_code
}

#[tokio::test]
async fn a_new_password_for_one_mechanism_invalidates_the_old_one_and_leaves_connections_open() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let log_in = async |mechanism, password| {
        let mut client = server.connect().await;
        let refused = client.log_in(mechanism, "alice", password).await;
        refused.is_none().then_some(client)
    };
    let mut earlier = log_in(Mechanism::ScramSha512, "alice").await.unwrap();
    let mut admin = server.connect_as(ADMIN).await;
    assert_eq!(set_pencil(&mut admin, "alice").await, KafkaError::NONE);
    for mechanism in Mechanism::ALL {
        assert!(log_in(mechanism, "alice").await.is_none(), "{mechanism}");
    }
    assert!(log_in(Mechanism::ScramSha256, "pencil").await.is_some());
    earlier.call(12, &MetadataRequest::default()).await;
    server.stop().await;
}

#[tokio::test]
async fn a_user_changes_only_their_own_password_and_only_with_the_current_one() {
    let server = Server::start().await;
    server.close(&["alice", "bob"]).await;
    let mut alice = server.connect_as("alice").await;
    let mut stale = server.connect_as("alice").await;
    let of_bob = set_pencil(&mut alice, "bob").await;
    assert_eq!(of_bob, KafkaError::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(set_pencil(&mut alice, "alice").await, KafkaError::NONE);
    let again = set_pencil(&mut stale, "alice").await;
    assert_eq!(again, KafkaError::INVALID_REQUEST);
    let mut client = server.connect().await;
    let refused = client
        .log_in(Mechanism::ScramSha256, "alice", "pencil")
        .await;
    assert_eq!(refused, None);
    server.stop().await;
}

#[tokio::test]
async fn a_range_acl_applies_by_client_address_and_is_removed_with_its_user() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    server.close(&["alice"]).await;
    let (mut admin, mut alice) = (
        server.connect_as(ADMIN).await,
        server.connect_as("alice").await,
    );
    let (allow, deny, denied) = (3, 2, KafkaError::TOPIC_AUTHORIZATION_FAILED);
    for (permission_type, host, expected) in [
        (allow, "10.0.0.0/8", denied),
        (allow, "127.0.0.0/8", KafkaError::NONE),
        (deny, "0:0::0/0", KafkaError::NONE),
        (deny, "127.0.0.0/24", denied),
    ] {
        let creations = vec![AclCreation {
            resource_type: 2,
            resource_name: "t".to_owned(),
            resource_pattern_type: 3,
            principal: "User:alice".to_owned(),
            host: host.to_owned(),
            operation: 4,
            permission_type,
        }];
        let created = admin.call(3, &CreateAclsRequest { creations }).await;
        assert_eq!(created.results[0].error_code, KafkaError::NONE);
        assert_eq!(
            alice.produce("t", batch(&["x"])).await.0,
            expected,
            "{host}"
        );
    }
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        host_filter: Some("0:0::0/0".to_owned()),
        operation: 1,
        permission_type: 1,
        ..DeleteAclsFilter::default()
    }];
    let deleted = admin
        .call(3, &DeleteAclsRequest { filters })
        .await
        .filter_results;
    let hosts: Vec<_> = deleted[0]
        .matching_acls
        .iter()
        .map(|acl| &acl.host)
        .collect();
    assert_eq!(hosts, ["::/0"]);

    server
        .alter(vec![AccessEdit::RemoveUser {
            user: user("alice"),
        }])
        .await;
    let access = server.broker().access();
    let hosts: Vec<_> = access.acls().map(|acl| acl.host.to_string()).collect();
    assert_eq!(hosts, ["127.0.0.0/24"], "only the deny ACL stays");
    assert!(alice.is_closed().await);
    server.stop().await;
}

/// The broker receives only salted hashes, so it cannot refuse two different passwords. It guarantees that a request
/// replaces every credential that the user had before.
#[tokio::test]
async fn two_passwords_from_one_request_replace_the_old_one_and_both_end_with_the_next_change() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let is_valid = async |mechanism, password| {
        let mut client = server.connect().await;
        client.log_in(mechanism, "alice", password).await.is_none()
    };
    let mut edits = password("alice", "first");
    edits[1] = password("alice", "second").remove(1);
    server.alter(edits).await;
    for (mechanism, new) in Mechanism::ALL.into_iter().zip(["first", "second"]) {
        assert!(is_valid(mechanism, new).await && !is_valid(mechanism, "alice").await);
    }
    let mut admin = server.connect_as(ADMIN).await;
    assert_eq!(set_pencil(&mut admin, "alice").await, KafkaError::NONE);
    for (mechanism, old) in Mechanism::ALL.into_iter().zip(["first", "second"]) {
        assert!(!is_valid(mechanism, old).await, "{mechanism}");
    }
    server.stop().await;
}
