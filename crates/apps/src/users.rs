//! Limits each user's requests, bytes, streams and concurrent gets.
//!
//! Invariant: forgetting a user resets the rates, but never the list of open streams.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_access::UserName;
use floe_web::StatusCode;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::Limits;
use crate::recent::Recent;
use crate::refusal::Refusal;

/// A user may use the allowance of this long at once.
const BURST: Duration = Duration::from_secs(1);
const CONCURRENT_GETS: usize = 4;

/// The tokens that end each user's streams, oldest first.
type OpenStreams = Arc<Mutex<HashMap<UserName, VecDeque<CancellationToken>>>>;

pub(crate) struct Users {
    limits: Limits,
    recent: Mutex<Recent<UserName, Arc<User>>>,
    streams: OpenStreams,
}

pub(crate) struct User {
    requests: Rate,
    /// These are separate, so that getting a large value does not block the user's posts.
    pub(crate) posted_bytes: Rate,
    pub(crate) returned_bytes: Rate,
    pub(crate) gets: Semaphore,
}

/// A leaky bucket. The last request may overfill it, so any size can pass.
pub(crate) struct Rate {
    per_s: usize,
    unit: &'static str,
    empty_at: Mutex<Duration>,
}

impl Rate {
    fn new(per_s: usize, unit: &'static str) -> Self {
        Self {
            per_s,
            unit,
            empty_at: Mutex::default(),
        }
    }

    pub(crate) fn check(&self, now: Duration) -> Result<(), Refusal> {
        let Some(wait) = self.empty_at.lock().checked_sub(now + BURST) else {
            return Ok(());
        };

        let reason = format!(
            "this user has exceeded the limit of {} {} per second",
            self.per_s, self.unit
        );
        Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", reason).retry_after(wait))
    }

    pub(crate) fn charge(&self, amount: usize, now: Duration) {
        let mut empty_at = self.empty_at.lock();
        *empty_at = now.max(*empty_at) + Duration::from_secs_f64(amount as f64 / self.per_s as f64);
    }
}

impl Users {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            recent: Mutex::new(Recent::new(limits.remembered_tokens())),
            streams: Arc::default(),
        }
    }

    /// Counts one request.
    pub(crate) fn admit(&self, name: &UserName, now: Duration) -> Result<Arc<User>, Refusal> {
        let user = self.find(name);
        user.requests.check(now)?;
        user.requests.charge(1, now);

        Ok(user)
    }

    fn find(&self, name: &UserName) -> Arc<User> {
        let mut recent = self.recent.lock();
        if let Some(user) = recent.get(name, 1) {
            return user;
        }

        let user = Arc::new(User {
            requests: Rate::new(self.limits.user_requests_per_s, "requests"),
            posted_bytes: Rate::new(self.limits.user_bytes_per_s, "bytes"),
            returned_bytes: Rate::new(self.limits.user_bytes_per_s, "bytes"),
            gets: Semaphore::new(CONCURRENT_GETS),
        });
        recent.insert(name.clone(), Arc::clone(&user), 1);
        user
    }

    /// Counts a stream that `end` can end. At the limit, the user's oldest stream is ended, because a proxy may keep
    /// streams open whose phone has long gone.
    pub(crate) fn open_stream(&self, name: &UserName, end: CancellationToken) -> UserStream {
        let mut streams = self.streams.lock();
        let of_user = streams.entry(name.clone()).or_default();
        if of_user.len() >= self.limits.user_streams as usize
            && let Some(oldest) = of_user.pop_front()
        {
            oldest.cancel();
        }

        // Most users have one stream, and the queue would otherwise begin with room for four.
        of_user.reserve_exact(1);
        of_user.push_back(end.clone());
        UserStream {
            name: name.clone(),
            end,
            streams: Arc::clone(&self.streams),
        }
    }
}

/// Counts as one of a user's streams until it is ended or dropped.
pub(crate) struct UserStream {
    name: UserName,
    end: CancellationToken,
    streams: OpenStreams,
}

impl Drop for UserStream {
    fn drop(&mut self) {
        let mut streams = self.streams.lock();
        self.end.cancel();

        if let Some(of_user) = streams.get_mut(&self.name) {
            of_user.retain(|end| !end.is_cancelled());
            if of_user.is_empty() {
                streams.remove(&self.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_week_earns_only_one_burst() {
        let users = Users::new(Limits::default());
        let admitted = |name: &str, now_ms| {
            let name = UserName::new(name).unwrap();
            (0..100)
                .filter(|_| users.admit(&name, Duration::from_millis(now_ms)).is_ok())
                .count()
        };

        assert_eq!(admitted("ann", 0), 20);
        assert_eq!(admitted("bob", 0), 20);
        assert_eq!(admitted("ann", 500), 10);
        assert_eq!(admitted("ann", 7 * 86_400_000), 20);
    }

    #[test]
    fn the_oldest_streams_are_ended_and_closed_ones_leave_nothing_behind() {
        let users = Users::new(Limits::default());
        let ann = UserName::new("ann").unwrap();

        let streams: Vec<_> = (0..20)
            .map(|_| users.open_stream(&ann, CancellationToken::new()))
            .collect();
        for (index, stream) in streams.iter().enumerate() {
            assert_eq!(stream.end.is_cancelled(), index < 12);
        }
        assert_eq!(users.streams.lock()[&ann].len(), 8);

        drop(streams);
        assert!(users.streams.lock().is_empty());
    }
}
