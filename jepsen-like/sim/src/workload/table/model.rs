//! The writes to the table, and the rules that reads and watches must obey. It does no I/O.
//!
//! | Rule | Violated if |
//! |---|---|
//! | `phantom-latest` | a key has a record that was not written to it at that offset |
//! | `stale-latest` | a read returns an older record than one that was acknowledged or read before it began |
//! | `undeleted` | a read returns a record from before an acknowledged deletion |
//! | `lost-latest` | a read finds no value, although no deletion can have followed the key's last record |
//! | `watch-backwards` | a watch reports an older record after a newer one |
//! | `watch-skipped` | a watch's cursor has passed a key's last write, and the watch has not reported that write |
//! | `watch-kept-lost` | a watch of a prefix reports a write from after a recovery, and has not retracted a record that was lost |
//! | `watch-stuck` | a watch does not arrive at the final state after everything was healed |
//!
//! Invariant: a write without an acknowledgement may take effect at any later time, or never.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use floe_client::Offset;
use floe_jepsen::Value;

/// A record that a read or a watch has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    pub offset: Offset,
    pub value: Value,
}

/// The newest write of a key that is known to be committed: its offset, and whether it is a deletion.
pub type Floor = Option<(Offset, bool)>;

/// A broken rule.
#[derive(Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    pub key: u32,
    pub evidence: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: key {} {}", self.rule, self.key, self.evidence)
    }
}

struct Write {
    deletes: bool,
    /// Known once the write was acknowledged or read.
    offset: Option<Offset>,
}

/// All writes, by key and by their unique number, which is also the value of the record.
#[derive(Default)]
pub struct Model {
    writes: BTreeMap<u32, BTreeMap<Value, Write>>,
    count: Value,
    /// The number of writes before the recovery, once that has reported its loss.
    recovered_at: Option<Value>,
    /// For each key, the offsets of its partition that the recovery has reported as lost.
    lost: BTreeMap<u32, Vec<Range<Offset>>>,
}

impl Model {
    /// Notes a write before it is sent, and returns its number.
    pub fn begin_write(&mut self, key: u32, deletes: bool) -> Value {
        self.count += 1;
        let write = Write {
            deletes,
            offset: None,
        };
        self.writes
            .entry(key)
            .or_default()
            .insert(self.count, write);
        self.count
    }

    pub fn acknowledge(&mut self, key: u32, value: Value, offset: Offset) {
        if let Some(write) = self.writes.entry(key).or_default().get_mut(&value) {
            write.offset = Some(offset);
        }
    }

    fn writes_of(&self, key: u32) -> impl Iterator<Item = (&Value, &Write)> {
        self.writes.get(&key).into_iter().flatten()
    }

    /// Notes the offsets that a recovery has reported as lost in the partition of each key.
    pub fn lose(&mut self, lost: BTreeMap<u32, Vec<Range<Offset>>>) {
        (self.recovered_at, self.lost) = (Some(self.count), lost);
    }

    /// Whether a recovery has reported its loss.
    pub fn has_recovered(&self) -> bool {
        self.recovered_at.is_some()
    }

    /// Whether this write began after a recovery.
    pub fn is_after_recovery(&self, value: Value) -> bool {
        self.recovered_at.is_some_and(|count| value > count)
    }

    /// Whether a recovery has reported this record as lost.
    pub fn is_lost(&self, key: u32, seen: Seen) -> bool {
        let mut lost = self.lost.get(&key).into_iter().flatten();
        !self.is_after_recovery(seen.value) && lost.any(|range| range.contains(&seen.offset))
    }

    /// The writes whose records must be there unless they are superseded. A write in a gap also excuses the earlier
    /// writes of its key, because compaction may have removed them in its favor.
    fn binding_writes(&self, key: u32) -> impl Iterator<Item = (&Value, &Write)> {
        let ranges = self.lost.get(&key).into_iter().flatten();
        let has_write_in = |gap: &&Range<Offset>| {
            let mut earlier = self
                .writes_of(key)
                .filter(|(value, _)| !self.is_after_recovery(**value));
            earlier.any(|(_, write)| write.offset.is_none_or(|offset| gap.contains(&offset)))
        };
        let gaps = ranges.filter(|range| range.end < Offset(i64::MAX));
        let excused_below = gaps.filter(has_write_in).map(|gap| gap.end).max();
        self.writes_of(key).filter(move |(value, write)| {
            let value = **value;
            write.offset.is_none_or(|offset| {
                Some(offset) >= excused_below && !self.is_lost(key, Seen { offset, value })
            })
        })
    }

    /// What a read that begins now must at least return.
    pub fn floor(&self, key: u32) -> Floor {
        let writes = self.binding_writes(key);
        writes
            .filter_map(|(_, write)| Some((write.offset?, write.deletes)))
            .max()
    }

    /// Checks that a record was written, and notes that it is committed.
    pub fn check_record(&mut self, key: u32, seen: Seen) -> Result<(), Violation> {
        let write = self.writes.entry(key).or_default().get_mut(&seen.value);
        let offset = write
            .filter(|write| !write.deletes)
            .map(|write| *write.offset.get_or_insert(seen.offset));
        match offset == Some(seen.offset) {
            true => Ok(()),
            false => Err(Violation {
                rule: "phantom-latest",
                key,
                evidence: format!("has {seen:?}, but that value was written at {offset:?}"),
            }),
        }
    }

    /// Checks the result of a linearizable read that began at `floor`.
    pub fn check_read(
        &mut self,
        key: u32,
        floor: Floor,
        seen: Option<Seen>,
    ) -> Result<(), Violation> {
        if let Some(seen) = seen {
            self.check_record(key, seen)?;
        }
        let Some((newest, is_deleted)) = floor else {
            return Ok(());
        };
        let may_follow =
            |write: &Write| write.deletes && write.offset.is_none_or(|at| at >= newest);
        let rule = match seen {
            Some(seen) if seen.offset >= newest => return Ok(()),
            Some(_) if is_deleted => "undeleted",
            Some(_) => "stale-latest",
            None if self.writes_of(key).any(|(_, write)| may_follow(write)) => return Ok(()),
            None => "lost-latest",
        };
        Err(Violation {
            rule,
            key,
            evidence: format!(
                "was read as {seen:?} after its write at offset {newest} was committed"
            ),
        })
    }

    /// Checks what a watch has reported of a key, given that its cursor is at `cursor` in the key's partition.
    pub fn check_view(
        &self,
        key: u32,
        cursor: Offset,
        view: Option<Seen>,
    ) -> Result<(), Violation> {
        let placed = self
            .binding_writes(key)
            .map(|(value, write)| Some((write.offset?, *value, write.deletes)));
        // A write with an unknown offset may be the last one.
        let last = placed
            .collect::<Option<Vec<_>>>()
            .and_then(|all| all.into_iter().max());
        let Some((offset, value, deletes)) = last.filter(|(offset, ..)| *offset < cursor) else {
            return Ok(());
        };
        match view == (!deletes).then_some(Seen { offset, value }) {
            true => Ok(()),
            false => Err(Violation {
                rule: "watch-skipped",
                key,
                evidence: format!(
                    "is {view:?} at cursor {cursor}, but was last written at {offset}"
                ),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(model: &mut Model, deletes: bool, offset: i64) -> Option<Seen> {
        let (value, offset) = (model.begin_write(1, deletes), Offset(offset));
        model.acknowledge(1, value, offset);
        Some(Seen { offset, value })
    }

    fn rule(outcome: Result<(), Violation>) -> &'static str {
        outcome.err().map_or("valid", |violation| violation.rule)
    }

    #[test]
    fn a_read_returns_the_last_acknowledged_write_or_a_later_one() {
        let mut model = Model::default();
        let first = written(&mut model, false, 0);
        let early = model.floor(1);
        let second = written(&mut model, false, 4);
        let late = model.floor(1);
        assert_eq!(rule(model.check_read(1, early, first)), "valid");
        assert_eq!(rule(model.check_read(1, early, second)), "valid");
        assert_eq!(rule(model.check_read(1, late, first)), "stale-latest");
        assert_eq!(rule(model.check_read(1, late, None)), "lost-latest");
        assert_eq!(rule(model.check_read(2, None, second)), "phantom-latest");
        written(&mut model, true, 5);
        assert_eq!(rule(model.check_read(1, late, None)), "valid");
        assert_eq!(
            rule(model.check_read(1, model.floor(1), second)),
            "undeleted"
        );
    }

    #[test]
    fn an_unacknowledged_write_binds_later_reads_once_it_was_read() {
        let mut model = Model::default();
        let first = written(&mut model, false, 0);
        let (value, offset) = (model.begin_write(1, false), Offset(1));
        assert_eq!(rule(model.check_read(1, model.floor(1), first)), "valid");
        assert_eq!(rule(model.check_record(1, Seen { offset, value })), "valid");
        assert_eq!(
            rule(model.check_read(1, model.floor(1), first)),
            "stale-latest"
        );
    }

    #[test]
    fn a_recovery_excuses_only_the_earlier_writes_that_it_has_reported() {
        let mut model = Model::default();
        let kept = written(&mut model, false, 0);
        written(&mut model, false, 5);
        model.lose([(1, vec![Offset(3)..Offset(i64::MAX)])].into());
        assert_eq!(rule(model.check_read(1, model.floor(1), kept)), "valid");
        assert_eq!(
            rule(model.check_read(1, model.floor(1), None)),
            "lost-latest"
        );
        written(&mut model, false, 3);
        assert_eq!(
            rule(model.check_read(1, model.floor(1), kept)),
            "stale-latest"
        );
    }

    #[test]
    fn a_cursor_promises_the_writes_below_it() {
        let mut model = Model::default();
        let first = written(&mut model, false, 0);
        written(&mut model, true, 3);
        assert_eq!(rule(model.check_view(1, Offset(3), first)), "valid");
        assert_eq!(rule(model.check_view(1, Offset(4), first)), "watch-skipped");
        assert_eq!(rule(model.check_view(1, Offset(4), None)), "valid");
        model.begin_write(1, false);
        assert_eq!(rule(model.check_view(1, Offset(4), first)), "valid");
    }
}
