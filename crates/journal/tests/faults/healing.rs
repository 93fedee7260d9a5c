//! Damage to committed entries is found by the scrub and healed from the other replicas.

mod compacted;
mod deleted_files;
mod log_ends;
mod repaired;
mod replicas;
mod slow_peers;

use std::time::Duration;

use floe_env::{CrashPlan, OpenMode, Vfs as _};
use floe_journal::{Journal, JournalConfig, LogKind, ReadError};
use floe_model::{LeaderEpoch, LogIndex, NodeId, Offset};
use floe_record::{Entry, EntryBody, LostMarkers, gap_batches};

use self::replicas::{ENTRIES, PERIOD, Replica, expected, heal, healing, state_before, three};
use crate::{GROUP, append, applied, config, create, disk, life, until};

/// Moves the start of the log to the last segment boundary at or before offset `before`.
fn trim(replica: &Replica, before: i64) {
    let upto = replica.log.advance_log_start(Offset(before)).unwrap();
    replica.log.purge(upto).unwrap();
}

fn truncate(replica: &Replica, nth: usize, len_bytes: u64) {
    let file = replica
        .vfs
        .open(&replica.files(".log")[nth], OpenMode::WRITE);
    file.unwrap().set_len(len_bytes).unwrap();
}

fn make_unreadable(replica: &Replica, suffix: &str, nth: usize, byte: u64) {
    let path = &replica.files(suffix)[nth];
    assert!(replica.vfs.set_unreadable(path, byte..byte + 1));
}

#[test]
fn every_kind_of_damage_is_healed_on_a_running_node_and_at_startup() {
    let faults: [fn(&Replica); 16] = [
        |one| {
            one.flip(".log", 1, 10);
            one.flip(".idx", 1, 30);
            one.flip(".log", 2, 10);
        },
        |one| one.flip_entry(12, 500),
        |one| one.flip_entry(12, 5),
        |one| one.flip_entry(ENTRIES - 2, 500),
        |one| one.flip(".log", 1, 10),
        |one| one.flip(".log", 0, 10),
        |one| one.flip(".idx", 1, 30),
        |one| one.flip(".state", 1, 66),
        |one| make_unreadable(one, ".log", 1, 0),
        |one| make_unreadable(one, ".log", 2, 5000),
        |one| make_unreadable(one, ".idx", 1, 0),
        |one| make_unreadable(one, ".state", 1, 0),
        |one| truncate(one, 1, 3000),
        |one| one.remove(".log", 0),
        |one| {
            [".log", ".idx"]
                .into_iter()
                .for_each(|suffix| one.remove(suffix, 1))
        },
        |one| {
            [".log", ".idx"]
                .into_iter()
                .for_each(|suffix| one.flip(suffix, 1, 70))
        },
    ];
    for (nth, fault) in faults.into_iter().enumerate() {
        for is_stopped in [false, true] {
            println!("fault {nth}, stopped: {is_stopped}");
            life(&disk(), async |env| {
                let [mut one, two, _] = three(env, LogKind::Data).await;
                match is_stopped {
                    true => one = one.restart(env, fault).await,
                    false => fault(&one),
                }
                let found = until(|| one.journal.metrics().healed_files > 0);
                healing(&[&one, &two], found).await;
                heal(&[&one, &two]).await;
                one.fill(ENTRIES + 10).await;
                // Nothing is left for which a peer would be needed.
                let one = one.restart(env, |_| {}).await;
                assert!(!one.log.awaits_healing() && one.is_readable().await);
            });
        }
    }
}

#[test]
fn replicas_that_are_all_damaged_in_one_segment_or_one_entry_heal_each_other() {
    for indexes in [[2, 3, 4], [3, 3, 3]] {
        life(&disk(), async |env| {
            let all = three(env, LogKind::Data).await;
            for ((replica, index), byte) in all.iter().zip(indexes).zip([200, 400, 600]) {
                replica.flip_entry(index, byte);
                replica.flip_entry(index + 20, byte);
            }
            heal(&all.each_ref()).await;
        });
    }
}

#[test]
fn a_range_that_no_replica_has_is_reported_and_the_rest_is_served() {
    life(&disk(), async |env| {
        let [one, two, three] = three(env, LogKind::Data).await;
        [&one, &two]
            .into_iter()
            .for_each(|replica| replica.flip_entry(3, 500));
        [2, 4, 5]
            .into_iter()
            .for_each(|index| one.flip_entry(index, 500));
        let reported = until(|| one.journal.unreadable_files() == [(GROUP, 1)]);
        healing(&[&one, &two], reported).await;
        for offset in 0..ENTRIES.cast_signed() {
            match one
                .log
                .fetch(Offset(offset), 1 << 20, Offset(i64::MAX))
                .await
            {
                Ok(batches) => assert!(offset != 3 && batches[0].base_offset() == Offset(offset)),
                Err(error) => assert!(offset == 3 && matches!(error, ReadError::Unreadable { .. })),
            }
        }
        one.fill(ENTRIES + 5).await;
        let healed = async {
            one.healed().await;
            until(|| one.journal.unreadable_files().is_empty()).await;
        };
        healing(&[&one, &three], healed).await;
    });
}

#[test]
fn damage_that_hides_the_end_of_the_log_stops_the_replica_but_not_the_node() {
    let faults: [fn(&Replica, usize); 4] = [
        |one, last| one.flip(".log", last, 10),
        |one, last| make_unreadable(one, ".log", last, 0),
        |one, last| truncate(one, last, 100),
        |one, last| one.remove(".log", last),
    ];
    for fault in faults {
        life(&disk(), async |env| {
            let [one, ..] = three(env, LogKind::Data).await;
            let one = one
                .restart(env, |one| fault(one, one.files(".log").len() - 1))
                .await;
            assert!(one.log.is_damaged().is_some());
            // From now on, the damage is recorded.
            let files = one.files("");
            let one = one
                .restart(env, |one| make_unreadable(one, ".idx", 0, 0))
                .await;
            let one = one.restart(env, |_| {}).await;
            assert!(one.log.is_damaged().is_some() && one.files("") == files);
        });
    }
}

#[test]
fn a_single_read_error_is_not_damage() {
    life(&disk(), async |env| {
        let [one, ..] = three(env, LogKind::Data).await;
        assert!(one.is_readable().await);
        one.vfs.fail_next_reads(1);
        assert!(!one.is_readable().await);
        healing(&[&one], tokio::time::sleep(PERIOD)).await;
        assert!(one.is_readable().await && one.journal.unreadable_files().is_empty());
        assert_eq!(one.journal.metrics().healed_files, 0);
    });
}

#[test]
fn the_state_at_the_log_start_is_rebuilt_from_a_peer_that_has_other_segments() {
    for peer_before in [0, 15, 45] {
        life(&disk(), async |env| {
            let [one, two, _] = three(env, LogKind::Data).await;
            trim(&one, 30);
            if peer_before > 0 {
                trim(&two, peer_before);
            }
            until(|| one.files(".log").len() == one.log.segments().len()).await;
            let one = one.restart(env, |one| one.flip(".state", 0, 66)).await;
            assert!(one.log.state_at_log_start().is_none() && one.log.lacks_state());
            healing(&[&one, &two], until(|| !one.log.lacks_state())).await;
            let (id, state) = one.log.state_at_log_start().unwrap();
            assert_eq!(
                (Some(id), state),
                (one.log.log_start(), state_before(id.index.0 + 1))
            );
            assert!(one.restart(env, |_| {}).await.is_readable().await);
        });
    }
}

#[test]
fn a_partition_with_a_damaged_snapshot_stays_closed_and_takes_one_beyond_its_log() {
    life(&disk(), async |env| {
        let [one, two, _] = three(env, LogKind::Data).await;
        trim(&one, 15);
        two.fill(ENTRIES + 60).await;
        trim(&two, ENTRIES.cast_signed() + 40);
        until(|| one.files(".log").len() == one.log.segments().len()).await;
        let one = one.restart(env, |one| one.flip(".state", 0, 66)).await;
        assert!(one.log.hold_for_damaged_snapshot() && one.log.awaits_healing());
        let opens = floe_testkit::eventually_within(PERIOD, "a snapshot", async || {
            one.log.can_open().await && !one.log.hold_for_damaged_snapshot()
        });
        healing(&[&one, &two], opens).await;
        assert_eq!(one.log.state_at_log_start(), two.log.state_at_log_start());
    });
}

#[test]
fn a_lost_snapshot_is_replaced_by_an_older_or_newer_one_of_a_peer() {
    for peer_index in [20, 40, ENTRIES + 5] {
        life(&disk(), async |env| {
            let [one, two, _] = three(env, LogKind::State).await;
            two.fill(ENTRIES + 10).await;
            for (replica, index) in [(&one, 30), (&two, peer_index)] {
                let id = expected(index).log_id();
                replica
                    .log
                    .save_state(id, state_before(index + 1))
                    .await
                    .unwrap();
                replica.log.purge(id).unwrap();
            }
            let one = one.restart(env, |one| one.flip(".state", 0, 66)).await;
            assert!(!one.log.can_open().await);
            let opens = floe_testkit::eventually_within(PERIOD, "a state", async || {
                one.log.can_open().await
            });
            healing(&[&one, &two], opens).await;
            let one = one.restart(env, |_| {}).await;
            let (id, state) = one.log.latest_state().unwrap();
            assert_eq!(
                (id.index.0, state),
                (peer_index.max(30), state_before(id.index.0 + 1))
            );
            assert!(one.is_readable().await);
        });
    }
}

/// Replaces an entry of the first segment with a gap, as `floe log repair` does.
fn leave_gap(replica: &Replica, index: u64) {
    let (path, mut bytes) = (&replica.files(".log")[0], Vec::new());
    for entry in (0..replica.log.segments()[1].first_index.0).map(expected) {
        let epoch = LeaderEpoch::from_term(entry.term).unwrap();
        let batches = gap_batches(
            entry.base_offset..entry.next_offset(),
            epoch,
            &LostMarkers::None,
        );
        let body = match entry.index.0 == index {
            true => EntryBody::Data(batches),
            false => entry.body.clone(),
        };
        Entry { body, ..entry }.encode_into(&mut bytes);
    }
    let marker = replica
        .vfs
        .open(&path.with_extension("gaps"), OpenMode::CREATE);
    let file = replica.vfs.open(path, OpenMode::WRITE).unwrap();
    file.write_at(&bytes, 64).unwrap();
    file.set_len(64 + bytes.len() as u64).unwrap();
    file.sync_data().unwrap();
    marker.unwrap().sync_data().unwrap();
    replica.remove(".idx", 0);
    replica.vfs.sync_dir(path.parent().unwrap()).unwrap();
}

async fn has_gap(replica: &Replica) -> bool {
    let read = replica.log.read_entries(LogIndex(3)..LogIndex(4), 1).await;
    read.is_ok_and(|entries| entries[0].is_gap())
}

#[test]
fn a_gap_gives_way_to_an_intact_replica_and_spreads_only_if_there_is_none() {
    life(&disk(), async |env| {
        let [one, two, three] = three(env, LogKind::Data).await;
        let one = one.restart(env, |one| leave_gap(one, 3)).await;
        assert!(!one.log.gaps_settled());
        two.flip_entry(3, 500);
        let spread = floe_testkit::eventually_within(PERIOD, "a gap", async || has_gap(&two).await);
        healing(&[&one, &two], spread).await;
        assert!(one.log.gaps_settled() && one.journal.unreadable_files().is_empty());
        let filled =
            async || !has_gap(&one).await && !has_gap(&two).await && one.files(".gaps").is_empty();
        let filled = floe_testkit::eventually_within(2 * PERIOD, "the entry", filled);
        healing(&[&one, &two, &three], filled).await;
        assert!(two.is_readable().await && one.restart(env, |_| {}).await.is_readable().await);
    });
}

#[test]
fn a_crash_at_any_write_boundary_of_healing_loses_nothing() {
    let faults: [fn(&Replica); 2] = [
        |one| one.flip_entry(ENTRIES - 2, 500),
        |one| leave_gap(one, 3),
    ];
    for fault in faults {
        for plan in [CrashPlan::LoseUnsynced, CrashPlan::KeepRandomSectors] {
            let boundaries =
                (0..).take_while(|boundary| !crash_while_healing(fault, plan, *boundary));
            assert!(boundaries.count() > 5, "the budget was never the limit");
        }
    }
}

/// Returns whether `boundary` changes of the disk were enough to heal it.
fn crash_while_healing(fault: fn(&Replica), plan: CrashPlan, boundary: u64) -> bool {
    let (disks, mut is_finished) = ([disk(), disk()], false);
    life(&disk(), async |env| {
        let open = async |vfs| Replica::open(env, vfs, LogKind::Data, 8).await.unwrap();
        let (one, two) = (open(&disks[0]).await, open(&disks[1]).await);
        tokio::join!(one.fill(ENTRIES), two.fill(ENTRIES));
        let one = one.restart(env, fault).await;
        one.vfs.set_budget(Some(boundary));
        healing(&[&one, &two], tokio::time::sleep(Duration::from_secs(1))).await;
        is_finished = one.journal.metrics().healed_files > 0;
    });
    disks[0].crash(plan);
    disks[1].crash(CrashPlan::Process);
    life(&disk(), async |env| {
        let open = async |vfs| Replica::open(env, vfs, LogKind::Data, 8).await.unwrap();
        let (one, two) = (open(&disks[0]).await, open(&disks[1]).await);
        assert!(one.files("healing").is_empty() && !one.log.awaits_healing());
        let healed = async {
            until(|| one.log.gaps_settled()).await;
            one.healed().await;
        };
        healing(&[&one, &two], healed).await;
    });
    is_finished
}

#[test]
fn healing_waits_for_disk_space_and_ends_when_retention_removes_the_file() {
    for is_removed in [false, true] {
        life(&disk(), async |env| {
            let [one, two, _] = three(env, LogKind::Data).await;
            one.flip_entry(3, 500);
            one.vfs.set_capacity(1);
            let work = async {
                until(|| !one.journal.unreadable_files().is_empty()).await;
                match is_removed {
                    true => trim(&one, 30),
                    false => one.vfs.set_capacity(64 << 20),
                }
                until(|| one.journal.unreadable_files().is_empty()).await;
                one.healed().await;
            };
            healing(&[&one, &two], work).await;
            assert_eq!(one.journal.metrics().healed_files, u64::from(!is_removed));
        });
    }
}

#[test]
fn a_restart_removes_what_a_crash_left_of_purged_segments() {
    life(&disk(), async |env| {
        let one = Replica::open(env, &disk(), LogKind::Data, 8).await.unwrap();
        one.fill(ENTRIES).await;
        let one = one.restart(env, |_| {}).await;
        let leftovers = [".idx", ".state"].map(|suffix| one.files(suffix).remove(1));
        let are_gone = |one: &Replica| one.files("").iter().all(|it| !leftovers.contains(it));

        trim(&one, 40);
        until(|| are_gone(&one)).await;
        let bring_back = |one: &Replica| {
            for path in &leftovers {
                one.vfs.open(path, OpenMode::CREATE).unwrap();
            }
        };
        let one = one.restart(env, bring_back).await;

        assert!(are_gone(&one), "{:?}", one.files(""));
        assert!(one.is_readable().await);
    });
}

#[test]
fn a_restart_that_reopens_the_newest_segment_removes_its_damaged_index() {
    life(&disk(), async |env| {
        let one = Replica::open(env, &disk(), LogKind::Data, 64)
            .await
            .unwrap();
        one.fill(10).await;
        one.log
            .close_segment(expected(9).log_id(), &mut || state_before(10));
        until(|| !one.log.state_files().is_empty()).await;

        let one = one.restart(env, |one| one.flip(".idx", 0, 30)).await;
        assert!(one.vfs.damaged_files().is_empty(), "{:?}", one.files(""));

        one.fill(20).await;
        let one = one.restart(env, |_| {}).await;
        assert!(one.is_readable().await);
        assert_eq!(one.log.last_log_id(), Some(expected(19).log_id()));
    });
}

#[test]
fn the_scrub_is_paced_and_resumes_after_a_restart() {
    life(&disk(), async |env| {
        let one = Replica::open(env, &disk(), LogKind::Data, 8).await.unwrap();
        one.fill(1500).await;
        let one = one.restart(env, |_| {}).await;
        let (size_bytes, began) = (one.log.size_bytes(), env.clock.now());
        let scrubbed = |one: &Replica| one.journal.metrics().scrubbed_bytes;
        healing(&[&one], until(|| scrubbed(&one) > size_bytes / 4 * 3)).await;
        assert!(env.clock.now() - began > Duration::from_secs(2));
        let one = one.restart(env, |_| {}).await;
        healing(&[&one], until(|| one.journal.metrics().scrub_rounds == 1)).await;
        assert!(scrubbed(&one) < size_bytes / 2);
        healing(&[&one], tokio::time::sleep(3 * PERIOD)).await;
        assert!(one.journal.scrub_age().unwrap() < PERIOD);
        // A node that has stood still is overdue.
        tokio::time::sleep(PERIOD).await;
        assert!(one.journal.scrub_age().unwrap() > PERIOD);
    });
}

#[test]
fn the_scrub_does_not_take_a_frozen_process_for_a_slow_disk() {
    life(&disk(), async |env| {
        let one = Replica::open(env, &disk(), LogKind::Data, 8).await.unwrap();
        one.fill(ENTRIES).await;
        let rounds = || one.journal.metrics().scrub_rounds;
        let frozen_and_resumed = async {
            until(|| rounds() > 0).await;
            // The scrub runs between the jumps, so that some of them fall into a read.
            for _ in 0..8 {
                tokio::time::advance(PERIOD).await;
            }
            let before = rounds();
            tokio::time::sleep(PERIOD).await;
            assert!(rounds() > before && one.journal.scrub_age().unwrap() < PERIOD);
        };
        healing(&[&one], frozen_and_resumed).await;
    });
}

#[test]
fn before_feature_level_10_nothing_is_scrubbed_and_damage_stops_the_replica() {
    let vfs = disk();
    life(&vfs, async |env| {
        let config = JournalConfig {
            heals: true,
            ..config()
        };
        let journal = Journal::open(config.clone(), NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..30 {
            append(&log, index, 900).await.unwrap();
            applied(&log, index);
        }
        journal.shutdown().await.unwrap();
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        let (log, vfs) = (journal.group(GROUP).unwrap(), vfs.clone());
        let one = Replica { vfs, journal, log };
        one.flip_entry(3, 500);
        healing(&[&one], tokio::time::sleep(PERIOD)).await;
        assert_eq!(
            (one.journal.scrub_age(), one.log.is_damaged()),
            (None, None)
        );
        let read = one.log.fetch(Offset(3), 1, Offset(30)).await;
        assert!(matches!(read, Err(ReadError::Damaged(_))) && one.log.is_damaged().is_some());
    });
}
