//! Cluster-wide topic defaults, which are the settings of the broker with the empty name.

use super::*;

const AGE: &str = "log.retention.ms";

fn sources(entry: &DescribeConfigsResourceResult) -> (&str, Vec<i8>) {
    assert_eq!(entry.config_source, entry.synonyms[0].source);
    let sources = entry.synonyms.iter().map(|synonym| synonym.source);
    (entry.value.as_deref().unwrap(), sources.collect())
}

async fn names(client: &mut Client) -> Vec<String> {
    let found = describe(client, BROKER, "", None).await;
    found.configs.into_iter().map(|entry| entry.name).collect()
}

#[tokio::test]
async fn a_cluster_default_ranks_between_the_topic_and_the_node() {
    let cluster = Cluster::start(1).await;
    cluster.make("topic", 1).await;
    let client = &mut cluster.connect(1).await;
    let edits = [(AGE, 0, Some("-1")), ("num.partitions", 0, Some("3"))];
    assert_eq!(edit_one(client, BROKER, "", &edits, false).await.1, "");
    assert_eq!(names(client).await, [AGE, "num.partitions"]);
    assert_eq!(
        sources(&one(client, "retention.ms").await),
        ("-1", vec![3, 5])
    );
    let node = describe(client, BROKER, "1", Some(&["num.partitions"])).await;
    assert_eq!(sources(&node.configs[0]), ("3", vec![3, 4]));
    let plan = floe_broker::api::TopicPlan {
        name: floe_model::TopicName::new("new").unwrap(),
        partitions: None,
        replication: None,
        nodes: None,
        configs: [].into(),
    };
    let planned = cluster
        .broker(1)
        .make_topic(plan, floe_broker::api::Intent::Check)
        .await;
    assert_eq!(planned.unwrap().partitions, 3);
    edit(client, &[("retention.ms", 0, Some("9"))], false).await;
    assert_eq!(
        sources(&one(client, "retention.ms").await),
        ("9", vec![1, 3, 5])
    );

    edit_one(client, BROKER, "1", &[(AGE, 1, None)], false).await;
    edit_one(client, BROKER, "", &[("num.partitions", 1, None)], false).await;
    assert_eq!(names(client).await, [AGE]);
    client
        .call(2, &replace(BROKER, "", &[("log.roll.ms", Some("5"))]))
        .await;
    assert_eq!(names(client).await, ["log.roll.ms"]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_dry_run_or_one_invalid_setting_changes_no_default() {
    let cluster = Cluster::start(1).await;
    let client = &mut cluster.connect(1).await;
    let valid = (AGE, 0, Some("5"));
    assert_eq!(edit_one(client, BROKER, "", &[valid], true).await.1, "");
    for (name, code) in [
        ("message.max.bytes", KafkaError::INVALID_CONFIG),
        (
            "leader.replication.throttled.rate",
            KafkaError::INVALID_CONFIG,
        ),
        ("log.dirs", KafkaError::INVALID_REQUEST),
        (AGE, KafkaError::INVALID_REQUEST),
    ] {
        let edits = [valid, (name, 0, Some("x"))];
        assert_eq!(
            edit_one(client, BROKER, "", &edits, false).await.0,
            code,
            "{name}"
        );
    }
    assert!(names(client).await.is_empty());
    cluster.stop().await;
}
