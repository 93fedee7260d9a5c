//! Users and rules that were made a moment ago, at another node.

use floe_access::{
    AccessEdit, Grant, Mechanism, NamePattern, Operation, Permission, Principal, ResourceKind,
    Rule, ScramClient, ScramRecord, Secret, UserName,
};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};

use crate::cluster::{Client, Cluster, eventually};

const MECHANISM: Mechanism = Mechanism::ScramSha512;

fn password(name: &UserName) -> AccessEdit {
    let secret = Secret::new(name.as_str());
    AccessEdit::SetPassword {
        user: name.clone(),
        mechanism: MECHANISM,
        record: ScramRecord::derive(MECHANISM, &secret, b"salt", 4096),
    }
}

fn may_describe(name: &UserName) -> AccessEdit {
    AccessEdit::AddRule(Rule {
        kind: ResourceKind::Topic,
        name: NamePattern::Any,
        user: Some(name.clone()),
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Describe),
            address: None,
        },
    })
}

/// A node that finds out during a login that it was behind cuts the client off, which comes again.
async fn log_in(cluster: &Cluster, name: &UserName) -> Client {
    for _ in 0..3 {
        let mut client = cluster.connect(3).await;
        if let Ok(told) = try_to_log_in(&mut client, name).await {
            assert_eq!(told, KafkaError::NONE, "{name}");
            return client;
        }
    }
    panic!("{name} is cut off again and again");
}

async fn try_to_log_in(client: &mut Client, name: &UserName) -> std::io::Result<KafkaError> {
    let mechanism = MECHANISM.name().to_owned();
    client.call(1, &SaslHandshakeRequest { mechanism }).await;
    let scram = ScramClient::new(name.as_str(), "nonce");
    let auth_bytes = scram.first().into();
    let told = client
        .call(2, &SaslAuthenticateRequest { auth_bytes })
        .await;
    let secret = Secret::new(name.as_str());
    let answered = scram.answer(MECHANISM, &told.auth_bytes.0, &secret);
    let auth_bytes = answered.unwrap().0.into();
    let last = SaslAuthenticateRequest { auth_bytes };
    Ok(client.try_call(2, &last).await?.error_code)
}

/// Clients give up at a refusal, so that a node that is behind must not be the one to refuse.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_was_just_made_is_refused_nowhere() {
    let cluster = Cluster::start(3).await;
    cluster.make("orders", 1).await;
    let administrator = Principal {
        is_local_administrator: true,
        ..Principal::anonymous([127, 0, 0, 1].into())
    };
    let admin = UserName::new("admin").unwrap();
    let first = vec![
        password(&admin),
        AccessEdit::SetSuperuser {
            user: admin,
            is_superuser: true,
        },
        AccessEdit::SetClosed { is_closed: true },
    ];
    let broker = cluster.broker(1);
    broker.alter_access(&administrator, first).await.unwrap();
    eventually("a closed cluster", async || {
        cluster.broker(3).access_phase() == Some(floe_access::Phase::Closed)
    })
    .await;
    for number in 0..100 {
        let user = UserName::new(format!("user-{number}")).unwrap();
        let edits = vec![password(&user)];
        let made = cluster.broker(1).alter_access(&administrator, edits).await;
        made.unwrap();
        let mut client = log_in(&cluster, &user).await;
        let edits = vec![may_describe(&user)];
        let allowed = cluster.broker(2).alter_access(&administrator, edits).await;
        allowed.unwrap();
        let request = ListOffsetsRequest {
            topics: vec![ListOffsetsTopic {
                name: "orders".to_owned(),
                partitions: vec![ListOffsetsPartition::default()],
            }],
            ..ListOffsetsRequest::default()
        };
        let listed = client.call(5, &request).await;
        let error = listed.topics[0].partitions[0].error_code;
        assert_ne!(error, KafkaError::TOPIC_AUTHORIZATION_FAILED, "{user}");
    }
    cluster.stop().await;
}
