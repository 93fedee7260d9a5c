//! Healing compacted segments: each key keeps its newest value, and no deleted key returns.

use floe_env::Env;
use floe_journal::{CleanerRequest, LogKind};
use floe_model::Offset;

use super::repaired::repair_with_gaps;
use super::replicas::{Replica, healing};
use crate::compaction::history::{
    check_no_leftovers, check_table, clean, everything, fill, purge, read,
};
use crate::{disk, life, until};

/// A replica with `count` entries, of which it has compacted the first `cleaned`.
async fn compacted(env: &Env, cleaned: u64, count: u64, segment_bytes: u64) -> Replica {
    let replica = Replica::open(env, &disk(), LogKind::Data, 8).await.unwrap();
    fill(&replica.log, cleaned).await.unwrap();
    let request = CleanerRequest {
        segment_bytes,
        ..everything(&replica.log)
    };
    clean(&replica.log, request).await.unwrap();
    purge(&replica.log).await.unwrap();
    fill(&replica.log, count).await.unwrap();
    replica.restart(env, |_| {}).await
}

/// Runs the cleaners, as a node does, until no disk has damage left.
async fn heal(all: &[&Replica]) {
    let clean_until_healed = async || {
        for replica in all {
            drop(clean(&replica.log, everything(&replica.log)).await);
        }
        let is_healed = |one: &&Replica| {
            one.vfs.damaged_files().is_empty() && !one.log.needs_cleaning(&everything(&one.log))
        };
        all.iter().all(is_healed)
    };
    let limit = 5 * super::replicas::PERIOD;
    healing(
        all,
        floe_testkit::eventually_within(limit, "healed segments", clean_until_healed),
    )
    .await;
    for replica in all {
        check_table(&replica.log, "").await;
    }
}

#[test]
fn replicas_that_are_all_damaged_heal_each_other_however_far_they_have_cleaned() {
    for cleaned in [[60, 60, 60], [40, 50, 60], [60, 55, 50]] {
        life(&disk(), async |env| {
            let mut all = Vec::new();
            for cleaned in cleaned {
                all.push(compacted(env, cleaned, 60, 700).await);
            }
            all[0].flip(".compacted", 0, 100);
            let last = all[1].files(".compacted").pop().unwrap();
            assert!(all[1].vfs.set_unreadable(&last, 0..1));
            all[2].flip("manifest", 0, 20);
            heal(&all.iter().collect::<Vec<_>>()).await;
        });
    }
}

#[test]
fn a_block_is_healed_from_a_peer_that_has_damage_in_the_same_block_or_no_manifest() {
    for (suffix, byte) in [(".compacted", 200), ("manifest", 20)] {
        life(&disk(), async |env| {
            let one = compacted(env, 60, 60, 1 << 20).await;
            let two = compacted(env, 60, 60, 1 << 20).await;
            one.flip(".compacted", 0, 100);
            let two = two.restart(env, |two| two.flip(suffix, 0, byte)).await;
            let is_healed = |replica: &Replica| replica.journal.metrics().healed_files > 0;
            healing(&[&one, &two], until(|| is_healed(&one) && is_healed(&two))).await;
            check_table(&one.log, suffix).await;
            check_table(&two.log, suffix).await;
        });
    }
}

/// The peer still has values whose tombstones the damaged replica has removed.
#[test]
fn records_are_not_taken_from_a_peer_that_has_cleaned_less() {
    life(&disk(), async |env| {
        let (ahead, behind) = (
            compacted(env, 60, 60, 1 << 20).await,
            compacted(env, 20, 60, 1 << 20).await,
        );
        ahead.flip(".compacted", 0, 100);
        let reported = until(|| !ahead.journal.unreadable_files().is_empty());
        healing(&[&ahead, &behind], reported).await;
        assert_eq!(ahead.journal.metrics().healed_files, 0);
        heal(&[&ahead, &behind]).await;
    });
}

#[test]
fn a_lost_manifest_or_segment_is_fetched_at_startup() {
    for suffix in ["manifest", ".compacted"] {
        life(&disk(), async |env| {
            let (peer, replica) = (
                compacted(env, 60, 60, 1500).await,
                compacted(env, 40, 60, 700).await,
            );
            let replica = replica.restart(env, |one| one.remove(suffix, 0)).await;
            assert_eq!(replica.log.awaits_healing(), suffix == "manifest");
            let healed = until(|| replica.journal.metrics().healed_files > 0);
            healing(&[&replica, &peer], healed).await;
            assert!(!replica.log.awaits_healing());
            check_table(&replica.log, suffix).await;
            check_no_leftovers(&replica.vfs, &replica.log).await;
        });
    }
}

#[test]
fn entries_that_the_peer_has_compacted_are_replaced_by_its_compacted_segments() {
    life(&disk(), async |env| {
        let (peer, replica) = (
            compacted(env, 60, 60, 1500).await,
            compacted(env, 20, 60, 1500).await,
        );
        replica.flip(".log", 1, 100);
        let purged = until(|| replica.log.log_start() == peer.log.log_start());
        healing(&[&replica, &peer], purged).await;
        assert_eq!(replica.log.first_offset(), Offset::ZERO);
        check_table(&replica.log, "").await;
        check_table(&replica.restart(env, |_| {}).await.log, "after a restart").await;
    });
}

#[test]
fn compacted_records_that_a_repair_has_discarded_are_fetched_from_a_peer() {
    let vfs = disk();
    life(&vfs, async |env| {
        let replica = Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap();
        fill(&replica.log, 60).await.unwrap();
        clean(&replica.log, everything(&replica.log)).await.unwrap();
        purge(&replica.log).await.unwrap();
        replica.journal.clone().shutdown().await.unwrap();
        replica.flip(".compacted", 0, 100);
        drop(replica);
        let given_up = floe_journal::repair::repair("/data".as_ref(), env).await;
        assert!(!given_up.unwrap()[0].gaps.is_empty());

        let replica = Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap();
        assert!(!replica.log.gaps_settled());
        let peer = compacted(env, 60, 60, 1500).await;
        healing(&[&replica, &peer], until(|| replica.log.gaps_settled())).await;
        check_table(&replica.log, "after the repair").await;
        assert!(replica.files(".gaps").is_empty());
    });
}

/// The replica would otherwise open with the gap, and its key index would never learn of the records.
#[test]
fn a_gap_that_the_peer_has_compacted_is_gone_before_the_repaired_replica_opens() {
    life(&disk(), async |env| {
        let vfs = disk();
        let replica = Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap();
        fill(&replica.log, 30).await.unwrap();
        replica.journal.clone().shutdown().await.unwrap();
        replica.flip(".log", 1, 100);
        drop(replica);
        repair_with_gaps(env, &vfs).await;

        let replica = Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap();
        assert!(!replica.log.gaps_settled());
        let peer = compacted(env, 60, 60, 1500).await;
        healing(&[&replica, &peer], until(|| replica.log.gaps_settled())).await;
        assert_eq!(replica.log.log_start(), peer.log.log_start());
        fill(&replica.log, 60).await.unwrap();
        check_table(&replica.log, "after the repair").await;
    });
}

#[test]
fn records_that_only_one_replica_has_compacted_outlast_the_loss_of_their_entries() {
    for is_repaired in [true, false] {
        life(&disk(), async |env| {
            let mut all = Vec::new();
            for has_compacted in [false, true] {
                let vfs = disk();
                let replica = Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap();
                fill(&replica.log, 30).await.unwrap();
                if has_compacted {
                    clean(&replica.log, everything(&replica.log)).await.unwrap();
                }
                replica.journal.clone().shutdown().await.unwrap();
                replica.flip(".log", 1, 100);
                drop(replica);
                if is_repaired {
                    repair_with_gaps(env, &vfs).await;
                }
                all.push(Replica::open(env, &vfs, LogKind::Data, 8).await.unwrap());
            }
            let has_given_up = |one: &Replica| match is_repaired {
                true => one.log.gaps_settled(),
                false => !one.journal.unreadable_files().is_empty(),
            };
            healing(&[&all[0], &all[1]], until(|| all.iter().all(has_given_up))).await;
            let mut records = Vec::new();
            for replica in &all {
                fill(&replica.log, 30).await.unwrap();
                records.push(read(&replica.log, Offset::ZERO).await);
            }
            assert!(records[0] == records[1], "repaired: {is_repaired}");
            check_table(&all[0].log, "").await;
        });
    }
}
