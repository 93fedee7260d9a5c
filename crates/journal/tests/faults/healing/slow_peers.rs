//! A peer that replies late delays healing only briefly, and is still used if no other peer has the entries.
//!
//! The clock is simulated.

use std::time::Duration;

use floe_journal::LogKind;
use tokio::time::Instant;

use super::replicas::{Replica, Replies, healing_with, three};
use crate::{disk, life, until};

const SECOND: Duration = Duration::from_secs(1);

/// Damages two segments of the first replica, and returns how long it takes to heal each once it has been found.
async fn damage_and_heal(all: &[&Replica], delays: &[Duration]) -> Vec<Duration> {
    let damaged = all[0];
    let work = async {
        let mut times = Vec::new();
        for (index, healed_files) in [(12, 1), (30, 2)] {
            damaged.flip_entry(index, 500);
            until(|| damaged.log.has_suspects()).await;

            let found_at = Instant::now();
            until(|| damaged.journal.metrics().healed_files == healed_files).await;
            times.push(found_at.elapsed());
        }
        times
    };

    let replies = Replies {
        outage: Duration::ZERO,
        delays,
    };
    healing_with(replies, all, work).await
}

#[test]
fn a_peer_whose_disk_hangs_delays_only_the_first_file() {
    life(&disk(), async |env| {
        let [one, two, three] = three(env, LogKind::Data).await;
        let delays = [Duration::ZERO, 20 * SECOND, SECOND / 10];

        let times = damage_and_heal(&[&one, &two, &three], &delays).await;

        assert!(times[0] < 3 * SECOND && times[1] < SECOND, "{times:?}");
        assert!(one.is_readable().await);
    });
}

#[test]
fn the_only_peer_gets_the_time_that_it_needs() {
    life(&disk(), async |env| {
        let [one, two, _] = three(env, LogKind::Data).await;

        damage_and_heal(&[&one, &two], &[Duration::ZERO, 9 * SECOND]).await;

        assert!(one.is_readable().await);
    });
}
