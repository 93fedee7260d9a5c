//! [`WatchCursor`]: the position from which a watch can be resumed, and its text form.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use floe_model::{Offset, TopicId};

/// The position of a [`Watch`](super::Watch). It can be stored as text.
///
/// The default value has no position. A watch that resumes from it reports the whole state, including what is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchCursor {
    pub(super) topic_id: Option<TopicId>,
    /// For each partition, the offset below which all changes were delivered.
    pub(super) offsets: BTreeMap<u32, Offset>,
    /// The history to which each offset belongs, unless it is 0. A repair or a disaster recovery begins a new history.
    pub(super) histories: BTreeMap<u32, u32>,
}

/// The error for text that is not a [`WatchCursor`] or a [`ListCursor`](super::ListCursor).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid cursor; pass the cursor of a watch or a list unchanged")]
pub struct InvalidCursor(pub(super) ());

/// The topic id in hexadecimal, followed by `-PARTITION:OFFSET` for each partition, and `.HISTORY` if it has one.
impl fmt::Display for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(topic_id) = &self.topic_id {
            f.write_str(&floe_model::to_hex(&topic_id.0))?;
        }
        for (partition, offset) in &self.offsets {
            write!(f, "-{partition}:{offset}")?;
            if let Some(history) = self.histories.get(partition) {
                write!(f, ".{history}")?;
            }
        }
        Ok(())
    }
}

impl FromStr for WatchCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let mut parts = text.split('-');
        let topic_id = parts.next().and_then(floe_model::from_hex).map(TopicId);
        let mut histories = BTreeMap::<u32, u32>::new();
        let position = |part: &str| {
            let (partition, offset) = part.split_once(':')?;
            let partition: u32 = partition.parse().ok()?;
            let (offset, history) = offset.split_once('.').unwrap_or((offset, "0"));
            let history = Some(history.parse::<u32>().ok()?).filter(|history| *history != 0);
            histories.extend(history.map(|history| (partition, history)));
            Some((partition, Offset(offset.parse().ok()?)))
        };
        let offsets: Option<_> = parts.map(position).collect();
        Ok(Self {
            topic_id: Some(topic_id.ok_or(InvalidCursor(()))?),
            offsets: offsets.ok_or(InvalidCursor(()))?,
            histories,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_as_text() {
        let cursor = WatchCursor {
            topic_id: Some(TopicId([0xab; 16])),
            offsets: [(0, Offset(12)), (3, Offset(0))].into(),
            histories: BTreeMap::new(),
        };
        let id = "ab".repeat(16);
        assert_eq!(cursor.to_string(), format!("{id}-0:12-3:0"));
        assert_eq!(cursor.to_string().parse(), Ok(cursor.clone()));
        let histories = [(0, 2)].into();
        let cursor = WatchCursor {
            histories,
            ..cursor
        };
        assert_eq!(cursor.to_string(), format!("{id}-0:12.2-3:0"));
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        assert_eq!("".parse(), Ok(WatchCursor::default()));
        for bad in ["0:1".to_owned(), format!("{id}-0:-1"), format!("{id}-")] {
            assert!(bad.parse::<WatchCursor>().is_err(), "{bad}");
        }
    }
}
