//! The time limits on which several crates depend, mostly the native client and the node.
//!
//! A node that waits on a client's behalf must give up first, or the client sees a timeout instead of the reason. Such
//! a wait is derived from a value here, or is compared with it in a compile-time assertion next to its definition.
//!
//! Invariant: released clients have their timeouts built in, so raising one does not allow a node to wait longer.

use std::time::Duration;

/// The time limit for the whole handshake of a connection.
pub const HANDSHAKE: Duration = Duration::from_secs(2);
/// How long a client waits for one node to answer an ordinary request.
pub const CLIENT_ATTEMPT: Duration = Duration::from_secs(2);
/// How long a client waits for one node to complete a slow operation, such as creating a topic.
pub const CLIENT_LONG_ATTEMPT: Duration = Duration::from_secs(15);
/// How long a client waits for one node to report on a running restore of a topic.
pub const CLIENT_RESTORE_ATTEMPT: Duration = Duration::from_secs(10);
/// How long a client waits for one node to check, add or promote a mirror.
pub const CLIENT_MIRROR_ATTEMPT: Duration = Duration::from_secs(60);

/// The longest interval between the heartbeats of a consumer group's member.
pub const GROUP_HEARTBEAT_MAX: Duration = Duration::from_millis(500);
/// The lowest value of `share.record.lock.duration.ms`.
pub const RECORD_LOCK_MIN: Duration = Duration::from_secs(1);
/// The lowest value of `remote.backup_interval`.
pub const BACKUP_INTERVAL_MIN: Duration = Duration::from_secs(1);
