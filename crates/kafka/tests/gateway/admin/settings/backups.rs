//! Changes of settings that would take a topic out of the backups by omission.

use std::sync::Arc;

use floe_broker::NodeConfig;
use floe_env::{Env, FolderBucket};

use super::*;

const TIERING: &str = "remote.storage.enable";

fn tier_new_topics(config: &mut NodeConfig) {
    let folder = config.data_dir.with_file_name("bucket");
    std::fs::create_dir_all(&folder).unwrap();
    config.remote.bucket = Some(Arc::new(FolderBucket::new(folder, &Env::real().unwrap())));
    config.remote.tiers_new_topics = true;
}

async fn is_tiered(client: &mut Client) -> bool {
    one(client, TIERING).await.value.as_deref() == Some("true")
}

#[tokio::test]
async fn a_tool_that_knows_nothing_of_tiering_keeps_working_and_keeps_the_topic_tiered() {
    let cluster = Cluster::start_with(1, tier_new_topics).await;
    cluster.make("topic", 1).await;
    let mut client = cluster.connect(1).await;

    let complete = replace(TOPIC, "topic", &[("segment.ms", Some("3600000"))]);
    let response = client.call(2, &complete).await.responses.remove(0);
    assert_eq!(response.error_message, None);
    assert_eq!(
        one(&mut client, "segment.ms").await.value.unwrap(),
        "3600000"
    );
    assert!(is_tiered(&mut client).await);

    let (error, message) = edit(&mut client, &[(TIERING, 1, None)], false).await;
    assert_eq!(error, KafkaError::NONE, "{message}");
    assert!(is_tiered(&mut client).await);

    let (error, _) = edit(&mut client, &[(TIERING, 0, Some("false"))], false).await;
    assert_eq!(error, KafkaError::INVALID_CONFIG);

    let deliberate = [
        (TIERING, 0, Some("false")),
        ("remote.log.delete.on.disable", 0, Some("true")),
    ];
    let (error, message) = edit(&mut client, &deliberate, false).await;
    assert_eq!(error, KafkaError::NONE, "{message}");
    assert!(!is_tiered(&mut client).await);
    cluster.stop().await;
}
