//! The part of each partition that `floe consume` reads, as `--offset` and `--until` select it.

use std::str::FromStr;

use floe_admin::offsets::LogPosition;

use crate::arguments::{absolute_position, parse_position};

/// A half-open range of log positions. It is written as `START` or `START:END`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadRange {
    pub(super) start: LogPosition,
    /// How many offsets before `start` reading begins.
    pub(super) rewind: u32,
    /// The first position that is not read, or `None` to wait for new records.
    pub(super) until: Option<LogPosition>,
}

impl ReadRange {
    fn starting_at(text: &str) -> Result<Self, String> {
        let (start, rewind) = match text.strip_prefix('-').map(str::parse) {
            Some(Ok(distance @ 1..=u32::MAX)) => (LogPosition::End, distance),
            _ => (parse_position(text)?, 0),
        };
        Ok(Self {
            start,
            rewind,
            until: None,
        })
    }

    /// Turns relative times into absolute ones.
    pub(super) fn at(self, now_ms: i64) -> Self {
        Self {
            start: absolute_position(self.start, now_ms),
            until: self.until.map(|until| absolute_position(until, now_ms)),
            ..self
        }
    }

    /// Whether the range is known to end before it starts. Relative times must have been made absolute.
    pub(super) fn is_reversed(self) -> bool {
        match (self.start, self.until) {
            (LogPosition::Offset(start), Some(LogPosition::Offset(until)))
            | (LogPosition::Time(start), Some(LogPosition::Time(until))) => until < start,
            _ => false,
        }
    }
}

impl FromStr for ReadRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let reason = match Self::starting_at(text) {
            Ok(range) => return Ok(range),
            Err(reason) => reason,
        };
        // A time contains colons itself. The colon that ends it is one that is not followed by a digit.
        let is_time = text.starts_with('@');
        let mut splits = text
            .match_indices(':')
            .map(|(place, _)| (&text[..place], &text[place + 1..]));
        let split =
            splits.find(|(_, rest)| !is_time || !rest.starts_with(|c: char| c.is_ascii_digit()));
        let (start, until) = split.ok_or(reason)?;
        Ok(Self {
            until: Some(parse_position(until)?),
            ..Self::starting_at(if start.is_empty() { "start" } else { start })?
        })
    }
}

#[cfg(test)]
mod tests {
    use floe_admin::offsets::LogPosition::{Ago, End, Offset, Start, Time};

    use super::*;

    #[test]
    fn a_range_is_split_at_the_colon_that_is_not_part_of_a_time() {
        for (text, start, until) in [
            ("earliest", Start, None),
            ("@1970-01-01T00:00:01Z", Time(1000), None),
            ("10:20", Offset(10), Some(Offset(20))),
            (":latest", Start, Some(End)),
            ("@-1h:@-1m", Ago(3_600_000), Some(Ago(60_000))),
            ("@1970-01-01T00:01:end", Time(60_000), Some(End)),
            ("5:@1970-01-01T00:01", Offset(5), Some(Time(60_000))),
            (
                "@1970-01-01T01:00:00+01:00:@1970-01-01T00:00:02Z",
                Time(0),
                Some(Time(2000)),
            ),
        ] {
            assert_eq!(
                text.parse(),
                Ok(ReadRange {
                    start,
                    rewind: 0,
                    until
                }),
                "{text}"
            );
        }
        for bad in ["", ":", "10:", "1:2:3", "@1970-01-01T10:61", "@-1h:-1m"] {
            assert!(bad.parse::<ReadRange>().is_err(), "{bad}");
        }
    }

    #[test]
    fn only_positions_of_one_kind_can_be_known_to_be_reversed() {
        let is_reversed = |text: &str| text.parse::<ReadRange>().unwrap().at(0).is_reversed();
        assert!(is_reversed("20:10") && is_reversed("@-1m:@-1h"));
        assert!(!is_reversed("10:10") && !is_reversed("@-1h:@-1m") && !is_reversed("20:@5"));
    }
}
