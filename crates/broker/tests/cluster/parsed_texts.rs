//! The texts of errors that released clients parse, because the positional methods have no field for their content.
//!
//! Invariant: the expected texts are literals and never change. If a test fails, restore the node's wording. A parser in
//! this tree could follow a new one, but the programs that users already run cannot.

use bytes::Bytes;
use floe_access::{
    AccessEdit, Operation, Principal, QuotaEntity, QuotaKey, RequiredPermission, Resource,
    ResourceKind, Secret, UserName, password_edits,
};
use floe_broker::api::{Error, RecordPart, Requirement};
use floe_broker::{Denial, ReceivedDenial, WITHOUT_TLS};
use floe_metadata::{MetadataRefusal, SETTINGS, SHARE_SETTINGS, ShareSettings};
use floe_model::schema::{SchemaId, frame};
use floe_model::{ErrorCode, GroupName, NodeId, Offset};
use floe_record::{Compression, Header, Record};
use floe_rpc::{
    AccessEdits, ClientCalls, Context, Failure, FailureDetail, KeySelection, Latest,
    OversizedRecord, SchemaKey, SchemaQuery,
};

use crate::harness::{PATIENCE, eventually, fetch_request, produce};
use crate::schema_ids::{Site, batch};
use crate::sessions::{alter, app, connect_as_app, password};

/// The text of a failure that has only a reason.
fn reason(failure: &Failure) -> &str {
    match (failure.code, failure.detail.as_deref()) {
        (ErrorCode::InvalidRequest, Some(FailureDetail::Reason(reason))) => reason.as_str(),
        _ => panic!("{failure:?}"),
    }
}

/// Every client recognizes a denial by its prefix. The commands build `floe acl add` from the user and the permission,
/// and the advice for a dead-letter topic looks for `topic 'NAME'`.
#[test]
fn a_denial_names_the_user_the_operation_and_the_resource() {
    let assert_text = |required: RequiredPermission<'_>, permission: &str| {
        let denial = Denial {
            principal: Principal::anonymous([127, 0, 0, 1].into()).to_string(),
            operation: required.operation(),
            resource: required.resource(),
            is_certain: true,
        };
        let text = format!("access denied: User:ANONYMOUS is not allowed: {permission}");
        assert_eq!(reason(&Error::from(denial).into()), text);

        let expected = ReceivedDenial {
            user: "ANONYMOUS",
            permission: Some(required),
        };
        assert_eq!(ReceivedDenial::from_wire(&text), Some(expected));
    };

    let names = "Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite";
    for (operation, name) in Operation::ALL.into_iter().zip(names.split(' ')) {
        for (resource, words) in [
            (Resource::Topic("t"), "topic 't'"),
            (Resource::Group("g"), "group 'g'"),
            (Resource::TransactionalId("p"), "transactional id 'p'"),
            (Resource::Cluster, "the cluster"),
        ] {
            let required = RequiredPermission::On(operation, resource);
            assert_text(required, &format!("{name} on {words}"));
        }
    }

    let any_topic = RequiredPermission::OnAny(Operation::Write, ResourceKind::Topic);
    assert_text(any_topic, "Write on any topic");
}

async fn close_cluster(site: &Site) {
    let user = UserName::new("admin").unwrap();
    let mut edits = password("first");
    edits.extend(password_edits(&user, &Secret::new("x"), [[1; 16], [2; 16]]));
    edits.push(AccessEdit::SetSuperuser {
        user,
        is_superuser: true,
    });
    edits.push(AccessEdit::SetClosed { is_closed: true });

    alter(&site.cluster, edits).await;
}

/// The node words denials in several places, and this test has one request for each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_every_denial_in_the_form_that_clients_parse() {
    let site = Site::start(1).await;
    let key = site.topic("t", &[]).await;
    site.register("t-value", 1).await;
    close_cluster(&site).await;

    let quota = AccessEdit::SetQuota {
        entity: QuotaEntity::Address(None),
        key: QuotaKey::ConnectionCreationRate,
        rate: None,
    };
    let promotion = AccessEdit::SetSuperuser {
        user: app(),
        is_superuser: true,
    };
    let requests = |api: ClientCalls, context: Context| async move {
        let fetched = api.fetch(context, fetch_request(key, Offset(0), 0)).await?;
        let group = GroupName::new("g").unwrap();
        let schema = SchemaQuery::Schema(SchemaKey::Id(SchemaId(1)));
        let alter = |edit| api.alter_access(context, AccessEdits { edits: vec![edit] });

        Ok([
            fetched.unwrap().remove(0).outcome.unwrap_err(),
            api.delete_group(context, group).await?.unwrap_err(),
            alter(quota).await?.unwrap_err(),
            alter(promotion).await?.unwrap_err(),
            api.schema_registry(context, schema.into())
                .await?
                .unwrap_err(),
        ])
    };
    let connection = connect_as_app(&site.cluster, NodeId(1)).await;
    let failures = Box::pin(connection.call(PATIENCE, requests)).await.unwrap();

    let permissions = failures.each_ref().map(|failure| {
        let permission = reason(failure).strip_prefix("access denied: User:app is not allowed: ");
        permission.unwrap_or_else(|| panic!("{failure}"))
    });
    let [topic, group, quota, promotion, schema] = permissions;
    assert_eq!(topic, "Read on topic 't'");
    assert_eq!(group, "Delete on group 'g'");
    assert_eq!(quota, "AlterConfigs on the cluster");

    // Clients take only the user from these, and must not suggest a single ACL.
    for text in [promotion, schema] {
        assert!(
            !text.ends_with('\'') && !text.ends_with(" on the cluster"),
            "{text}"
        );
    }
    site.cluster.stop().await;
}

/// `floe produce` chooses its advice by these texts. Older releases search them for `schema` and `the key`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_record_says_whether_it_lacks_a_key_or_a_schema() {
    let site = Site::start(1).await;
    let compacted = site.topic("c", &[("cleanup.policy", "compact")]).await;
    let keys = site
        .topic("k", &[("confluent.key.schema.validation", "true")])
        .await;
    let values = site
        .topic("v", &[("confluent.value.schema.validation", "true")])
        .await;

    let record_of = |bytes: Bytes| Record {
        key: Some(bytes.clone()),
        value: Some(bytes),
        ..Record::default()
    };
    let plain = record_of(Bytes::from_static(b"text"));
    let foreign = record_of(frame(SchemaId(7), b"").into());
    let key_schema = Requirement::Schema(RecordPart::Key);
    let value_schema = Requirement::Schema(RecordPart::Value);

    #[rustfmt::skip]
    let cases = [
        (compacted, &Record::default(), Requirement::Key, "a compacted topic requires records with a key"),
        (keys, &plain, key_schema, "the key has no valid schema id, which confluent.key.schema.validation requires"),
        (keys, &foreign, key_schema, "the key has the schema id 7, which is not in the subject 'k-key'"),
        (values, &plain, value_schema, "the value has no valid schema id, which confluent.value.schema.validation requires"),
        (values, &foreign, value_schema, "the value has the schema id 7, which is not in the subject 'v-value'"),
    ];
    for (key, record, requirement, text) in cases {
        let (_, leader) = site.cluster.leader(key).await;
        let records = batch(std::slice::from_ref(record), Compression::None);
        let failure = Failure::from(produce(&leader, key, records).await.unwrap_err());

        let Some(FailureDetail::Records { fault, .. }) = failure.detail.as_deref() else {
            panic!("{failure:?}");
        };
        assert_eq!(failure.code, ErrorCode::InvalidRecord);
        assert_eq!(fault.as_str(), text);
        assert_eq!(Requirement::from_wire(text), Some(requirement));
    }
    site.cluster.stop().await;
}

/// A table reads the offset from this text, and then fetches the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_fits_into_no_page_is_named_by_its_offset() {
    let site = Site::start(1).await;
    let key = site.topic("t", &[("key.index.enable", "true")]).await;
    let (_, leader) = site.cluster.leader(key).await;

    let header = Header {
        key: "h".into(),
        value: None,
    };
    let record = Record {
        key: Some(Bytes::from_static(b"k")),
        headers: vec![header; 20_000],
        ..Record::default()
    };
    let records = batch(&[record], Compression::None);
    produce(&leader, key, records).await.unwrap();

    let request = Latest::new(key, KeySelection::Keys(vec![b"k".to_vec().into()]));
    let refusal = || async { leader.latest(request.clone()).await.unwrap_err() };
    eventually("the key index", || async {
        !refusal().await.is_retriable()
    })
    .await;

    let failure = Failure::from(refusal().await);
    let text = reason(&failure);
    assert!(text.starts_with("the record at offset 0 has "), "{text}");
    assert_eq!(OversizedRecord::offset_in(text), Some(Offset(0)));
    site.cluster.stop().await;
}

/// `floe apply` points to the line of the key that an error mentions.
#[test]
fn an_invalid_setting_is_named_by_its_key() {
    const INVALID: &str = "__ ?";

    for setting in SETTINGS {
        let refusal = MetadataRefusal::InvalidConfig(setting.canonical(INVALID).unwrap_err());
        let text = Failure::from(Error::from(refusal)).to_string();
        assert!(text.contains(setting.key), "{text}");
    }

    for setting in SHARE_SETTINGS {
        let edits = [(setting.key.to_owned(), Some(INVALID.to_owned()))];
        let reason = ShareSettings::default().edited(edits.into()).unwrap_err();
        let refusal = MetadataRefusal::InvalidShareSetting { reason };
        let text = Failure::from(Error::from(refusal)).to_string();
        assert!(text.contains(setting.key), "{text}");
    }
}

/// `floe access status` recognizes a connection by the end of its resource.
#[test]
fn a_plaintext_connection_has_a_fixed_suffix() {
    assert_eq!(WITHOUT_TLS, " without TLS");
}
