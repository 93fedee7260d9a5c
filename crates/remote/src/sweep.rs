//! The rule by which objects are deleted.
//!
//! Invariant: an object that is dead according to a backup is dead according to every later state of the same history,
//! so a verdict never expires. Only the restore of a deleted topic revives objects, and the sweeper spares its plan.

use floe_model::{ClusterId, Offset, RaftGroupId};

use crate::{Backup, RemoteObject, Stamp, group_folder};

/// What the name of an object says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The first offset.
    pub base_offset: Offset,
    /// The offset after the last batch.
    pub next_offset: Offset,
    /// The time of the upload, and the random number.
    pub stamp: Stamp,
}

impl ObjectName {
    /// Reads the last part of [`RemoteObject::name`].
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let [base, next, at_ms, random] = name.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };

        Some(Self {
            base_offset: Offset(base.parse().ok()?),
            next_offset: Offset(next.parse().ok()?),
            stamp: Stamp {
                at_ms: at_ms.parse().ok()?,
                random: u64::from_str_radix(random, 16).ok()?,
            },
        })
    }

    /// The name of `object`.
    #[must_use]
    pub fn of(object: &RemoteObject) -> Self {
        Self {
            base_offset: object.base_offset,
            next_offset: object.next_offset,
            stamp: Stamp {
                at_ms: object.uploaded_at_ms.max(0),
                random: object.random,
            },
        }
    }

    /// The whole name in the bucket.
    #[must_use]
    pub fn name(&self, cluster: ClusterId, group: RaftGroupId) -> String {
        let base = self.base_offset.0;
        let next = self.next_offset.0;
        let Stamp { at_ms, random } = self.stamp;

        format!(
            "{cluster}/{}/{base:020}-{next:020}-{at_ms}-{random:016x}",
            group_folder(group)
        )
    }
}

/// Whether a backup needs an object, or a later state may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing will read the object again.
    Dead,
    /// The object may still enter the manifest.
    Alive,
    /// The object is dead unless the backup's manifest lists it.
    DeadUnlessListed,
}

impl Backup {
    /// Judges an object of `group`.
    #[must_use]
    pub fn judge(&self, group: RaftGroupId, object: &ObjectName) -> Verdict {
        match self.partitions.get(&group) {
            None if group < self.next_group => Verdict::Dead,
            None => Verdict::Alive,
            Some(partition) if object.next_offset <= partition.log_start_offset => Verdict::Dead,
            Some(partition) => match partition.manifest {
                Some(end) if object.base_offset < end.newest.next_offset => {
                    Verdict::DeadUnlessListed
                }
                Some(_) | None => Verdict::Alive,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{GroupBackup, Manifest};

    const GROUP: RaftGroupId = RaftGroupId(5);

    fn name_of(object: &RemoteObject) -> ObjectName {
        ObjectName::parse(object.name(GROUP).rsplit('/').next().unwrap()).unwrap()
    }

    #[test]
    fn a_deleted_topic_is_dead_and_a_newer_or_unreported_one_is_not() {
        let object = name_of(&RemoteObject {
            next_offset: Offset(1),
            ..RemoteObject::default()
        });
        let backup = Backup {
            next_group: RaftGroupId(6),
            partitions: [(RaftGroupId(4), GroupBackup::default())].into(),
            ..Backup::default()
        };
        let verdicts = [4, 5, 6].map(|group| backup.judge(RaftGroupId(group), &object));
        assert_eq!(verdicts, [Verdict::Alive, Verdict::Dead, Verdict::Alive]);
    }

    proptest! {
        /// Uploads are committed in any order, any time after they were stored, and also repeatedly.
        #[test]
        fn an_object_that_was_judged_dead_is_never_listed(steps in prop::collection::vec((0..8, 1..9_usize), 0..200)) {
            let (mut manifest, mut start) = (Manifest::default(), Offset(0));
            let (mut stored, mut dead) = (Vec::<RemoteObject>::new(), Vec::new());
            for (random, (kind, number)) in (0..).zip(steps) {
                if kind < 3 {
                    let base_offset = manifest.uploaded_offset().max(start);
                    stored.push(RemoteObject { base_offset, next_offset: base_offset + number as i64, random, ..RemoteObject::default() });
                } else if kind < 7 && let Some(object) = stored.iter().rev().nth(number / 3) {
                    manifest.add(*object, false, start);
                } else {
                    start = start + number as i64;
                    manifest.trim_before(start);
                }
                let partition = GroupBackup { log_start_offset: start, manifest: manifest.end(), ..GroupBackup::default() };
                let backup = Backup { partitions: [(GROUP, partition)].into(), ..Backup::default() };
                let is_listed = |name: &ObjectName| manifest.rows().any(|row| *name == ObjectName::of(row.newest()));
                dead.extend(stored.iter().map(name_of).filter(|name| match backup.judge(GROUP, name) {
                    Verdict::Dead => true,
                    Verdict::Alive => false,
                    Verdict::DeadUnlessListed => !is_listed(name),
                }));
                dead.sort();
                dead.dedup();
                prop_assert!(!dead.iter().any(is_listed));
            }
        }
    }
}
