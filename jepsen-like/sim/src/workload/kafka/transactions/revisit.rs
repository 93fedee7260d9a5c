//! Reads the transactional topics with `read_committed` from random offsets, of leaders and followers.
//!
//! Invariant: every response says the same about an offset, whether the record is on the disks or in the bucket.

use std::collections::BTreeMap;

use floe_env::Env;
use floe_model::Offset;
use futures::future::join_all;

use super::fetched::{Isolation, fetch};
use super::router::Router;
use super::{PLACES, Place, key_of};
use crate::cluster::rack_of;
use crate::plan::pick;
use crate::signals::Phase;
use crate::workload::{RETRY, Workload};

/// Reads until the run stops, if it is tiered.
pub async fn run(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    if workload.is_tiered {
        join_all(PLACES.map(|place| revisit(workload, env, place))).await;
    }
}

async fn revisit(workload: &Workload, env: &Env, place: Place) {
    let (book, mut router) = (&workload.book, Router::new(env, workload));
    let (mut seen, mut end) = (BTreeMap::new(), Offset::ZERO);
    while !workload.is_over() {
        tokio::time::sleep(env.rng.jitter(RETRY, RETRY * 3)).await;
        if env.rng.chance(0.1) {
            router = Router::new(env, workload);
            router.rack = rack_of(pick(&env.rng, &[1, 2, 3]));
        }
        let earlier = Offset(i64::try_from(env.rng.below(end.0.unsigned_abs() + 1)).unwrap_or(0));
        let from = if env.rng.chance(0.4) { end } else { earlier };
        let bytes_max = pick(&env.rng, &[1, 1 << 10, 16 << 10]);
        let Some(fetched) = fetch(&mut router, place, from, Isolation::Committed, bytes_max).await
        else {
            continue;
        };
        let values: BTreeMap<_, _> = fetched.committed_values(book).into_iter().collect();
        // A gap of a repair can have a billion offsets, and no records.
        let batches = fetched
            .batches
            .iter()
            .filter(|batch| batch.header().record_count > 0);
        let offsets =
            batches.flat_map(|batch| batch.base_offset().max(from).0..batch.next_offset().0);
        for offset in offsets.map(Offset) {
            let value = values.get(&offset).copied();
            let first = *seen.entry(offset).or_insert(value);
            if first != value {
                book.trouble(format!(
                    "{}@{offset} was read as {first:?}, and then as {value:?}",
                    key_of(place)
                ));
            }
        }
        end = end.max(fetched.next_offset());
    }
}
