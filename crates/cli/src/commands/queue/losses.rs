//! Counts the jobs that queues lose when one command removes records from any number of topics.
//!
//! Invariants:
//! - Nothing here fails a command. The queues that the user may not describe are left out.
//! - Without a removal, no request is made. A topic that no queue uses costs none either.

use std::collections::BTreeMap;

use floe_admin::offsets::{LogPosition, find_group_offsets};
use floe_admin::queues::{
    DroppedJobs, QueueImpact, Removal, TopicsChange, describe_all, queue_settings,
};
use floe_client::{Admin, Error, QueueDescription, TopicName};

use super::check::CHECK_TIMEOUT;
use crate::connect::connection::Connection;

/// Examines removals that have not been made. The result has no conflicts, because the topics remain or come back.
pub(crate) async fn count(
    connection: &Connection,
    removals: BTreeMap<TopicName, Removal>,
) -> QueueImpact {
    let mut impact = QueueImpact::default();
    if removals.is_empty() {
        return impact;
    }

    let admin = connection.admin_with_default_timeout(CHECK_TIMEOUT);
    let mut queues = Vec::new();
    let mut outcome = Box::pin(describe_all(&admin, &mut queues)).await;

    for (name, mut removal) in removals {
        let writers = Vec::from_iter(queues.iter().filter(|it| sends_letters_to(it, &name)));
        let mut readers = Vec::new();
        for queue in &queues {
            let topic = queue.topics.iter().find(|it| it.name == name);
            readers.extend(topic.map(|it| (queue.group.as_str(), it)));
        }
        if readers.is_empty() && writers.is_empty() {
            continue;
        }

        // Each further request could take the whole timeout. An age that is not resolved still gives an upper bound.
        if outcome.is_ok() {
            outcome = resolve_age(&admin, &name, &mut removal, connection.now_ms()).await;
        }
        for (queue, topic) in readers {
            let dropped = DroppedJobs::count(queue, topic, &removal);
            impact.dropped_jobs.extend(dropped);
        }

        let is_sound = outcome.is_ok() && impact.queues_unchecked.is_none();
        if is_sound && Box::pin(may_have_letters(&admin, &name, &writers)).await {
            Box::pin(count_letters(connection, &name, removal, &mut impact)).await;
        }
    }

    if let Err(error) = outcome {
        impact.queues_unchecked = Some(error.to_string());
    }
    impact
}

fn sends_letters_to(queue: &QueueDescription, topic: &TopicName) -> bool {
    queue_settings(queue).dead_letter_topic.as_ref() == Some(topic)
}

/// Replaces an age with the offsets of the first records that are young enough.
async fn resolve_age(
    admin: &Admin,
    topic: &TopicName,
    removal: &mut Removal,
    now_ms: i64,
) -> Result<(), Error> {
    if let Removal::OlderThan(age_ms) = *removal {
        let time = LogPosition::Time(now_ms.saturating_sub_unsigned(age_ms).max(0));
        let offsets = Box::pin(find_group_offsets(admin, topic.as_str(), time)).await?;
        *removal = Removal::Before(offsets);
    }
    Ok(())
}

/// Spares the dead-letter topics without pending letters their count, which describes every queue again.
async fn may_have_letters(admin: &Admin, topic: &TopicName, queues: &[&QueueDescription]) -> bool {
    for queue in queues {
        let pending = admin.pending_dead_letters(queue.group.as_str(), topic.as_str());
        if !matches!(pending.await, Ok(0)) {
            return true;
        }
    }
    false
}

async fn count_letters(
    connection: &Connection,
    topic: &TopicName,
    removal: Removal,
    impact: &mut QueueImpact,
) {
    let change = if let Removal::Before(offsets) = removal {
        TopicsChange::trim(topic, offsets)
    } else {
        TopicsChange::deletion(topic)
    };
    let admin = connection.admin_with_default_timeout(CHECK_TIMEOUT);
    let mut counted = QueueImpact::of(&admin, change, connection.now_ms()).await;

    counted.dropped_jobs.retain(|it| it.are_dead_letters);
    impact.dropped_jobs.extend(counted.dropped_jobs);
    impact.queues_unchecked = counted.queues_unchecked;
}
