//! Detects a Rust value that has taken one branch of a union for another.
//!
//! An untagged enum takes the first variant whose fields fit, so `Refunded` could become `Paid`. Serde reports names only
//! when it serializes. The codec therefore converts such a value back, and compares the branches that it selects.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use crate::typed::avro::datum::Datum;

/// The addresses of the unions whose branch the Rust type may have misread.
#[derive(Default)]
pub(in crate::typed::avro) struct Doubts(RefCell<BTreeSet<usize>>);

impl Doubts {
    pub(super) fn add(&self, union: &Datum<'_>) {
        self.0.borrow_mut().insert(ptr::from_ref(union).addr());
    }

    pub(in crate::typed::avro) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Returns whether `rewritten` selects another branch in one of these unions of `read`.
    pub(in crate::typed::avro) fn finds_misreading(
        &self,
        read: &Datum<'_>,
        rewritten: &Datum<'_>,
    ) -> bool {
        match (read, rewritten) {
            (Datum::Union(left, _), Datum::Union(right, _)) if left != right => {
                self.0.borrow().contains(&ptr::from_ref(read).addr())
            }
            (Datum::Union(_, left), Datum::Union(_, right)) => self.finds_misreading(left, right),
            (Datum::Record(left), Datum::Record(right))
            | (Datum::Array(left), Datum::Array(right)) => left
                .iter()
                .zip(right)
                .any(|(left, right)| self.finds_misreading(left, right)),
            (Datum::Map(left), Datum::Map(right)) => {
                let right = by_key(right);
                by_key(left).into_iter().any(|(key, left)| {
                    right
                        .get(key)
                        .is_some_and(|right| self.finds_misreading(left, right))
                })
            }
            _ => false,
        }
    }
}

fn by_key<'a>(entries: &'a [(Datum<'a>, Datum<'a>)]) -> BTreeMap<&'a str, &'a Datum<'a>> {
    let entries = entries.iter().filter_map(|(key, value)| match key {
        Datum::String(key) => Some((&**key, value)),
        _ => None,
    });
    entries.collect()
}
