//! Measures how long each log was unavailable for writes, and checks that it recovered after all faults were
//! healed.

use std::collections::BTreeMap;

use super::FindingCollector;
use crate::availability::{Window, Writes, healed_at_ns, writes};
use crate::report::OUTAGE_NS;
use crate::{Anomaly, Doubt, Downtime, History, Key, Moment};

const NS_PER_MS: u64 = 1_000_000;

/// Measures each log's downtime. If the plan sets a time limit for recovery, reports the logs that missed it.
pub(super) fn check(history: &History, found: &mut FindingCollector) -> BTreeMap<Key, Downtime> {
    let writes = writes(&history.operations);
    let end_ns = history.end_ns();
    if let Some(within_ms) = history.header.plan.available_within_ms {
        let healed_ns = healed_at_ns(history);
        // Skip topics that are deleted and recreated, because the history does not show exactly when they
        // existed.
        let lasting = writes.iter().filter(|(key, _)| !key.0.contains('#'));
        for (key, writes) in lasting {
            check_key(key, writes, [healed_ns, end_ns], within_ms, found);
            if writes.last_attempt_ns < healed_ns {
                found
                    .doubts
                    .push(Doubt::NotTriedAfterHeal { key: key.clone() });
            }
        }
    }
    writes
        .into_iter()
        .map(|(key, writes)| (key, downtime(&writes, end_ns)))
        .collect()
}

fn check_key(
    key: &Key,
    writes: &Writes,
    [healed_ns, end_ns]: [u64; 2],
    within_ms: u32,
    found: &mut FindingCollector,
) {
    let within_ns = u64::from(within_ms) * NS_PER_MS;
    let never_served = never_served_since(writes, healed_ns);
    let windows = match &never_served {
        Some(window) => std::slice::from_ref(window),
        None => &writes.windows[..],
    };
    for window in windows {
        let until_ns = match never_served {
            Some(_) => writes.last_end_ns.unwrap_or(end_ns),
            None => window.until_ns.unwrap_or(end_ns),
        };
        let due_ns = window.from_ns.max(healed_ns).saturating_add(within_ns);
        if until_ns > due_ns {
            found.add(Anomaly::Unavailable {
                key: key.clone(),
                from: Moment(window.from_ns),
                until: window.until_ns.map(Moment),
                within_ms,
                operation: window.waiter,
            });
        }
    }
}

/// One window that covers all writes since `healed_ns`, if none of them was acknowledged. Pauses between the
/// attempts count as downtime.
fn never_served_since(writes: &Writes, healed_ns: u64) -> Option<Window> {
    if writes.last_served_ns.is_some_and(|at_ns| at_ns > healed_ns) {
        return None;
    }
    let mut windows = writes.windows.iter();
    let first = windows.find(|window| window.until_ns.is_none_or(|until_ns| until_ns > healed_ns));
    first.map(|first| Window {
        until_ns: None,
        ..*first
    })
}

fn downtime(writes: &Writes, end_ns: u64) -> Downtime {
    let mut downtime = Downtime::default();
    for window in &writes.windows {
        let length_ns = window.length_ns(end_ns);
        if length_ns >= OUTAGE_NS {
            downtime.windows += 1;
            downtime.longest_ms = downtime.longest_ms.max(length_ns / NS_PER_MS);
            downtime.total_ms += length_ns / NS_PER_MS;
        }
    }
    downtime
}
