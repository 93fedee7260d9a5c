//! What a mirror selects and leaves out, and the promotions that it refuses.

use floe_client::SourceProblem;

use super::*;

async fn create(site: &Site, topic: &str) {
    site.admin()
        .create_topic(topic)
        .partitions(1)
        .send()
        .await
        .unwrap();
}

async fn select(site: &Site, patterns: &str) {
    let addition = MirrorAction::Add {
        topics: patterns.split(',').map(str::to_owned).collect(),
        groups: None,
        rate: None,
        replace: Vec::new(),
    };
    site.change(addition).await.unwrap();
}

async fn left_out(site: &Site) -> Vec<SourceProblem> {
    match site.change(MirrorAction::Refresh).await.unwrap() {
        MirrorOutcome::Added(report) => report.problems,
        _ => Vec::new(),
    }
}

#[track_caller]
fn assert_names(problems: &[SourceProblem], words: &str, is_blocking: bool) {
    let found = problems.iter().find(|it| it.text.contains(words));
    assert_eq!(
        found.map(|it| it.is_blocking),
        Some(is_blocking),
        "{words}: {problems:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_selected_is_copied_or_named_and_a_hopeless_promotion_never_begins() {
    let (old, new) = Site::pair(1, &[("confluent.key.schema.validation", "true")]).await;
    create(&old, "tmp-1").await;
    create(&old, "__beat").await;
    old.commit(5000).await;

    let all = ["*".to_owned()];
    let report = new.admin().check_source(&name(), &all, &all).await.unwrap();
    assert_names(&report.problems, "'__beat' is not copied", false);
    assert_names(&report.problems, "beyond the end of orders/0", false);

    select(&new, "*,!tmp*").await;
    create(&new, "both").await;
    create(&old, "both").await;
    let problems = left_out(&new).await;
    assert_names(&problems, "'both' is not copied", true);
    assert_names(&problems, "'__beat' is not copied", false);

    select(&new, "!both,__beat").await;
    let problems = left_out(&new).await;
    assert_names(&problems, "registry has a subject", false);
    assert_eq!(problems.len(), 1, "{problems:?}");

    let mirrored = new.admin().mirrors().await.unwrap().remove(0).topics;
    let topics = Vec::from_iter(mirrored.into_iter().map(|it| it.name));
    assert_eq!(
        Vec::from_iter(topics.iter().map(TopicName::as_str)),
        ["__beat", TOPIC]
    );

    old.admin().delete_topic("__beat").await.unwrap();
    let promotion = MirrorAction::Promote {
        topics,
        idle_ms: 100,
        timeout_ms: 25_000,
    };
    let refusal = new.change(promotion).await.unwrap_err();
    assert!(
        refusal.contains("no longer has the topic '__beat'"),
        "{refusal}"
    );
    assert_eq!(new.status().await.phase, MirrorPhase::Mirroring);

    new.admin().delete_topic("__beat").await.unwrap();
    create(&old, "__beat").await;
    assert_names(&left_out(&new).await, "deleted in this cluster", false);

    new.begin_promotion(100, 25_000).await;
    assert_eq!(new.cutover().await, 0);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_names_the_topics_with_two_replicas() {
    let (old, new) = tokio::join!(Box::pin(Site::start(3)), Box::pin(Site::start(1)));
    new.point_at(&old);
    for (topic, replicas) in [("pair", 2), ("triple", 3)] {
        let request = old.admin().create_topic(topic).partitions(1);
        request.replication(replicas).send().await.unwrap();
    }

    let all = ["*".to_owned()];
    eventually("the warning", async || {
        let report = new.admin().check_source(&name(), &all, &all).await.unwrap();
        let mut warnings = report.problems.iter().filter(|it| !it.is_blocking);
        warnings.any(|it| it.text.contains("two at the source: pair;"))
    })
    .await;
    old.stop(new).await;
}
