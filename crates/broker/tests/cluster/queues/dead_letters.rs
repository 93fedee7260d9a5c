//! Records that a queue gives up.

use floe_client::{Message, Start};

use super::*;

const DEAD: &str = "dead";

async fn with_dead_letters(cluster: &Cluster) -> Queue {
    with_dead_letters_of(cluster, &[]).await
}

async fn with_dead_letters_of(cluster: &Cluster, of_topic: &[(&str, &str)]) -> Queue {
    create(
        &cluster.broker(1),
        DEAD,
        &[
            ("errors.deadletterqueue.group.enable", "true"),
            ("max.message.bytes", "10000"),
        ],
    )
    .await;
    let settings = [
        ("errors.deadletterqueue.topic.name", DEAD),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    Queue::create(cluster, of_topic, &settings).await
}

async fn letters(queue: &Queue, count: usize) -> Vec<Message> {
    let (mut reader, mut all) = (
        queue
            .client
            .reader()
            .topic(DEAD, Start::Start)
            .build()
            .await
            .unwrap(),
        Vec::new(),
    );
    while all.len() < count {
        all.push(
            tokio::time::timeout(PATIENCE, reader.next())
                .await
                .unwrap()
                .unwrap()
                .unwrap(),
        );
    }
    all
}

fn header<'a>(letter: &'a Message, name: &str) -> Option<&'a [u8]> {
    letter
        .headers
        .iter()
        .find(|it| it.key == name)
        .map(|it| it.value.as_deref().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_crashes_its_consumers_becomes_the_only_dead_letter() {
    let cluster = Cluster::start(3).await;
    let queue = with_dead_letters(&cluster).await;
    queue.fill(50).await;
    let (mut accepted, mut crashes) = (BTreeSet::new(), 0);
    while crashes < 5 {
        let mut jobs = queue.consumer(50).await;
        let mut job = next(&mut jobs).await;
        while job.message().offset != Offset(7) {
            accepted.insert(job.message().offset.0);
            // If the leader has moved, the record is delivered again.
            drop(job.ack().await);
            job = next(&mut jobs).await;
        }
        // The consumer goes first, so the job's outcome is never sent.
        crashes = job.deliveries();
        drop(jobs);
    }
    accepted.extend(queue.drain().await);
    assert_eq!(accepted, (0..50).filter(|&it| it != 7).collect());
    let letter = letters(&queue, 1).await.remove(0);
    assert_eq!(
        (
            letter.value.as_deref(),
            header(&letter, "__dlq.errors.delivery.count")
        ),
        (Some(&b"7"[..]), Some(&b"5"[..]))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_letter_omits_its_record_and_a_redrive_reaches_only_its_own_queue() {
    let cluster = Cluster::start(1).await;
    let queue = with_dead_letters(&cluster).await;
    queue
        .send([Record::new("x".repeat(500_000)).header("__dlq.errors.offset", "99")])
        .await;
    let mut other = queue
        .client
        .queue("other")
        .topics([TOPIC])
        .build()
        .await
        .unwrap();
    next(&mut other).await.ack().await.unwrap();
    let mut jobs = queue.consumer(1).await;
    next(&mut jobs).await.reject("too long").await.unwrap();
    let letter = letters(&queue, 1).await.remove(0);
    let found = [
        "__dlq.errors.offset",
        "__dlq.errors.message",
        "floe.record.omitted",
    ]
    .map(|name| header(&letter, name));
    assert_eq!(found, ["0", "too long", ""].map(|it| Some(it.as_bytes())));
    let admin = queue.client.admin();
    let gone = admin
        .reopen_records(
            QUEUE,
            (TOPIC, queue.key.topic_id),
            PartitionIndex(0),
            &[Offset(0), Offset(9)],
        )
        .await;
    assert_eq!(gone.unwrap(), [Offset(9)]);
    assert_eq!(place(&next(&mut jobs).await), (0, 1));
    assert_eq!(
        admin.describe_queue("other").await.unwrap().topics[0].partitions[0]
            .unwrap()
            .lag,
        0
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_record_waits_for_a_missing_topic_and_the_doctor_says_so() {
    let cluster = Cluster::start(1).await;
    let (queue, broker) = (with_dead_letters(&cluster).await, cluster.broker(1));
    queue.client.admin().delete_topic(DEAD).await.unwrap();
    queue.fill(1).await;
    next(&mut queue.consumer(1).await)
        .await
        .reject("bad")
        .await
        .unwrap();
    found(
        &broker,
        "dead_letters_blocked",
        Severity::Error,
        &[QUEUE, "does not exist"],
    )
    .await;
    create(
        &broker,
        DEAD,
        &[("errors.deadletterqueue.group.enable", "true")],
    )
    .await;
    assert_eq!(
        letters(&queue, 1).await[0].value.as_deref(),
        Some(&b"0"[..])
    );
    queue
        .reaches("the record to be finished", |it| it.lag == 0)
        .await;
    assert_eq!(finding(&broker, "dead_letters_blocked"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_letter_has_the_timestamp_of_its_record_or_only_names_a_compacted_one() {
    let cluster = Cluster::start_with(1, often).await;
    let queue = with_dead_letters_of(&cluster, &crate::compaction::EAGER).await;
    let kept = Record::new("kept")
        .key("c")
        .timestamp_ms(77)
        .header("floe.record.timestamp", "1");
    queue.send([Record::new("old").key("a")]).await;
    queue.send([Record::new("old").key("b"), kept]).await;
    let mut jobs = queue.consumer(3).await;
    let held = take(&mut jobs, 3).await;

    queue
        .send(["a", "b"].map(|key| Record::new("new").key(key)))
        .await;
    eventually("the compaction", async || {
        let stored = crate::harness::read_all(&cluster, queue.key).await;
        stored.iter().all(|it| it.1 != "old")
    })
    .await;
    for job in held {
        job.reject("bad").await.unwrap();
    }

    let letters = letters(&queue, 3).await;
    let expected = [
        [Some("0"), Some(""), None],
        [Some("1"), Some(""), None],
        [Some("2"), None, Some("77")],
    ];
    for (letter, expected) in letters.iter().zip(expected) {
        let names = [
            "__dlq.errors.offset",
            "floe.record.omitted",
            "floe.record.timestamp",
        ];
        assert_eq!(
            names.map(|name| header(letter, name)),
            expected.map(|it| it.map(str::as_bytes))
        );
    }
    cluster.stop().await;
}
