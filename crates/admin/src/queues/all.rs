//! Describes all queues that the user may describe, for the warnings of a change.

use floe_client::{Admin, Error, ErrorKind, QueueDescription, TopicName};
use floe_metadata::KEY_ORDERING;
use futures::{FutureExt as _, StreamExt as _};

/// The number of queues that are described at the same time.
const DESCRIBED_AT_ONCE: usize = 16;

/// Adds the queues to `queues`, which after an error has only some of them.
///
/// # Errors
/// The queues cannot be listed, or one cannot be described.
pub async fn describe_all(admin: &Admin, queues: &mut Vec<QueueDescription>) -> Result<(), Error> {
    let names = match admin.queues().await {
        Ok(names) => names,
        // A cluster of a release without queues has none.
        Err(error) if error.kind() == ErrorKind::Incompatible => return Ok(()),
        Err(error) if error.access().is_some() => return Ok(()),
        Err(error) => return Err(error),
    };

    let mut requests = Vec::new();
    for name in names {
        requests.push(admin.describe_queue(name.to_string()).boxed());
    }

    let mut responses = futures::stream::iter(requests).buffered(DESCRIBED_AT_ONCE);
    while let Some(response) = responses.next().await {
        match response {
            Ok(queue) => queues.push(queue),
            Err(error) if error.access().is_some() || error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The ordered queues that read a topic, as far as they can be described.
pub async fn ordered_queues_of(admin: &Admin, topic: &TopicName) -> Vec<String> {
    let mut queues = Vec::new();
    // A warning never blocks a change.
    drop(describe_all(admin, &mut queues).await);

    queues.retain(|queue| {
        let mut settings = queue.settings.iter();
        let is_ordered = settings.any(|it| it.name == KEY_ORDERING && it.value == "true");
        is_ordered && queue.topics.iter().any(|it| it.name == *topic)
    });
    queues.iter().map(|it| it.group.to_string()).collect()
}
