//! Tests an exposed topic for `floe apps serve --check`, without writing to it.

use floe_client::{Client, ErrorKind, ProducerPool, Record};

use crate::service::CLUSTER_TIMEOUT;
use crate::writing::rules::TopicRules;
use crate::{Schemas, TopicConfig};

/// The result of [`check_topic`]. Each text follows the topic's name.
#[derive(Debug)]
pub struct TopicCheck {
    /// What must be fixed.
    pub problems: Vec<String>,
    /// What may be intended.
    pub warning: Option<String>,
}

/// Returns what would keep clients from reading or writing the topic.
pub async fn check_topic(
    client: &Client,
    schemas: &dyn Schemas,
    topic: &str,
    config: &TopicConfig,
) -> TopicCheck {
    let admin = client.admin().timeout(CLUSTER_TIMEOUT);
    let info = match Box::pin(admin.describe_topic(topic)).await {
        Ok(info) => info,
        Err(error) => {
            return TopicCheck {
                problems: vec![format!("cannot be used: {error}")],
                warning: None,
            };
        }
    };
    let mut problems = Vec::new();
    let mut warning = None;

    let reading = Box::pin(async {
        let table = client.table(topic).await?.timeout(CLUSTER_TIMEOUT);
        table.get("floe.apps.check").await
    });
    if let Err(error) = reading.await {
        // A topic that clients only write to needs no key index.
        if error.kind() == ErrorKind::InvalidInput && error.access().is_none() {
            warning = Some(format!("serves no gets or watches: {error}"));
        } else {
            problems.push(format!("cannot be read: {error}"));
        }
    }

    let writer = ProducerPool::default().writer(client);
    if let Err(error) = Box::pin(writer.check_access(topic, CLUSTER_TIMEOUT)).await {
        problems.push(format!("cannot be written: {error}"));
    }
    if let Err(refusal) = TopicRules::of(&info, config).check(&Record::new("").key("")) {
        problems.push(format!("cannot be written: {refusal}"));
    }

    if let Some(subject) = &config.subject {
        let encoding = async {
            schemas
                .encoder(subject, config.message.clone())
                .await?
                .encode(Vec::new())
                .await
        };
        if let Err(error) = encoding.await {
            problems.push(format!("cannot use the subject '{subject}': {error}"));
        }
    }

    TopicCheck { problems, warning }
}
