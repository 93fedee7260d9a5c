//! Creating, purging and resetting queues.

use floe_testkit::eventually;
use serde_json::json;

use super::access_changes::{ADMIN, ANN, Site};
use super::*;

async fn post(served: &TestServer, status: u16, path: &str, body: &Value) -> Value {
    let path = format!("/api/v1/{path}");
    let (answered, outcome) = served.ask("POST", &path, &body.to_string()).await;
    assert_eq!(answered, status, "{path} {body}: {outcome}");
    outcome
}

async fn produce(served: &TestServer, count: usize) {
    let job = json!({ "value": "job" });
    for _ in 0..count {
        post(served, 200, "topics/emails/records", &job).await;
    }
}

async fn await_lag(served: &TestServer, lag: u64) {
    let has_lag = async || served.get("/api/v1/queue?name=mailer").await["lag"] == lag;
    eventually("the queue's lag", has_lag).await;
}

/// A node whose topic `emails` has three records and keeps them for an hour.
async fn with_topic() -> TestServer {
    let served = serve().await;
    served.become_ready().await;

    let topic = json!({ "name": "emails", "configs": { "retention.ms": "1h" } });
    post(&served, 200, "topics", &topic).await;
    produce(&served, 3).await;
    served
}

async fn with_queue() -> TestServer {
    let served = with_topic().await;
    let queue = json!({ "queue": "mailer", "topics": ["emails"] });
    post(&served, 200, "queues", &queue).await;
    await_lag(&served, 3).await;
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_queue_is_checked_against_its_topics_before_and_after_its_creation() {
    let served = with_topic().await;
    let configs = json!({ "share.delivery.delay.ms": "12h" });
    let mut queue = json!({ "queue": "mailer", "topics": ["emails"], "configs": configs });

    for (preview, created) in [(true, 0), (false, 1)] {
        queue["preview"] = json!(preview);
        let outcome = post(&served, 200, "queues", &queue).await;

        assert_eq!(outcome["added_topics"][0]["existing_records"], 3);
        let problems = outcome["queue_problems"].as_array().unwrap();
        assert_eq!(problems.len(), 1, "{outcome}");
        assert_eq!(problems[0]["problem"], "delay_exceeds_retention");
        assert_eq!(served.get("/api/v1/queues").await["total"], created);
        let letters = served.get("/api/v1/topics?search=dlq.mailer").await;
        assert_eq!(letters["total"], created);
    }

    let listed = served.get("/api/v1/queues").await;
    assert_eq!(listed["queues"][0]["delay_ms"], 43_200_000);
    assert_eq!(listed["queues"][0]["dead_letter_topic"], "dlq.mailer");
    assert_eq!(post(&served, 409, "queues", &queue).await["code"], "exists");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_a_new_queue_leaves_nothing_behind() {
    let served = with_topic().await;

    for (status, mut queue) in [
        (404, json!({ "queue": "q", "topics": ["email"] })),
        (400, json!({ "queue": "no topic's name" })),
        (400, json!({ "queue": "q", "dry_run": true })),
        (400, json!({ "queue": "q", "configs": { "delay": "1" } })),
        (
            400,
            json!({ "queue": "q", "configs": { "share.delivery.delay.ms": "25h" } }),
        ),
        (
            400,
            json!({ "queue": "q", "configs": { "errors.deadletterqueue.topic.name": "emails" } }),
        ),
    ] {
        for preview in [true, false] {
            queue["preview"] = json!(preview);
            post(&served, status, "queues", &queue).await;
        }
    }

    assert_eq!(served.get("/api/v1/queues").await["total"], 0);
    assert_eq!(served.get("/api/v1/topics").await["total"], 1);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_purge_keeps_the_jobs_that_arrived_after_its_preview() {
    let served = with_queue().await;
    let purge = json!({ "queue": "mailer", "preview": true });
    let preview = post(&served, 200, "queue/purge", &purge).await;
    assert_eq!(preview["partitions"][0]["purged"], 3);

    produce(&served, 2).await;
    await_lag(&served, 5).await;
    let purge = json!({ "queue": "mailer", "at_most": preview["partitions"], "preview": true });
    let again = post(&served, 200, "queue/purge", &purge).await;
    assert_eq!(again["partitions"][0]["purged"], 3);

    let purge = json!({ "queue": "mailer", "at_most": preview["partitions"] });
    let outcome = post(&served, 200, "queue/purge", &purge).await;
    assert_eq!(outcome["partitions"][0]["purged"], 3);
    await_lag(&served, 2).await;

    let outcome = post(&served, 200, "queue/purge", &json!({ "queue": "mailer" })).await;
    assert_eq!(outcome["partitions"][0]["purged"], 2);
    await_lag(&served, 0).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_counts_exactly_up_to_its_offset_while_a_producer_runs() {
    let served = with_queue().await;
    let client = served.client().await;
    let producer = client.producer("emails").build().await.unwrap();
    let producing = async {
        loop {
            producer.send(Record::new("job")).await.unwrap();
        }
    };

    let checking = async {
        let purge = json!({ "queue": "mailer", "preview": true });
        let reset = json!({ "queue": "mailer", "to": "end", "preview": true });
        for _ in 0..40 {
            for (path, body, field) in [
                ("queue/purge", &purge, "purged"),
                ("queue/reset", &reset, "skipped_jobs"),
            ] {
                let preview = post(&served, 200, path, body).await;
                let row = &preview["partitions"][0];
                assert_eq!(row[field], row["offset"], "{preview}");

                let mut bounded = body.clone();
                bounded["at_most"] = preview["partitions"].clone();
                let again = post(&served, 200, path, &bounded).await;
                assert_eq!(again["partitions"], preview["partitions"]);
            }
        }
    };

    tokio::select! {
        () = producing => {}
        () = checking => {}
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_counts_the_jobs_that_it_passes_and_can_keep_them() {
    let served = with_queue().await;
    let reset = async |body: Value| post(&served, 200, "queue/reset", &body).await;

    let preview = reset(json!({ "queue": "mailer", "to": "end", "preview": true })).await;
    assert_eq!(preview["dropped_jobs"][0]["jobs"], 3, "{preview}");
    produce(&served, 1).await;
    await_lag(&served, 4).await;

    let kept = reset(json!({ "queue": "mailer", "to": "end", "rewind_only": true })).await;
    assert_eq!(kept["dropped_jobs"], json!([]));
    assert_eq!(kept["partitions"][0]["offset"], 0);
    assert_eq!(kept["held_back_partitions"], 1);
    await_lag(&served, 4).await;

    let at_most = &preview["partitions"];
    let outcome = reset(json!({ "queue": "mailer", "to": "end", "at_most": at_most })).await;
    assert_eq!(outcome["partitions"][0]["skipped_jobs"], 3);
    await_lag(&served, 1).await;

    reset(json!({ "queue": "mailer", "to": "start" })).await;
    await_lag(&served, 4).await;

    let client = served.client().await;
    let mut jobs = client.queue("mailer").build().await.unwrap();
    let job = jobs.try_next().await.unwrap().unwrap();
    let to_end = json!({ "queue": "mailer", "to": "end" });
    let refusal = post(&served, 409, "queue/reset", &to_end).await;
    assert_eq!(refusal["code"], "group_not_empty");

    drop((job, jobs));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_a_purge_or_reset_discards_nothing() {
    let served = with_queue().await;
    let bound = |partition: u32, offset: i64| json!({ "topic": "emails", "partition": partition, "offset": offset });

    for (status, field, value) in [
        (404, "queue", json!("mailers")),
        (404, "topic", json!("dlq.mailer")),
        (400, "dry_run", json!(true)),
        (400, "to", json!("+1")),
        (400, "at_most", json!([])),
        (400, "at_most", json!([bound(0, -1)])),
        (400, "at_most", json!([bound(0, 3), bound(0, 1)])),
        (400, "at_most", json!([bound(0, 3), bound(1, 3)])),
    ] {
        for (path, mut body) in [
            ("queue/purge", json!({ "queue": "mailer" })),
            ("queue/reset", json!({ "queue": "mailer", "to": "end" })),
        ] {
            body[field] = value.clone();
            post(&served, status, path, &body).await;
        }
    }

    await_lag(&served, 3).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_changed_with_the_rights_of_the_signed_in_user() {
    let site = Site::start(true).await;
    let none = json!({});
    let admin = async |target: &str, body: &Value| site.expect(200, ADMIN, target, body).await;
    admin("POST topics", &json!({ "name": "a.jobs" })).await;
    admin("POST topics/a.jobs/records", &json!({ "value": "job" })).await;

    let queue = json!({ "queue": "q", "topics": ["a.jobs"] });
    site.expect(403, ANN, "POST queues", &queue).await;
    assert_eq!(admin("GET topics", &none).await["total"], 1);
    admin("POST queues", &queue).await;

    let allow = |operation: &str| {
        json!({ "add": [{
            "user": "ann", "permission": "allow", "operation": operation, "resource": "group",
            "pattern": "literal", "name": "q", "from": "*",
        }] })
    };
    let purge = json!({ "queue": "q" });
    let reset = json!({ "queue": "q", "to": "end" });
    admin("PATCH acls", &allow("Describe")).await;
    site.expect(403, ANN, "POST queue/purge", &purge).await;
    site.expect(403, ANN, "POST queue/reset", &reset).await;

    admin("PATCH acls", &allow("Read")).await;
    let purged = site.expect(200, ANN, "POST queue/purge", &purge).await;
    assert_eq!(purged["partitions"][0]["purged"], 1);
    assert_eq!(
        site.expect(200, ANN, "GET cluster", &none).await["user"],
        "ann"
    );
    site.served.stop().await;
}
