//! The session timeout and heartbeat interval of a KIP-848 group: its own settings, or else those of the node.
//!
//! Invariants:
//! - The interval is below the session timeout.
//! - A member gets both values with the same heartbeat, so that a change expires no member that keeps its interval.

use floe_group::consumer::Limits;
use floe_metadata::{MetadataRefusal, ShareSettings, State};
use floe_model::GroupName;

use super::Groups;

/// How many heartbeats a session has if the configured interval does not fit into it.
const FALLBACK_HEARTBEATS: u32 = 3;

fn configured(node: Limits, settings: &ShareSettings) -> Limits {
    let interval_ms = settings.consumer_heartbeat_interval_ms;
    let session_ms = settings.consumer_session_timeout_ms;
    Limits {
        heartbeat_interval_ms: interval_ms.unwrap_or(node.heartbeat_interval_ms),
        session_timeout_ms: session_ms.unwrap_or(node.session_timeout_ms),
    }
}

fn effective(node: Limits, settings: &ShareSettings) -> Limits {
    let mut limits = configured(node, settings);

    // The group may have only one of the settings, and the node that accepted it may have had other defaults.
    if limits.heartbeat_interval_ms >= limits.session_timeout_ms {
        limits.heartbeat_interval_ms = limits.session_timeout_ms / FALLBACK_HEARTBEATS;
    }
    limits
}

impl Groups {
    /// The values that apply to a group while this node coordinates it.
    pub(crate) fn consumer_timeouts(&self, state: &State, group: &GroupName) -> Limits {
        let settings = state.shares().settings(group);
        effective(self.core.config.consumer_groups, settings)
    }

    /// Validates a change of a group's settings. The state machine cannot, because the defaults belong to the node.
    ///
    /// # Errors
    /// The change would leave the interval at or above the session timeout.
    pub(crate) fn check_consumer_timeouts(
        &self,
        before: &ShareSettings,
        after: &ShareSettings,
    ) -> Result<(), MetadataRefusal> {
        let node = self.core.config.consumer_groups;
        let limits = configured(node, after);
        let interval_ms = limits.heartbeat_interval_ms;
        let session_ms = limits.session_timeout_ms;
        if interval_ms < session_ms || limits == configured(node, before) {
            return Ok(());
        }

        Err(MetadataRefusal::InvalidShareSetting {
            reason: format!(
                "consumer.heartbeat.interval.ms ({interval_ms}) must be below consumer.session.timeout.ms ({session_ms})"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_default_interval_that_exceeds_the_groups_session_is_shortened() {
        let own = [("consumer.session.timeout.ms".to_owned(), "3000".to_owned())];
        let settings = ShareSettings::from(BTreeMap::from(own));

        let expected = Limits {
            heartbeat_interval_ms: 1_000,
            session_timeout_ms: 3_000,
        };
        assert_eq!(effective(Limits::default(), &settings), expected);
    }
}
