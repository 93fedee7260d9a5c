//! A node's report of which peers it can reach and which of their replicas lag.
//!
//! The report follows the [`NodeFacts`](crate::NodeFacts) in the same payload and uses the same
//! numbered fields, so older releases skip it. A list that is too long for one field continues in
//! another field with the same number.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, BytesMut};
use floe_model::{NodeId, RaftGroupId};

use crate::Payload;

/// What a node observes of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// Peers that this node is connected to and receives heartbeats from.
    pub connected: BTreeSet<NodeId>,
    /// Peers that are running, but that this node has been unable to reach for several seconds.
    pub unreachable: BTreeSet<NodeId>,
    /// Replicas that lag in the Raft groups that this node leads.
    pub lagging: Arc<BTreeSet<(RaftGroupId, NodeId)>>,
}

// Lower numbers belong to `NodeFacts`.
const CONNECTED: u16 = 100;
const UNREACHABLE: u16 = 101;
const LAGGING: u16 = 102;

/// The maximum number of list items in one encoded field, because a field's length must fit in 16 bits.
const FIELD_ITEMS_MAX: usize = 4096;
/// The maximum number of items in one list of the report. A list of this length fills less than half of the largest
/// message that the control connection allows.
const LIST_ITEMS_MAX: usize = 32_768;

impl HealthReport {
    /// Appends the report to encoded facts.
    #[must_use]
    pub fn append_to(&self, facts: &Payload) -> Payload {
        let mut out = BytesMut::from(&facts.0[..]);
        let node = |out: &mut Vec<u8>, node: &NodeId| out.put_u32(node.0);
        put_list(&mut out, CONNECTED, &self.connected, node);
        put_list(&mut out, UNREACHABLE, &self.unreachable, node);
        put_list(&mut out, LAGGING, &self.lagging, |out, (group, node)| {
            out.put_u64(group.0);
            out.put_u32(node.0);
        });
        Payload(out.freeze())
    }

    /// Reads the health report from a node's encoded status (`facts`). The result is empty if the sender runs a
    /// release that sends no health report.
    #[must_use]
    pub fn decode(facts: &Payload) -> Self {
        let mut report = Self::default();
        let mut lagging = BTreeSet::new();
        let mut rest = &facts.0[..];
        while rest.remaining() >= 4 {
            let (number, length) = (rest.get_u16(), usize::from(rest.get_u16()));
            let Some((mut value, next)) = rest.split_at_checked(length) else {
                break;
            };
            rest = next;
            let nodes = match number {
                CONNECTED => &mut report.connected,
                UNREACHABLE => &mut report.unreachable,
                LAGGING => {
                    while let (Ok(group), Ok(node)) = (value.try_get_u64(), value.try_get_u32()) {
                        lagging.insert((RaftGroupId(group), NodeId(node)));
                    }
                    continue;
                }
                _ => continue,
            };
            while let Ok(node) = value.try_get_u32() {
                nodes.insert(NodeId(node));
            }
        }
        report.lagging = Arc::new(lagging);
        report
    }
}

fn put_list<T>(
    out: &mut BytesMut,
    number: u16,
    items: &BTreeSet<T>,
    put: impl Fn(&mut Vec<u8>, &T),
) {
    let items: Vec<&T> = items.iter().take(LIST_ITEMS_MAX).collect();
    for chunk in items.chunks(FIELD_ITEMS_MAX) {
        let mut value = Vec::new();
        for item in chunk {
            put(&mut value, item);
        }
        out.put_u16(number);
        out.put_u16(value.len() as u16);
        out.put_slice(&value);
    }
}

#[cfg(test)]
mod tests {
    use floe_model::limits::CONTROL_FRAME_BYTES_MAX;

    use super::*;
    use crate::NodeFacts;

    fn report(lagging: u64) -> HealthReport {
        let lagging = (0..lagging).map(|group| (RaftGroupId(group), NodeId(3)));
        HealthReport {
            connected: [NodeId(1), NodeId(4)].into(),
            unreachable: [NodeId(2)].into(),
            lagging: Arc::new(lagging.collect()),
        }
    }

    #[test]
    fn facts_and_report_share_a_payload() {
        let facts = NodeFacts {
            running_ms: 7,
            ..NodeFacts::default()
        };
        let payload = report(10_000).append_to(&facts.encode());
        assert_eq!(HealthReport::decode(&payload), report(10_000));
        assert_eq!(NodeFacts::decode(&payload), facts);
        let of_older_build = HealthReport::decode(&facts.encode());
        assert_eq!(of_older_build, HealthReport::default());
    }

    #[test]
    fn the_longest_report_fits_a_control_message() {
        let payload = report(200_000).append_to(&Payload::default());
        assert!(payload.0.len() < CONTROL_FRAME_BYTES_MAX / 2);
    }
}
