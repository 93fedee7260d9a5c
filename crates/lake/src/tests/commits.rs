//! Each record becomes one row, whatever happens to the exporters and their requests.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{DAY, MINUTE, TABLE, World};
use crate::LakeError;

/// Runs one exporter after another. Each is paused twice, sometimes for days, and then killed.
async fn run_unreliably(world: &World) {
    let rng = &world.env.rng;

    loop {
        let mut exporter = world.exporter();
        let mut following = exporter.follow();

        for _ in 0..3 {
            let running = Duration::from_millis(rng.below(4000));
            timeout(running, &mut following).await.unwrap_err();

            let pause = if rng.chance(0.05) { 3 * DAY } else { running };
            sleep(pause).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_exporters_that_are_paused_and_killed_write_each_record_once() {
    for seed in 0..6 {
        let mut world = World::new(seed);
        world.settings.interval = Duration::from_millis(500);
        *world.bucket.loss_chance.lock() = 0.03;

        let producing = async {
            for step in 0..120 {
                world
                    .topic
                    .produce(3, 1 + u8::from(step > 40 && step % 2 == 0));
                sleep(Duration::from_secs(2)).await;

                // Long pauses must end, and sweeps must become due.
                if step % 20 == 19 {
                    let mut idle = world.exporter();
                    drop(timeout(MINUTE / 6, idle.follow()).await);
                    tokio::time::advance(3 * DAY).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = producing => {}
            () = run_unreliably(&world) => {}
            () = run_unreliably(&world) => {}
        }

        *world.bucket.loss_chance.lock() = 0.0;
        world.export().await.unwrap();
        assert_eq!(world.rows().await, world.topic.rows(0), "seed {seed}");
    }
}

/// Pauses an exporter after each of its requests in turn, while another one goes on.
async fn pause_everywhere(meanwhile: impl AsyncFn(&World)) {
    for running_ms in (0..3000).step_by(50) {
        let world = World::new(7);
        world.topic.produce(4, 1);
        world.export().await.unwrap();
        world.topic.produce(4, 1);

        let mut paused = Box::pin(world.export());
        let running = Duration::from_millis(running_ms);
        if timeout(running, &mut paused).await.is_ok() {
            return;
        }

        meanwhile(&world).await;
        paused.await.unwrap();
        world.export().await.unwrap();
        assert_eq!(world.rows().await, world.topic.rows(0), "after {running:?}");
    }
    panic!("the exporter was never paused after its last request");
}

#[tokio::test(start_paused = true)]
async fn a_paused_exporter_repeats_no_rows_of_another() {
    pause_everywhere(async |world| {
        world.topic.produce(2, 2);
        world.export().await.unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_exporter_commits_no_file_that_a_sweep_has_deleted() {
    // The sweeper's clock is ahead, so the paused exporter considers its own files new.
    pause_everywhere(async |world| world.maintain_ahead(3 * DAY).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_fails_once_another_writer_has_moved_the_position() {
    let world = World::new(1);
    world.export().await.unwrap();
    let destination = world.destination();
    let base = world.table().await;
    let mut late = destination.begin(&base);
    late.position.undecoded_rows = 99;

    // So many commits follow that the version which the late one wants has expired.
    for _ in 0..110 {
        let table = world.table().await;
        let mut edit = destination.begin(&table);
        edit.position.skipped_offsets += 1;
        assert!(destination.commit(table, &edit).await.unwrap().is_applied);
    }
    let hint = format!("{TABLE}/metadata/version-hint.text");
    world.bucket.objects.lock().insert(hint.clone(), "2".into());

    let committed = destination.commit(base, &late).await.unwrap();
    assert!(!committed.is_applied);
    assert_eq!(committed.table.position.skipped_offsets, 110);

    let objects = world.bucket.objects.lock();
    assert_eq!(objects[&hint], "112");
    assert_eq!(objects[&format!("{TABLE}/metadata/v3.metadata.json")], "");
}

#[tokio::test(start_paused = true)]
async fn the_position_stays_while_files_cannot_be_written() {
    let world = World::new(1);
    world.topic.produce(5, 1);

    for suffix in [".parquet", "manifest.avro", "list.avro"] {
        *world.bucket.refused_suffix.lock() = Some(suffix);
        let refused = world.export().await;

        assert!(
            matches!(refused, Err(LakeError::Bucket { .. })),
            "{refused:?}"
        );
        assert_eq!(world.table().await.position.partitions[0].next_offset, 0);
    }

    *world.bucket.refused_suffix.lock() = None;
    world.export().await.unwrap();
    assert_eq!(world.rows().await, world.topic.rows(0));
}
