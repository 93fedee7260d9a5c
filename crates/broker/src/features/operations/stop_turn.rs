//! Lets only one node at a time stop during a rolling restart.
//!
//! The controller remembers which node has the turn, until that node has stopped or a minute has passed.

use std::time::Duration;

use floe_model::{Incarnation, NodeId};
use parking_lot::Mutex;

/// A node that was given permission to stop loses that permission if it does not stop within this time.
const STOPS_WITHIN: Duration = Duration::from_secs(60);

/// The node that currently has permission to stop.
#[derive(Default)]
pub(crate) struct StopTurn {
    taken: Mutex<Option<Turn>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Turn {
    pub(crate) node: NodeId,
    /// Identifies the run of the node's process that asked for permission to stop. If the node now has a newer
    /// incarnation, the node has already stopped and restarted.
    pub(crate) incarnation: Incarnation,
    pub(crate) since: Duration,
}

impl StopTurn {
    /// Returns the node that currently has permission to stop, if that is a node other than `node`. `still_runs`
    /// returns whether the process that received the permission is still running.
    pub(crate) fn of_another(
        &self,
        node: NodeId,
        now: Duration,
        still_runs: impl FnOnce(NodeId, Incarnation) -> bool,
    ) -> Option<NodeId> {
        let mut taken = self.taken.lock();
        let lasts = |turn: &Turn| {
            now.saturating_sub(turn.since) < STOPS_WITHIN && still_runs(turn.node, turn.incarnation)
        };
        *taken = taken.filter(lasts);
        taken.map(|turn| turn.node).filter(|&other| other != node)
    }

    /// Gives the node in `turn` permission to stop. If another node already has the permission, returns that node as
    /// the error.
    pub(crate) fn take(&self, turn: Turn) -> Result<(), NodeId> {
        let mut taken = self.taken.lock();
        match *taken {
            Some(other) if other.node != turn.node => Err(other.node),
            Some(_) | None => {
                *taken = Some(turn);
                Ok(())
            }
        }
    }

    pub(crate) fn give_back(&self, turn: Turn) {
        let mut taken = self.taken.lock();
        *taken = taken.filter(|now| *now != turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn turn(node: u32, since: Duration) -> Turn {
        Turn {
            node: NodeId(node),
            incarnation: Incarnation(7),
            since,
        }
    }

    #[test]
    fn of_several_who_want_to_stop_one_has_the_turn() {
        let turns = StopTurn::default();
        assert_eq!(turns.take(turn(1, SECOND)), Ok(()));
        assert_eq!(turns.take(turn(2, SECOND)), Err(NodeId(1)));
        assert_eq!(turns.take(turn(1, 2 * SECOND)), Ok(()), "it asks again");
        turns.give_back(turn(1, 2 * SECOND));
        assert_eq!(turns.take(turn(2, 3 * SECOND)), Ok(()));
    }

    #[test]
    fn a_turn_ends_with_the_process_that_took_it_or_after_a_minute() {
        let holder = |now, still_runs| {
            let turns = StopTurn::default();
            turns.take(turn(1, SECOND)).unwrap();
            turns.of_another(NodeId(2), now, |_, _| still_runs)
        };
        assert_eq!(holder(60 * SECOND, true), Some(NodeId(1)));
        assert_eq!(holder(61 * SECOND, true), None);
        assert_eq!(holder(2 * SECOND, false), None);
    }
}
