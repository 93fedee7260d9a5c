//! Builds openraft's configuration for groups with and without election timers.
//!
//! Groups without timers rely on the node's failure detector to trigger elections. Their leases last a day, so that an
//! idle leader keeps accepting writes.
//!
//! Groups with timers (the metadata group) use ordinary Raft timers, pre-vote and leases. Their heartbeats are sent by
//! the node's own periodic task, not by openraft. That task also decides when openraft's election timer runs.

use std::time::Duration;

use floe_journal::LogKind;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::RaftConfig;

/// The duration of openraft's leader lease (one day) in Raft groups without election timers, on leaders and followers
/// alike.
const LEASE_MS: u64 = 86_400_000;
const _: () = assert!(RaftConfig::IDLE_HEARTBEAT.as_millis() < LEASE_MS as u128);

pub(crate) fn openraft_config(config: &RaftConfig, kind: LogKind, timers: bool) -> Config {
    let snapshot_policy = match kind {
        LogKind::Data => SnapshotPolicy::Never,
        LogKind::State => SnapshotPolicy::LogsSinceLast(config.state_entries),
    };

    let base = Config {
        cluster_name: "floe".to_owned(),
        snapshot_policy,
        max_in_snapshot_log_to_keep: match kind {
            LogKind::Data => 0,
            // Keep some entries, so that a slightly lagging follower does not need a snapshot.
            LogKind::State => config.state_entries,
        },
        // Only a blocking `add_learner` reads this, and Floe adds learners without blocking.
        replication_lag_threshold: 1000,
        // Reads and appends are also limited in bytes, so this only bounds a run of small entries.
        max_payload_entries: 1024,
        // These channels grow on demand. Their bounds are below openraft's defaults, because every replica has its own.
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        // The smallest valid size. Floe does not use openraft's latency statistics.
        log_stage_capacity: Some(1),
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        // A short failure costs little, and an unreachable follower is tried twice a second.
        backoff: Some("20ms 50ms 100ms ...500ms".to_owned()),
        // The same as the timeout of a snapshot's last chunk.
        install_snapshot_timeout: 30_000,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        ..Config::default()
    };

    if timers {
        Config {
            // This is only the timeout of a heartbeat. Openraft requires it to be below the election timeout.
            heartbeat_interval: millis(config.suspect_after) * 3 / 4,
            election_timeout_min: millis(config.suspect_after),
            // A wide range makes it unlikely that two voters time out together.
            election_timeout_max: millis(config.suspect_after) * 2,
            enable_pre_vote: Some(true),
            ..base
        }
    } else {
        Config {
            // Openraft's timers are disabled, so this value is only the timeout of an append request.
            heartbeat_interval: 1000,
            // Openraft's timers are disabled, so this value is only the timeout of a vote request.
            election_timeout_min: 2000,
            election_timeout_max: LEASE_MS,
            ..base
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
