//! Keeps one kind of replicated state within its budget (ADR 59).
//!
//! The leader of a log estimates how much a request would add, and refuses the request before it proposes anything. The
//! state machines know no limits, so they load and apply whatever has been accepted.
//!
//! Invariants:
//! - A request that adds nothing is always admitted.
//! - Growth that is admitted but not applied yet counts, so that concurrent requests cannot exceed a budget together.
//! - A refusal is final only if the applied state alone leaves no room. A retry is therefore not refused while its first
//!   attempt may still succeed.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;

use crate::config::limits::StateLimits;
use crate::error::{Error, OverBudget, RetryCause, StateKind};

/// A budget logs at most one refusal in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Who wants to grow the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grower {
    /// It may fill the budget.
    New,
    /// A group that exists, or a change that an operator may need urgently. It may also use the reserve, so that new
    /// state cannot block it.
    Existing,
}

/// The budget of one kind of state in one log.
pub(crate) struct Budget {
    kind: StateKind,
    limit: u64,
    clock: Arc<dyn Clock>,
    next_warning: Mutex<Duration>,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Usage {
    /// The sum of all reservations.
    reserved: u64,
    /// What the reserve is added to: the limit, or a larger state that was found when the budget was first used.
    base: Option<u64>,
}

/// Growth that is admitted. It must be kept until the command has been applied.
#[must_use]
pub(crate) struct Reservation {
    usage: Arc<Mutex<Usage>>,
    growth: u64,
}

impl Reservation {
    pub(crate) fn is_empty(&self) -> bool {
        self.growth == 0
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.lock().reserved -= self.growth;
    }
}

impl Budget {
    pub(crate) fn new(kind: StateKind, limits: &StateLimits, clock: Arc<dyn Clock>) -> Self {
        Self {
            kind,
            limit: kind.limit(limits),
            clock,
            next_warning: Mutex::default(),
            usage: Arc::default(),
        }
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    fn reserve_size(&self) -> u64 {
        self.limit / 4
    }

    /// How far existing groups may grow the state. A state that is beyond the reserve from the start was written by an
    /// older release or under a higher limit, and its groups get a reserve on top of it.
    pub(crate) fn ceiling(&self, used: u64) -> u64 {
        let base = &mut self.usage.lock().base;
        let is_inherited = used > self.limit + self.reserve_size();
        if used <= self.limit {
            *base = Some(self.limit);
        }
        *base.get_or_insert(if is_inherited { used } else { self.limit }) + self.reserve_size()
    }

    /// Admits `growth` on top of `used`, while `pending` more is on its way into the state.
    ///
    /// # Errors
    /// [`Error::OverBudget`] if there is no room, and [`Error::Retry`] if that depends on what is pending.
    pub(crate) fn check(
        &self,
        used: u64,
        pending: u64,
        growth: u64,
        grower: Grower,
    ) -> Result<(), Error> {
        let limit = self.limit_for(used, grower);
        self.check_within(limit, used, pending, growth)
    }

    /// Like [`check`](Self::check), where the other reservations are what is pending.
    pub(crate) fn reserve(
        &self,
        used: u64,
        growth: u64,
        grower: Grower,
    ) -> Result<Reservation, Error> {
        let limit = self.limit_for(used, grower);
        let mut usage = self.usage.lock();
        self.check_within(limit, used, usage.reserved, growth)?;
        usage.reserved += growth;
        Ok(Reservation {
            usage: Arc::clone(&self.usage),
            growth,
        })
    }

    /// Admits state that lasts only until a transaction ends, of which `used` already includes `temporary`. Such state
    /// has a reserve of its own, so that a full budget does not stop transactions.
    ///
    /// # Errors
    /// [`Error::Retry`], because room appears when other transactions end.
    pub(crate) fn reserve_temporary(
        &self,
        used: u64,
        temporary: u64,
        growth: u64,
    ) -> Result<Reservation, Error> {
        let free = self.limit.saturating_sub(used);
        let free = free.max(self.reserve_size().saturating_sub(temporary));
        let mut usage = self.usage.lock();
        if growth > 0 && usage.reserved + growth > free {
            self.warn(used + usage.reserved + growth);
            return Err(Error::Retry(RetryCause::TransactionBudgetFull));
        }
        usage.reserved += growth;
        Ok(Reservation {
            usage: Arc::clone(&self.usage),
            growth,
        })
    }

    fn limit_for(&self, used: u64, grower: Grower) -> u64 {
        let ceiling = self.ceiling(used);
        match grower {
            Grower::New => self.limit,
            Grower::Existing => ceiling,
        }
    }

    fn check_within(&self, limit: u64, used: u64, pending: u64, growth: u64) -> Result<(), Error> {
        match used + growth {
            _ if growth == 0 => Ok(()),
            needed if needed > limit => Err(Error::OverBudget(self.warn(needed))),
            needed if needed + pending > limit => {
                Err(Error::Retry(RetryCause::StateBudgetReserved))
            }
            _ => Ok(()),
        }
    }

    /// Logs a refusal, because most Kafka responses have no field for its message.
    fn warn(&self, needed: u64) -> OverBudget {
        let (kind, limit) = (self.kind, self.limit);
        let refusal = OverBudget {
            kind,
            needed,
            limit,
        };
        let (now, mut next_warning) = (self.clock.now(), self.next_warning.lock());
        if now >= *next_warning {
            *next_warning = now + WARNING_INTERVAL;
            tracing::warn!("refused a request: {refusal}");
        }
        refusal
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_env::Env;
    use floe_rpc::Excerpt;

    use super::Grower::{Existing, New};
    use super::*;

    fn budget_of_100() -> Budget {
        let limits = StateLimits {
            topics_bytes: 100,
            ..StateLimits::default()
        };
        Budget::new(StateKind::Topics, &limits, Env::real().unwrap().clock)
    }

    fn is_refused<T>(outcome: &Result<T, Error>) -> bool {
        matches!(outcome, Err(Error::OverBudget(_)))
    }

    #[tokio::test]
    async fn concurrent_requests_wait_for_each_other_and_are_then_refused() {
        let budget = budget_of_100();
        let first = budget.reserve(0, 60, New).unwrap();
        assert_eq!(
            budget.reserve(0, 60, New).err(),
            Some(Error::Retry(RetryCause::StateBudgetReserved))
        );
        drop(first);
        assert!(is_refused(&budget.reserve(60, 60, New)));
        assert!(budget.reserve(60, 40, New).is_ok());
    }

    #[tokio::test]
    async fn only_existing_groups_use_the_reserve() {
        let budget = budget_of_100();
        assert!(is_refused(&budget.reserve(100, 1, New)));
        assert!(budget.reserve(100, 25, Existing).is_ok());
        assert!(is_refused(&budget.reserve(125, 1, Existing)));
        assert!(budget.reserve(10_000, 0, New).is_ok());
        // A new leader does not get another reserve.
        assert!(is_refused(&budget_of_100().reserve(125, 1, Existing)));
    }

    #[tokio::test]
    async fn an_inherited_state_gets_one_reserve_on_top() {
        let budget = budget_of_100();
        assert!(is_refused(&budget.reserve(1000, 1, New)));
        assert!(budget.reserve(1000, 25, Existing).is_ok());
        assert!(is_refused(&budget.reserve(1025, 1, Existing)));
        assert_eq!(budget.ceiling(90), 125);
        assert_eq!(budget.ceiling(1000), 125);
    }

    #[tokio::test]
    async fn transactions_have_room_in_a_full_budget() {
        let budget = budget_of_100();
        assert!(budget.reserve_temporary(1000, 0, 25).is_ok());
        assert_eq!(
            budget.reserve_temporary(1000, 25, 1).err(),
            Some(Error::Retry(RetryCause::TransactionBudgetFull))
        );
        assert!(budget.reserve_temporary(50, 50, 50).is_ok());
    }

    #[test]
    fn the_longest_message_reaches_native_clients_whole() {
        let (kind, needed, limit) = (StateKind::Transactions, u64::MAX, u64::MAX);
        assert!(
            OverBudget {
                kind,
                needed,
                limit
            }
            .to_string()
            .len()
                <= Excerpt::BYTES_MAX
        );
    }
}
