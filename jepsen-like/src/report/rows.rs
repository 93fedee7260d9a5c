//! Renders the operations of a slice as table rows, reduced to the records that a finding refers to.

use floe_model::Offset;

use super::slice::each_touch;
use super::text::{duration, escape, put, seconds};
use crate::anomaly::Dependency;
use crate::evidence::Subject;
use crate::{Action, Anomaly, History, Key, Operation, Stage, Value};

/// The number of records shown on each side of one that the finding refers to.
const AROUND: usize = 2;
/// The maximum number of records shown for one operation.
const PLACES_MAX: usize = 24;

/// The steps of a cycle.
pub(super) fn cycle(out: &mut String, finding: &Anomaly) {
    let (Anomaly::G0 { cycle }
    | Anomaly::G0Process { cycle }
    | Anomaly::G0Realtime { cycle }
    | Anomaly::G1c { cycle }
    | Anomaly::G1cProcess { cycle }
    | Anomaly::G1cRealtime { cycle }) = finding
    else {
        return;
    };
    for link in cycle {
        let because = match link.because {
            Dependency::Ww => "wrote directly before",
            Dependency::Wr => "wrote a value that was read by",
            Dependency::Process => "preceded, in the same process,",
            Dependency::Realtime => "completed before the start of",
        };
        put!(out, "<p><b>{}</b> {because} <b>{}</b>", link.from, link.to);
        if let (Some(key), Some(value)) = (&link.key, link.value) {
            put!(out, " <code>{} value {value}</code>", escape(&key.0));
        }
        out.push_str("</p>\n");
    }
}

/// The operations of a slice.
pub(super) fn operations(out: &mut String, history: &History, subject: &Subject, slice: &[usize]) {
    if slice.is_empty() {
        return;
    }
    out.push_str(
        "<div class=\"table\"><table>\n<tr><th class=\"number\">op</th><th class=\"number\">start\
         </th><th class=\"number\">duration</th><th class=\"number\">process</th><th>outcome</th>\
         <th>operation</th></tr>\n",
    );
    for operation in slice
        .iter()
        .filter_map(|place| history.operations.get(*place))
    {
        let took = operation
            .completed_ns
            .map_or("…".to_owned(), |end| duration(end - operation.invoked_ns));
        let outcome = match operation.outcome {
            Stage::Ok => "ok",
            Stage::Fail => "fail",
            Stage::Info | Stage::Invoke => "info",
        };
        put!(
            out,
            "<tr><td class=\"number\">{}</td><td class=\"number\">{}</td>\
             <td class=\"number\">{took}</td><td class=\"number\">{}</td><td>{outcome}</td>\
             <td class=\"wide\"><code>",
            operation.invoked,
            seconds(operation.invoked_ns),
            operation.process
        );
        what(out, operation, subject);
        if let Some(error) = &operation.error {
            put!(out, " ({})", escape(error));
        }
        out.push_str("</code></td></tr>\n");
    }
    out.push_str("</table></div>\n");
}

/// The action in short.
fn what(out: &mut String, operation: &Operation, subject: &Subject) {
    let action = &operation.action;
    put!(out, "{}", action.name());
    let mut touches = Vec::new();
    each_touch(action, |key, value, offset| {
        touches.push((key, value, offset))
    });
    if touches.is_empty() {
        // Operations without records are small, so show their JSON from the history.
        let json = serde_json::to_value(action).unwrap_or_default();
        let text = json.get("v").map(ToString::to_string).unwrap_or_default();
        let short: String = text.chars().take(400).collect();
        put!(out, " {}", escape(&short));
        return;
    }
    match action {
        Action::Commit {
            group, generation, ..
        } => {
            put!(out, " of {} in generation {generation}", escape(group));
        }
        Action::Committed { group, .. } | Action::Reset { group, .. } => {
            put!(out, " of {}", escape(group));
        }
        Action::Produce(batch) => {
            let producer = batch.producer;
            let (id, epoch, sequence) = (producer.producer_id, producer.epoch, producer.sequence);
            put!(
                out,
                " by {id} in epoch {}, sequence {},",
                epoch.0,
                sequence.0
            );
        }
        Action::Replica(replica) => put!(out, " on node {}", replica.node),
        _ => {}
    }
    places(out, &touches, subject);
}

/// Renders the records that the finding refers to, with their neighbours.
fn places(out: &mut String, touches: &[(&Key, Option<Value>, Option<Offset>)], subject: &Subject) {
    let is_meant = |&(key, value, offset): &(&Key, Option<Value>, Option<Offset>)| {
        subject.keys.contains(key)
            && (value.is_some_and(|value| subject.values.contains(&value))
                || offset.is_some_and(|offset| subject.offsets.contains(&offset)))
    };
    let mut shown = vec![false; touches.len()];
    for (place, _) in touches
        .iter()
        .enumerate()
        .filter(|(_, touch)| is_meant(touch))
    {
        let end = (place + AROUND + 1).min(touches.len());
        shown[place.saturating_sub(AROUND)..end].fill(true);
    }
    if !shown.contains(&true) {
        // The finding refers to the operation as a whole, so show its first records.
        let few = touches.len().min(2 * AROUND + 1);
        shown[..few].fill(true);
    }
    let (mut left, mut before, mut gap) = (PLACES_MAX, None, false);
    for (touch, shown) in touches.iter().zip(shown) {
        if !shown || left == 0 {
            gap = true;
            continue;
        }
        left -= 1;
        let (key, value, offset) = *touch;
        if before != Some(key) {
            put!(out, " {}", escape(&key.0));
            before = Some(key);
        }
        out.push_str(if std::mem::take(&mut gap) {
            " … "
        } else {
            " "
        });
        let (open, close) = if is_meant(touch) {
            ("<mark>", "</mark>")
        } else {
            ("", "")
        };
        match (value, offset) {
            (Some(value), Some(offset)) => put!(out, "{open}{offset}:{value}{close}"),
            (Some(value), None) => put!(out, "{open}?:{value}{close}"),
            (None, Some(offset)) => put!(out, "{open}@{offset}{close}"),
            (None, None) => {}
        }
    }
    if gap {
        out.push_str(" …");
    }
}
