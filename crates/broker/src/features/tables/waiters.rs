//! The requests that wait for a key of one partition to change.
//!
//! A new record wakes only the requests that name its key or one of its prefixes. The records that woke a request
//! are cached for a moment, so that thousands of requests do not each decode the same batch.
//!
//! Invariants:
//! - No change is queued for a request. A request that is woken consults the index again.
//! - A registration ends when its guard is dropped, so cancelled requests leave nothing behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use floe_model::Offset;
use floe_rpc::{KeySelection, LatestRecord, Payload};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::decoding::KeyedRecord;

/// The size of the cache. It grows with the number of requests, because one batch can wake all of them.
const CACHE_BASE_BYTES: usize = 256 << 10;
const CACHE_BYTES_PER_REQUEST: usize = 1 << 10;

/// The requests for each key or prefix, by registration number.
type Table = BTreeMap<Bytes, BTreeMap<u64, Arc<Notify>>>;

#[derive(Default)]
pub(crate) struct Waiters {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    registrations: u64,
    /// The registrations that have not been dropped yet, whether they were woken or not.
    requests: usize,
    by_key: Table,
    by_prefix: Table,
    /// How many registered prefixes have each length.
    prefix_lengths: BTreeMap<usize, usize>,
    cache: BTreeMap<Offset, LatestRecord>,
    cache_bytes: usize,
}

/// One waiting request.
pub(crate) struct Registration<'a> {
    waiters: &'a Waiters,
    selection: &'a KeySelection,
    number: u64,
    changed: Arc<Notify>,
}

impl Waiters {
    pub(crate) fn register<'a>(&'a self, selection: &'a KeySelection) -> Registration<'a> {
        let mut state = self.state.lock();
        state.registrations += 1;
        state.requests += 1;
        let (number, changed) = (state.registrations, Arc::new(Notify::new()));
        if let KeySelection::Prefix(prefix) = selection {
            *state.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        let (table, names) = state.table_of(selection);
        for name in names {
            let requests = table.entry(name.0.clone()).or_default();
            requests.insert(number, Arc::clone(&changed));
        }
        Registration {
            waiters: self,
            selection,
            number,
            changed,
        }
    }

    /// Wakes the requests that wait for these records. The records must already be in the index.
    pub(crate) fn wake(&self, records: &[KeyedRecord]) {
        let state = &mut *self.state.lock();
        // Go from the newest record to the oldest, so that the newest record of a key is the one that is cached.
        for record in records.iter().rev() {
            if state.by_key.is_empty() && state.by_prefix.is_empty() {
                return;
            }
            let mut has_woken = wake_all(state.by_key.remove(&record.key));
            for (length, _) in state.prefix_lengths.range(..=record.key.len()) {
                has_woken |= wake_all(state.by_prefix.remove(&record.key[..*length]));
            }
            if has_woken && let Ok(copy) = record.copy() {
                state.cache(copy);
            }
        }
    }

    /// The record at `offset`, if it has woken a request recently.
    pub(crate) fn cached(&self, offset: Offset) -> Option<LatestRecord> {
        self.state.lock().cache.get(&offset).cloned()
    }

    pub(crate) fn clear_cache(&self) {
        let mut state = self.state.lock();
        state.cache.clear();
        state.cache_bytes = 0;
    }
}

/// Returns whether there were any requests.
fn wake_all(requests: Option<BTreeMap<u64, Arc<Notify>>>) -> bool {
    let Some(requests) = requests else {
        return false;
    };
    for changed in requests.into_values() {
        changed.notify_one();
    }
    true
}

impl State {
    fn table_of<'a>(&mut self, selection: &'a KeySelection) -> (&mut Table, &'a [Payload]) {
        match selection {
            KeySelection::Keys(keys) => (&mut self.by_key, keys),
            KeySelection::Prefix(prefix) => (&mut self.by_prefix, std::slice::from_ref(prefix)),
        }
    }

    fn cache(&mut self, record: LatestRecord) {
        let memory_of = |record: &LatestRecord| record.size_bytes() + size_of::<LatestRecord>();
        self.cache_bytes += memory_of(&record);
        if let Some(replaced) = self.cache.insert(record.offset, record) {
            self.cache_bytes -= memory_of(&replaced);
        }
        while self.cache_bytes > CACHE_BASE_BYTES + self.requests * CACHE_BYTES_PER_REQUEST
            && let Some((_, oldest)) = self.cache.pop_first()
        {
            self.cache_bytes -= memory_of(&oldest);
        }
    }
}

impl Registration<'_> {
    /// Resolves once one of the keys has changed since the registration.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut state = self.waiters.state.lock();
        state.requests -= 1;
        let (table, names) = state.table_of(self.selection);
        for name in names {
            if let Some(requests) = table.get_mut(&name.0) {
                requests.remove(&self.number);
                if requests.is_empty() {
                    table.remove(&name.0);
                }
            }
        }
        if let KeySelection::Prefix(prefix) = self.selection
            && let Some(count) = state.prefix_lengths.remove(&prefix.len())
            && count > 1
        {
            state.prefix_lengths.insert(prefix.len(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
    use futures::FutureExt as _;

    use super::super::decoding::visit_keyed;
    use super::*;

    fn records(keys: &[&'static str]) -> Vec<KeyedRecord> {
        let mut builder = BatchBuilder::new(Compression::None);
        for key in keys {
            builder.push(&Record {
                key: Some(Bytes::from_static(key.as_bytes())),
                ..Record::default()
            });
        }
        let batch = StampedBatch::split(builder.build()).unwrap();
        let offsets = Offset::ZERO..batch.next_offset();

        let mut records = Vec::new();
        let keep = |record| {
            records.push(record);
            std::ops::ControlFlow::Continue(())
        };
        visit_keyed(&batch, &offsets, batch.size_bytes(), |_, _| true, keep).unwrap();
        records
    }

    #[test]
    fn a_record_wakes_only_those_who_wait_for_it_and_nothing_is_left_behind() {
        let name = |text: &str| Payload::from(text.as_bytes().to_vec());
        let selections = [
            (KeySelection::Keys(vec![name("x"), name("ab")]), true),
            (KeySelection::Keys(vec![name("a")]), false),
            (KeySelection::Prefix(name("")), true),
            (KeySelection::Prefix(name("ab")), true),
            (KeySelection::Prefix(name("ac")), false),
            (KeySelection::Prefix(name("abc")), false),
        ];
        let waiters = Waiters::default();
        let registered = selections.iter().map(|(keys, _)| waiters.register(keys));
        let registered: Vec<_> = registered.collect();
        let records = records(&["ab", "b", "ab"]);
        waiters.wake(&records);
        for (registration, (keys, is_woken)) in registered.iter().zip(&selections) {
            let woken = registration.changed().now_or_never();
            assert_eq!(woken.is_some(), *is_woken, "{keys:?}");
        }
        assert_eq!(waiters.cached(records[2].offset), records[2].copy().ok());
        assert_eq!(waiters.cached(records[0].offset), None);
        drop(registered);
        let state = waiters.state.lock();
        assert!(state.by_key.is_empty() && state.by_prefix.is_empty());
        assert!(state.prefix_lengths.is_empty() && state.requests == 0);
    }
}
