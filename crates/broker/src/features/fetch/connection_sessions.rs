//! The fetch sessions that belong to one connection: those of native clients, and those that the node keeps by itself
//! for clients that send only full requests.
//!
//! Invariants:
//! - A fetch takes its session out, so concurrent fetches never share one.
//! - A stored session holds its part of the node's budget until it is taken or the connection closes.

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::session::{FetchSession, SESSION_PARTITION_BYTES, Wanted};
use crate::core::byte_budget::ByteBudget;

/// This is how many fetches the Rust client has in flight to one node.
const SESSIONS_MAX: usize = 4;
/// The memory of a session itself, in partitions.
const SESSION_WEIGHT: usize = 4;

struct Stored<W: Wanted> {
    /// The client's id for the session, if it knows of it.
    id: Option<u64>,
    session: FetchSession<W>,
    _memory: OwnedSemaphorePermit,
}

/// The idle sessions of a connection, the least recently used first.
pub struct ConnectionSessions<W: Wanted>(Mutex<Vec<Stored<W>>>);

impl<W: Wanted> Default for ConnectionSessions<W> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<W: Wanted> std::fmt::Debug for ConnectionSessions<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionSessions").finish_non_exhaustive()
    }
}

impl<W: Wanted> ConnectionSessions<W> {
    /// Applies a full request to the session that is most likely to have its partitions, and returns that session.
    pub fn take_for(&self, request: impl IntoIterator<Item = W>) -> FetchSession<W> {
        let mut request = request.into_iter().peekable();
        let similar = request.peek().and_then(|first| {
            self.take_if(|stored| stored.id.is_none() && stored.session.contains(first.name()))
        });
        let reused = similar.or_else(|| self.take_if(|stored| stored.id.is_none()));

        let mut session = reused.unwrap_or_default();
        session.replace(request);
        session
    }

    /// Drops all sessions, for example because another user has authenticated.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn take(&self, id: u64) -> Option<FetchSession<W>> {
        self.take_if(|stored| stored.id == Some(id))
    }

    fn take_if(&self, matches: impl Fn(&Stored<W>) -> bool) -> Option<FetchSession<W>> {
        let mut stored = self.0.lock();
        let index = stored.iter().rposition(matches)?;
        Some(stored.remove(index).session)
    }

    /// Stores a session, and returns whether it was kept. A single partition is not worth keeping.
    pub(crate) fn keep(
        &self,
        budget: &ByteBudget,
        id: Option<u64>,
        session: FetchSession<W>,
    ) -> bool {
        let bytes = (SESSION_WEIGHT + session.weight()) * SESSION_PARTITION_BYTES;
        if session.len() < 2 || bytes > budget.bytes_max() {
            return false;
        }
        let Some(memory) = budget.take(bytes) else {
            return false;
        };

        let mut stored = self.0.lock();
        if stored.len() == SESSIONS_MAX {
            stored.remove(0);
        }
        stored.push(Stored {
            id,
            session,
            _memory: memory,
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::fetch::session::tests::part;

    #[test]
    fn sessions_are_bounded_and_end_with_their_connection() {
        let budget = ByteBudget::new(100 * SESSION_PARTITION_BYTES);
        let sessions = ConnectionSessions::default();
        let keep =
            |id, count| sessions.keep(&budget, Some(id), sessions.take_for((0..count).map(part)));

        assert!(!keep(0, 101));
        assert!(keep(1, 50));
        assert!(!keep(2, 50));

        assert!((3..7).all(|id| keep(id, 2)));
        assert!(sessions.take(1).is_none());
        assert!(sessions.take(3).is_some());

        drop(sessions);
        assert_eq!(budget.bytes_in_use(), 0);
    }
}
