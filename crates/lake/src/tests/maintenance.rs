//! A table without a catalog stays small, and keeps its rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, SimClock};
use tokio::time::{sleep, timeout};

use super::{DAY, MINUTE, TABLE, World};
use crate::table::maintenance::Maintenance;
use crate::{Access, Destination, LakeError};

impl World {
    /// Maintains the table with a clock that is ahead.
    pub(super) async fn maintain_ahead(&self, ahead: Duration) {
        let now_ms = self.env.clock.wall_ms() + ahead.as_millis() as i64;
        let env = Env {
            clock: Arc::new(SimClock::new(now_ms)),
            ..self.env.clone()
        };
        let store = self.destination().store;

        let maintenance = Maintenance {
            destination: &Destination::without_catalog(store, Access::Write, &env),
            retention: None,
            buffer_bytes: 64 << 20,
        };
        maintenance.run(self.table().await).await.unwrap();
    }

    /// The sizes of the objects whose names end with `suffix`.
    fn sizes(&self, suffix: &str) -> Vec<usize> {
        let objects = self.bucket.objects.lock();
        let matching = objects.iter().filter(|(name, _)| name.ends_with(suffix));
        matching.map(|(_, bytes)| bytes.len()).collect()
    }
}

/// `scripts/test-lake-mutants` asks for 10,000 commits, five minutes apart.
#[tokio::test(start_paused = true)]
async fn many_commits_leave_small_metadata_and_few_files() {
    let mut world = World::new(1);
    let commit_count = match std::env::var_os("FLOE_TEST_LONG") {
        Some(_) => 10_000,
        None => {
            world.settings.interval = 40 * MINUTE;
            150
        }
    };

    for _ in 0..commit_count {
        world.topic.produce(1, 2);
        world.export().await.unwrap();
        sleep(world.settings.interval).await;
    }
    assert_eq!(world.rows().await, world.topic.rows(0));

    let mut by_day = BTreeMap::<_, usize>::new();
    for file in world.files().await {
        *by_day.entry(file.day()).or_default() += 1;
    }
    assert!(by_day.values().all(|count| *count < 16), "{by_day:?}");

    let versions = world.sizes(".metadata.json");
    let largest_bytes = versions.iter().max().unwrap();
    assert!(*largest_bytes < 1 << 20, "{largest_bytes}");
    assert_eq!(versions.iter().filter(|it| **it > 0).count(), 100);

    // Snapshots stay for a day, and their files until the next daily sweep.
    let daily_commits = (DAY.as_secs() / world.settings.interval.as_secs()) as usize;
    let list_count = world.sizes("list.avro").len();
    assert!(list_count < daily_commits * 5 / 2, "{list_count}");
}

#[tokio::test(start_paused = true)]
async fn a_merge_keeps_every_cell() {
    let world = World::new(1);
    for _ in 0..15 {
        world.topic.produce(7, 2);
        world.export().await.unwrap();
    }
    let before = world.cells().await;
    assert_eq!(world.files().await.len(), 15);

    world.topic.produce(1, 2);
    world.export().await.unwrap();
    assert_eq!(world.files().await.len(), 1);
    assert_eq!(world.cells().await[..before.len()], before);
}

#[tokio::test(start_paused = true)]
async fn two_exporters_that_merge_the_same_files_repeat_no_rows() {
    let world = World::new(1);
    for _ in 0..15 {
        world.topic.produce(1, 1);
        world.export().await.unwrap();
    }

    world.topic.produce(1, 1);
    let outcomes = tokio::join!(world.export(), world.export());
    assert!(matches!(outcomes, (Ok(()), Ok(()))), "{outcomes:?}");
    assert_eq!(world.files().await.len(), 1);
    assert_eq!(world.rows().await, world.topic.rows(0));
}

#[tokio::test(start_paused = true)]
async fn retention_drops_whole_days_and_an_idle_week_deletes_their_files() {
    let mut world = World::new(1);
    world.settings.retention = Some(2 * DAY);
    world.settings.interval = DAY / 4;
    for _ in 0..4 {
        world.topic.produce(2, 1);
        world.export().await.unwrap();
        sleep(DAY).await;
    }
    let numbers = Vec::from_iter(world.rows().await.iter().map(|it| it.number));
    assert_eq!(numbers, [2, 4, 6, 3, 5, 7]);

    let other = format!("{TABLE}/data/notes.txt");
    world.bucket.objects.lock().insert(other, "kept".into());
    let versions_before = world.sizes(".metadata.json").len();
    drop(timeout(7 * DAY, world.exporter().follow()).await);

    assert_eq!(
        [world.sizes(".parquet"), world.sizes(".txt")],
        [vec![], vec![4]]
    );
    assert!(world.sizes(".metadata.json").len() <= versions_before + 7 + 3);

    world.topic.produce(1, 1);
    world.export().await.unwrap();
    assert_eq!(world.rows().await[0].number, 8);
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_a_catalog_has_taken_over_is_not_swept() {
    let world = World::new(1);
    world.export().await.unwrap();
    for name in ["metadata/00002-a1.metadata.json", "data/floe-1-2-3.parquet"] {
        let mut objects = world.bucket.objects.lock();
        objects.insert(format!("{TABLE}/{name}"), "theirs".into());
    }

    sleep(2 * DAY).await;
    let refused = world.export().await;
    assert!(
        matches!(refused, Err(LakeError::Stopped { .. })),
        "{refused:?}"
    );
    assert_eq!(world.sizes(".parquet").len(), 1);
}
