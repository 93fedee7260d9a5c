//! Checking and registering schemas.

use std::sync::Arc;

use floe_broker::api::SchemaParsers;
use floe_model::schema::{JobError, JobOutput, SchemaJob};
use futures::future::BoxFuture;
use serde_json::json;

use super::access_changes::{ADMIN, ANN, Site};
use super::*;

/// The real parsers, without a child process.
#[derive(Debug)]
struct InProcess;

impl SchemaParsers for InProcess {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        Box::pin(async move { floe_schema_formats::Parsers::default().run(&job) })
    }
}

pub(super) fn with_parsers(config: &mut NodeConfig) {
    config.schema_parsers = Some(Arc::new(InProcess));
}

/// A request for an Avro record with one field of this type.
fn order(id_type: &str, preview: bool) -> Value {
    let fields = json!([{ "name": "id", "type": id_type }]);
    let schema = json!({ "type": "record", "name": "Order", "fields": fields });
    json!({ "subject": "a.orders-value", "schema": schema.to_string(), "preview": preview })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_checks_a_schema_and_only_a_compatible_one_is_registered() {
    let site = Site::start(true).await;
    let post = async |status, body: Value| site.expect(status, ADMIN, "POST schemas", &body).await;

    let first = post(200, order("int", true)).await;
    assert_eq!(first["is_compatible"], true);
    assert_eq!(first["latest_version"], Value::Null);
    assert_eq!(post(200, order("int", false)).await["version"], 1);
    assert_eq!(post(200, order("int", true)).await["existing_version"], 1);

    let wrong = post(200, order("string", true)).await;
    assert_eq!(wrong["is_compatible"], false);
    assert_eq!(wrong["compatibility"], "BACKWARD");
    assert!(wrong["messages"][0].is_string(), "{wrong}");
    let refusal = post(409, order("string", false)).await;
    assert_eq!(refusal["code"], "incompatible");

    let wider = post(200, order("long", true)).await;
    assert_eq!(wider["latest_version"], 1);
    assert_eq!(wider["existing_version"], Value::Null);
    assert_eq!(post(200, order("long", false)).await["version"], 2);
    site.served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_mistake_nor_a_reader_of_the_topic_registers_a_schema() {
    let site = Site::start(true).await;
    let missing = json!([{ "name": "Item", "subject": "item", "version": 1 }]);

    for (field, value) in [
        ("schema", json!("{")),
        ("schema", json!("")),
        ("subject", json!("")),
        ("schemaType", json!("XML")),
        ("references", missing),
        ("dry_run", json!(true)),
    ] {
        for preview in [true, false] {
            let mut body = order("int", preview);
            body[field] = value.clone();
            site.expect(400, ADMIN, "POST schemas", &body).await;
        }
    }
    site.expect(403, ANN, "POST schemas", &order("int", false))
        .await;

    let subjects = site.expect(200, ADMIN, "GET schemas", &json!({})).await;
    assert_eq!(subjects["total"], 0);
    site.served.stop().await;
}
