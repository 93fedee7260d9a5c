//! The metrics, budgets and findings of share groups. A node reports on the partitions that it leads.

pub(super) mod backlog;
mod blocked_keys;
mod conflicts;
pub(super) mod letters;
mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_metadata::State;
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
use super::leader::{LeaderState, SharePartitionSummary};
use super::progress::SharePartitionKey;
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
        for range in acquired {
            let count = (range.offsets.end - range.offsets.start).unsigned_abs();
            self.deliveries.inc_by(count);
            if range.delivery > 1 {
                self.redeliveries.inc_by(count);
            }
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
    let mut add = |name: &str, help: &str, counter: &Counter| {
        scrape.registry.register(name, help, counter.clone());
    };

    add(
        "share_deliveries",
        "Records that this node locked for share consumers",
        &counters.deliveries,
    );
    add(
        "share_redeliveries",
        "Deliveries to share consumers that followed a failed one",
        &counters.redeliveries,
    );
    add(
        "share_dead_letters",
        "Dead letters that were written for this node's partitions",
        &counters.dead_letters,
    );
    add(
        "share_discarded_records",
        "Records that a share group gave up without a dead letter",
        &counters.discarded.total,
    );
    add(
        "share_removed_records",
        "Offsets that were deleted before a share group had finished them",
        &counters.removed.total,
    );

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

    for leader in &queues.leader_states() {
        if !leader.is_current() {
            continue;
        }

        let partition = &leader.partition;
        let end = partition.log().high_watermark();
        for SharePartitionSummary { id, group, counts } in leader.share_partitions() {
            let lag = partition
                .state()
                .lock()
                .shares
                .get(id)
                .map_or(0, |stored| stored.lag(end));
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
                let key = SharePartitionKey::new(partition.group(), id);
                let oldest = queues.counters.backlogs.oldest(key);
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
        let values = shown.map(|(labels, totals)| (labels.clone(), value(totals).cast_signed()));
        scrape.registry.register(name, help, family(values));
    };

    add(
        "share_lag_records",
        "Unfinished offsets of a share group in the partitions that this node leads",
        |totals| totals.lag,
    );
    add(
        "share_locked_records",
        "Records that consumers of a share group hold",
        |totals| totals.locked,
    );
    add(
        "share_waiting_records",
        "Records of a share group that wait for a retry",
        |totals| totals.waiting,
    );
    add(
        "share_dead_records",
        "Records of a share group whose dead letters have not been written yet",
        |totals| totals.dead,
    );
    add(
        "share_oldest_record_age_seconds",
        "Age of the first unfinished record of a share group, without its delivery delay",
        |totals| totals.oldest_age_ms / 1000,
    );
    add(
        "share_expiring_partitions",
        "Partitions in which retention will soon delete unfinished records of a share group",
        |totals| totals.expiring_partitions,
    );
}

pub(super) fn budgets(queues: &Queues) -> Vec<BudgetUsage> {
    let core = &queues.core;
    let sessions = &queues.sessions;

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
    let state = queues.core.metadata.state();

    // Each of these findings names only the first share partition that it applies to.
    let mut blocked = None;
    let mut full = None;
    for leader in &queues.leader_states() {
        if !leader.is_current() {
            continue;
        }
        for summary in leader.share_partitions() {
            blocked = blocked.or(blocked_dead_letters(queues, leader, &summary));
            full = full.or(full_queue(queues, &state, leader, &summary));
        }
    }

    [blocked, full, withheld_copies(queues)]
        .into_iter()
        .flatten()
        .chain(blocked_keys::findings(queues))
        .chain(expiring_records(queues))
        .chain(lost_records(queues))
        .chain(conflicts::findings(&queues.core))
        .collect()
}

fn blocked_dead_letters(
    queues: &Queues,
    leader: &LeaderState,
    summary: &SharePartitionSummary,
) -> Option<FindingReport> {
    let failure = leader
        .dead_letter_failures
        .lock()
        .get(&summary.id)
        .cloned()?;
    if queues.core.env.clock.now() < failure.since + DEAD_LETTERS_FAILING_MIN {
        return None;
    }

    let what = format!(
        "the queue '{}' cannot write the dead letters of {}-{}: {}",
        summary.group, leader.partition.topic, leader.partition.key.partition, failure.cause
    );
    let advice = format!(
        "delivery stops at {} dead records; correct the topic, or the queue's errors.deadletterqueue.topic.name",
        super::DEAD_MAX
    );
    let message = Message::new(what, advice).command("floe queue list");
    Some(message.error("dead_letters_blocked", Some(queues.core.config.node_id)))
}

fn full_queue(
    queues: &Queues,
    state: &State,
    leader: &LeaderState,
    summary: &SharePartitionSummary,
) -> Option<FindingReport> {
    let SharePartitionSummary { group, counts, .. } = summary;
    let rules = queues.rules(state.shares().settings(group));

    // Locked records are about to be acknowledged, so they are no sign of trouble. Blocked ones have their own limit.
    if counts.open - counts.locked - counts.blocked < rules.open_max {
        return None;
    }

    let what = format!(
        "the queue '{group}' receives no new records of {}-{}, because {} are unfinished",
        leader.partition.topic, leader.partition.key.partition, counts.open
    );
    let advice = "find out why its consumers fail or have stopped";
    let message = Message::new(what, advice).command("floe queue list");
    Some(message.warning("queue_full", Some(queues.core.config.node_id)))
}

fn expiring_records(queues: &Queues) -> Vec<FindingReport> {
    let mut expiring = totals(queues);
    expiring.retain(|_, totals| totals.expiring_partitions > 0);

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

/// Reports the first queue whose dead letters lack their records because of the ACLs.
fn withheld_copies(queues: &Queues) -> Option<FindingReport> {
    let state = queues.core.metadata.state();

    for leader in queues.leader_states() {
        let topic = &leader.partition.topic;
        for SharePartitionSummary { group, .. } in leader.share_partitions() {
            let settings = state.shares().settings(&group);
            let wants_copies = settings.copies_records && settings.dead_letter_topic.is_some();
            if wants_copies && !state.may_copy_to_dead_letters(&group, topic) {
                return Some(withheld_copies_finding(queues, &group, topic));
            }
        }
    }
    None
}

fn withheld_copies_finding(queues: &Queues, group: &GroupName, topic: &TopicName) -> FindingReport {
    let what = format!(
        "the dead letters of the queue '{group}' omit the records of the topic '{topic}', because the user who has configured them may not read it"
    );
    let advice = "check who may read the dead-letter topic, and set errors.deadletterqueue.topic.name again as a user who may read the records";
    Message::new(what, advice).warning(
        "dead_letters_without_records",
        Some(queues.core.config.node_id),
    )
}
