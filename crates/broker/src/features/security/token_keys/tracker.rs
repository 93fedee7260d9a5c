//! Decides whether a node's own download or the keys in the metadata are newer.
//!
//! The nodes' clocks differ by a few seconds, so timestamps alone cannot order two downloads. A download is newer for
//! certain if it began after the node had seen the stored version.
//!
//! Invariant: a download that may be older than the stored keys can remove keys from them, but never adds one.

use std::time::Duration;

use floe_access::{KeyDownload, PublicKeys};
use floe_metadata::{TOKEN_KEYS_BYTES_MAX, TokenKeys};

use crate::core::TimeBounds;

/// Timestamps that differ by more than this are in the right order, whichever nodes wrote them.
const MARGIN_MS: i64 = 30_000;
/// The longest interval at which the timestamp of unchanged keys is renewed.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// What the node must do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Nothing,
    /// Propose these keys.
    Store(TokenKeys),
    /// Download the keys again, because it is unclear which are newer.
    Download,
    /// Use the stored keys while downloads fail.
    FallBack {
        keys: &'a PublicKeys,
        age: Duration,
    },
}

/// How the node's latest download relates to the stored keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It may have to be stored.
    Pending { has_requested_download: bool },
    /// It had the same keys as this stored version.
    Stored { version: u64 },
    /// The stored keys are newer, or there is no download. The verifier has received the version `passed_on`.
    Superseded { passed_on: u64 },
}

const PENDING: Standing = Standing::Pending {
    has_requested_download: false,
};
const SUPERSEDED: Standing = Standing::Superseded { passed_on: 0 };

/// Follows one node's downloads and the stored keys of their source.
pub(super) struct Tracker {
    renewal_interval_ms: i64,
    /// The stored version, and when this node first saw it.
    seen: (u64, Duration),
    /// When the latest download began.
    download: Option<Duration>,
    standing: Standing,
    is_stored: bool,
}

impl Tracker {
    pub(super) fn new(age_max: Duration) -> Self {
        Self {
            renewal_interval_ms: millis((age_max / 10).min(RENEWAL_INTERVAL_MAX)),
            seen: (0, Duration::ZERO),
            download: None,
            standing: SUPERSEDED,
            is_stored: false,
        }
    }

    /// Whether the stored keys were at least as new as the node's own at the last call of [`Self::advance`].
    pub(super) fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Compares the keys at the monotonic time `now`, at which the cluster's clock reads `time`.
    pub(super) fn advance<'a>(
        &mut self,
        own: Option<&KeyDownload>,
        stored: Option<&'a TokenKeys>,
        now: Duration,
        time: TimeBounds,
    ) -> Step<'a> {
        let version = stored.map_or(0, |stored| stored.version);
        if version != self.seen.0 {
            self.seen = (version, now);
        }
        // Keys that were stored while the cluster's clock was ahead have an unknown age.
        let stored =
            stored.filter(|one| one.downloaded_at_ms.saturating_sub(time.latest_ms) <= MARGIN_MS);
        let mut step = Step::Nothing;
        if let Some(own) = own {
            if self.download.replace(own.began_at) != Some(own.began_at) {
                self.standing = PENDING;
            }
            let age_ms = millis(now.saturating_sub(own.began_at));
            step = self.compare(own, time.earliest_ms.saturating_sub(age_ms), stored);
        }
        self.is_stored = stored.is_some() && !matches!(self.standing, Standing::Pending { .. });
        match (self.standing, stored) {
            (Standing::Superseded { passed_on }, Some(stored)) if passed_on != version => {
                self.standing = Standing::Superseded { passed_on: version };
                let age_ms = time.latest_ms.saturating_sub(stored.downloaded_at_ms);
                Step::FallBack {
                    keys: &stored.keys,
                    age: Duration::from_millis(age_ms.max(0).unsigned_abs()),
                }
            }
            _ => step,
        }
    }

    /// Updates the standing of a download that began at `own_ms` by the cluster's clock.
    fn compare(
        &mut self,
        own: &KeyDownload,
        own_ms: i64,
        stored: Option<&TokenKeys>,
    ) -> Step<'static> {
        let (version, seen_at) = self.seen;
        let store = |keys, downloaded_at_ms| {
            Step::Store(TokenKeys {
                version: version + 1,
                downloaded_at_ms,
                keys,
            })
        };
        let (has_requested_download, stored) = match (self.standing, stored) {
            (
                Standing::Pending {
                    has_requested_download,
                },
                Some(stored),
            ) => (has_requested_download, stored),
            (Standing::Pending { .. }, None) => return store(bounded(&own.keys), own_ms),
            (Standing::Stored { version: equal }, Some(stored)) if equal != version => {
                let is_newer = stored.downloaded_at_ms >= own_ms;
                self.standing = if is_newer { SUPERSEDED } else { PENDING };
                return Step::Nothing;
            }
            (Standing::Stored { .. } | Standing::Superseded { .. }, _) => return Step::Nothing,
        };
        let (keys, lead_ms) = (
            bounded(&own.keys),
            own_ms.saturating_sub(stored.downloaded_at_ms),
        );
        let is_newer = own.began_at > seen_at || lead_ms > MARGIN_MS;
        if is_newer && (keys != stored.keys || lead_ms >= self.renewal_interval_ms) {
            return store(keys, own_ms);
        }
        if keys == stored.keys {
            self.standing = Standing::Stored { version };
        } else if lead_ms < -MARGIN_MS {
            self.standing = SUPERSEDED;
        } else if !has_requested_download {
            self.standing = Standing::Pending {
                has_requested_download: true,
            };
            return Step::Download;
        } else if !stored.keys.is_subset(&keys) {
            return store(&stored.keys & &keys, stored.downloaded_at_ms);
        }
        Step::Nothing
    }
}

/// As many of the keys as the metadata accepts.
fn bounded(keys: &PublicKeys) -> PublicKeys {
    let mut size_bytes = 0;
    let fitting = keys.iter().take_while(|key| {
        size_bytes += key.len();
        size_bytes <= TOKEN_KEYS_BYTES_MAX
    });
    fitting.cloned().collect()
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const WEEK_S: u32 = 7 * 86_400;

    fn seconds(count: u32) -> Duration {
        Duration::from_secs(count.into())
    }

    fn keys(names: &str) -> PublicKeys {
        names.chars().map(String::from).collect()
    }

    fn stored(version: u64, at_s: u32, names: &str) -> TokenKeys {
        TokenKeys {
            version,
            downloaded_at_ms: millis(seconds(at_s)),
            keys: keys(names),
        }
    }

    /// Advances to the second `now_s`, with a download that is given as its beginning and its keys.
    fn at<'a>(
        tracker: &mut Tracker,
        now_s: u32,
        own: Option<(u32, &str)>,
        stored: Option<&'a TokenKeys>,
    ) -> Step<'a> {
        let own = own.map(|(at_s, names)| KeyDownload {
            keys: Arc::new(keys(names)),
            began_at: seconds(at_s),
        });
        let now_ms = millis(seconds(now_s));
        let time = TimeBounds {
            earliest_ms: now_ms,
            latest_ms: now_ms,
        };
        tracker.advance(own.as_ref(), stored, seconds(now_s), time)
    }

    fn fall_back(on: &TokenKeys, age_s: u32) -> Step<'_> {
        Step::FallBack {
            keys: &on.keys,
            age: seconds(age_s),
        }
    }

    #[test]
    fn a_download_is_stored_if_it_has_other_keys_or_the_timestamp_is_old() {
        let (tracker, first) = (&mut Tracker::new(seconds(WEEK_S)), stored(1, 1, "a"));
        assert_eq!(
            at(tracker, 2, Some((1, "a")), None),
            Step::Store(first.clone())
        );
        assert!(!tracker.is_stored());
        for (now_s, began_s) in [(3, 1), (300, 299)] {
            assert_eq!(
                at(tracker, now_s, Some((began_s, "a")), Some(&first)),
                Step::Nothing
            );
            assert!(tracker.is_stored());
        }
        for (began_s, names) in [(301, ""), (WEEK_S, "a")] {
            let step = at(tracker, began_s, Some((began_s, names)), Some(&first));
            assert_eq!(step, Step::Store(stored(2, began_s, names)));
        }
    }

    #[test]
    fn a_download_after_the_stored_version_wins_although_that_came_from_a_faster_clock() {
        let (tracker, ahead) = (&mut Tracker::new(seconds(WEEK_S)), stored(1, 109, "a"));
        at(tracker, 101, None, Some(&ahead));
        let step = at(tracker, 103, Some((102, "b")), Some(&ahead));
        assert_eq!(step, Step::Store(stored(2, 102, "b")));
    }

    #[test]
    fn a_concurrent_download_only_removes_keys() {
        let (tracker, other) = (&mut Tracker::new(seconds(WEEK_S)), stored(1, 100, "ab"));
        let own = Some((101, "bc"));
        assert_eq!(at(tracker, 102, own, Some(&other)), Step::Download);
        let common = stored(2, 100, "b");
        assert_eq!(
            at(tracker, 103, own, Some(&other)),
            Step::Store(common.clone())
        );
        assert_eq!(at(tracker, 104, own, Some(&common)), Step::Nothing);
        assert!(!tracker.is_stored());
    }

    #[test]
    fn a_node_falls_back_on_newer_stored_keys_but_not_on_older_ones() {
        let (first, newer, delayed) = (stored(1, 10, "a"), stored(2, 25, "b"), stored(2, 15, "ab"));
        for (next, expected) in [(&newer, fall_back(&newer, 5)), (&delayed, Step::Nothing)] {
            let tracker = &mut Tracker::new(seconds(WEEK_S));
            assert_eq!(at(tracker, 19, None, Some(&first)), fall_back(&first, 9));
            assert_eq!(
                at(tracker, 21, Some((20, "a")), Some(&first)),
                Step::Nothing
            );
            assert_eq!(at(tracker, 30, Some((20, "a")), Some(next)), expected);
        }
    }

    #[test]
    fn keys_with_a_timestamp_in_the_future_are_not_used_and_are_replaced() {
        let (tracker, future) = (&mut Tracker::new(seconds(WEEK_S)), stored(4, WEEK_S, "a"));
        assert_eq!(at(tracker, 1, None, Some(&future)), Step::Nothing);
        let step = at(tracker, 3, Some((2, "a")), Some(&future));
        assert_eq!(step, Step::Store(stored(5, 2, "a")));
    }
}
