//! The loss that `floe log repair` or `floe log survive` has reported to the operator.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_model::Offset;
use serde::{Deserialize, Serialize};

use super::{Key, Positions, unique};

/// What a recovery has discarded, according to its own report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Loss {
    /// The first offset of each gap, and the offset after it.
    #[serde(deserialize_with = "unique::map")]
    pub gaps: BTreeMap<Key, Vec<(Offset, Offset)>>,
    /// The new end of each truncated log. Later records may reuse the offsets from there on.
    #[serde(deserialize_with = "unique::map")]
    pub ends: Positions,
    /// Whether coordinators may have lost their latest commits and transaction outcomes.
    pub coordinators: bool,
}

impl Loss {
    /// The offsets of a log whose records are lost. The range of a truncation has no upper bound.
    pub fn ranges(&self, key: &Key) -> impl Iterator<Item = Range<Offset>> {
        let gaps = self.gaps.get(key).into_iter().flatten();
        let truncated = self.ends.get(key).map(|end| *end..Offset(i64::MAX));
        gaps.map(|(from, to)| *from..*to).chain(truncated)
    }

    /// Whether any of these offsets of a log is lost.
    #[must_use]
    pub fn touches(&self, key: &Key, offsets: &Range<Offset>) -> bool {
        let mut lost = self.ranges(key);
        lost.any(|lost| lost.start.max(offsets.start) < lost.end.min(offsets.end))
    }
}
