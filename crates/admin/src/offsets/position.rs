//! Parses log positions as users write them: `start` or `earliest`, `end` or `latest`, `1234`,
//! `@2026-11-24T05:00:00Z`, `@2026-11-24`, `@1764000000000` or `@-10m`.
//!
//! Invariants:
//! - A date or time without a zone is in UTC, so that it means the same on every machine.
//! - A number with a sign looks like a distance, so [`FromStr`] refuses it. Otherwise `+1` would rewind a group.

use std::str::FromStr;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp};

/// A position in a log, which applies to every selected partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPosition {
    /// The oldest retained record.
    Start,
    /// Behind the last record.
    End,
    /// This offset.
    Offset(i64),
    /// The first record whose timestamp is at or after this time, in milliseconds since the epoch.
    Time(i64),
    /// The first record that is at most this many milliseconds old.
    Ago(i64),
}

impl LogPosition {
    /// Turns "ago" into a time.
    #[must_use]
    pub fn at(self, now_ms: i64) -> Self {
        match self {
            Self::Ago(ago_ms) => Self::Time(now_ms.saturating_sub(ago_ms)),
            fixed => fixed,
        }
    }

    /// Also reads `+5` as offset 5, for the commands and routes that have always done so and move no group.
    ///
    /// # Errors
    /// The text is not a position.
    pub fn parse_ignoring_sign(text: &str) -> Result<Self, String> {
        match text {
            "start" | "earliest" | "beginning" => return Ok(Self::Start),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        if let Some(time) = text.strip_prefix('@') {
            return parse_time(time);
        }
        match text.parse() {
            Ok(offset) if offset >= 0 => Ok(Self::Offset(offset)),
            _ if parse_time(text).is_ok() => Err(format!("did you mean the time '@{text}'?")),
            _ => Err(
                "expected start (earliest), end (latest), an offset, or @ and a time".to_owned(),
            ),
        }
    }
}

impl FromStr for LogPosition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.strip_prefix('@').unwrap_or(text);
        let position = Self::parse_ignoring_sign(text)?;

        if number.starts_with(['+', '-']) && number.parse::<i64>().is_ok() {
            return Err("a position is absolute and has no sign; to move a group by a distance, use:  floe group reset --shift-by N".to_owned());
        }
        Ok(position)
    }
}

fn parse_time(text: &str) -> Result<LogPosition, String> {
    if let Some(ago) = text.strip_prefix('-') {
        let days_as_hours = SpanRelativeTo::days_are_24_hours();
        let ago = ago.parse::<Span>();
        let ago = ago.and_then(|ago| ago.to_duration(days_as_hours));
        let ago = ago.ok().filter(|ago| !ago.is_negative());
        let ago = ago.ok_or("expected a time such as -250ms, -30s, -10m, -1h or -7d")?;
        return Ok(LogPosition::Ago(
            i64::try_from(ago.as_millis()).unwrap_or(i64::MAX),
        ));
    }
    if let Ok(epoch_ms) = text.parse() {
        return Ok(LogPosition::Time(epoch_ms));
    }
    // A zone name in brackets would be ignored by the parser of civil times.
    let civil = text
        .parse::<DateTime>()
        .ok()
        .filter(|_| !text.contains('['));
    let in_utc = civil.and_then(|civil| Offset::UTC.to_timestamp(civil).ok());
    let time = text.parse::<Timestamp>().ok().or(in_utc).ok_or(
        "expected a time: epoch milliseconds, a date such as 2026-11-24, RFC 3339 such as \
         2026-11-24T05:00:00Z, or -10m",
    )?;
    Ok(LogPosition::Time(time.as_millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_read_in_every_form() {
        let place = |text: &str| text.parse::<LogPosition>();
        assert_eq!(place("start"), Ok(LogPosition::Start));
        assert_eq!(place("end"), Ok(LogPosition::End));
        assert_eq!(place("42"), Ok(LogPosition::Offset(42)));
        assert_eq!(
            place("@1764000000000"),
            Ok(LogPosition::Time(1_764_000_000_000))
        );
        assert_eq!(
            place("@1970-01-01T00:00:01.5Z"),
            Ok(LogPosition::Time(1500))
        );
        assert_eq!(
            place("@1970-01-01T02:00:00+02:00"),
            Ok(LogPosition::Time(0))
        );
        assert_eq!(place("@-10m"), Ok(LogPosition::Ago(600_000)));
        assert_eq!(
            place("@-10m").map(|p| p.at(700_000)),
            Ok(LogPosition::Time(100_000))
        );
        for time in ["-10m", "2026-11-24T05:00:00Z"] {
            assert!(place(time).unwrap_err().contains(&format!("'@{time}'")));
        }
        for bad in ["", "-1", "begin", "@", "@yesterday", "@-10", "1.5"] {
            assert!(place(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_number_with_a_sign_is_a_position_only_on_request() {
        for signed in ["+1", "+0", "-0", "@+60000"] {
            assert!(
                signed
                    .parse::<LogPosition>()
                    .unwrap_err()
                    .contains("--shift-by")
            );
        }

        assert_eq!(
            LogPosition::parse_ignoring_sign("+1"),
            Ok(LogPosition::Offset(1))
        );
    }

    #[test]
    fn kafkas_names_and_times_without_a_zone_are_accepted() {
        let place = |text: &str| text.parse::<LogPosition>();
        assert_eq!(place("earliest"), Ok(LogPosition::Start));
        assert_eq!(place("latest"), Ok(LogPosition::End));
        assert_eq!(place("@1970-01-02"), Ok(LogPosition::Time(86_400_000)));
        assert_eq!(place("@1970-01-01T00:01"), Ok(LogPosition::Time(60_000)));
        assert!(place("1970-01-02").unwrap_err().contains("'@1970-01-02'"));
        for bad in ["@1970-02-30", "@1970-01-01T02:00[Europe/Berlin]"] {
            assert!(place(bad).is_err(), "{bad}");
        }
    }
}
