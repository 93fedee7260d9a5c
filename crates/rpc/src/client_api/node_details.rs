//! Messages for the details of one node: its effective settings, its recent traffic, its metrics and its log.
//!
//! Invariant: a [`LogOverride`] that passes its check is small, expires, and applies only to Floe's own modules. It can
//! therefore neither silence the audit log, nor make a library log the data that it handles.

use std::time::Duration;

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::tagged::declaration::{tagged_enum, tagged_message};

/// One setting of a node, with the value that applies. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSetting {
    /// The name of the setting, such as `storage.data_dir`.
    pub name: String,
    /// The value that applies to the node.
    pub value: String,
    /// Whether the value is the built-in default.
    pub is_default: bool,
    /// Where the value is from, as text for people.
    pub source: String,
    /// What the setting does.
    pub description: String,
}

/// The traffic counters of a node at one moment. They count from the start of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The time on the node's monotonic clock. It is comparable only with other samples of the same response.
    pub at_ms: u64,
    /// The bytes of the record batches that producers sent to the node.
    pub produced_bytes: u64,
    /// The bytes of the record batches that clients fetched from the node.
    pub fetched_bytes: u64,
    /// The number of Raft entries with records that the node committed as their leader.
    pub commits: u64,
    /// The sum of the commit latencies of these entries.
    pub commit_us: u64,
}

tagged_message! {
    /// What a node reports about itself for a support bundle.
    #[non_exhaustive]
    pub struct NodeDiagnostics {
        /// The node's release.
        1 optional version: String,
        /// The Git commit that it was built from.
        2 optional commit: String,
        /// All its metrics, in the OpenMetrics text format.
        3 optional metrics: String,
        /// Whether ACLs hide some topics, or their settings, from the caller's lists.
        4 optional hides_topics: bool,
    }
}

tagged_message! {
    /// The newest log lines of a node's process, without audit records and the lines of libraries.
    #[non_exhaustive]
    pub struct RecentLog {
        /// The lines, oldest first. A very long line is truncated.
        1 optional lines: Vec<String>,
        /// How many older lines the node no longer has.
        2 optional evicted_lines: u64,
    }
}

tagged_enum! {
    /// The least severe kind of line that is logged.
    #[derive(Copy)]
    #[non_exhaustive]
    pub enum LogLevel {
        /// No lines.
        1 Off,
        /// Errors.
        2 Error,
        /// Errors and warnings.
        3 Warn,
        /// Also notable events.
        4 Info,
        /// All lines.
        5 Debug,
    }
}

impl LogLevel {
    /// The level's name in the setting `log.level`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Off => "off",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }
}

tagged_message! {
    /// A log level that takes precedence over the setting `log.level` for some time.
    #[non_exhaustive]
    pub struct LogOverride {
        /// The level.
        1 optional level: LogLevel,
        /// The prefixes of the log targets to which it applies, such as `floe_raft`. An empty list means all of Floe's.
        2 optional modules: Vec<String>,
        /// The time until it expires.
        3 optional duration_ms: u64,
    }
}

impl LogOverride {
    /// The prefix of the log targets of all Floe's modules. The audit log's target does not have it.
    pub const MODULE_PREFIX: &'static str = "floe";

    const MODULES_MAX: usize = 16;
    const MODULE_BYTES_MAX: usize = 128;
    const DURATION_MS_MIN: u64 = 1_000;
    const DURATION_MS_MAX: u64 = 86_400_000;

    /// Creates an override for `modules`, or for the whole node if that list is empty.
    #[must_use]
    pub fn new(level: LogLevel, modules: Vec<String>, duration: Duration) -> Self {
        Self {
            level,
            modules,
            duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Makes the checks that a node makes before it applies the override.
    ///
    /// # Errors
    /// The level, the duration or a module is invalid.
    pub fn check(&self) -> Result<(), InvalidLogOverride> {
        if self.level == LogLevel::Unknown {
            return Err(InvalidLogOverride::Level);
        }
        if !(Self::DURATION_MS_MIN..=Self::DURATION_MS_MAX).contains(&self.duration_ms) {
            return Err(InvalidLogOverride::Duration);
        }
        if self.modules.len() > Self::MODULES_MAX {
            return Err(InvalidLogOverride::TooManyModules);
        }

        match self.modules.iter().find(|it| !Self::is_module(it)) {
            None => Ok(()),
            Some(module) if module == "audit" => Err(InvalidLogOverride::AuditLog),
            Some(module) => {
                let beginning = floe_model::truncated(module, Self::MODULE_BYTES_MAX);
                Err(InvalidLogOverride::Module(beginning.to_owned()))
            }
        }
    }

    /// Any other character could be part of the syntax of a log filter.
    fn is_module(text: &str) -> bool {
        let is_in_path = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';

        text.len() <= Self::MODULE_BYTES_MAX
            && text.starts_with(Self::MODULE_PREFIX)
            && text.chars().all(is_in_path)
    }
}

/// Why a node would refuse a [`LogOverride`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidLogOverride {
    /// The level is missing, or belongs to a later release.
    #[error("the level must be off, error, warn, info or debug")]
    Level,
    /// The duration is too short or too long.
    #[error("the level must revert after a time from 1s to 1d")]
    Duration,
    /// The list of modules is too long.
    #[error("at most {max} modules can be named", max = LogOverride::MODULES_MAX)]
    TooManyModules,
    /// The audit log was named as a module.
    #[error("the level of the audit log cannot be changed at run time")]
    AuditLog,
    /// This text is not the path of one of Floe's modules.
    #[error("{0:?} is not a module of Floe, such as floe_raft or floe_broker::groups")]
    Module(String),
}

tagged_message! {
    /// A request to replace or end the override of a node's log level.
    #[non_exhaustive]
    pub struct SetLogLevel {
        /// The node that is meant. Any other node refuses the request.
        1 critical node: NodeId,
        /// The new override, or `None` to return to the setting.
        2 critical log_override: Option<LogOverride>,
    }
}

tagged_message! {
    /// The log level of a node's process.
    #[non_exhaustive]
    pub struct NodeLogLevel {
        /// The node that has responded.
        1 optional node: NodeId,
        /// The filter with which the process was started, such as `info,floe_raft=debug`.
        2 optional configured: String,
        /// The override that applies now, with its remaining time.
        3 optional log_override: Option<LogOverride>,
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use floe_model::to_hex;

    use super::*;
    use crate::tagged::{Tagged, TaggedMessage};
    use crate::wire::{append, encode};

    fn encoded(value: &impl Serialize) -> BytesMut {
        let mut out = BytesMut::new();
        append(value, &mut out, 1 << 10).unwrap();
        out
    }

    #[test]
    fn the_fields_keep_their_order_on_the_wire() {
        let setting = NodeSetting {
            name: "a".to_owned(),
            value: "b".to_owned(),
            is_default: true,
            source: "c".to_owned(),
            description: "d".to_owned(),
        };
        assert_eq!(encoded(&setting), encoded(&("a", "b", true, "c", "d")));
        let sample = TrafficSample {
            at_ms: 1,
            produced_bytes: 2,
            fetched_bytes: 3,
            commits: 4,
            commit_us: 5,
        };
        assert_eq!(encoded(&sample), encoded(&[1_u64, 2, 3, 4, 5]));
    }

    fn tagged_hex(message: &impl TaggedMessage) -> String {
        to_hex(&encode(&Tagged::new(message)).unwrap())
    }

    fn debug_for(modules: &[&str], duration_ms: u64) -> LogOverride {
        LogOverride {
            level: LogLevel::Debug,
            modules: modules.iter().map(ToString::to_string).collect(),
            duration_ms,
        }
    }

    #[test]
    fn the_messages_for_debugging_keep_their_bytes() {
        let request = SetLogLevel {
            node: NodeId(2),
            log_override: Some(debug_for(&["f"], 9)),
        };
        let level = NodeLogLevel {
            node: NodeId(2),
            configured: "c".to_owned(),
            log_override: Some(debug_for(&[], 9)),
        };
        let log = RecentLog {
            lines: vec!["a".to_owned()],
            evicted_lines: 7,
        };
        let diagnostics = NodeDiagnostics {
            version: "a".to_owned(),
            commit: "b".to_owned(),
            metrics: "c".to_owned(),
            hides_topics: true,
        };

        assert_eq!(tagged_hex(&request), "0110030102050b0102010504020166060109");
        assert_eq!(tagged_hex(&level), "010f020102040163060701020105060109");
        assert_eq!(tagged_hex(&log), "010702020161040107");
        assert_eq!(tagged_hex(&diagnostics), "010c020161040162060163080101");
        assert_eq!(Tagged::new(&request).read().unwrap(), request);
    }

    #[test]
    fn a_log_override_is_bounded_in_time_and_size() {
        assert_eq!(debug_for(&[], 1_000).check(), Ok(()));
        assert_eq!(debug_for(&["floe_raft"; 16], 86_400_000).check(), Ok(()));

        for duration_ms in [0, 999, 86_400_001, u64::MAX] {
            let checked = debug_for(&[], duration_ms).check();
            assert_eq!(checked, Err(InvalidLogOverride::Duration));
        }

        let checked = debug_for(&["floe_raft"; 17], 1_000).check();
        assert_eq!(checked, Err(InvalidLogOverride::TooManyModules));

        let long = "floe".repeat(1_000);
        let checked = debug_for(&[long.as_str()], 1_000).check();
        assert_eq!(checked, Err(InvalidLogOverride::Module("floe".repeat(32))));

        let checked = LogOverride::default().check();
        assert_eq!(checked, Err(InvalidLogOverride::Level));
    }

    #[test]
    fn a_log_override_names_only_modules_of_floe() {
        let checked = debug_for(&["floe_broker::groups", "audit"], 1_000).check();
        assert_eq!(checked, Err(InvalidLogOverride::AuditLog));

        for module in ["", "aud", "openraft", "floe=off,audit", "floe[a]", "floe\n"] {
            let checked = debug_for(&[module], 1_000).check();
            assert_eq!(checked, Err(InvalidLogOverride::Module(module.to_owned())));
        }
    }
}
