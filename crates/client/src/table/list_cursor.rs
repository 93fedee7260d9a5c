//! [`ListCursor`]: the position from which a listing can be continued, and its text form.
//!
//! Invariant: the text form may lower a start offset, which can repeat a key, but never raises one.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use floe_model::Offset;
use floe_rpc::Payload;

use super::InvalidCursor;

/// The text form must fit into a URL. Beyond this number, partitions share the lowest of their offsets.
const TEXT_OFFSETS_MAX: usize = 128;

/// The position of a [`Listing`](super::Listing). It can be stored as text. The default value is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListCursor {
    /// The partition. In the pass for moved keys, the number of partitions is added to it.
    pub(super) step: u32,
    pub(super) after: Option<Payload>,
    /// Where the partitions ended when the listing began. It is empty if moved keys are not looked for.
    pub(super) starts: Arc<[Offset]>,
}

impl ListCursor {
    pub(super) fn start_of(&self, partition: u32) -> Option<Offset> {
        Some(self.starts[(partition as usize).checked_rem(self.starts.len())?])
    }
}

/// The step, then `:KEY` in hexadecimal if there is a key, and then `.OFFSET` for each start offset.
impl fmt::Display for ListCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.step)?;
        if let Some(key) = &self.after {
            write!(f, ":{}", floe_model::to_hex(&key[..]))?;
        }
        let lowest = |first| {
            self.starts
                .iter()
                .skip(first)
                .step_by(TEXT_OFFSETS_MAX)
                .min()
        };
        (0..TEXT_OFFSETS_MAX)
            .map_while(lowest)
            .try_for_each(|offset| write!(f, ".{offset}"))
    }
}

impl FromStr for ListCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        parse(text).ok_or(InvalidCursor(()))
    }
}

fn parse(text: &str) -> Option<ListCursor> {
    let mut parts = text.split('.');
    let position = parts.next()?;
    let (step, after) = match position.split_once(':') {
        Some((step, hex)) => {
            let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            let key: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
            (step, Some(key?.into()))
        }
        None => (position, None),
    };
    let offset = |part: &str| {
        part.parse()
            .ok()
            .map(Offset)
            .filter(|offset| *offset >= Offset::ZERO)
    };
    Some(ListCursor {
        step: step.parse().ok()?,
        after,
        starts: parts.map(offset).collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_cursor_is_short_and_raises_no_offset() {
        for text in ["0", "2:", "2:61ff", "4:61.7.0.12"] {
            assert_eq!(text.parse::<ListCursor>().unwrap().to_string(), text);
        }
        for text in ["", "x", "1:6", "1:é", "1:61.-1"] {
            assert!(text.parse::<ListCursor>().is_err(), "{text}");
        }
        let starts = (0..1000).map(|n| Offset(n * 37 % 501)).collect();
        let cursor = ListCursor {
            starts,
            ..ListCursor::default()
        };
        let parsed: ListCursor = cursor.to_string().parse().unwrap();
        assert_eq!(parsed.starts.len(), TEXT_OFFSETS_MAX);
        assert!((0..1000).all(|one| parsed.start_of(one) <= cursor.start_of(one)));
    }
}
