//! How far the dead letters of one share partition have been redriven.

use floe_model::{Offset, TopicIdPartition};
use serde::{Deserialize, Serialize};

/// The letters of a share partition go to another partition only when the dead-letter topic grows or is replaced, and a new
/// pass makes the earlier ones obsolete.
const POSITIONS_MAX: usize = 8;

/// The progress of redrives in one partition of a dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivePosition {
    /// The partition that has the dead letters.
    pub letters: TopicIdPartition,
    /// The offset of the last one that was redriven.
    pub last_letter: Offset,
    /// Changes when an operator moves the position, after which all letters count as new.
    pub pass: u64,
}

/// The positions that have changed most recently, with the newest last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Redrives(Vec<RedrivePosition>);

impl Redrives {
    pub(crate) fn last_letter(&self, letters: TopicIdPartition, pass: u64) -> Option<Offset> {
        let position = self
            .0
            .iter()
            .find(|known| known.letters == letters && known.pass == pass)?;
        Some(position.last_letter)
    }

    pub(crate) fn set(&mut self, position: RedrivePosition) {
        self.0
            .retain(|known| known.letters != position.letters || known.pass != position.pass);

        if self.0.len() >= POSITIONS_MAX {
            self.0.remove(0);
        }
        self.0.push(position);
    }
}
