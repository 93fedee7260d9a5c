//! The partitions, the settings and the traffic of a node.

use std::net::Ipv4Addr;

use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, ResourceKind, Rule, UserName,
};
use serde_json::json;

use super::closed::{ask_as, machines};
use super::security::set_up;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_node_are_listed_searched_and_paged() {
    let served = serve().await;
    served.become_ready().await;
    served.use_every_metric().await;
    let admin = served.client().await.admin();
    admin
        .create_topic("bills")
        .partitions(2)
        .send()
        .await
        .unwrap();
    let path = "/api/v1/nodes/1/partitions";
    let first = served.get(&format!("{path}?limit=2")).await;
    assert_eq!(
        (&first["total"], &first["next"]),
        (&json!(3), &json!("bills/1"))
    );
    let rest = served.get(&format!("{path}?after=bills/1")).await;
    let orders = &rest["partitions"][0];
    assert_eq!(orders["topic"], "orders");
    assert_eq!(
        (&orders["leader"], &orders["high_watermark"]),
        (&json!(1), &json!(1))
    );
    assert!(orders["size_bytes"].as_u64().unwrap() > 0, "{orders}");
    assert_eq!(served.get(&format!("{path}?search=BILL")).await["total"], 2);
    for (path, status) in [
        ("7/partitions", 404),
        ("7/settings", 404),
        ("x/settings", 400),
    ] {
        let (answered, _) = served
            .ask("GET", &format!("/api/v1/nodes/{path}"), "")
            .await;
        assert_eq!(answered, status, "{path}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_charts_include_the_traffic_before_the_first_visit() {
    let served = serve().await;
    served.become_ready().await;
    served.use_every_metric().await;
    for path in ["/api/v1/traffic", "/api/v1/nodes/1"] {
        let document = served.get(path).await;
        let is_positive = |series: &str| {
            let mut points = document["traffic"][series].as_array().unwrap().iter();
            points.any(|point| point[1].as_f64() > Some(0.0))
        };
        assert!(is_positive("produced_bytes_per_s"), "{document}");
        assert!(is_positive("commit_latency_ms"), "{document}");
        assert!(!is_positive("fetched_bytes_per_s"), "{document}");
        assert_eq!(document["traffic"]["missing"], json!([]));
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_require_describe_configs_and_traffic_requires_describe() {
    let certs = tempfile::tempdir().unwrap();
    let (of_node, browser) = machines(certs.path());
    let served = serve_in(of_node, true, true).await;
    served.become_ready().await;
    served.use_every_metric().await;
    set_up(&served, true).await;
    let as_ann = async |path: &str| {
        let (status, body) = ask_as(&served, &browser, "ann:secret", path).await;
        (status, serde_json::from_str::<Value>(&body).unwrap())
    };
    let (status, document) = as_ann("/api/v1/traffic").await;
    assert!(
        status.contains("200") && document["traffic"].is_null(),
        "{document}"
    );
    assert_eq!(as_ann("/api/v1/nodes/1/partitions").await.1["total"], 0);

    let (broker, address) = (served.node.broker(), Ipv4Addr::LOCALHOST.into());
    let admin = Principal::user(UserName::new("admin").unwrap(), address);
    for (operation, expected) in [
        (Operation::Describe, "403"),
        (Operation::DescribeConfigs, "200"),
    ] {
        let rule = AccessEdit::AddRule(Rule {
            kind: ResourceKind::Cluster,
            name: NamePattern::Any,
            user: Some(UserName::new("ann").unwrap()),
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(operation),
                address: None,
            },
        });
        broker.alter_access(&admin, vec![rule]).await.unwrap();
        let (status, document) = as_ann("/api/v1/nodes/1/settings").await;
        assert!(status.contains(expected), "{status} {document}");
        assert_eq!(
            document["settings"][0]["name"] == "node.id",
            expected == "200"
        );
    }
    served.stop().await;
}
