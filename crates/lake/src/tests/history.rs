//! A table continues after its topic was restored, repaired or replaced only if its last records are still there.

use super::{Row, TABLE, World};
use crate::{LakeError, PartitionMove, Resumption, SkippedRange, TableState};

/// A table that has copied three records of each of two partitions.
async fn current_world() -> World {
    let world = World::new(1);
    world.topic.produce(6, 1);
    world.export().await.unwrap();
    world
}

async fn state(world: &World) -> TableState {
    let statuses = world.destination().status(&world.topic).await.unwrap();
    statuses[0].state
}

async fn resume(world: &World, offset: i64) -> Result<Vec<PartitionMove>, LakeError> {
    let resumption = Resumption {
        table: TABLE.to_owned(),
        offsets: vec![offset; world.topic.content.lock().logs.len()],
        moves_all: false,
        is_dry_run: false,
    };
    world.destination().resume(&world.topic, &resumption).await
}

#[tokio::test(start_paused = true)]
async fn a_complete_restore_and_added_partitions_continue() {
    let world = current_world().await;
    {
        let mut content = world.topic.content.lock();
        content.id += 1;
        content.logs[0].history += 1;
        content.logs.push(Default::default());
    }

    world.topic.produce(6, 1);
    assert_eq!(state(&world).await, TableState::Behind);
    world.export().await.unwrap();
    assert_eq!(world.rows().await, world.topic.rows(0));
    assert_eq!(state(&world).await, TableState::Current);
}

#[tokio::test(start_paused = true)]
async fn other_records_at_copied_offsets_stop_the_table_until_it_is_resumed() {
    // A log that has grown past the position again need not have a new id or history.
    for (new_records, is_marked) in [(0, true), (4, true), (8, false)] {
        let world = current_world().await;
        let mut expected = world.topic.rows(0);
        world.topic.content.lock().logs[1].messages.truncate(1);
        world.topic.content.lock().logs[1].history += i32::from(is_marked);
        world.topic.produce(new_records, 1);

        let stopped = world.export().await;
        assert!(
            matches!(stopped, Err(LakeError::Stopped { .. })),
            "{stopped:?}"
        );
        assert_eq!(state(&world).await, TableState::Stopped);
        assert_eq!(world.rows().await, expected);

        let moved = PartitionMove {
            partition: 1,
            old_offset: Some(3),
            new_offset: Some(1),
            generation: 1,
        };
        assert_eq!(resume(&world, 1).await.unwrap(), [moved]);
        assert!(matches!(
            resume(&world, 1).await,
            Err(LakeError::NotStopped(_))
        ));

        world.export().await.unwrap();
        expected.extend(world.topic.rows(1).into_iter().filter(|it| it.number >= 6));
        assert_eq!(world.rows().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_with_fewer_partitions_becomes_the_next_generation() {
    let world = current_world().await;
    let mut expected = world.topic.rows(0);
    world.topic.content.lock().id += 1;
    world.topic.content.lock().logs = vec![Default::default()];
    world.topic.produce(5, 2);
    assert_eq!(state(&world).await, TableState::Stopped);

    let moves = resume(&world, 0).await.unwrap();
    assert_eq!(
        Vec::from_iter(moves.iter().map(|it| it.new_offset)),
        [Some(0), None]
    );

    world.export().await.unwrap();
    expected.extend(world.topic.rows(1));
    assert_eq!(world.rows().await, expected);
}

#[tokio::test(start_paused = true)]
async fn records_that_retention_removes_first_are_reported() {
    let world = current_world().await;
    world.topic.produce(8, 1);
    world.topic.content.lock().logs[0].start_offset = 5;
    world.export().await.unwrap();

    let is_skipped = |row: &Row| row.partition == 0 && (3..5).contains(&row.offset);
    let mut expected = world.topic.rows(0);
    expected.retain(|row| !is_skipped(row));
    assert_eq!(world.rows().await, expected);

    let statuses = world.destination().status(&world.topic).await.unwrap();
    let skipped = SkippedRange {
        partition: 0,
        start_offset: 3,
        end_offset: 5,
    };
    assert_eq!(statuses[0].skipped_offsets, Some(2));
    assert_eq!(statuses[0].skipped_ranges, [skipped]);
}
