//! Decides when `floe consume` stops: after N records, or at the offsets that it looked up at its start.

use floe_client::{Offset, TopicPartition};

use super::plan::{Offsets, Plan};
use super::source::Source;

/// Counts down.
pub(super) struct Finish {
    records_left: Option<u64>,
    ends: Option<Ends>,
}

/// The partitions that still have records to read, each with the end offset at which reading stops.
struct Ends {
    left: Offsets,
}

impl Finish {
    /// Stops after `number` records. With `has_end`, also stops at the stop offsets of `plan`.
    pub(super) fn new(plan: &Plan, number: Option<u64>, has_end: bool) -> Self {
        let ends = has_end.then(|| Ends::new(&plan.stops, &plan.begins));
        Self {
            records_left: number,
            ends,
        }
    }

    /// Advances the read position past this record, and returns whether the record is before the end offset.
    pub(super) fn wants(&mut self, place: &TopicPartition, offset: Offset) -> bool {
        self.ends
            .as_mut()
            .is_none_or(|ends| ends.reach(place, offset))
    }

    /// Whether partitions that are added to the topic later should be read too.
    pub(super) fn wants_new_partitions(&self) -> bool {
        self.ends.is_none()
    }

    /// The partitions whose end offsets have not been reached.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &TopicPartition> {
        self.ends.iter().flat_map(|ends| ends.left.keys())
    }

    /// How many more records are to be printed, if that is limited.
    pub(super) fn records_left(&self) -> Option<u64> {
        self.records_left
    }

    /// Whether the requested number of records was printed.
    pub(super) fn has_enough(&self) -> bool {
        self.records_left == Some(0)
    }

    /// Continues some partitions up to later end offsets.
    pub(super) fn continue_to(&mut self, ends: Offsets) {
        self.ends = Some(Ends { left: ends });
    }

    /// Notes that a record was printed.
    pub(super) fn count(&mut self) {
        if let Some(left) = &mut self.records_left {
            *left -= 1;
        }
    }

    /// Whether nothing more is to be printed.
    pub(super) async fn is_done(&mut self, source: &Source) -> bool {
        if self.has_enough() {
            return true;
        }
        let Some(ends) = &mut self.ends else {
            return false;
        };
        // A position can advance without a record, because retention may have deleted the records.
        let assigned = source.consumer.assignment();
        for place in &assigned {
            if let Some(position) = source.consumer.position(place) {
                ends.advance(place, position);
            }
        }
        if ends.left.is_empty() {
            return true;
        }
        let others_only =
            source.is_member && !assigned.iter().any(|place| ends.left.contains_key(place));
        if others_only && let Some(committed) = source.committed().await {
            for (place, offset) in committed {
                ends.advance(&place, offset);
            }
        }
        ends.left.is_empty()
    }
}

impl Ends {
    fn new(ends: &Offsets, begins: &Offsets) -> Self {
        let mut left = ends.clone();
        left.retain(|place, end| begins.get(place).copied().unwrap_or(Offset::ZERO) < *end);
        Self { left }
    }

    /// Notes that all records before `position` are read.
    fn advance(&mut self, place: &TopicPartition, position: Offset) {
        if self.left.get(place).is_some_and(|end| position >= *end) {
            self.left.remove(place);
        }
    }

    /// Marks the record at `offset` as read, and returns whether that record is before the partition's end offset.
    fn reach(&mut self, place: &TopicPartition, offset: Offset) -> bool {
        let Some(&end) = self.left.get(place) else {
            return false;
        };
        self.advance(place, offset + 1);
        offset < end
    }
}

#[cfg(test)]
mod tests {
    use floe_client::{PartitionIndex, TopicName};

    use super::*;

    /// Partition 0 of a topic.
    fn place(topic: &str) -> TopicPartition {
        TopicPartition {
            topic: TopicName::new(topic).unwrap(),
            partition: PartitionIndex(0),
        }
    }

    fn offsets(of: &[(&str, i64)]) -> Offsets {
        of.iter()
            .map(|&(topic, offset)| (place(topic), Offset(offset)))
            .collect()
    }

    #[test]
    fn a_partition_is_read_up_to_the_end_it_had_at_the_start() {
        let mut ends = Ends::new(
            &offsets(&[("a", 2), ("b", 0), ("c", 5)]),
            &offsets(&[("a", 0), ("c", 5)]),
        );
        assert!(ends.reach(&place("a"), Offset(0)));
        assert!(!ends.left.is_empty());
        assert!(ends.reach(&place("a"), Offset(1)));
        assert!(ends.left.is_empty());
        assert!(!ends.reach(&place("a"), Offset(2)));
        assert!(!ends.reach(&place("b"), Offset(0)));
    }

    #[test]
    fn partitions_with_the_same_index_in_two_topics_end_separately() {
        let mut ends = Ends::new(&offsets(&[("a", 1), ("b", 1)]), &offsets(&[]));
        assert!(ends.reach(&place("a"), Offset(0)));
        assert_eq!(ends.left, offsets(&[("b", 1)]));
    }

    #[test]
    fn records_that_retention_removed_are_not_waited_for() {
        let mut ends = Ends::new(&offsets(&[("a", 10)]), &offsets(&[]));
        assert!(!ends.reach(&place("a"), Offset(12)));
        assert!(ends.left.is_empty());
    }
}
