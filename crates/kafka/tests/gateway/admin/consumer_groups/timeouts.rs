//! The session timeout and heartbeat interval as settings of one group.

use floe_broker::NodeConfig;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource, IncrementalAlterableConfig,
    ListConfigResourcesRequest,
};
use floe_model::{GroupName, Level};

use super::*;
use crate::cluster::eventually;

const GROUP_RESOURCE: i8 = 32;
const INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION: &str = "consumer.session.timeout.ms";
const SHORT: [(&str, Option<&str>); 2] = [(INTERVAL, Some("100")), (SESSION, Some("1000"))];

impl Client {
    /// Sets or, for `None`, deletes settings of a group. A failure has its code and message.
    pub(crate) async fn configure_group(
        &mut self,
        group: &str,
        values: &[(&str, Option<&str>)],
    ) -> Result<(), (KafkaError, String)> {
        let config = |&(name, value): &(&str, Option<&str>)| IncrementalAlterableConfig {
            name: name.to_owned(),
            config_operation: i8::from(value.is_none()),
            value: value.map(str::to_owned),
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![IncrementalAlterConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: group.to_owned(),
                configs: values.iter().map(config).collect(),
            }],
            validate_only: false,
        };

        let result = self.call(1, &request).await.responses.remove(0);
        match result.error_code {
            KafkaError::NONE => Ok(()),
            code => Err((code, result.error_message.unwrap_or_default())),
        }
    }

    /// Describes `consumer.session.timeout.ms` of a group.
    pub(crate) async fn session_timeout(&mut self, group: &str) -> DescribeConfigsResourceResult {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: group.to_owned(),
                configuration_keys: Some(vec![SESSION.to_owned()]),
            }],
            include_synonyms: true,
            include_documentation: false,
        };
        let mut result = self.call(4, &request).await.results.remove(0);
        result.configs.remove(0)
    }
}

/// No member expires during a test, unless the group's own setting applies to it.
fn long_sessions(config: &mut NodeConfig) {
    config.consumer_groups.session_timeout_ms = 1_800_000;
}

fn members(cluster: &Cluster, node: u32) -> Vec<String> {
    let state = cluster.broker(node).metadata_state();
    let record = state.group(&GroupName::new(GROUP).unwrap());
    let ids = record.into_iter().flat_map(|it| it.members.keys());
    ids.map(|id| id.as_str().to_owned()).collect()
}

#[tokio::test]
async fn a_member_gets_the_new_interval_and_timeout_with_its_next_heartbeat() {
    let cluster = Cluster::start_with(1, long_sessions).await;
    cluster.make("orders", 2).await;
    let mut client = coordinator(&cluster).await;
    said(&mut client, &join("a")).await;
    let before = said(&mut client, &join("b")).await;
    assert_eq!(before.heartbeat_interval_ms, 5_000);

    client.configure_group(GROUP, &SHORT).await.unwrap();
    let after = said(&mut client, &beat("b", before.member_epoch)).await;
    assert_eq!(after.heartbeat_interval_ms, 100);

    // The other member has been silent for longer, but does not know the new interval yet.
    eventually("the end of the short session", async || {
        members(&cluster, 1) == ["a"]
    })
    .await;

    let reset = [(INTERVAL, None), (SESSION, None)];
    client.configure_group(GROUP, &reset).await.unwrap();
    let again = said(&mut client, &beat("a", 1)).await;
    assert_eq!(again.heartbeat_interval_ms, 5_000);
    cluster.stop().await;
}

#[tokio::test]
async fn the_next_coordinator_uses_the_groups_timeout() {
    let mut cluster = Cluster::start_with(3, long_sessions).await;
    cluster.make("orders", 2).await;
    let (node, mut client) = joined_at(&cluster, "a").await;
    client.configure_group(GROUP, &SHORT).await.unwrap();

    // A node that has the setting also has the earlier join.
    let survivor = node % 3 + 1;
    let described = cluster.connect(survivor).await.session_timeout(GROUP).await;
    assert_eq!(described.value.as_deref(), Some("1000"));

    cluster.kill_node(node).await;
    eventually("the end of the session", async || {
        members(&cluster, survivor).is_empty()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn values_are_validated_together_with_the_defaults_of_the_node() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.connect(1).await;
    let long = [(INTERVAL, Some("50000")), (SESSION, Some("60000"))];
    client.configure_group("long", &long).await.unwrap();

    for (group, name, value, reason) in [
        (GROUP, SESSION, Some("999"), "from 1000 to 1800000"),
        (GROUP, INTERVAL, Some("often"), "a whole number"),
        (GROUP, SESSION, Some("5000"), "(5000) must be below"),
        (GROUP, INTERVAL, Some("45000"), "(45000) must be below"),
        (GROUP, "consumer.colour", Some("red"), "not a setting"),
        ("long", SESSION, None, "(50000) must be below"),
    ] {
        let refused = client.configure_group(group, &[(name, value)]).await;
        let (code, message) = refused.unwrap_err();
        assert_eq!(code, KafkaError::INVALID_CONFIG, "{message}");
        assert!(message.contains(reason), "{message}");
    }

    let default = client.session_timeout(GROUP).await;
    assert_eq!(default.value.as_deref(), Some("45000"));
    assert!(!default.read_only);

    let own = client.session_timeout("long").await;
    let values = Vec::from_iter(own.synonyms.iter().map(|it| it.value.as_deref()));
    assert_eq!(values, [Some("60000"), Some("45000")]);
    assert_eq!(own.config_source, 8);
    cluster.stop().await;
}

#[tokio::test]
async fn the_settings_require_their_feature_level() {
    let older = |config: &mut NodeConfig| config.level_newest = Level::LARGE_GROUPS.previous();
    let cluster = Cluster::start_with(1, older).await;
    let mut client = cluster.connect(1).await;

    let (code, message) = client.configure_group(GROUP, &SHORT).await.unwrap_err();
    assert_eq!(code, KafkaError::INVALID_CONFIG);
    assert!(message.contains("feature level 18"), "{message}");
    cluster.stop().await;
}

#[tokio::test]
async fn the_settings_create_no_group_and_outlast_its_deletion() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 2).await;
    let mut client = coordinator(&cluster).await;
    let own = [(SESSION, Some("600000"))];
    client.configure_group(GROUP, &own).await.unwrap();
    let list = ListGroupsRequest::default();
    assert_eq!(client.call(5, &list).await.groups, []);

    said(&mut client, &join("a")).await;
    let listed = client.call(5, &list).await.groups;
    let types = Vec::from_iter(listed.iter().map(|it| it.group_type.to_lowercase()));
    assert_eq!(types, ["consumer"]);

    said(&mut client, &beat("a", -1)).await;
    let delete = DeleteGroupsRequest {
        groups_names: vec![GROUP.to_owned()],
    };
    let deleted = client.call(2, &delete).await;
    assert_eq!(deleted.results[0].error_code, KafkaError::NONE);
    let kept = client.session_timeout(GROUP).await;
    assert_eq!(kept.value.as_deref(), Some("600000"));

    let configured = ListConfigResourcesRequest {
        resource_types: vec![GROUP_RESOURCE],
    };
    assert_eq!(client.call(1, &configured).await.config_resources.len(), 1);
    let reset = [(SESSION, None)];
    client.configure_group(GROUP, &reset).await.unwrap();
    let state = cluster.broker(1).metadata_state();
    assert_eq!(state.shares().names().count(), 0);
    cluster.stop().await;
}

#[tokio::test]
async fn the_budget_of_the_metadata_bounds_the_settings() {
    let small = |config: &mut NodeConfig| config.state_limits.topics_bytes = 16 << 10;
    let cluster = Cluster::start_with(1, small).await;
    let mut client = cluster.connect(1).await;

    let mut accepted = 0;
    let message = loop {
        match client
            .configure_group(&format!("g{accepted}"), &SHORT)
            .await
        {
            Ok(()) => accepted += 1,
            Err((_, message)) => break message,
        }
        assert!(accepted <= 8, "each name counts for at least 2 KiB");
    };
    assert!(message.contains("limits."), "{message}");

    let reset = [(INTERVAL, None), (SESSION, None)];
    client.configure_group("g0", &reset).await.unwrap();
    client.configure_group("h0", &SHORT).await.unwrap();
    cluster.stop().await;
}
