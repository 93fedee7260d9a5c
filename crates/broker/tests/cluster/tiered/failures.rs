//! A failing bucket, leader or object delays records, and never loses or skips them.

use floe_model::NodeId;
use floe_rpc::Severity;

use super::*;
use crate::findings::{finding, found};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_leave_no_gap_when_leaders_fail_and_responses_are_lost() {
    let (mut cluster, key) = start(3, &ONLY_REMOTE).await;
    set_fault(&cluster, LOSSY, true);
    for round in 0..4 {
        write(&cluster, key, round * 20..round * 20 + 20).await;
        let (leader, _) = cluster.leader(key).await;
        cluster.stop_node(leader).await;
        cluster.start_node(leader).await;
        cluster.ready().await;
    }
    all_remote(&cluster, key).await;
    for broker in cluster.brokers() {
        assert_serves(&broker, key, 0..160).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn during_an_outage_records_stay_local_trims_work_and_doctor_reports_it() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    let broker = cluster.broker(1);
    write(&cluster, key, 0..10).await;
    all_remote(&cluster, key).await;
    set_fault(&cluster, DOWN, true);
    write(&cluster, key, 10..40).await;
    found(
        &broker,
        "remote_uploads_failing",
        Severity::Warning,
        &["the bucket is down", "its disk"],
    )
    .await;
    assert_eq!(
        offset(&cluster, key, OffsetSought::LocalStart).await,
        Some(20)
    );
    assert_eq!(read(&broker, key, 0, 50).await, Ok(Vec::new()));
    assert_serves(&broker, key, 20..80).await;
    // This lies inside a batch, and beyond the uploaded offset.
    broker.delete_records(key, Some(Offset(31))).await.unwrap();
    set_fault(&cluster, DOWN, false);
    all_remote(&cluster, key).await;
    assert_serves(&broker, key, 31..80).await;
    assert_eq!(finding(&broker, "remote_uploads_failing"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_or_damaged_object_is_a_retriable_error_until_it_is_back() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    let broker = cluster.broker(1);
    write(&cluster, key, 0..20).await;
    all_remote(&cluster, key).await;
    let (first, intact) = objects(&cluster)
        .into_iter()
        .map(|it| (it.clone(), std::fs::read(it).unwrap()))
        .next()
        .unwrap();
    let mut damaged = intact.clone();
    damaged[100] ^= 1;
    for (content, cause) in [(None, "does not exist"), (Some(damaged), "checksum")] {
        match content {
            Some(bytes) => std::fs::write(&first, bytes).unwrap(),
            None => std::fs::remove_file(&first).unwrap(),
        }
        eventually("an error and a finding", async || {
            let outcome = read(&broker, key, 0, 50).await;
            assert!(
                outcome == Ok(Vec::new()) || outcome == Err(Error::StorageFailed),
                "{outcome:?}"
            );
            outcome.is_err()
                && finding(&broker, "remote_records_unreadable")
                    .is_some_and(|it| it.what.contains(cause))
        })
        .await;
    }
    std::fs::write(&first, intact).unwrap();
    assert_serves(&broker, key, 0..40).await;
    assert_eq!(finding(&broker, "remote_records_unreadable"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_folder_or_none_uploads_nothing() {
    let (mut cluster, key) = start(1, &ONLY_REMOTE).await;
    write(&cluster, key, 0..1).await;
    all_remote(&cluster, key).await;
    let elsewhere = |config: &mut NodeConfig| {
        tiered(config);
        use_folder(config, "other");
    };
    for (round, tune, name, severity) in [
        (
            1,
            elsewhere as fn(&mut NodeConfig),
            "remote_uploads_failing",
            Severity::Warning,
        ),
        (2, often, "remote_not_configured", Severity::Error),
    ] {
        cluster.stop_node(NodeId(1)).await;
        cluster.tune(tune);
        cluster.start_node(NodeId(1)).await;
        write(&cluster, key, round..round + 1).await;
        found(&cluster.broker(1), name, severity, &[]).await;
        assert_eq!(
            offset(&cluster, key, OffsetSought::LocalStart).await,
            Some(2)
        );
    }
    assert_eq!(
        std::fs::read_dir(beside_nodes(&cluster, "other"))
            .unwrap()
            .count(),
        0
    );
    assert_eq!(
        read(&cluster.broker(1), key, 0, 10).await,
        Err(Error::StorageFailed)
    );
    let refusal = alter(&cluster, &ONLY_REMOTE).await.unwrap_err().to_string();
    assert!(refusal.contains("remote.url"), "{refusal}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_another_folder_hands_over_to_a_node_that_can_read() {
    let (mut cluster, key) = start(3, &ONLY_REMOTE).await;
    write(&cluster, key, 0..10).await;
    all_remote(&cluster, key).await;
    let (preferred, _) = cluster.leader(key).await;
    cluster.stop_node(preferred).await;
    let mut config = cluster.config(preferred);
    use_folder(&mut config, "other");
    let wrong = cluster.start_node_in(config, Env::real().unwrap()).await;
    let words = ["avoids leading", "not the bucket"];
    found(&wrong, "remote_bucket_unusable", Severity::Error, &words).await;
    crate::compaction::make_leader(&cluster, key, preferred).await;
    eventually("another node to lead", async || {
        cluster.leader(key).await.0 != preferred
    })
    .await;
    assert_serves(&cluster.leader(key).await.1, key, 0..20).await;

    let other = beside_nodes(&cluster, "other");
    std::fs::remove_dir(&other).unwrap();
    std::os::unix::fs::symlink(beside_nodes(&cluster, "bucket"), other).unwrap();
    eventually("the finding to end", async || {
        finding(&wrong, "remote_bucket_unusable").is_none()
    })
    .await;
    cluster.stop().await;
}
