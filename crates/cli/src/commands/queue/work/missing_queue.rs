//! Creates the queue that a worker names, with the settings of `floe queue create` as far as its ACLs allow.
//!
//! Invariants:
//! - Settings that were stored under the queue's name beforehand are kept. They can be read only once the queue exists.
//! - The queue gets its topics together with its settings. Until then, every worker that starts completes the creation.

use std::collections::BTreeMap;

use floe_admin::queues::{DeadLetterTopic, INITIAL_QUEUE_SETTINGS};
use floe_client::{AccessFault, Admin, Error, ErrorKind, QueueDescription};
use floe_metadata::DEAD_LETTER_TOPIC;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use crate::commands::queue::review::Planned;
use crate::commands::queue::settings::{announce_creation, with};
use crate::commands::queue::{dead_letter_topic, explain, similar_queue};
use crate::connect::connection::Connection;

/// Whether the queue has only been created, and has no settings, topics or members yet.
fn is_blank(queue: &QueueDescription) -> bool {
    let has_defaults =
        !queue.settings.is_empty() && queue.settings.iter().all(|setting| setting.is_default);
    has_defaults && queue.topics.is_empty() && queue.members == 0
}

/// Creates the queue unless it exists.
pub(super) async fn create(
    connection: &Connection,
    queue: &str,
    topics: &[String],
) -> Result<(), CommandError> {
    let admin = connection.working_admin();
    let explain = |error| explain(connection, &error, queue);

    match admin.describe_queue(queue).await {
        Ok(found) if !is_blank(&found) => {
            Box::pin(announce_new_topics(connection, &found, topics)).await;
            return Ok(());
        }
        // Joining reports which ACLs are missing, if any.
        Err(error) if error.access().is_some() => return Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(explain(error)),
        Ok(_) | Err(_) => {}
    }

    let letters = dead_letter_topic::suiting(connection, topics).await?;
    if let Some(meant) = similar_queue(connection, queue).await {
        say(format_args!(
            "warning: there is no queue '{queue}' yet; did you mean '{meant}'?"
        ));
    }

    match admin.alter_queue(queue).create().send().await {
        Ok(()) => configure(connection, queue, topics, letters)
            .await
            .map_err(explain),
        Err(error) if error.access() == Some(AccessFault::Denied) => {
            say(format_args!(
                "warning: creating queue '{queue}' with Kafka's defaults, so it has no backoff and discards the records \
                 that it gives up: {error}"
            ));
            Ok(())
        }
        Err(error) => Err(explain(error)),
    }
}

/// A worker's first fetch adds its topics to the queue.
async fn announce_new_topics(connection: &Connection, queue: &QueueDescription, topics: &[String]) {
    let mut planned = Planned::unchanged(queue);
    planned.add(topics);

    if planned.topics.len() > queue.topics.len() {
        planned.review(connection, queue.group.as_str()).await;
    }
}

async fn stored_settings(admin: &Admin, queue: &str) -> Result<BTreeMap<String, String>, Error> {
    let settings = admin.describe_queue(queue).await?.settings.into_iter();
    let stored = settings.filter(|setting| !setting.is_default);
    Ok(stored
        .map(|setting| (setting.name, setting.value))
        .collect())
}

/// Gives a new queue its topics, the initial settings that it lacks, and a dead-letter topic if possible.
async fn configure(
    connection: &Connection,
    queue: &str,
    topics: &[String],
    letters: DeadLetterTopic,
) -> Result<(), Error> {
    let admin = connection.working_admin();
    let stored = stored_settings(&admin, queue).await?;
    let mut settings = BTreeMap::from(
        INITIAL_QUEUE_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    settings.retain(|key, _| !stored.contains_key(key));

    if stored.contains_key(DEAD_LETTER_TOPIC) {
        // Whoever has chosen that topic has also decided what it receives.
        settings.retain(|key, _| !key.starts_with("errors.deadletterqueue."));
    } else {
        let target = DeadLetterTopic::default_name(queue);
        let naming = admin.alter_queue(queue).config(DEAD_LETTER_TOPIC, &target);
        let prepared = async {
            with(naming, topics, &settings)
                .validate_only()
                .send()
                .await?;
            letters.prepare(&admin, &target).await
        };

        match prepared.await {
            Ok(()) => drop(settings.insert(DEAD_LETTER_TOPIC.to_owned(), target)),
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => say(format_args!(
                "warning: '{target}' cannot become the dead-letter topic: {error}"
            )),
        }
    }

    with(admin.alter_queue(queue), topics, &settings)
        .send()
        .await?;

    let target = settings
        .get(DEAD_LETTER_TOPIC)
        .or(stored.get(DEAD_LETTER_TOPIC));
    announce_creation(queue, target.map_or("", String::as_str));

    let created = Planned::created(connection, queue, settings, topics).await;
    Box::pin(created.review(connection, queue)).await;
    Ok(())
}
