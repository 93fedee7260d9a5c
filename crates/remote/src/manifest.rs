//! The remote manifest, which lists the objects of one partition and is part of its replicated state.
//!
//! A *fold* stands for a run of objects. It names only the newest of them, whose footer lists the others.
//!
//! Layout, little-endian: `uploaded_offset` i64; `local_start_offset` i64; fold count u32, each {`base_offset` i64,
//! `size_bytes` u64, `max_timestamp_ms` i64, the newest object}; object count u32, each object.
//!
//! Invariants:
//! - The folds and then the objects cover the offsets from the log start offset to the uploaded offset without a gap.
//! - The local start offset never decreases. It exceeds the uploaded offset only if a repair has lost rows, or if
//!   tiering was turned off.

#[cfg(debug_assertions)]
mod invariants;

use bytes::{Buf as _, BufMut as _};
use floe_model::Offset;

use crate::{ManifestEnd, RemoteObject, fields};

/// Consecutive objects that the manifest lists as one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fold {
    base_offset: Offset,
    size_bytes: u64,
    max_timestamp_ms: i64,
    /// The newest of the objects.
    pub newest: RemoteObject,
}

impl Fold {
    /// The objects of the fold, given the manifest in the footer of the newest one.
    #[must_use]
    pub fn members(&self, before: &Manifest) -> Vec<RemoteObject> {
        let earlier = before.objects.iter().copied();
        let earlier = earlier.filter(|object| object.base_offset >= self.base_offset);
        earlier.chain([self.newest]).collect()
    }
}

/// One entry of a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    /// Several objects.
    Fold(Fold),
    /// One object.
    Object(RemoteObject),
}

impl Row {
    /// The first offset.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        match self {
            Self::Fold(fold) => fold.base_offset,
            Self::Object(object) => object.base_offset,
        }
    }

    /// The row's last object.
    #[must_use]
    pub fn newest(&self) -> &RemoteObject {
        match self {
            Self::Fold(fold) => &fold.newest,
            Self::Object(object) => object,
        }
    }

    /// The offset after the last record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.newest().next_offset
    }

    /// The size of the record batches.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::Fold(fold) => fold.size_bytes,
            Self::Object(object) => object.data_bytes.into(),
        }
    }

    /// The largest record timestamp.
    #[must_use]
    pub fn max_timestamp_ms(&self) -> i64 {
        match self {
            Self::Fold(fold) => fold.max_timestamp_ms,
            Self::Object(object) => object.max_timestamp_ms,
        }
    }
}

/// What the bucket holds of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    uploaded_offset: Offset,
    local_start_offset: Offset,
    folds: Vec<Fold>,
    objects: Vec<RemoteObject>,
}

impl Manifest {
    /// The bucket has all readable records below this offset.
    #[must_use]
    pub fn uploaded_offset(&self) -> Offset {
        self.uploaded_offset
    }

    /// The replicas may have deleted the records below this offset.
    #[must_use]
    pub fn local_start_offset(&self) -> Offset {
        self.local_start_offset
    }

    /// The number of objects that are not part of a fold.
    #[must_use]
    pub fn unfolded_count(&self) -> usize {
        self.objects.len()
    }

    /// The rows that end after `offset`, oldest first.
    pub fn rows_from(&self, offset: Offset) -> impl DoubleEndedIterator<Item = Row> {
        let first_fold = self
            .folds
            .partition_point(|fold| fold.newest.next_offset <= offset);
        let first_object = self
            .objects
            .partition_point(|object| object.next_offset <= offset);

        let folds = self.folds[first_fold..].iter().copied().map(Row::Fold);
        let objects = self.objects[first_object..]
            .iter()
            .copied()
            .map(Row::Object);
        folds.chain(objects)
    }

    /// All rows, oldest first.
    pub fn rows(&self) -> impl DoubleEndedIterator<Item = Row> {
        self.rows_from(Offset(i64::MIN))
    }

    /// What a backup needs to find the manifest again, unless it has no rows.
    #[must_use]
    pub fn end(&self) -> Option<ManifestEnd> {
        self.rows().next_back().map(|row| ManifestEnd {
            newest: *row.newest(),
            ends_fold: matches!(row, Row::Fold(_)),
        })
    }

    /// Adds `object` if it continues the manifest, and returns whether it did. A late or repeated object is ignored.
    /// With `ends_fold`, it and the objects before it become a fold.
    pub fn add(&mut self, object: RemoteObject, ends_fold: bool, log_start: Offset) -> bool {
        // Records that were trimmed before their upload may be left out.
        let needed = self.uploaded_offset.max(log_start);
        let is_continuation = (self.uploaded_offset..=needed).contains(&object.base_offset);
        if !is_continuation || object.next_offset <= needed {
            return false;
        }

        self.uploaded_offset = object.next_offset;
        self.objects.push(object);
        if ends_fold {
            self.fold_objects(object);
        }

        #[cfg(debug_assertions)]
        self.check_newest_rows(log_start);
        true
    }

    /// Replaces the unfolded objects, which end with `newest`, by one fold.
    fn fold_objects(&mut self, newest: RemoteObject) {
        let objects = std::mem::take(&mut self.objects);
        let sizes = objects.iter().map(|object| u64::from(object.data_bytes));
        let timestamps = objects.iter().map(|object| object.max_timestamp_ms);

        self.folds.push(Fold {
            base_offset: objects[0].base_offset,
            size_bytes: sizes.sum(),
            max_timestamp_ms: timestamps.fold(i64::MIN, i64::max),
            newest,
        });
    }

    /// Advances the local start offset, but not beyond the uploaded offset.
    pub fn drop_local_before(&mut self, offset: Offset) {
        let droppable = offset.min(self.uploaded_offset);
        self.local_start_offset = self.local_start_offset.max(droppable);
    }

    /// Takes the rows of `other`. The local start offset does not decrease, because the records below it may be deleted.
    pub fn replace_rows(&mut self, other: &Self) {
        *self = Self {
            local_start_offset: self.local_start_offset.max(other.local_start_offset),
            ..other.clone()
        };

        // The log start offset is not known here. The trim that follows checks the earlier rows.
        #[cfg(debug_assertions)]
        self.check_invariants(self.uploaded_offset);
    }

    /// Removes the rows that lie wholly below the log start offset.
    pub fn trim_before(&mut self, log_start: Offset) {
        self.folds
            .retain(|fold| fold.newest.next_offset > log_start);
        self.objects.retain(|object| object.next_offset > log_start);

        #[cfg(debug_assertions)]
        self.check_invariants(log_start);
    }

    /// The manifest as bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i64_le(self.uploaded_offset.0);
        out.put_i64_le(self.local_start_offset.0);

        fields::put_list(&mut out, &self.folds, |fold, out| {
            out.put_i64_le(fold.base_offset.0);
            out.put_u64_le(fold.size_bytes);
            out.put_i64_le(fold.max_timestamp_ms);
            fold.newest.encode(out);
        });
        fields::put_list(&mut out, &self.objects, RemoteObject::encode);
        out
    }

    /// Returns `None` unless `rest` is exactly one manifest.
    #[must_use]
    pub fn decode(mut rest: &[u8]) -> Option<Self> {
        let fold = |rest: &mut &[u8]| {
            Some(Fold {
                base_offset: fields::offset(rest)?,
                size_bytes: rest.try_get_u64_le().ok()?,
                max_timestamp_ms: rest.try_get_i64_le().ok()?,
                newest: RemoteObject::decode(rest)?,
            })
        };

        let manifest = Self {
            uploaded_offset: fields::offset(&mut rest)?,
            local_start_offset: fields::offset(&mut rest)?,
            folds: fields::list(&mut rest, fold)?,
            objects: fields::list(&mut rest, RemoteObject::decode)?,
        };
        rest.is_empty().then_some(manifest)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use floe_model::RaftGroupId;
    use proptest::prelude::*;

    use super::*;
    use crate::Footer;

    fn object(base: i64, next: i64, random: usize) -> RemoteObject {
        RemoteObject {
            base_offset: Offset(base),
            next_offset: Offset(next),
            random: random as u64,
            data_bytes: 100,
            ..RemoteObject::default()
        }
    }

    #[test]
    fn an_object_is_added_only_where_the_manifest_or_the_trimmed_log_continues() {
        let accepts = |base, next, log_start| {
            let mut manifest = Manifest::default();
            assert!(manifest.add(object(0, 10, 0), false, Offset(0)));
            manifest.trim_before(Offset(log_start));
            manifest.add(object(base, next, 1), false, Offset(log_start))
        };
        assert!(accepts(10, 20, 0) && accepts(10, 20, 15) && accepts(12, 20, 15));
        assert!(!accepts(0, 10, 0) && !accepts(5, 20, 0) && !accepts(11, 20, 0));
        assert!(!accepts(16, 20, 15) && !accepts(10, 15, 15) && !accepts(10, 10, 0));
    }

    #[test]
    fn a_hundred_thousand_objects_take_less_than_50_kib() {
        let mut manifest = Manifest::default();
        for base in 0..100_000 {
            let ends_fold = manifest.unfolded_count() == 255;
            assert!(manifest.add(object(base, base + 1, 0), ends_fold, Offset(0)));
        }
        assert!(manifest.encode().len() < 50 << 10);
        assert_eq!(
            manifest.rows().map(|row| row.size_bytes()).sum::<u64>(),
            10_000_000
        );
    }

    proptest! {
        /// Uploads are prepared and committed in separate steps, so trims and other uploads can overtake them.
        #[test]
        fn folds_and_footers_agree_with_a_plain_list(steps in prop::collection::vec((0..10, 1..9_i64), 0..300)) {
            let (mut manifest, mut start) = (Manifest::default(), Offset(0));
            let (mut model, mut footers, mut pending) = (Vec::new(), BTreeMap::new(), Vec::new());
            for (random, (kind, size)) in steps.into_iter().enumerate() {
                if kind < 4 {
                    let base = manifest.uploaded_offset().max(start).0;
                    let object = object(base, base + size, random);
                    let (group, manifest) = (RaftGroupId(1), manifest.clone());
                    pending.push((object, manifest.unfolded_count() >= 3));
                    footers.insert(object, Footer { group, object, blocks: Vec::new(), aborted: Vec::new(), manifest });
                } else if kind < 8 && let Some((object, ends_fold)) = pending.pop() {
                    model.extend(manifest.add(object, ends_fold, start).then_some(object));
                } else if kind == 8 {
                    manifest.drop_local_before(start + size * 9);
                } else if size < 4 {
                    start = start + size;
                    manifest.trim_before(start);
                }
                let mut listed: Vec<_> = manifest.rows().flat_map(|row| match row {
                    Row::Fold(fold) => fold.members(&footers[&fold.newest].manifest),
                    Row::Object(object) => vec![object],
                }).collect();
                listed.retain(|object| object.next_offset > start);
                model.retain(|object| object.next_offset > start);
                prop_assert_eq!(&listed, &model);
                prop_assert!(listed.windows(2).all(|two| two[0].next_offset == two[1].base_offset));
                prop_assert!(listed.first().map_or(manifest.uploaded_offset(), |first| first.base_offset) <= start);
                prop_assert!(manifest.local_start_offset() <= manifest.uploaded_offset());
                prop_assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest.clone()));
            }
        }
    }
}
