//! Which spellings of a schema share an id, as Java's serializers depend on it.

use floe_model::Level;

use super::*;

const MAP: &str = "map<string, string> labels = 1;";
const ENTRY: &str = "repeated LabelsEntry labels = 1;
    message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn account(labels: &str) -> Value {
    let text = format!("syntax = 'proto3'; message Account {{ {labels} message Deposit {{}} }}");
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

fn imported(mut body: Value, id: u64) -> Value {
    body["id"] = id.into();
    body
}

impl Api {
    /// Posts a schema to a path below `/subjects`, and returns the id.
    async fn post(&self, path: &str, body: &Value) -> Result<u64, u64> {
        let found = self.tell(&format!("POST /subjects/{path}"), body).await?;
        Ok(found["id"].as_u64().unwrap())
    }

    async fn set_mode(&self, mode: &str) {
        self.tell("PUT /mode?force=true", &json!({ "mode": mode }))
            .await
            .unwrap();
    }

    async fn descriptor(&self, id: u64) -> Value {
        let found = self
            .ask(&format!("GET /schemas/ids/{id}?format=serialized"))
            .await;
        json!({ "schemaType": "PROTOBUF", "schema": found.unwrap()["schema"] })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn texts_with_other_message_indexes_have_other_ids() {
    // At the lower level, the first text gets the fingerprint that older nodes give to all spellings.
    let lower: fn(&mut NodeConfig) = |config| {
        with_parsers(config);
        config.level_newest = Level::SCHEMAS;
    };

    for (tune, first, second) in [
        (lower, MAP, ENTRY),
        (lower, ENTRY, MAP),
        (with_parsers, MAP, ENTRY),
    ] {
        let cluster = Cluster::start_with(1, tune).await;
        let api = Api::of(&cluster, 1).await;

        assert_eq!(api.register("a", &account(first)).await, Ok(1));
        assert_eq!(api.post("a", &account(second)).await, Err(40403));
        assert_eq!(api.register("a", &account(second)).await, Ok(2));
        for (labels, id) in [(first, 1), (second, 2)] {
            let respelled = account(&format!("  {labels}"));
            assert_eq!(api.post("a", &respelled).await, Ok(id));
            assert_eq!(api.register("b", &respelled).await, Ok(id));
        }

        let with_map = if first == MAP { 1 } else { 2 };
        assert_eq!(
            api.post("a?normalize=true", &account(ENTRY)).await,
            Ok(with_map)
        );

        assert_eq!(api.register("import.proto", &account(first)).await, Ok(1));
        assert_eq!(api.post("import.proto", &account(second)).await, Ok(1));

        api.set_mode("IMPORT").await;
        assert_eq!(
            api.register("c", &imported(account(second), 1)).await,
            Err(42205)
        );
        assert_eq!(
            api.register("c", &imported(account(&format!(" {first}")), 1))
                .await,
            Ok(1)
        );
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn normalizing_stores_map_fields() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;

    let added = api
        .tell("POST /subjects/a/versions?normalize=true", &account(ENTRY))
        .await;
    assert!(added.unwrap()["schema"].as_str().unwrap().contains(MAP));

    // Older nodes stored this very text for the descriptor, whose indexes differ.
    let descriptor = api.descriptor(1).await;
    assert_eq!(api.post("a", &descriptor).await, Err(40403));

    for (client, normalize, id) in [
        ("Confluent-Client-Version: python/2.12.0", true, 2),
        ("User-Agent: python-requests/2.32", true, 2),
        ("Confluent-Client-Version: java/8.3.1", false, 2),
        ("Confluent-Client-Version: java/8.3.1", true, 1),
        ("User-Agent: Java/17", true, 1),
        ("Confluent-Client-Version: javascript/1.10.0", false, 1),
    ] {
        let target = format!("POST /subjects/a/versions?normalize={normalize}");
        let headers = format!("{client}\r\nContent-Type: application/json\r\n");
        let added = api.send(&target, &headers, &descriptor.to_string()).await;
        assert_eq!(added.unwrap()["id"], id, "{client}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_descriptor_gets_a_text_with_its_indexes_or_none() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    api.register("a", &account(MAP)).await.unwrap();
    let descriptor = api.descriptor(1).await;

    api.set_mode("READONLY").await;
    assert_eq!(api.post("a", &descriptor).await, Err(40403));
    assert_eq!(api.register("a", &descriptor).await, Err(42205));

    api.set_mode("READWRITE").await;
    assert_eq!(api.register("a", &descriptor).await, Ok(2));
    assert_eq!(api.post("a", &descriptor).await, Ok(2));
    assert_eq!(api.post("a", &account(ENTRY)).await, Ok(2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_descriptor_finds_its_version_during_a_rolling_upgrade() {
    let cluster = Cluster::start_with(1, |config| {
        with_parsers(config);
        config.level_newest = Level::SCHEMAS;
    })
    .await;
    let api = Api::of(&cluster, 1).await;

    api.register("a", &account(MAP)).await.unwrap();
    assert_eq!(api.post("a", &api.descriptor(1).await).await, Ok(1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_avro_version_is_found_with_its_references_written_out() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    api.register("part", &record("Part", &["a"])).await.unwrap();
    api.register("t", &whole("part", 1)).await.unwrap();

    let expanded = |field: &str| {
        let part = json!({ "type": "record", "name": "Part", "fields": [{ "name": field, "type": "int" }] });
        let schema = json!({ "type": "record", "name": "Whole", "fields": [{ "name": "part", "type": part }] });
        json!({ "schema": schema.to_string() })
    };
    assert_eq!(api.post("t", &expanded("a")).await, Ok(2));
    assert_eq!(api.register("t", &expanded("a")).await, Ok(2));
    assert_eq!(api.post("t", &expanded("b")).await, Err(40403));

    assert_eq!(api.ask("DELETE /subjects/t").await, Ok(json!([1])));
    assert_eq!(api.post("t?deleted=true", &expanded("a")).await, Ok(2));
    assert_eq!(api.register("t", &expanded("a")).await, Ok(3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn importing_a_deleted_version_makes_it_live() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    api.register("s", &record("R", &[])).await.unwrap();

    for version in [json!(1), Value::Null] {
        let mut body = imported(record("R", &[]), 1);
        body["version"] = version;

        api.set_mode("READWRITE").await;
        api.ask("DELETE /subjects/s").await.unwrap();
        assert_eq!(api.register("s", &body).await, Err(42205));

        api.set_mode("IMPORT").await;
        assert_eq!(api.register("s", &body).await, Ok(1));
        assert_eq!(api.ask("GET /subjects/s/versions").await, Ok(json!([1])));
    }
    cluster.stop().await;
}
