//! `floe apply` and `floe export` against real nodes.

mod teams;

use std::fs;
use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::process::{Node, refused, stdout};

pub(crate) const SHOP: &str = r#"
[[topic]]
name = "shop.orders"
partitions = 2
retention.ms = "30d"

[[queue]]
name = "mailer"
topics = ["shop.orders"]
share.delivery.count.limit = 3

[[schema]]
subject = "money"
type = "avro"
text = '{"type":"record","name":"Money","fields":[{"name":"cents","type":"int"}]}'

[[schema]]
subject = "invoice"
compatibility = "full"
references = [{ name = "Money", subject = "money" }]
type = "avro"
text = '{"type":"record","name":"Invoice","fields":[{"name":"sum","type":"Money"}]}'

[[acl]]
allow = "billing"
producer = true
topic_prefix = "shop."

[[quota]]
user = "billing"
producer_byte_rate = "1MiB"
"#;

struct Site {
    node: Node,
    home: TempDir,
}

impl Site {
    fn start() -> Self {
        let home = TempDir::new().unwrap();
        Self {
            node: Node::start_set(home.path(), &[]),
            home,
        }
    }

    /// Runs a command as the local administrator.
    fn run(&self, command: &str, input: &str) -> Output {
        let data = self.home.path().join("data");
        let mut words = vec!["--local", data.to_str().unwrap()];
        words.extend(command.split(' '));
        self.node.floe(&words, input.as_bytes())
    }

    fn ok(&self, command: &str, input: &str) -> String {
        let output = self.run(command, input);
        refused(&output, 0, &[]);
        stdout(&output)
    }
}

#[test]
fn an_export_changes_nothing_here_and_rebuilds_another_cluster() {
    let site = Site::start();
    let difference = site.ok("apply - --dry-run", SHOP);
    assert!(
        difference.contains("+ topic shop.orders\n    partitions: 2\n    retention.ms: 30d"),
        "{difference}"
    );
    assert_eq!(site.ok("export -o json", ""), "{}\n");
    assert_eq!(site.ok("apply -", SHOP), difference);
    assert_eq!(site.ok("apply -", SHOP), "");

    // The invoice now imports an older version, the queue has Kafka's defaults, and the topics inherit a setting.
    let money = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#;
    site.ok("schema create money - --type avro", money);
    site.ok(
        "queue alter mailer --unset share.retry.backoff.ms,errors.deadletterqueue.topic.name",
        "",
    );
    site.ok("topic defaults --set retention.bytes=2Gi -y", "");

    let export = site.ok("export", "");
    assert!(!export.contains("retention.bytes"), "{export}");
    assert_eq!(
        site.ok("apply - --remove-acls --remove-quotas", &export),
        ""
    );

    let other = Site::start();
    other.ok("apply -", &export);
    assert_eq!(other.ok("export", ""), export);
}

#[test]
fn a_file_with_an_error_changes_nothing() {
    let site = Site::start();
    site.ok("apply -", SHOP);
    let before = site.ok("export", "");

    let path = site.home.path().join("shop.toml");
    fs::write(site.home.path().join("money.avsc"), "\"string\"").unwrap();
    let valid = "[[quota]]|user = 'new'|producer_byte_rate = 1|[[topic]]|name = 'new'";

    for (entry, words) in [
        (
            "[[topic]]|name = 'shop.orders'|partitions = 1",
            "can only increase",
        ),
        ("[[topic]]|name = 'other'|replication = 3", "replication"),
        (
            "[[topic]]|name = 'other'|remote.storage.enable = true",
            "remote.url",
        ),
        (
            "[[queue]]|name = 'q'|topics = ['new', 'absent']",
            "'absent'",
        ),
        (
            "[[queue]]|name = 'q'|share.delivery.count.limit = 1",
            "from 2 to",
        ),
        (
            "[[queue]]|name = 'q'|[[topic]]|name = 'dlq.q'",
            "dead letters",
        ),
        (
            "[[schema]]|subject = 'money'|file = 'money.avsc'",
            "incompatible with version 1",
        ),
        (
            "[[schema]]|subject = 's'|text = '{'|type = 'avro'",
            "invalid schema",
        ),
    ] {
        fs::write(&path, format!("{valid}|{entry}").replace('|', "\n")).unwrap();
        let output = site.run(&format!("apply {}", path.display()), "");
        assert!(!output.status.success(), "{entry}");
        refused(
            &output,
            output.status.code().unwrap(),
            &["shop.toml:8: ", words],
        );
    }

    assert_eq!(site.ok("export", ""), before);
}

#[test]
fn losses_and_removals_need_their_flags_and_topics_remain() {
    let site = Site::start();
    site.ok("apply -", SHOP);
    let before = site.ok("export", "");

    // The first omits the retention, and the default is shorter.
    let losses = [
        "[[topic]]\nname = 'shop.orders'",
        "[[queue]]\nname = 'mailer'\nerrors.deadletterqueue.topic.name = ''",
        "[[topic]]\nname = 'dlq.mailer'",
    ];
    for file in losses {
        refused(
            &site.run("apply - --yes", file),
            2,
            &["stdin:1", "--accept-loss"],
        );
    }
    refused(&site.run("apply - --remove-acls", ""), 2, &["is empty"]);
    assert_eq!(site.ok("export", ""), before);

    let letters = "[[topic]]\nname = 'dlq.mailer'\nerrors.deadletterqueue.group.enable = true";
    assert!(
        !site
            .ok("apply - --dry-run", letters)
            .contains("max.message.bytes")
    );

    let renamed = SHOP.replace("billing", "sales");
    refused(
        &site.run("apply -", &renamed),
        0,
        &["--remove-acls", "--remove-quotas"],
    );
    assert_eq!(site.ok("export", "").matches("billing").count(), 2);
    site.ok("apply - --remove-acls --remove-quotas", &renamed);
    assert_eq!(site.ok("export", ""), before.replace("billing", "sales"));

    let result: Value =
        serde_json::from_str(&site.ok("apply - --accept-loss -o json", losses[0])).unwrap();
    assert_eq!(result["changes"][0]["loses"], "records older than 7d");
    assert_eq!(result["changes"][0]["applied"], true);

    let topics = site.ok("export --only topics", "");
    assert!(
        topics.contains("dlq.mailer") && !topics.contains("30d"),
        "{topics}"
    );
}

#[test]
fn a_node_without_a_majority_is_not_trusted_to_know_the_topics() {
    let cluster = Cluster::up_for_failover(3);
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("topics.toml");
    fs::write(&file, "[[topic]]\nname = \"orders\"\npartitions = 1\n").unwrap();
    let apply = ["apply", file.to_str().unwrap()];
    let applied = cluster.floe(&apply);
    assert!(applied.status.success(), "{applied:?}");

    cluster.kill(2);
    cluster.kill(3);

    refused(&cluster.floe(&apply), 4, &[]);
    refused(&cluster.floe(&["export", "--only", "topics"]), 4, &[]);
}
