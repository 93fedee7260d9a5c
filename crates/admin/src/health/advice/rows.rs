//! The kinds of advice about clients, and their wording.
//!
//! Invariant: client ids and group names are escaped in the text, because clients choose them and terminals show it.

use floe_client::{ObservedGroup, ObservedPosition, ObservedProducer, UnreadRecord};
use floe_model::{Acks, GroupName, Offset, TopicName};
use serde::Serialize;

/// A kind of advice. The most urgent sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AdviceKind {
    /// Records were deleted before a group had read them.
    UnreadRecordsDeleted,
    /// Retention will soon delete records that a group has not read.
    RetentionOvertakes,
    /// A live member does not get past a record.
    ConsumerStuck,
    /// A group rebalances constantly.
    GroupRebalancing,
    /// A producer does not wait for a majority of the replicas.
    WeakAcks,
    /// The cluster has a bucket, but a restore would bring a topic back without records.
    TopicNotBackedUp,
    /// A listener accepts SASL PLAIN without TLS.
    PlainWithoutTls,
}

/// Advice about one client or group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct AdviceRow {
    /// The kind of advice.
    pub finding: AdviceKind,
    /// The group, unless the advice is about a producer or a topic.
    pub group: Option<String>,
    /// The affected topics.
    pub topics: Vec<String>,
    /// The partition, if the advice is about a single one.
    pub partition: Option<u32>,
    /// The offset of the first record in that partition that the group has not committed.
    pub offset: Option<i64>,
    /// The affected clients.
    pub client_ids: Vec<String>,
    /// A description, without a final period.
    pub what: String,
    /// The remedy, which is the same for all rows of a kind.
    pub advice: &'static str,
}

pub(super) fn weak_acks(producer: &ObservedProducer) -> AdviceRow {
    let ObservedProducer {
        client_id,
        host,
        topic,
        acks,
    } = producer;
    let acks = u8::from(*acks == Acks::Leader);
    AdviceRow {
        finding: AdviceKind::WeakAcks,
        group: None,
        topics: vec![topic.to_string()],
        partition: None,
        offset: None,
        client_ids: vec![client_id.clone()],
        what: format!("client {client_id:?} at {host} produces to {topic} with acks={acks}"),
        advice: "such records can be lost when a leader fails; set acks=all in the producer",
    }
}

pub(super) fn not_backed_up(topic: &TopicName) -> AdviceRow {
    AdviceRow {
        finding: AdviceKind::TopicNotBackedUp,
        group: None,
        topics: vec![topic.to_string()],
        partition: None,
        offset: None,
        client_ids: Vec::new(),
        what: format!("no backup covers the topic {topic}, so a restore would lack its records"),
        advice: "if you need its records, set remote.storage.enable=true on the topic, and do not delay or disable its uploads; remote.new_topics does that for new topics",
    }
}

pub(super) fn plain_without_tls(setting: &str, nodes: &[u32]) -> AdviceRow {
    let ids = Vec::from_iter(nodes.iter().map(u32::to_string)).join(", ");
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };

    AdviceRow {
        finding: AdviceKind::PlainWithoutTls,
        group: None,
        topics: Vec::new(),
        partition: None,
        offset: None,
        client_ids: Vec::new(),
        what: format!("{setting} lets clients send passwords unencrypted to {noun} {ids}"),
        advice: "make sure that only the proxy which terminates TLS can reach that port",
    }
}

pub(super) fn rebalancing(group: &ObservedGroup) -> Option<AdviceRow> {
    let (name, seen) = (group.group.as_str(), group.rebalancing.as_ref()?);
    let (count, period) = (seen.count, period(seen.within_ms));
    let topics: Vec<_> = seen.topics.iter().map(ToString::to_string).collect();
    let mut what = format!("group {name:?} has rebalanced at least {count} times in {period}");
    if !topics.is_empty() {
        what += &format!("; it reads {}", topics.join(", "));
    }
    what += &clients(&seen.client_ids);
    Some(AdviceRow {
        finding: AdviceKind::GroupRebalancing,
        group: Some(name.to_owned()),
        topics,
        partition: None,
        offset: None,
        client_ids: seen.client_ids.clone(),
        what,
        advice: "unless this is a deployment, look for members that crash or exceed max.poll.interval.ms",
    })
}

pub(super) fn stuck(
    group: &GroupName,
    topic: &TopicName,
    position: &ObservedPosition,
    record: &UnreadRecord,
) -> AdviceRow {
    let (name, index, offset) = (group.as_str(), position.key.partition.0, record.offset.0);
    let client = clients(position.client_id.as_slice());
    let period = period(position.unmoved_ms.min(record.age_ms));
    AdviceRow {
        finding: AdviceKind::ConsumerStuck,
        what: format!(
            "group {name:?} has been stuck at offset {offset} of {topic}-{index} for {period}{client}"
        ),
        advice: "the consumer is alive; check whether it fails on that record or one of the next",
        ..expiring(group, topic, position, record)
    }
}

pub(super) fn expiring(
    group: &GroupName,
    topic: &TopicName,
    position: &ObservedPosition,
    record: &UnreadRecord,
) -> AdviceRow {
    let (name, index, offset) = (group.as_str(), position.key.partition.0, record.offset.0);
    let client = clients(position.client_id.as_slice());
    AdviceRow {
        finding: AdviceKind::RetentionOvertakes,
        group: Some(name.to_owned()),
        topics: vec![topic.to_string()],
        partition: Some(index),
        offset: Some(offset),
        client_ids: position.client_id.as_slice().to_vec(),
        what: format!(
            "retention will soon delete offset {offset} of {topic}-{index}, which group {name:?} has not read{client}"
        ),
        advice: "start or add consumers, or raise the topic's retention.ms or retention.bytes",
    }
}

pub(super) fn deleted(
    group: &GroupName,
    topic: &TopicName,
    position: &ObservedPosition,
    log_start: Offset,
) -> AdviceRow {
    let (name, index, offset) = (group.as_str(), position.key.partition.0, position.offset.0);
    // Transaction markers and compacted records have offsets too.
    let count = log_start.0 - offset;
    AdviceRow {
        finding: AdviceKind::UnreadRecordsDeleted,
        group: Some(name.to_owned()),
        topics: vec![topic.to_string()],
        partition: Some(index),
        offset: Some(offset),
        client_ids: position.client_id.as_slice().to_vec(),
        what: format!(
            "group {name:?} has missed up to {count} deleted records of {topic}-{index}, from offset {offset}"
        ),
        advice: "check the topic's retention; floe topic restore --as can copy the records from a backup",
    }
}

/// A parenthesis that names the clients, if there are any.
fn clients(ids: &[String]) -> String {
    let quoted: Vec<_> = ids.iter().map(|id| format!("{id:?}")).collect();
    match quoted.as_slice() {
        [] => String::new(),
        [one] => format!(" (client {one})"),
        several => format!(" (clients {})", several.join(", ")),
    }
}

fn period(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use floe_client::ObservedRebalances;

    use super::*;

    #[test]
    fn a_rebalancing_group_is_named_with_its_topics_and_escaped_client_ids() {
        let group = ObservedGroup {
            group: GroupName::new("g").unwrap(),
            rebalancing: Some(ObservedRebalances {
                count: 6,
                within_ms: 200_000,
                client_ids: vec!["a".to_owned(), "\u{1b}".to_owned()],
                topics: vec![TopicName::new("t").unwrap()],
            }),
            positions: Vec::new(),
        };
        assert_eq!(
            rebalancing(&group).unwrap().what,
            r#"group "g" has rebalanced at least 6 times in 3 min; it reads t (clients "a", "\u{1b}")"#
        );
    }
}
