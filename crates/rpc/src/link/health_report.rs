//! A node's report of which peers it can reach, which of their replicas lag, and which of its own cannot serve.
//!
//! The report follows the [`NodeFacts`](crate::NodeFacts) in the same payload and uses the same
//! numbered fields, so older releases skip it. A list that is too long for one field continues in
//! another field with the same number.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, BytesMut};
use floe_model::{LeaderEpoch, NodeId, RaftGroupId};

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
    /// The leaderships that other nodes may attribute to this node, although it no longer serves them.
    pub resigned: Arc<BTreeSet<(RaftGroupId, LeaderEpoch)>>,
    /// The Raft groups whose replica on this node can neither vote nor lead.
    pub withheld: Arc<BTreeSet<RaftGroupId>>,
    /// The rate to which every node should limit each producer's connection, so that lagging replicas can catch up.
    pub producer_bytes_per_s: Option<u64>,
    /// The fewest bytes in flight among the connections that keep waiting for this node's saturated disk.
    pub light_connection_bytes: Option<u64>,
}

// Lower numbers belong to `NodeFacts`.
const CONNECTED: u16 = 100;
const UNREACHABLE: u16 = 101;
const LAGGING: u16 = 102;
const RESIGNED: u16 = 103;
const WITHHELD: u16 = 104;
const PRODUCER_RATE: u16 = 105;
const LIGHT_CONNECTION: u16 = 106;

/// The maximum number of list items in one encoded field, because a field's length must fit in 16 bits.
const FIELD_ITEMS_MAX: usize = 4096;
/// The maximum number of items in one list of the report. All lists together then fit into the largest message that the
/// control connection allows.
const LIST_ITEMS_MAX: usize = 32_768;
/// The lower limit for the lists that only confirm what the metadata and the claims usually show.
const SHORT_LIST_ITEMS_MAX: usize = 8192;

impl HealthReport {
    /// Appends the report to encoded facts.
    #[must_use]
    pub fn append_to(&self, facts: &Payload) -> Payload {
        let mut out = BytesMut::from(&facts.0[..]);
        let node = |out: &mut Vec<u8>, node: &NodeId| out.put_u32(node.0);
        put_list(&mut out, CONNECTED, &self.connected, node);
        put_list(&mut out, UNREACHABLE, &self.unreachable, node);
        put_list(&mut out, LAGGING, &*self.lagging, |out, (group, node)| {
            out.put_u64(group.0);
            out.put_u32(node.0);
        });
        let resigned = self.resigned.iter().take(SHORT_LIST_ITEMS_MAX);
        put_list(&mut out, RESIGNED, resigned, |out, (group, epoch)| {
            out.put_u64(group.0);
            out.put_i32(epoch.0);
        });
        let withheld = self.withheld.iter().take(SHORT_LIST_ITEMS_MAX);
        put_list(&mut out, WITHHELD, withheld, |out, group| {
            out.put_u64(group.0)
        });
        put_list(
            &mut out,
            PRODUCER_RATE,
            &self.producer_bytes_per_s,
            |out, rate| out.put_u64(*rate),
        );
        put_list(
            &mut out,
            LIGHT_CONNECTION,
            &self.light_connection_bytes,
            |out, bytes| out.put_u64(*bytes),
        );
        Payload(out.freeze())
    }

    /// Reads the health report from a node's encoded status (`facts`). The result is empty if the sender runs a
    /// release that sends no health report.
    #[must_use]
    pub fn decode(facts: &Payload) -> Self {
        let mut report = Self::default();
        let mut lagging = BTreeSet::new();
        let (mut resigned, mut withheld) = (BTreeSet::new(), BTreeSet::new());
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
                RESIGNED => {
                    while let (Ok(group), Ok(epoch)) = (value.try_get_u64(), value.try_get_i32()) {
                        resigned.insert((RaftGroupId(group), LeaderEpoch(epoch)));
                    }
                    continue;
                }
                WITHHELD => {
                    while let Ok(group) = value.try_get_u64() {
                        withheld.insert(RaftGroupId(group));
                    }
                    continue;
                }
                PRODUCER_RATE => {
                    report.producer_bytes_per_s = value.try_get_u64().ok();
                    continue;
                }
                LIGHT_CONNECTION => {
                    report.light_connection_bytes = value.try_get_u64().ok();
                    continue;
                }
                _ => continue,
            };
            while let Ok(node) = value.try_get_u32() {
                nodes.insert(NodeId(node));
            }
        }
        report.lagging = Arc::new(lagging);
        report.resigned = Arc::new(resigned);
        report.withheld = Arc::new(withheld);
        report
    }
}

fn put_list<'a, T: 'a>(
    out: &mut BytesMut,
    number: u16,
    items: impl IntoIterator<Item = &'a T>,
    put: impl Fn(&mut Vec<u8>, &T),
) {
    let items: Vec<&T> = items.into_iter().take(LIST_ITEMS_MAX).collect();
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

    fn report(groups: u64) -> HealthReport {
        let groups = || (0..groups).map(RaftGroupId);
        HealthReport {
            connected: [NodeId(1), NodeId(4)].into(),
            unreachable: [NodeId(2)].into(),
            lagging: Arc::new(groups().map(|group| (group, NodeId(3))).collect()),
            resigned: Arc::new(groups().map(|group| (group, LeaderEpoch(5))).collect()),
            withheld: Arc::new(groups().collect()),
            producer_bytes_per_s: Some(3),
            light_connection_bytes: Some(4),
        }
    }

    #[test]
    fn facts_and_report_share_a_payload() {
        let facts = NodeFacts {
            running_ms: 7,
            ..NodeFacts::default()
        };
        let payload = report(8000).append_to(&facts.encode());
        assert_eq!(HealthReport::decode(&payload), report(8000));
        assert_eq!(NodeFacts::decode(&payload), facts);
        let of_older_build = HealthReport::decode(&facts.encode());
        assert_eq!(of_older_build, HealthReport::default());
    }

    #[test]
    fn the_longest_report_fits_a_control_message() {
        let payload = report(200_000).append_to(&Payload::default());
        assert!(payload.0.len() < CONTROL_FRAME_BYTES_MAX * 2 / 3);
    }

    #[test]
    fn the_newer_fields_have_fixed_bytes() {
        let report = HealthReport {
            resigned: Arc::new([(RaftGroupId(9), LeaderEpoch(5))].into()),
            withheld: Arc::new([RaftGroupId(7)].into()),
            producer_bytes_per_s: Some(258),
            light_connection_bytes: Some(259),
            ..HealthReport::default()
        };
        let resigned = [0, 103, 0, 12, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 5];
        let withheld = [0, 104, 0, 8, 0, 0, 0, 0, 0, 0, 0, 7];
        let rate = [0, 105, 0, 8, 0, 0, 0, 0, 0, 0, 1, 2];
        let light = [0, 106, 0, 8, 0, 0, 0, 0, 0, 0, 1, 3];
        let payload = report.append_to(&Payload::default());
        assert_eq!(
            payload.0,
            [&resigned[..], &withheld, &rate, &light].concat()
        );
    }
}
