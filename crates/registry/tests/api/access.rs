//! The ACLs of subjects.

use std::net::Ipv4Addr;

use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, ResourceKind, Rule, Secret,
    UserName, password_edits,
};
use floe_broker::api::{Error, RegistryFailure};
use floe_client::schema::*;

use floe_journal::repair::open_stopped;

use super::*;
use crate::failures::register_eventually;

fn user(name: &str) -> Principal {
    Principal::user(UserName::new(name).unwrap(), Ipv4Addr::LOCALHOST.into())
}

/// Enforces ACLs, under which each of these users may do what its name says with the topic `orders`.
async fn close(cluster: &Cluster) {
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    };
    let admin = UserName::new("admin").unwrap();
    let mut edits = Vec::from_iter(password_edits(
        &admin,
        &Secret::new("secret"),
        [[1; 16], [2; 16]],
    ));
    edits.push(AccessEdit::SetSuperuser {
        user: admin,
        is_superuser: true,
    });
    let grants = [
        ("read", Operation::Read),
        ("write", Operation::Write),
        ("delete", Operation::Delete),
        ("configure", Operation::AlterConfigs),
    ];
    edits.extend(grants.map(|(name, operation)| {
        AccessEdit::AddRule(Rule {
            kind: ResourceKind::Topic,
            name: NamePattern::Exactly("orders".to_owned()),
            user: user(name).user,
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(operation),
                address: None,
            },
        })
    }));
    edits.push(AccessEdit::AddRule(Rule {
        kind: ResourceKind::Topic,
        name: NamePattern::Exactly("shared".to_owned()),
        user: user("blocked").user,
        grant: Grant {
            permission: Permission::Deny,
            operation: None,
            address: None,
        },
    }));
    for edits in [edits, vec![AccessEdit::SetClosed { is_closed: true }]] {
        cluster.broker(1).alter_access(&owner, edits).await.unwrap();
    }
}

fn schema(body: &Value) -> Schema {
    Schema {
        schema_type: SchemaType::Avro,
        text: body["schema"].as_str().unwrap().into(),
        references: serde_json::from_value(body["references"].clone()).unwrap_or_default(),
    }
}

/// Each request, with the users who may make it.
#[expect(clippy::too_many_lines, reason = "a table")]
fn requests() -> Vec<(SchemaRequest, &'static str)> {
    let subject = |name: &str| name.parse::<Subject>().unwrap();
    let (orders, everyone) = (
        || subject("orders-value"),
        "none read write delete configure",
    );
    let by_id = |id| SchemaQuery::Schema(SchemaKey::Id(SchemaId(id))).into();
    let register = |name, body: &Value| SchemaChange::Register(subject(name), schema(body)).into();
    let indirect = json!({ "schema": r#"["Whole"]"#, "references": [{ "name": "Whole", "subject": "indirect", "version": 1 }] });
    let import = SchemaImport {
        subject: orders(),
        version: None,
        id: SchemaId(9),
        guid: None,
        schema: schema(&record("N", &[])),
        is_deleted: false,
        needs_mode: false,
        keeps_invalid: false,
    };
    vec![
        (by_id(1), "read write delete"),
        (by_id(2), ""),
        (by_id(3), everyone),
        (SchemaQuery::Serialized(SchemaId(2)).into(), ""),
        (SchemaQuery::Uses(SchemaId(2), Liveness::Any).into(), ""),
        (
            SchemaQuery::Versions(subject("missing-key"), Liveness::Any).into(),
            "",
        ),
        (SchemaQuery::Settings(None).into(), ""),
        (
            SchemaQuery::Settings(Some(orders())).into(),
            "read write delete configure",
        ),
        (SchemaChange::ReserveIds(SchemaId(9)).into(), ""),
        (
            SchemaQuery::Check(
                orders(),
                CheckedVersions::Latest,
                schema(&whole("salaries-value", 1)),
            )
            .into(),
            "",
        ),
        // The shared subject imports the protected one.
        (
            SchemaQuery::Check(orders(), CheckedVersions::Latest, schema(&indirect)).into(),
            "",
        ),
        (register("orders-key", &record("K", &[])), "write"),
        (register("shared", &record("S", &[])), everyone),
        (register("shared", &record("S", &["a0"])), ""),
        (
            SchemaChange::SetCompatibility(Some(orders()), None).into(),
            "configure",
        ),
        (
            SchemaChange::SetMode {
                subject: None,
                mode: None,
                force: false,
            }
            .into(),
            "",
        ),
        (SchemaChange::Import(import).into(), ""),
        (
            SchemaChange::Delete {
                subject: orders(),
                version: None,
                is_permanent: false,
            }
            .into(),
            "delete",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subject_has_the_acls_of_its_topic() {
    let cluster = cluster(1).await;
    let (api, broker) = (Api::of(&cluster, 1).await, cluster.broker(1));
    let schemas = [
        ("orders-value", record("O", &[])),
        ("salaries-value", record("Part", &[])),
        ("shared", record("S", &[])),
        ("indirect", whole("salaries-value", 1)),
    ];
    for (subject, body) in schemas {
        api.register(subject, &body).await.unwrap();
    }
    close(&cluster).await;
    assert_eq!(api.ask("GET /schemas/ids/3").await, Err(403));
    let listed = broker
        .schema_registry(
            &user("read"),
            SchemaQuery::Subjects(String::new(), Liveness::Any).into(),
        )
        .await;
    let names = listed.unwrap().into_subjects().unwrap();
    assert_eq!(
        Vec::from_iter(names.iter().map(Subject::as_str)),
        ["indirect", "orders-value", "shared"]
    );
    // The message would describe the protected import.
    let guess = json!({ "schema": r#"{"type":"record","name":"Whole","fields":[{"name":"part","type":"int"}]}"# });
    let check = SchemaQuery::Check(names[0].clone(), CheckedVersions::Latest, schema(&guess));
    let found = broker.schema_registry(&user("none"), check.into()).await;
    assert!(
        format!("{found:?}").contains("the details are hidden"),
        "{found:?}"
    );
    for (request, allowed) in requests() {
        for name in ["blocked", "none", "read", "write", "delete", "configure"] {
            match broker.schema_registry(&user(name), request.clone()).await {
                Err(RegistryFailure::Node(Error::Denied(_))) if !allowed.contains(name) => {}
                Ok(_) if allowed.contains(name) => {}
                other => panic!("{name}: {request:?}: {other:?}"),
            }
        }
    }
    api.server.shutdown().await;
    cluster.stop().await;
}

/// Returns a stopped cluster with one schema, whose node 3 was down when the ACLs came into force.
async fn closed_without_node_3() -> Cluster {
    let mut cluster = cluster(3).await;
    let api = Api::of(&cluster, 3).await;
    register_eventually(&api, "orders-value", &record("O", &[])).await;
    api.server.shutdown().await;
    cluster.stop_node(NodeId(3)).await;
    close(&cluster).await;
    // This waits until node 2 has applied all committed metadata.
    cluster.broker(2).node_states().await.unwrap();
    cluster.stop_node(NodeId(1)).await;
    cluster.stop_node(NodeId(2)).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_a_lagging_node_has_admitted_without_acls_is_not_made() {
    let mut cluster = closed_without_node_3().await;
    cluster.start_node(NodeId(3)).await;
    let broker = cluster.broker(3);
    eventually("an open node", async || broker.access_phase().is_some()).await;
    let anonymous = Principal::anonymous(Ipv4Addr::LOCALHOST.into());
    let register = SchemaChange::Register("new-value".parse().unwrap(), schema(&record("N", &[])));
    let mut request = Box::pin(broker.schema_registry(&anonymous, register.into()));
    assert!(futures::poll!(&mut request).is_pending());
    cluster.start_node(NodeId(1)).await;
    eventually("a controller", async || broker.node_states().await.is_ok()).await;
    let refused = request.await;
    assert!(
        matches!(refused, Err(RegistryFailure::Node(Error::NotController(_)))),
        "{refused:?}"
    );
    assert_eq!(broker.metadata_state().schemas().version_count(), 1);
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_serves_nothing_once_a_peer_reports_newer_acls() {
    let mut cluster = closed_without_node_3().await;
    let env = Env::real().unwrap();
    let journal = open_stopped(&cluster.data_dir(NodeId(3)), &env)
        .await
        .unwrap();
    let restored = journal.change_starts(|starts| starts.note_restore(None));
    restored.await.unwrap();
    journal.shutdown().await.unwrap();
    cluster.start_node(NodeId(3)).await;
    let broker = cluster.broker(3);
    eventually("an open node", async || broker.access_phase().is_some()).await;
    // The restored node does not vote, so there is no controller.
    cluster.start_node(NodeId(1)).await;
    eventually("the doubt", async || broker.access_phase().is_none()).await;
    let anonymous = Principal::anonymous(Ipv4Addr::LOCALHOST.into());
    for principal in [anonymous, user("read")] {
        let query = SchemaQuery::Schema(SchemaKey::Id(SchemaId(1)));
        let refused = broker.schema_registry(&principal, query.into()).await;
        assert!(refused.is_err(), "{refused:?}");
    }
    assert!(!broker.allows_anonymous_describe());
    drop(broker);
    cluster.kill_node(NodeId(1)).await;
    cluster.kill_node(NodeId(3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_serves_no_schema_until_it_knows_that_its_acls_are_current() {
    let mut cluster = cluster(3).await;
    let register =
        SchemaChange::Register("orders-value".parse().unwrap(), schema(&record("O", &[])));
    let (reader, broker) = (user("read"), cluster.broker(1));
    eventually("a registration", async || {
        let request = register.clone().into();
        broker.schema_registry(&reader, request).await.is_ok()
    })
    .await;
    drop(broker);
    close(&cluster).await;
    let read = async |cluster: &Cluster| {
        let query = SchemaQuery::Schema(SchemaKey::Id(SchemaId(1)));
        cluster
            .broker(1)
            .schema_registry(&reader, query.into())
            .await
    };
    read(&cluster).await.unwrap();
    for node in cluster.ids() {
        cluster.stop_node(node).await;
    }
    cluster.start_node(NodeId(1)).await;

    // Without pauses, this also sees the states that the replay of the log passes through.
    let broker = cluster.broker(1);
    let replay = async {
        while broker.metadata_state().schemas().version_count() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(floe_test_cluster::PATIENCE, replay)
        .await
        .unwrap();
    assert!(!broker.allows_anonymous_describe());
    drop(broker);

    let refused = read(&cluster).await;
    assert!(
        matches!(refused, Err(RegistryFailure::Node(Error::NotController(_)))),
        "{refused:?}"
    );
    cluster.start_node(NodeId(2)).await;
    eventually("the schema", async || read(&cluster).await.is_ok()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protected_subject_is_neither_named_nor_expanded() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    for subject in ["salaries-value", "shared"] {
        api.register(subject, &record("Part", &[])).await.unwrap();
    }
    api.register("indirect", &whole("salaries-value", 1))
        .await
        .unwrap();
    let expanded = r#"{"type":"record","name":"Whole","fields":[{"name":"part","type":{"type":"record","name":"Part","fields":[]}}]}"#;
    let guess = json!({ "schema": expanded });
    api.tell("POST /subjects/indirect", &guess).await.unwrap();
    close(&cluster).await;

    let broker = cluster.broker(1);
    let place = broker.schema_place(&user("read"), SchemaId(1), "salaries-value".parse().ok());
    assert_eq!(place.unwrap().0.as_str(), "shared");

    let query = SchemaQuery::LookUp {
        subject: "indirect".parse().unwrap(),
        schema: schema(&guess),
        deleted: false,
    };
    let found = broker.schema_registry(&user("read"), query.into()).await;
    assert_eq!(found.unwrap_err().to_string(), "Schema not found");
    cluster.stop().await;
}
