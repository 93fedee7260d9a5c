//! Queues on the page of their topic, their dead letters, and redrives.

use floe_testkit::eventually;
use serde_json::json;

use super::*;

const LETTERS: &str = "/api/v1/queue/dead-letters?name=mailer";
const REDRIVE: &str = "/api/v1/queue/redrive";

/// Creates the queue `mailer` with three records in `emails`.
async fn fill(served: &TestServer) -> Client {
    served.become_ready().await;
    let client = served.client().await;
    let admin = client.admin();
    for topic in ["emails", "texts", "dead"] {
        let topic = admin.create_topic(topic).partitions(1);
        topic
            .config("errors.deadletterqueue.group.enable", "true")
            .send()
            .await
            .unwrap();
    }

    let create = async || {
        let queue = admin
            .alter_queue("mailer")
            .create()
            .topic("emails")
            .topic("texts");
        queue
            .config("errors.deadletterqueue.topic.name", "dead")
            .send()
            .await
            .is_ok()
    };
    eventually("the queue to be created", create).await;

    let producer = client.producer("emails").build().await.unwrap();
    for _ in 0..3 {
        producer.send(Record::new("hello")).await.unwrap();
    }
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_names_its_queues_with_their_lag_in_that_topic() {
    let served = serve_with(false, false).await;
    fill(&served).await;
    let queues =
        async |topic: &str| served.get(&format!("/api/v1/topics/{topic}")).await["queues"].take();

    eventually("the lag", async || queues("emails").await[0]["lag"] == 3).await;
    eventually("no lag", async || queues("texts").await[0]["lag"] == 0).await;
    assert_eq!(queues("texts").await[0]["queue"], "mailer");
    assert_eq!(queues("dead").await, json!([]));
    eventually("the queue of the dead letters", async || {
        served.get("/api/v1/topics/dead").await["dead_letter_queues"][0]["queue"] == "mailer"
    })
    .await;

    assert_eq!(
        served.ask("GET", LETTERS, "").await.1["code"],
        "records_off"
    );
    assert_eq!(
        served.ask("POST", REDRIVE, "{}").await.1["code"],
        "changes_off"
    );
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_ranked_beyond_the_first_page_of_names() {
    let served = serve().await;
    let client = fill(&served).await;
    let admin = client.admin();
    admin.create_topic("quiet").send().await.unwrap();
    // A topic has at most 64 queues.
    for (number, topic) in (0..110).zip(["texts", "quiet"].into_iter().cycle()) {
        let idle = admin.alter_queue(format!("idle{number:03}")).create();
        idle.topic(topic).send().await.unwrap();
    }

    let producer = client.producer("dead").build().await.unwrap();
    producer.send(Record::new("job")).await.unwrap();
    let delayed = admin
        .alter_queue("reminders")
        .create()
        .topic("emails")
        .topic("dead");
    let delayed = delayed.config("share.auto.offset.reset", "earliest");
    delayed
        .config("share.delivery.delay.ms", "3600000")
        .send()
        .await
        .unwrap();

    let names = async |query: &str| {
        let list = served.get(&format!("/api/v1/queues?limit=2&{query}")).await;
        json!([list["queues"][0]["queue"], list["queues"][1]["queue"]])
    };
    let is_ranked = async || names("sort=lag").await == json!(["reminders", "mailer"]);
    eventually("the queues with the most lag", is_ranked).await;
    assert_eq!(
        names("sort=attention").await,
        json!(["mailer", "reminders"])
    );
    assert_eq!(
        names("sort=lag&after=mailer").await,
        json!(["idle000", "idle001"])
    );
    assert_eq!(names("sort=lag&search=mail").await, json!(["mailer", null]));
    assert_eq!(names("").await, json!(["idle000", "idle001"]));

    let list = served.get("/api/v1/queues?sort=attention").await;
    assert_eq!(
        list["queues"][0]["attention"],
        json!(["no_consumer", "dead_letters"])
    );
    assert_eq!(list["queues"][1]["attention"], json!([]));
    assert_eq!(list["total"], 112);
    assert_eq!(
        served.ask("GET", "/api/v1/queues?sort=size", "").await.0,
        400
    );
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_have_their_reasons_and_two_redrives_reopen_them_once() {
    let served = serve().await;
    let client = fill(&served).await;
    let mut jobs = client.queue("mailer").build().await.unwrap();
    for reason in ["bounced", "no address", "no address"] {
        jobs.try_next()
            .await
            .unwrap()
            .unwrap()
            .reject(reason)
            .await
            .unwrap();
    }
    drop(jobs);

    let has_all = async || served.get(LETTERS).await["letters"][2].is_object();
    eventually("three dead letters", has_all).await;
    let page = served.get(&format!("{LETTERS}&limit=1")).await;
    assert_eq!(page["letters"].as_array().unwrap().len(), 1);
    assert_eq!(page["reasons"][0]["count"], 2, "{page}");
    assert!(
        page["reasons"][0]["reason"]
            .to_string()
            .contains("no address")
    );

    let redrive = async |preview: bool| {
        let body = json!({ "queue": "mailer", "preview": preview }).to_string();
        let (status, outcome) = served.ask("POST", REDRIVE, &body).await;
        assert_eq!(status, 200, "{outcome}");
        outcome["reopened"].as_u64().unwrap()
    };
    assert_eq!(redrive(true).await, 3);
    let is_settled = async || served.get("/api/v1/queue?name=mailer").await["lag"] == 0;
    eventually("the records to be finished", is_settled).await;

    let (first, second) = tokio::join!(redrive(false), redrive(false));
    assert_eq!(first + second, 3);
    assert_eq!(served.get(LETTERS).await["letters"], json!([]));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_a_topic_names_the_jobs_that_it_drops_and_the_conflicts_that_it_causes() {
    let served = serve().await;
    fill(&served).await;
    let ask = async |method: &str, path: &str, body: &str| {
        let (status, outcome) = served.ask(method, &format!("/api/v1/{path}"), body).await;
        assert_eq!(status, 200, "{outcome}");
        outcome
    };

    let trim = r#"{"to":"2","preview":true}"#;
    eventually("the count of a trim", async || {
        ask("POST", "topics/emails/trim", trim).await["dropped_jobs"][0]["jobs"] == 2
    })
    .await;

    let compact = r#"{"configs":{"cleanup.policy":"compact"},"preview":true}"#;
    for path in ["topics/dead", "topic-defaults"] {
        let problems = ask("PATCH", path, compact).await["queue_problems"].to_string();
        assert!(
            problems.contains("dead_letter_topic_unsuitable"),
            "{problems}"
        );
    }

    let deleted = ask("DELETE", "topics/emails", "").await;
    assert_eq!(deleted["dropped_jobs"][0]["jobs"], 3, "{deleted}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_names_a_blocked_key_only_if_the_console_shows_records() {
    for shows_records in [true, false] {
        let few = |config: &mut NodeConfig| config.share_open_max = 2;
        let served = serve_tuned(Env::real().unwrap(), shows_records, false, &few).await;
        let client = fill(&served).await;
        let queue = client
            .admin()
            .alter_queue("ordered")
            .create()
            .topic("texts");
        let queue = queue.config("share.key.ordering.enable", "true");
        queue.send().await.unwrap();

        let producer = client.producer("texts").build().await.unwrap();
        for _ in 0..12 {
            let record = Record::new("hello").key("order-7");
            producer.send(record).await.unwrap();
        }
        let mut jobs = client.queue("ordered").build().await.unwrap();
        let stuck = jobs.try_next().await.unwrap();

        let blocked = async || {
            let cluster = served.get("/api/v1/cluster").await;
            let mut findings = cluster["diagnosis"]["findings"].as_array()?.iter();
            let found = findings.find(|it| it["finding"] == "queue_key_blocked")?;
            Some(found["what"].as_str()?.to_owned())
        };
        let end = if shows_records {
            "at offset 0, which is 'order-7'"
        } else {
            "at offset 0"
        };
        eventually("the finding", async || {
            blocked().await.is_some_and(|what| what.ends_with(end))
        })
        .await;

        drop(stuck);
        served.stop().await;
    }
}
