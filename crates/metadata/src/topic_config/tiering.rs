//! The topic settings of tiered storage, and the rules that connect them with other settings.
//!
//! Invariant: the rules apply only to topics with `remote.storage.enable=true`, which requires feature level 13, so
//! older nodes never reach another outcome.

use super::{ConfigError, TopicConfig, table};

/// The value of `local.retention.*` that stands for the value of `retention.*`.
const SAME_AS_RETENTION: i64 = -2;
/// The value of `remote.copy.lag.*` that stands for the local retention.
const SAME_AS_LOCAL_RETENTION: i64 = -1;

/// An age and a size, of which one must be reached. `None` is never reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierLimits {
    /// The age of a record.
    pub age_ms: Option<u64>,
    /// The size of the records after it.
    pub size_bytes: Option<u64>,
}

impl TopicConfig {
    fn is_on(&self, key: &str) -> bool {
        self.value(key) == Some("true")
    }

    /// Whether the topic's records belong in the bucket.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.is_on(table::REMOTE_STORAGE) && self.can_be_tiered()
    }

    /// Whether no setting needs the whole log on the disks.
    #[must_use]
    pub fn can_be_tiered(&self) -> bool {
        !self.requires_keys() && !self.has_key_index()
    }

    /// Whether backups wait for the topic's records. Waiting for uploads that the settings delay or disable would hold
    /// back the offsets of all groups without a limit.
    #[must_use]
    pub fn is_covered_by_backups(&self) -> bool {
        if self.is_tiered() {
            self.uploads() && self.copy_lag().is_none()
        } else {
            !self.can_be_tiered()
        }
    }

    /// Whether leaders upload new records.
    #[must_use]
    pub fn uploads(&self) -> bool {
        self.is_tiered() && !self.is_on(table::REMOTE_COPY_DISABLE)
    }

    /// Whether the records that only the bucket has are to be given up.
    #[must_use]
    pub fn discards_remote_records(&self) -> bool {
        !self.is_on(table::REMOTE_STORAGE) && self.is_on(table::REMOTE_DELETE_ON_DISABLE)
    }

    /// When the replicas delete records that are in the bucket.
    #[must_use]
    pub fn local_retention(&self) -> TierLimits {
        let limit = |key, whole: Option<u64>| match self.number(key, SAME_AS_RETENTION) {
            SAME_AS_RETENTION => whole,
            own => u64::try_from(own).ok(),
        };
        TierLimits {
            age_ms: limit(table::LOCAL_RETENTION_MS, self.retention_ms()),
            size_bytes: limit(table::LOCAL_RETENTION_BYTES, self.retention_bytes()),
        }
    }

    /// How long uploads are delayed, or `None` if they are not.
    #[must_use]
    pub fn copy_lag(&self) -> Option<TierLimits> {
        let limit = |key, local: Option<u64>| match self.number(key, 0) {
            0 => None,
            SAME_AS_LOCAL_RETENTION => Some(local),
            own => Some(u64::try_from(own).ok()),
        };
        let local = self.local_retention();
        Some(TierLimits {
            age_ms: limit(table::REMOTE_COPY_LAG_MS, local.age_ms)?,
            size_bytes: limit(table::REMOTE_COPY_LAG_BYTES, local.size_bytes)?,
        })
    }

    /// Checks the settings of a topic that had the settings `former`.
    pub(crate) fn check_tiering(&self, former: &Self) -> Result<(), ConfigError> {
        if !self.is_on(table::REMOTE_STORAGE) {
            if former.is_on(table::REMOTE_STORAGE) && !self.discards_remote_records() {
                return Err(ConfigError::RemoteRecordsWouldBeLost);
            }
            return Ok(());
        }

        if !self.can_be_tiered() {
            return Err(ConfigError::NotTierable);
        }

        let local = self.local_retention();
        let pairs = [
            (table::LOCAL_RETENTION_MS, local.age_ms, self.retention_ms()),
            (
                table::LOCAL_RETENTION_BYTES,
                local.size_bytes,
                self.retention_bytes(),
            ),
        ];
        let exceeds = |(_, local, whole): &(_, Option<u64>, Option<u64>)| {
            local.unwrap_or(u64::MAX) > whole.unwrap_or(u64::MAX)
        };
        match pairs.into_iter().find(exceeds) {
            Some((key, ..)) => Err(ConfigError::AboveRetention {
                key: key.to_owned(),
            }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_model::Level;

    use super::*;

    fn config(settings: &str, level: Level) -> Result<TopicConfig, ConfigError> {
        let pairs = settings
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='));
        TopicConfig::new(
            pairs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            3,
            level,
        )
    }

    fn tiered(more: &str) -> TopicConfig {
        config(&format!("remote.storage.enable=true {more}"), Level::TIERED).unwrap()
    }

    #[test]
    fn below_its_level_tiering_is_refused_as_by_older_releases() {
        let (key, value) = (table::REMOTE_STORAGE.to_owned(), "true".to_owned());
        let refused = config("remote.storage.enable=true", Level::WRITE_ONCE);
        assert_eq!(refused, Err(ConfigError::NotAChoice { key, value }));
    }

    #[test]
    fn contradicting_settings_are_refused() {
        let check = |more| tiered(more).check_tiering(&TopicConfig::default());
        for more in ["cleanup.policy=compact,delete", "key.index.enable=true"] {
            assert_eq!(check(more), Err(ConfigError::NotTierable));
        }
        for more in [
            "local.retention.ms=-1",
            "retention.bytes=5 local.retention.bytes=6",
        ] {
            assert!(
                matches!(check(more), Err(ConfigError::AboveRetention { .. })),
                "{more}"
            );
        }
        assert_eq!(
            check("retention.ms=-1 local.retention.ms=-1 local.retention.bytes=6"),
            Ok(())
        );
        let turn_off = |settings| {
            config(settings, Level::TIERED)
                .unwrap()
                .check_tiering(&tiered(""))
        };
        assert_eq!(turn_off(""), Err(ConfigError::RemoteRecordsWouldBeLost));
        assert_eq!(turn_off("remote.log.delete.on.disable=true"), Ok(()));
    }

    #[test]
    fn the_special_values_refer_to_the_next_wider_limit() {
        let limits = |age_ms, size_bytes| TierLimits { age_ms, size_bytes };
        assert_eq!(
            tiered("retention.ms=9").local_retention(),
            limits(Some(9), None)
        );
        assert_eq!(tiered("").copy_lag(), None);
        let delayed = tiered("remote.copy.lag.ms=4 local.retention.bytes=7");
        assert_eq!(delayed.copy_lag(), Some(limits(Some(4), Some(7))));
    }
}
