//! Entries that were written through just before a crash are fetched from the peers if they are unreadable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, SimVfs};
use floe_journal::{Journal, JournalConfig, LogKind};
use floe_model::{Level, NodeId, RaftGroupId, Term};
use futures::future::join_all;

use super::repaired::repair_with_gaps;
use super::replicas::{Replica, expected, healing, healing_after, state_before};
use crate::{GROUP, append, applied, config, create, disk, life, until};

const COUNT: u64 = 20;
/// The entries that are known to be committed.
const APPLIED: u64 = 16;

/// Opens a store that writes every entry through, and takes checkpoints only for journal space.
async fn open(env: &Env, vfs: &SimVfs, segment_kib: u64) -> Option<Replica> {
    let env = Env {
        vfs: Arc::new(vfs.clone()),
        ..env.clone()
    };
    let config = JournalConfig {
        heals: true,
        write_through_bytes: 512,
        partition_segment_bytes: segment_kib << 10,
        journal_bytes: 2 << 20,
        journal_segment_bytes: 256 << 10,
        checkpoint_interval_ms: 3_600_000,
        ..config()
    };

    let journal = Journal::open(config, NodeId(1), &env).await.ok()?;
    journal.seal(Level::WRITE_ONCE).await.ok()?;
    let log = journal
        .create_group(GROUP, LogKind::Data, Bytes::new())
        .await
        .ok()?;
    let vfs = vfs.clone();
    Some(Replica { vfs, journal, log })
}

/// The disk of a replica that has crashed with `count` entries, after `damage` was done to it.
fn crashed(segment_kib: u64, count: u64, damage: impl FnOnce(&Replica)) -> SimVfs {
    let vfs = disk();
    life(&vfs, async |env| {
        let replica = open(env, &vfs, segment_kib).await.unwrap();
        replica.fill(APPLIED).await;
        for index in APPLIED..count {
            replica.append(expected(index)).await;
        }
        damage(&replica);
    });
    vfs.crash(CrashPlan::Process);
    vfs
}

fn with_flipped(indexes: &[u64]) -> SimVfs {
    crashed(64, COUNT, |replica| {
        for index in indexes {
            replica.flip_entry(*index, 500);
        }
    })
}

async fn open_all<const N: usize>(env: &Env, disks: &[SimVfs; N]) -> [Replica; N] {
    let opened = join_all(disks.iter().map(|vfs| open(env, vfs, 64))).await;
    let mut opened = opened.into_iter();
    [(); N].map(|()| opened.next().unwrap().unwrap())
}

/// Heals `all`, and checks that each has the whole log without taking its end for committed.
async fn heal_ends(all: &[Replica]) {
    let all: Vec<_> = all.iter().collect();
    let is_open = |one: &&Replica| !one.log.awaits_healing() && !one.log.has_suspects();
    healing(&all, until(|| all.iter().all(is_open))).await;

    for replica in all {
        assert_eq!(replica.log.is_damaged(), None);
        assert_eq!(
            replica.log.last_log_id(),
            Some(expected(COUNT - 1).log_id())
        );
        assert!(replica.log.applied_floor() < Some(expected(APPLIED).log_id()));
        assert!(replica.is_readable().await);
    }
}

/// The replicas share the threads of another disk, which do not tell `vfs` that its writes have completed.
fn cut_power(vfs: &SimVfs, plan: CrashPlan) {
    vfs.settle();
    vfs.crash(plan);
}

/// Checks that the disk has the whole log without any peer, and that the log continues.
fn assert_whole(vfs: &SimVfs) {
    cut_power(vfs, CrashPlan::LoseUnsynced);
    life(vfs, async |env| {
        let replica = open(env, vfs, 64).await.unwrap();
        assert_eq!(
            replica.log.last_log_id(),
            Some(expected(COUNT - 1).log_id())
        );

        replica
            .log
            .applied(expected(COUNT - 1).log_id(), &mut || state_before(COUNT));
        replica.fill(COUNT + 5).await;
        let replica = replica.restart(env, |_| {}).await;
        assert!(replica.is_readable().await);
        assert!(vfs.damaged_files().is_empty());
    });
}

#[test]
fn replicas_that_have_each_lost_another_of_the_last_entries_heal_each_other() {
    let cases: [[&[u64]; 3]; 3] = [
        [&[19], &[18], &[17]],
        [&[15], &[16], &[15, 19]],
        // Each entry has one intact copy.
        [&[17, 18], &[18, 19], &[17, 19]],
    ];

    for flipped in cases {
        for is_repaired in [false, true] {
            let disks = flipped.map(with_flipped);
            life(&disk(), async |env| {
                for vfs in disks.iter().filter(|_| is_repaired) {
                    repair_with_gaps(env, vfs).await;
                }
                heal_ends(&open_all(env, &disks).await).await;
            });
            disks.iter().for_each(assert_whole);
        }
    }
}

#[test]
fn bad_sectors_and_the_end_of_a_closed_segment_are_healed_too() {
    let bad_sector = crashed(64, COUNT, |replica| {
        let position = 18 * expected(0).encoded_len() as u64 + 500;
        assert!(
            replica
                .vfs
                .set_unreadable(&replica.files(".log")[0], position..position + 1)
        );
    });
    let closed_end = crashed(8, COUNT + 20, |replica| {
        replica.flip_entry(replica.log.segments()[1].first_index.0 - 1, 500);
    });

    let disks = [bad_sector, with_flipped(&[])];
    life(&disk(), async |env| {
        heal_ends(&open_all(env, &disks).await).await
    });
    assert_whole(&disks[0]);

    let disks = [closed_end, with_flipped(&[])];
    life(&disk(), async |env| {
        let [one, two] = open_all(env, &disks).await;
        assert_eq!(one.log.is_damaged(), None);
        healing(&[&one, &two], until(|| one.vfs.damaged_files().is_empty())).await;
    });
}

#[test]
fn a_crash_at_any_step_of_the_healing_forgets_no_entry() {
    for operations in 0.. {
        let disks = [with_flipped(&[17, 19]), with_flipped(&[])];
        let mut is_complete = false;
        life(&disk(), async |env| {
            let [one, two] = open_all(env, &disks).await;
            one.vfs.set_budget(Some(operations));
            healing(&[&one, &two], tokio::time::sleep(Duration::from_secs(6))).await;
            is_complete = one.journal.shutdown().await.is_ok();
        });

        for vfs in &disks {
            cut_power(vfs, CrashPlan::KeepRandomSectors);
        }
        life(&disk(), async |env| {
            heal_ends(&open_all(env, &disks).await).await
        });
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_replica_waits_for_an_absent_peer_without_holding_up_the_journal() {
    let disks = [with_flipped(&[17]), with_flipped(&[])];
    life(&disk(), async |env| {
        let [one, two] = open_all(env, &disks).await;
        let week = Duration::from_secs(7 * 24 * 3600);

        let other_work = async {
            // These bundles fill the journal several times.
            let other = create(&one.journal, RaftGroupId(GROUP.0 + 1)).await;
            for index in 0..2000 {
                append(&other, index, 10).await.unwrap();
                applied(&other, index);
            }
            until(|| one.journal.unreadable_files() == [(GROUP, 1)]).await;
        };
        healing_after(week, &[&one, &two], other_work).await;

        assert!(one.log.awaits_healing() && one.log.awaits_its_end());
        assert!(one.journal.metrics().frames_reappended > 0);
    });

    for vfs in &disks {
        cut_power(vfs, CrashPlan::LoseUnsynced);
    }
    life(&disk(), async |env| {
        heal_ends(&open_all(env, &disks).await).await
    });
}

#[test]
fn an_entry_that_no_peer_has_is_given_up_only_by_a_repair() {
    for is_repaired in [false, true] {
        // The peer has another entry at that index.
        let disks = [with_flipped(&[18]), crashed(64, 18, |_| {})];
        life(&disk(), async |env| {
            if is_repaired {
                repair_with_gaps(env, &disks[0]).await;
            }
            let [one, two] = open_all(env, &disks).await;
            let mut other = expected(18);
            other.term = Term(9);
            other.stamp_offsets(other.base_offset);
            two.append(other).await;

            healing(&[&one, &two], until(|| !one.log.awaits_its_end())).await;
            let one = one.restart(env, |_| {}).await;
            assert_eq!(one.log.is_damaged().is_none(), is_repaired);
            assert!(!one.log.awaits_healing());
            assert!(!is_repaired || one.log.last_log_id() == Some(expected(17).log_id()));
        });
    }
}

#[test]
fn a_damaged_peer_supplies_the_entries_after_its_damage() {
    let headless = crashed(64, COUNT, |replica| replica.flip(".log", 0, 10));
    let disks = [with_flipped(&[18]), headless];
    life(&disk(), async |env| {
        let [one, two] = open_all(env, &disks).await;
        assert!(two.log.is_damaged().is_some());

        healing(&[&one, &two], until(|| !one.log.awaits_its_end())).await;
        assert!(one.is_readable().await);
    });
    assert_whole(&disks[0]);
}
