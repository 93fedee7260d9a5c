//! A repaired replica fetches all that its peers have of its gaps before it opens.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, SimVfs};
use floe_journal::LogKind;
use floe_journal::repair::{GapPolicy, LogPlan, inspect, repair_with};
use floe_model::{LogIndex, Offset, ProducerEpoch, ProducerId, Sequence, Term};
use floe_record::{BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch};

use super::replicas::{PERIOD, Replica, expected, healing, healing_after};
use crate::{GROUP, disk, life, until};

/// A replica with `count` applied entries in its active segment.
async fn filled(env: &Env, count: u64) -> Replica {
    let replica = Replica::open(env, &disk(), LogKind::Data, 64)
        .await
        .unwrap();
    replica.fill(count).await;
    replica
}

/// Destroys the headers of the `lost` entries, and repairs the replica.
async fn repaired(env: &Env, replica: Replica, lost: &[u64]) -> Replica {
    replica.journal.clone().shutdown().await.unwrap();
    for index in lost {
        replica.flip_entry(*index, 5);
    }
    let vfs = replica.vfs.clone();
    drop(replica);
    repair_with_gaps(env, &vfs).await;
    Replica::open(env, &vfs, LogKind::Data, 64).await.unwrap()
}

pub(super) async fn repair_with_gaps(env: &Env, vfs: &SimVfs) {
    let dir = Path::new("/data");
    let env = Env {
        vfs: Arc::new(vfs.clone()),
        ..env.clone()
    };
    let plan = LogPlan {
        gaps: GapPolicy::InSegments,
        ..LogPlan::default()
    };
    let damages = inspect(dir, &env).await.unwrap().damages;
    repair_with(dir, &env, damages, BTreeMap::from([(GROUP, plan)]))
        .await
        .unwrap();
}

async fn gaps(replica: &Replica) -> Vec<u64> {
    let entries = replica
        .log
        .read_entries(LogIndex(0)..LogIndex(12), 1 << 20)
        .await
        .unwrap();
    assert_eq!(entries.len(), 12);
    entries
        .iter()
        .filter(|entry| entry.is_gap())
        .map(|entry| entry.index.0)
        .collect()
}

#[test]
fn a_lagging_peer_gives_its_unapplied_entries_unless_they_were_overwritten() {
    // The committed log has the second term from entry 5 on.
    for (term, left) in [(2, &[2, 3, 7][..]), (1, &[2, 3, 5, 6, 7])] {
        life(&disk(), async |env| {
            let one = repaired(env, filled(env, 12).await, &[2, 3, 4, 5, 6, 7]).await;
            let two = repaired(env, filled(env, 4).await, &[2, 3]).await;
            for mut entry in (4..7).map(expected) {
                entry.term = entry.term.min(Term(term));
                entry.stamp_offsets(entry.base_offset);
                two.append(entry).await;
            }
            healing(&[&one, &two], until(|| one.log.gaps_settled())).await;
            assert_eq!(gaps(&one).await, left);
        });
    }
}

#[test]
fn gaps_settle_soon_after_a_long_outage_of_a_peer() {
    life(&disk(), async |env| {
        let one = repaired(env, filled(env, 12).await, &[3]).await;
        let two = repaired(env, filled(env, 12).await, &[3]).await;
        let outage = Duration::from_secs(60);
        let checks = async {
            // The clock is simulated.
            tokio::time::sleep(outage).await;
            assert!(!one.log.gaps_settled());
            tokio::time::sleep(Duration::from_secs(15)).await;
            assert!(one.log.gaps_settled() && one.log.has_suspects());
        };
        healing_after(outage, &[&one, &two], checks).await;
    });
}

#[test]
fn a_full_disk_does_not_make_a_gap_final() {
    life(&disk(), async |env| {
        let one = repaired(env, filled(env, 12).await, &[3]).await;
        let two = filled(env, 12).await;
        one.vfs.set_capacity(1);
        healing(
            &[&one, &two],
            until(|| !one.journal.unreadable_files().is_empty()),
        )
        .await;
        assert!(!one.log.gaps_settled());
        one.vfs.set_capacity(64 << 20);
        healing(&[&one, &two], until(|| one.log.gaps_settled())).await;
        assert!(one.is_readable().await);
    });
}

#[test]
fn transactional_records_return_only_before_the_replica_opens() {
    for is_late in [false, true] {
        life(&disk(), async |env| {
            let one = repaired(env, filled(env, 12).await, &[3]).await;
            let two = filled(env, 3).await;
            let mut builder = BatchBuilder::new(Compression::None);
            builder
                .producer(ProducerId(1), ProducerEpoch(0), Sequence(0))
                .transactional();
            builder.push(&Record {
                timestamp_ms: 3,
                key: None,
                value: None,
                headers: Vec::new(),
            });
            let body = EntryBody::Data(vec![StampedBatch::split(builder.build()).unwrap()]);
            two.append(Entry {
                body,
                base_offset: Offset(-1),
                ..expected(3)
            })
            .await;
            if is_late {
                healing(&[&one], until(|| one.log.gaps_settled())).await;
            }
            healing(&[&one, &two], tokio::time::sleep(PERIOD)).await;
            assert_eq!(gaps(&one).await == [3], is_late);
        });
    }
}

/// Repairs a replica that has lost the entries 3 to 10, of which its peer has purged the first ones.
fn heal_gaps_around_a_snapshot(has_index: bool) {
    life(&disk(), async |env| {
        let peer = Replica::open(env, &disk(), LogKind::Data, 8).await.unwrap();
        peer.fill(12).await;
        let peer = peer.restart(env, |_| {}).await;
        let snapshot = peer.log.advance_log_start(Offset(10)).unwrap();
        peer.log.purge(snapshot).unwrap();
        assert!((3..10).contains(&snapshot.index.0));

        let replica = Replica::open(env, &disk(), LogKind::Data, 13)
            .await
            .unwrap();
        replica.fill(20).await;
        let replica = replica.restart(env, |_| {}).await;
        if !has_index {
            replica.remove(".idx", 0);
        }
        let replica = repaired(env, replica, &Vec::from_iter(3..=10)).await;
        let knows_term = replica.log.log_id_at(snapshot.index) == Some(snapshot);
        assert_eq!(knows_term, has_index);

        healing(&[&replica, &peer], until(|| replica.log.gaps_settled())).await;
        assert_eq!(replica.log.log_start(), Some(snapshot));
        assert!(replica.is_readable().await);

        let replica = replica.restart(env, |_| {}).await;
        assert!(replica.log.gaps_settled());
        assert!(replica.is_readable().await);
    });
}

#[test]
fn the_gaps_after_a_peers_snapshot_are_filled() {
    heal_gaps_around_a_snapshot(true);
}

#[test]
fn a_peers_snapshot_is_taken_although_the_repair_guessed_a_lower_term() {
    heal_gaps_around_a_snapshot(false);
}
