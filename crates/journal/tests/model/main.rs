//! The store against a plain model: random operations, crashes at write boundaries, reopening.
//!
//! What is checked after each crash: every group's log equals what the model held after some
//! prefix of the group's operations, and that prefix includes every operation that was answered.
//! So nothing acknowledged is lost, nothing truncated comes back, nothing is invented.
#![allow(clippy::unwrap_used)]

mod model;
mod world;

use std::time::Duration;

use floe_env::CrashPlan;

use crate::world::World;
use crate::world::rot::Census;

const PLANS: [CrashPlan; 3] = [
    CrashPlan::Process,
    CrashPlan::LoseUnsynced,
    CrashPlan::KeepRandomSectors,
];

/// One life of the process: everything in it dies with its runtime, without a goodbye.
fn life(world: &mut World, work: impl AsyncFnOnce(&mut World)) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        world.boot();
        work(world).await;
    });
    drop(runtime);
    world.forget_process();
}

/// Several lives of one disk: operations, then a crash or a clean stop, then the checks. Returns the bytes
/// that were written through.
fn lives(seed: u64, lives: u32, operations: u64) -> u64 {
    let mut world = World::new(seed);
    for place in 0..lives {
        let clean = world.below(4) == 0;
        life(&mut world, async |world| {
            world.open(&format!("seed {seed} life {place}")).await;
            world.check_all().await;
            for _ in 0..world.below(operations) {
                world.operation().await;
            }
            if clean {
                world.shutdown().await;
            }
        });
        if !clean {
            let plan = PLANS[usize::try_from(world.below(3)).unwrap()];
            world.crash(plan);
        }
    }
    life(&mut world, async |world| {
        world.open(&format!("seed {seed} last")).await;
        world.check_all().await;
    });
    world.bytes_written_once
}

fn number(name: &str, default: u64) -> u64 {
    let value = std::env::var(name)
        .ok()
        .and_then(|value| value.parse().ok());
    value.unwrap_or(default)
}

#[test]
fn random_lives_lose_nothing_and_invent_nothing() {
    let first = number("FLOE_JOURNAL_SEED", 0);
    let seeds = first..first + number("FLOE_JOURNAL_SEEDS", 150);
    let bytes_written_once: u64 = seeds.map(|seed| lives(seed, 6, 120)).sum();
    assert!(bytes_written_once > 0);
}

/// The kernel loses the unsynced writes at some point, and the store continues until it notices that or crashes.
#[test]
fn a_failed_writeback_loses_nothing() {
    let mut files = 0;
    for seed in 0..number("FLOE_JOURNAL_SEEDS", 150) {
        let mut world = World::new(3000 + seed);
        for place in 0..4 {
            life(&mut world, async |world| {
                world.open(&format!("seed {seed} life {place}")).await;
                world.check_all().await;
                for _ in 0..world.below(120) {
                    world.operation().await;
                }
                files += world.fail_writeback().await;
            });

            let plan = PLANS[usize::try_from(world.below(3)).unwrap()];
            world.crash(plan);
        }
    }
    assert!(files > 0);
}

/// In all kinds of files, at their ends and in their middles.
#[test]
fn a_flipped_bit_is_found_or_changes_nothing() {
    let mut census = Census::default();
    for seed in 0..4 * number("FLOE_JOURNAL_SEEDS", 150) {
        let mut world = World::new(2000 + seed);
        life(&mut world, async |world| {
            world.open(&format!("seed {seed}")).await;
            for _ in 0..world.below(120) {
                world.operation().await;
            }
            // Only an idle journal vouches for its end: rot there looks like a torn write before.
            tokio::time::sleep(Duration::from_millis(500)).await;
        });
        world.crash(CrashPlan::Process);
        world.rot(["", ".seg", ".log", ".state"][usize::try_from(world.below(4)).unwrap()]);
        life(&mut world, async |world| {
            let context = format!("seed {seed}, after the rot");
            world.find_rot(&context, &mut census).await;
        });
    }
    let Census {
        hurt,
        whole,
        refused,
    } = census;
    assert!(hurt > 10 && whole > 10 * refused, "{census:?}");
}

/// The same operations with the disk failing at the n-th change, for every n.
#[test]
fn a_crash_at_any_write_boundary_loses_nothing() {
    let mut bytes_written_once = 0;
    for seed in 0..number("FLOE_JOURNAL_SEEDS", 150).div_ceil(50) {
        for plan in PLANS {
            let boundaries = (0..).take_while(|boundary| {
                !boundary_life(seed, plan, *boundary, &mut bytes_written_once)
            });
            assert!(boundaries.count() > 50, "the budget was never the limit");
        }
    }
    assert!(bytes_written_once > 0);
}

/// `true` when the budget of `boundary` changes was enough for everything.
fn boundary_life(seed: u64, plan: CrashPlan, boundary: u64, bytes_written_once: &mut u64) -> bool {
    let mut finished = false;
    let mut world = World::new(1000 + seed);
    let context = format!("seed {seed} plan {plan:?} boundary {boundary}");
    world.context.clone_from(&context);
    life(&mut world, async |world| {
        world.vfs.set_budget(Some(boundary));
        if world.try_open().await {
            for _ in 0..60 {
                world.operation().await;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
            finished = !world.is_poisoned();
        }
    });
    *bytes_written_once += world.bytes_written_once;
    world.crash(plan);
    life(&mut world, async |world| {
        world.open(&context).await;
        world.check_all().await;
        for _ in 0..20 {
            world.operation().await;
        }
    });
    world.crash(CrashPlan::LoseUnsynced);
    life(&mut world, async |world| {
        world.open(&context).await;
        world.check_all().await;
    });
    finished
}
