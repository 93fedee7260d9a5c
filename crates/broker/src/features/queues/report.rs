//! The metrics, budgets and findings of share groups. A node reports on the partitions that it leads.

pub(super) mod backlog;
pub(super) mod letters;
mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_model::{GroupName, TopicName};
use floe_queue::{Acquired, Now};
use floe_rpc::FindingReport;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;

use self::backlog::Backlogs;
use self::losses::{Loss, Losses};
use super::Queues;
use super::assignment::ASSIGNED_PARTITIONS_MAX;
use super::sessions::SESSIONS_MAX;
use crate::report::budget::{Budget, BudgetUsage};
use crate::report::gauges::{Scrape, family};
use crate::report::message::Message;

/// The limit on the pairs of group and topic that get their own series.
const SERIES_MAX: usize = 2_000;
/// Shorter failures to write dead letters are normal during a failover.
const DEAD_LETTERS_FAILING_MIN: Duration = Duration::from_secs(10);
/// How many pairs of group and topic get their own finding about expiring or lost records.
const NAMED_MAX: usize = 5;
const KEEP_UP: &str =
    "run more consumers, extend the topic's retention, or delete the queue if it is unused";

const STATE: Budget = Budget {
    kind: "share_state_bytes",
    what: "the state of share groups",
    is_cluster_wide: false,
    at_limit: "each partition has only 100 open records for each group",
    advice: "delete unused queues, or let their consumers finish the records that wait for a retry",
};
const SESSIONS: Budget = Budget {
    kind: "share_sessions",
    what: "share sessions",
    is_cluster_wide: false,
    at_limit: "further share consumers get no records from this node",
    advice: "run fewer share consumers",
};
const SESSION_PARTITIONS: Budget = Budget {
    kind: "share_session_partitions",
    what: "the partitions of share sessions",
    ..SESSIONS
};

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(super) struct Counters {
    deliveries: Counter,
    redeliveries: Counter,
    pub(super) dead_letters: Counter,
    discarded: Losses,
    removed: Losses,
    backlogs: Backlogs,
    expiring_letters: Mutex<BTreeSet<(GroupName, TopicName)>>,
}

impl Counters {
    pub(super) fn note_deliveries(&self, acquired: &[Acquired]) {
        for one in acquired {
            let count = (one.offsets.end - one.offsets.start).unsigned_abs();
            self.deliveries.inc_by(count);
            self.redeliveries
                .inc_by(count * u64::from(one.delivery > 1));
        }
    }

    pub(super) fn note_removed(&self, group: &GroupName, topic: &TopicName, count: u64, now: Now) {
        self.removed.note(group, topic, count, now);
    }

    pub(super) fn note_discarded(
        &self,
        group: &GroupName,
        topic: &TopicName,
        count: u64,
        now: Now,
    ) {
        self.discarded.note(group, topic, count, now);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct Labels {
    group: String,
    topic: String,
}

pub(super) fn add_metrics(queues: &Queues, scrape: &mut Scrape<'_>) {
    let counters = &queues.counters;
    for (name, help, counter) in [
        (
            "share_deliveries",
            "Records that this node locked for share consumers",
            &counters.deliveries,
        ),
        (
            "share_redeliveries",
            "Deliveries to share consumers that followed a failed one",
            &counters.redeliveries,
        ),
        (
            "share_dead_letters",
            "Dead letters that were written for this node's partitions",
            &counters.dead_letters,
        ),
        (
            "share_discarded_records",
            "Records that a share group gave up without a dead letter",
            &counters.discarded.total,
        ),
        (
            "share_removed_records",
            "Offsets that were deleted before a share group had finished them",
            &counters.removed.total,
        ),
    ] {
        scrape.registry.register(name, help, counter.clone());
    }
    add_gauges(queues, scrape);
}

/// The state of a group in the partitions of one topic that this node leads.
#[derive(Default)]
struct Totals {
    lag: u64,
    locked: u64,
    waiting: u64,
    dead: u64,
    oldest_age_ms: u64,
    expiring_partitions: u64,
}

fn totals(queues: &Queues) -> BTreeMap<Labels, Totals> {
    let state = queues.core.metadata.state();
    let mut all = BTreeMap::<Labels, Totals>::new();

    for led in queues.all_led().iter().filter(|it| it.is_current()) {
        let partition = &led.partition;
        let end = partition.log().high_watermark();
        for (id, group, counts) in led.shares() {
            let lag = partition
                .state()
                .lock()
                .shares
                .get(id)
                .map_or(0, |it| it.lag(end));
            let delay_ms = state.shares().settings(&group).delay_ms;
            let labels = Labels {
                group: group.into(),
                topic: partition.topic.to_string(),
            };

            let totals = all.entry(labels).or_default();
            totals.lag += lag;
            totals.locked += counts.locked;
            totals.waiting += counts.waiting;
            totals.dead += counts.dead;

            if lag > 0 {
                let oldest = queues.counters.backlogs.oldest((partition.group(), id));
                let due_for_ms = oldest.age_ms.saturating_sub(delay_ms.into());
                totals.oldest_age_ms = totals.oldest_age_ms.max(due_for_ms);
                totals.expiring_partitions += u64::from(oldest.is_expiring);
            }
        }
    }
    all
}

fn add_gauges(queues: &Queues, scrape: &mut Scrape<'_>) {
    let all = totals(queues);
    scrape
        .omitted
        .push(("share_groups", all.len().saturating_sub(SERIES_MAX)));

    let mut add = |name: &str, help: &str, value: fn(&Totals) -> u64| {
        let shown = all.iter().take(SERIES_MAX);
        let values = shown.map(|(labels, it)| (labels.clone(), value(it).cast_signed()));
        scrape.registry.register(name, help, family(values));
    };
    add(
        "share_lag_records",
        "Unfinished offsets of a share group in the partitions that this node leads",
        |it| it.lag,
    );
    add(
        "share_locked_records",
        "Records that consumers of a share group hold",
        |it| it.locked,
    );
    add(
        "share_waiting_records",
        "Records of a share group that wait for a retry",
        |it| it.waiting,
    );
    add(
        "share_dead_records",
        "Records of a share group whose dead letters have not been written yet",
        |it| it.dead,
    );
    add(
        "share_oldest_record_age_seconds",
        "Age of the first unfinished record of a share group, without its delivery delay",
        |it| it.oldest_age_ms / 1000,
    );
    add(
        "share_expiring_partitions",
        "Partitions in which retention will soon delete unfinished records of a share group",
        |it| it.expiring_partitions,
    );
}

pub(super) fn budgets(queues: &Queues) -> Vec<BudgetUsage> {
    let (core, sessions) = (&queues.core, &queues.sessions);
    vec![
        STATE.usage(
            core.state_budgets.share_bytes(),
            core.config.share_state_bytes_max as u64,
        ),
        SESSIONS.usage(
            sessions.count.load(Ordering::Relaxed) as u64,
            SESSIONS_MAX as u64,
        ),
        SESSION_PARTITIONS.usage(
            queues.assignments.partitions.load(Ordering::Relaxed) as u64,
            ASSIGNED_PARTITIONS_MAX as u64,
        ),
    ]
}

pub(super) fn findings(queues: &Queues) -> Vec<FindingReport> {
    let (core, state) = (&queues.core, queues.core.metadata.state());
    let (node, mut blocked, mut full) = (Some(core.config.node_id), None, None);
    for led in queues.all_led().iter().filter(|it| it.is_current()) {
        let place = || format!("{}-{}", led.partition.topic, led.partition.key.partition);
        for (id, group, counts) in led.shares() {
            let failure = led.dead_letter_failures.lock().get(&id).cloned();
            if let Some((cause, _)) =
                failure.filter(|it| core.env.clock.now() >= it.1 + DEAD_LETTERS_FAILING_MIN)
            {
                let what = format!(
                    "the queue '{group}' cannot write the dead letters of {}: {cause}",
                    place()
                );
                let advice = format!(
                    "delivery stops at {} dead records; correct the topic, or the queue's errors.deadletterqueue.topic.name",
                    super::DEAD_MAX
                );
                blocked.get_or_insert(
                    Message::new(what, advice)
                        .command("floe queue list")
                        .error("dead_letters_blocked", node),
                );
            }
            // Locked records are about to be acknowledged, so they are no sign of trouble.
            if counts.open - counts.locked >= queues.rules(state.shares().settings(&group)).open_max
            {
                let what = format!(
                    "the queue '{group}' receives no new records of {}, because {} are unfinished",
                    place(),
                    counts.open
                );
                let advice = "find out why its consumers fail or have stopped";
                full.get_or_insert(
                    Message::new(what, advice)
                        .command("floe queue list")
                        .warning("queue_full", node),
                );
            }
        }
    }

    [blocked, full, withheld_copies(queues)]
        .into_iter()
        .flatten()
        .chain(expiring_records(queues))
        .chain(lost_records(queues))
        .collect()
}

fn expiring_records(queues: &Queues) -> Vec<FindingReport> {
    let mut expiring = totals(queues);
    expiring.retain(|_, it| it.expiring_partitions > 0);

    let describe = |Labels { group, topic }| {
        let what = format!(
            "retention will soon delete records of the topic '{topic}' that the queue '{group}' has not finished"
        );
        Message::new(what, KEEP_UP)
    };
    let warn = |message: Message| {
        message
            .command("floe queue list")
            .warning("queue_records_expiring", Some(queues.core.config.node_id))
    };

    let of_jobs = expiring.into_keys().take(NAMED_MAX).map(describe);
    of_jobs.chain(letters::messages(queues)).map(warn).collect()
}

fn lost_records(queues: &Queues) -> Vec<FindingReport> {
    let state = queues.core.metadata.state();
    let node = Some(queues.core.config.node_id);
    let mut found = Vec::new();

    for loss in queues.counters.removed.recent(&state, queues.now()) {
        let Loss { group, topic, .. } = &loss;
        let what = format!(
            "{} offsets of the topic '{topic}' were deleted before the queue '{group}' had finished them",
            loss.count
        );
        found.push(Message::new(what, KEEP_UP).warning("queue_records_removed", node));
    }

    for loss in queues.counters.discarded.recent(&state, queues.now()) {
        let Loss { group, topic, .. } = &loss;
        let what = format!(
            "the queue '{group}' has given up {} of the records of the topic '{topic}' without a dead letter",
            loss.count
        );
        let advice = "to keep such records, set the queue's errors.deadletterqueue.topic.name";
        found.push(Message::new(what, advice).warning("queue_records_discarded", node));
    }
    found
}

fn withheld_copies(queues: &Queues) -> Option<FindingReport> {
    let state = queues.core.metadata.state();
    let is_withheld = |(group, topic): &(GroupName, TopicName)| {
        let settings = state.shares().settings(group);
        settings.copies_records
            && settings.dead_letter_topic.is_some()
            && !state.may_copy_to_dead_letters(group, topic)
    };
    let of_partition = |led: std::sync::Arc<super::led::Led>| {
        led.shares()
            .into_iter()
            .map(move |it| (it.1, led.partition.topic.clone()))
    };
    let (group, topic) = queues
        .all_led()
        .into_iter()
        .flat_map(of_partition)
        .find(is_withheld)?;
    let what = format!(
        "the dead letters of the queue '{group}' omit the records of the topic '{topic}', because the user who has configured them may not read it"
    );
    let advice = "check who may read the dead-letter topic, and set errors.deadletterqueue.topic.name again as a user who may read the records";
    Some(Message::new(what, advice).warning(
        "dead_letters_without_records",
        Some(queues.core.config.node_id),
    ))
}
