//! Tests of the comparison of a queue with its topics.

use super::*;

const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable=true";

fn values(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().filter_map(|it| it.split_once('='));
    pairs
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn name(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

fn writable(settings: &str) -> TopicFacts {
    TopicFacts::Writable(TopicConfig::described(values(settings)))
}

/// A queue that reads `jobs`, and copies its failed records to `dlq`. Both lists are added to suitable settings.
fn setup(queue: &str, jobs: &str, dlq: &str) -> QueueSetup {
    let queue = format!(
        "errors.deadletterqueue.topic.name=dlq errors.deadletterqueue.copy.record.enable=true {queue}"
    );
    QueueSetup {
        settings: values(&queue).into(),
        topics: [name("jobs")].into(),
        facts: [
            (name("jobs"), writable(jobs)),
            (name("dlq"), writable(&format!("{DEAD_LETTERS} {dlq}"))),
        ]
        .into(),
        has_bucket: false,
    }
}

fn found(setup: &QueueSetup) -> String {
    let names = Vec::from_iter(setup.check().iter().map(|it| it.conflict.name()));
    names.join(" ")
}

#[test]
fn a_job_must_outlive_its_delay_and_its_backoffs() {
    let delay = "share.delivery.delay.ms=1000";
    // The four pauses take 1 + 2 + 3 + 3 seconds.
    let retries = "share.retry.backoff.ms=1000 share.retry.backoff.max.ms=3000";
    let both = format!("{delay} {retries}");

    for (queue, jobs, expected) in [
        ("", "", ""),
        ("", "retention.ms=0", ""),
        (delay, "retention.ms=1000", "delay_exceeds_retention"),
        (delay, "retention.ms=1001", ""),
        (delay, "retention.ms=-1", ""),
        (retries, "retention.ms=9000", "retries_exceed_retention"),
        (retries, "retention.ms=9001", ""),
        (&*both, "retention.ms=9001", "retries_exceed_retention"),
        (delay, "cleanup.policy=compact retention.ms=1", "compacted"),
        (
            delay,
            "cleanup.policy=compact min.compaction.lag.ms=1001",
            "",
        ),
    ] {
        assert_eq!(found(&setup(queue, jobs, "")), expected, "{queue}, {jobs}");
    }
}

#[test]
fn the_dead_letter_topic_must_take_and_keep_the_letters() {
    let unsuitable = "dead_letter_topic_unsuitable";
    let tiered = "remote.storage.enable=true";
    let large = "max.message.bytes=5000000";

    for (jobs, dlq, expected) in [
        ("", "errors.deadletterqueue.group.enable=false", unsuitable),
        ("", "cleanup.policy=compact", unsuitable),
        ("", "confluent.value.schema.validation=true", unsuitable),
        (large, "", "dead_letter_topic_too_small"),
        (large, large, ""),
        (tiered, "", "dead_letters_not_backed_up"),
        (tiered, tiered, ""),
    ] {
        assert_eq!(found(&setup("", jobs, dlq)), expected, "{jobs}, {dlq}");
    }

    let no_copies = "errors.deadletterqueue.copy.record.enable=false";
    assert_eq!(found(&setup(no_copies, large, "")), "");
    let tiny = setup(no_copies, "", "max.message.bytes=100");
    assert_eq!(found(&tiny), "dead_letter_topic_too_small");

    let mut table = setup("", "cleanup.policy=compact", "");
    table.has_bucket = true;
    assert_eq!(found(&table), "compacted dead_letters_not_backed_up");

    let mut looping = setup("", "", "");
    looping.topics.insert(name("dlq"));
    assert_eq!(found(&looping), "reads_own_dead_letters");
}

#[test]
fn a_missing_topic_is_a_problem_but_a_hidden_one_is_not() {
    let mut setup = setup("", "", "");
    setup.facts.insert(name("dlq"), TopicFacts::Missing);
    assert_eq!(found(&setup), "dead_letter_topic_missing");

    setup.facts.clear();
    assert_eq!(found(&setup), "");
}

#[test]
fn a_read_only_dead_letter_topic_is_normal_only_on_a_standby() {
    let mirrored = TopicFacts::Mirrored(TopicConfig::described(values(DEAD_LETTERS)));
    let mut setup = setup("", "", "");
    setup.facts.insert(name("dlq"), mirrored.clone());
    assert_eq!(found(&setup), "dead_letter_topic_read_only");

    setup.facts.insert(name("jobs"), mirrored);
    assert_eq!(found(&setup), "");
}
