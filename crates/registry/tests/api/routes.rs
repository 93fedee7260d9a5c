//! Versions, references, deletion, modes, and requests that are wrong.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_obey_their_level_and_spellings_share_an_id() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let (first, second) = (record("A", &["a"]), record("A", &["a", "b0"]));
    let respelled = json!({ "schema": r#"{ "fields": [{"type": {"type": "int"}, "name": "a"}], "name": "A", "type": "record" }"# });
    for (subject, body, id) in [
        ("s", &first, 1),
        ("s", &second, 2),
        ("s", &respelled, 1),
        ("t", &respelled, 1),
    ] {
        assert_eq!(api.register(subject, body).await, Ok(id));
    }
    assert_eq!(api.ask("GET /subjects/s/versions").await, Ok(json!([1, 2])));
    assert_eq!(
        api.tell("POST /subjects/s", &respelled).await.unwrap()["version"],
        1
    );
    assert_eq!(api.tell("POST /subjects/t", &second).await, Err(40403));
    assert_eq!(
        api.ask("GET /schemas/ids/1/subjects").await,
        Ok(json!(["s", "t"]))
    );
    let latest = api.ask("GET /subjects/s/versions/-1").await.unwrap();
    let by_guid = api
        .ask(&format!(
            "GET /schemas/guids/{}",
            latest["guid"].as_str().unwrap()
        ))
        .await;
    assert_eq!(by_guid.unwrap()["schema"], second["schema"]);
    assert_eq!(
        api.ask("GET /schemas?offset=1&limit=1").await,
        Ok(json!([latest]))
    );

    // This schema reads version 2, but not version 1.
    let third = json!({ "schema": r#"{"type":"record","name":"A","fields":[{"name":"b0","type":"int"}]}"# });
    let check = "POST /compatibility/subjects/s/versions?verbose=true";
    assert_eq!(
        api.tell(check, &third).await.unwrap()["is_compatible"],
        true
    );
    assert_eq!(api.ask("GET /config/s").await, Err(40408));
    api.tell(
        "PUT /config/s",
        &json!({ "compatibility": "backward_transitive" }),
    )
    .await
    .unwrap();
    let why = api.tell(check, &third).await.unwrap()["messages"][0].to_string();
    assert!(why.contains("version 1") && why.contains("b0"), "{why}");
    assert_eq!(api.register("s", &third).await, Err(409));
    assert_eq!(
        api.register("s", &json!({ "schemaType": "JSON", "schema": "{}" }))
            .await,
        Err(409)
    );
    api.ask("DELETE /config/s").await.unwrap();
    assert_eq!(api.register("s", &third).await, Ok(3));
    api.server.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn references_are_checked_and_keep_their_versions_from_being_deleted() {
    let cluster = cluster(1).await;
    let (api, part) = (Api::of(&cluster, 1).await, "/subjects/a%2Fb.avsc");
    assert_eq!(api.register("w", &whole("a/b.avsc", 1)).await, Err(42201));
    api.tell(
        "PUT /config/a%2Fb.avsc",
        &json!({ "compatibility": "NONE" }),
    )
    .await
    .unwrap();
    assert_eq!(
        api.register("a%2Fb.avsc", &record("Part", &["a"])).await,
        Ok(1)
    );
    assert_eq!(api.register("w", &whole("a/b.avsc", -1)).await, Ok(2));
    assert_eq!(
        api.register("a%2Fb.avsc", &record("Part", &["b"])).await,
        Ok(3)
    );
    assert_eq!(api.register("w", &whole("a/b.avsc", 2)).await, Err(409));
    let steps = [
        (
            format!("GET {part}/versions/1/referencedby"),
            Ok(json!([2])),
        ),
        (format!("DELETE {part}"), Err(42206)),
        ("DELETE /subjects/w?permanent=true".to_owned(), Err(40405)),
        (
            "DELETE /subjects/w/versions/1?permanent=true".to_owned(),
            Err(40407),
        ),
        (
            "DELETE /subjects/w/versions/latest".to_owned(),
            Ok(json!(1)),
        ),
        ("DELETE /subjects/w/versions/1".to_owned(), Err(40406)),
        ("DELETE /subjects/w".to_owned(), Err(40404)),
        (format!("DELETE {part}"), Ok(json!([1, 2]))),
        (format!("DELETE {part}?permanent=true"), Err(42206)),
        ("GET /subjects".to_owned(), Ok(json!([]))),
        (
            "GET /subjects?deleted=true&subjectPrefix=:*:a".to_owned(),
            Ok(json!(["a/b.avsc"])),
        ),
        (
            "GET /schemas/ids/2/versions?deleted=true".to_owned(),
            Ok(json!([{ "subject": "w", "version": 1 }])),
        ),
        (
            "DELETE /subjects/w?permanent=true".to_owned(),
            Ok(json!([1])),
        ),
        ("GET /schemas/ids/2".to_owned(), Err(40403)),
    ];
    for (target, expected) in steps {
        assert_eq!(api.ask(&target).await, expected, "{target}");
    }
    assert_eq!(api.register("w", &whole("a/b.avsc", 1)).await, Err(42201));
    assert_eq!(
        api.register("a%2Fb.avsc", &record("Part", &["a"])).await,
        Ok(1)
    );
    assert_eq!(api.register("w", &whole("a/b.avsc", 3)).await, Ok(4));
    api.server.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_needs_its_mode_and_an_id_that_means_nothing_else() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let mode =
        async |target: &str, mode: &str| api.tell(target, &json!({ "mode": mode })).await.map(drop);
    let with_id =
        |name, id: u32| json!({ "schema": record(name, &[])["schema"], "id": id, "version": 5 });
    assert_eq!(api.register("s", &record("A", &[])).await, Ok(1));
    assert_eq!(api.register("s", &with_id("B", 70)).await, Err(42205));
    assert_eq!(mode("PUT /mode", "IMPORT").await, Err(42205));
    assert_eq!(mode("PUT /mode?force=true", "IMPORT").await, Ok(()));
    assert_eq!(api.register("s", &with_id("B", 1)).await, Err(42205));
    assert_eq!(api.register("t", &record("C", &[])).await, Err(42205));
    for _ in 0..2 {
        assert_eq!(api.register("s", &with_id("B", 70)).await, Ok(70));
    }
    assert_eq!(mode("PUT /mode", "READONLY").await, Ok(()));
    assert_eq!(api.register("s", &record("B", &[])).await, Ok(70));
    assert_eq!(api.ask("DELETE /subjects/s").await, Err(42205));
    assert_eq!(mode("PUT /mode/s", "READWRITE").await, Ok(()));
    assert_eq!(api.register("s", &record("B", &["a0"])).await, Ok(71));
    assert_eq!(
        api.ask("GET /subjects/s/versions").await,
        Ok(json!([1, 5, 6]))
    );
    api.server.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_wrong_request_gets_a_json_error_and_changes_nothing() {
    let cluster = cluster(1).await;
    let (api, add) = (Api::of(&cluster, 1).await, "POST /subjects/s/versions");
    for method in ["GET", "POST", "PUT", "DELETE", "PATCH"] {
        for path in [
            "associations/resources/-/x",
            "assets/ui.js",
            "api/v1/topics",
        ] {
            assert_eq!(api.ask(&format!("{method} /{path}")).await, Err(404));
        }
    }
    let (valid, large) = (
        r#"{"schema":"\"int\""}"#,
        json!({ "schema": "x".repeat(600 << 10) }).to_string(),
    );
    let cases = [
        (add, "", "{", 400),
        (add, "", "7", 422),
        (add, "", "{}", 42201),
        (add, "", r#"{"schema":"{"}"#, 42201),
        (add, "", r#"{"schema":"{}","schemaType":"XML"}"#, 42201),
        (
            add,
            "",
            r#"{"schema":"\"int\"","ruleSet":{"domainRules":[{}]}}"#,
            42201,
        ),
        (add, "", &large, 42209),
        (add, "Origin: http://other.example\r\n", valid, 403),
        (add, "Content-Type: text/plain\r\n", valid, 415),
        (add, "Host: rebound.example\r\n", valid, 421),
        ("POST /subjects/:.prod:s/versions", "", valid, 42208),
        ("GET /subjects/%ff", "", "", 400),
        ("GET /subjects/s/versions/0", "", "", 42202),
        (
            "GET /subjects/s/versions/1",
            "Host: floe-1:8081\r\n",
            "",
            40401,
        ),
        (
            "GET /schemas/ids/99999999999",
            "Host: floe.prod.svc\r\n",
            "",
            40403,
        ),
        ("PUT /config", "", r#"{"compatibility":"SIDEWAYS"}"#, 42203),
        ("PUT /config/s", "", r#"{"alias":"t"}"#, 42203),
        ("PUT /mode", "", "{}", 42204),
    ];
    for (target, headers, body, code) in cases {
        assert_eq!(
            api.send(target, headers, body).await,
            Err(code),
            "{target} {headers}"
        );
    }
    assert_eq!(
        **cluster.broker(1).metadata_state().schemas(),
        Default::default()
    );
    api.server.shutdown().await;
    cluster.stop().await;
}

/// Combines the words of the API at random. `Api::send` checks the form of every response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_never_cause_an_internal_error() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let rng = floe_env::Rng::from_seed(api.env.rng.next_u64());
    let pick = |words: &[&'static str]| words[rng.below(words.len() as u64) as usize];
    let numbers = ["1", "2", "0", "-1", "latest", "2147483648", "null"];
    for _ in 0..200 {
        let route = pick(&[
            "subjects/S",
            "subjects/S/versions",
            "subjects/S/versions/N",
            "subjects/S/versions/N/referencedby",
            "schemas",
            "schemas/ids/N",
            "schemas/ids/N/versions",
            "schemas/guids/N",
            "config/S",
            "mode/S",
            "compatibility/subjects/S/versions/N",
        ]);
        let path = route
            .replace('S', pick(&["a", "b", "", "%00"]))
            .replace('N', pick(&numbers));
        let query = pick(&[
            "",
            "deleted=true",
            "permanent=true",
            "format=serialized",
            "limit=-1&offset=4294967295",
        ]);
        let body = pick(&[
            r#"{"schema":"\"int\"","id":N,"version":N}"#,
            r#"{"schema":"\"long\"","references":[{"name":"x","subject":"a","version":N}]}"#,
            r#"{"schema":"\"long\""}"#,
            r#"{"mode":"IMPORT"}"#,
            r#"{"compatibility":N}"#,
        ]);
        let (target, body) = (
            format!(
                "{} /{path}?{query}",
                pick(&["GET", "POST", "POST", "PUT", "DELETE"])
            ),
            body.replace('N', pick(&numbers)),
        );
        let code = api.send(&target, "", &body).await.err().unwrap_or_default();
        assert!(
            !code.to_string().starts_with('5'),
            "{target} {body}: {code}"
        );
    }
    api.server.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_serializers_that_start_together_are_all_served() {
    let cluster = cluster(1).await;
    let (api, body) = (Api::of(&cluster, 1).await, record("A", &["a"]));
    let ids = futures::future::join_all((0..100).map(|_| api.register("s", &body))).await;
    assert_eq!(ids, vec![Ok(1); 100]);
    api.server.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_names_its_subject_and_the_registry_its_cluster() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    for subject in ["a", "b"] {
        api.register(subject, &record("R", &[])).await.unwrap();
    }

    for (query, expected) in [
        ("", json!(["a", null])),
        ("?subject=b", json!(["b", 1])),
        ("?subject=c", json!(["a", null])),
    ] {
        let found = api
            .ask(&format!("GET /schemas/ids/1{query}"))
            .await
            .unwrap();
        assert_eq!(json!([found["subject"], found["version"]]), expected);
    }

    let ids = api.ask("GET /v1/metadata/id").await.unwrap();
    let id = cluster.broker(1).cluster_id().unwrap();
    assert_eq!(ids["scope"]["clusters"]["kafka-cluster"], id.to_string());

    let version = api.ask("GET /v1/metadata/version").await.unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    cluster.stop().await;
}
