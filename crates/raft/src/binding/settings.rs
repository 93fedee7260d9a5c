//! Builds openraft's configuration for groups with and without election timers.
//!
//! Groups without timers rely on the node's failure detector to trigger elections. Openraft's tick
//! is disabled for them, and their leases last a day, so that an idle leader keeps accepting
//! writes.
//!
//! Groups with timers (the metadata group) use ordinary Raft timers, pre-vote and leases. The
//! node's own tick sends their heartbeats, and it pauses openraft's tick while the leader is heard.

use std::time::Duration;

use floe_journal::LogKind;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::RaftConfig;

/// The lease of leaders and followers in groups without timers.
const LEASE_MS: u64 = 86_400_000;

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
        replication_lag_threshold: 1000,
        max_payload_entries: 1024,
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        log_stage_capacity: Some(1),
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        backoff: "20ms 50ms 100ms ...500ms".to_owned(),
        install_snapshot_timeout: 30_000,
        ..Config::default()
    };
    if timers {
        Config {
            // The node's own tick sends the heartbeats. `heartbeat_interval` only sets openraft's
            // tick (13/64 of the interval), and thus the precision of election timeouts.
            enable_heartbeat: false,
            heartbeat_interval: millis(config.suspect_after) * 3 / 4,
            election_timeout_min: millis(config.suspect_after),
            election_timeout_max: millis(config.suspect_after) * 2,
            enable_pre_vote: Some(true),
            ..base
        }
    } else {
        Config {
            enable_tick: false,
            enable_heartbeat: false,
            enable_elect: false,
            // With ticks disabled, this is only the timeout of an append call.
            heartbeat_interval: 1000,
            // With ticks disabled, this is only the timeout of a vote call.
            election_timeout_min: 2000,
            election_timeout_max: LEASE_MS,
            ..base
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
