//! Parses and formats sizes and durations with units, as users write them in settings and on the command line.
//!
//! Invariant: a formatted value parses back to the same number.

use std::time::Duration;

const BYTE_UNITS: [(&str, u64); 14] = [
    ("", 1),
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    // As in Kubernetes. A single letter is refused, because tools disagree about its factor.
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
];

/// Reads `512 MiB`, `64KiB`, `2Gi`, `1 GB` or a plain number of bytes.
///
/// # Errors
/// A message for the user that says what is expected.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let (number, unit) = split_unit(text);
    let unit = BYTE_UNITS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit));
    let (Ok(number), Some(&(_, factor))) = (number.parse::<u64>(), unit) else {
        return Err(
            "expected a size such as 512 MiB or 64 KiB: a whole number, and a unit that ends in B or i"
                .to_owned(),
        );
    };
    number
        .checked_mul(factor)
        .ok_or_else(|| "the size is too large".to_owned())
}

const TIME_UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];

/// Reads `250ms`, `30s`, `10m`, `1h` or `7d`. A number without a unit is refused.
///
/// # Errors
/// A message for the user that says what is expected.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split_unit(text);
    let unit = TIME_UNITS.iter().find(|(name, _)| *name == unit);
    let (Ok(number), Some(&(_, factor))) = (number.parse::<u64>(), unit) else {
        return Err("expected a time such as 250ms, 30s, 10m, 1h or 7d".to_owned());
    };
    number
        .checked_mul(factor)
        .map(Duration::from_millis)
        .ok_or_else(|| "the time is too long".to_owned())
}

fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    (&text[..end], text[end..].trim())
}

/// Formats a size with the largest unit that divides it evenly.
#[must_use]
pub fn show_bytes(bytes: u64) -> String {
    let binary = BYTE_UNITS[2..6].iter().rev();
    let unit = binary
        .filter(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor))
        .max_by_key(|u| u.1);
    match unit {
        Some((name, factor)) => format!("{} {name}", bytes / factor),
        None => format!("{bytes} B"),
    }
}

/// Formats a duration with the largest unit that divides it evenly.
#[must_use]
pub fn show_ms(ms: u64) -> String {
    let units = TIME_UNITS.iter().rev();
    let mut fitting = units.filter(|(_, factor)| ms > 0 && ms.is_multiple_of(*factor));
    match fitting.next() {
        Some((name, factor)) => format!("{}{name}", ms / factor),
        None => format!("{ms}ms"),
    }
}

/// Converts the value of a topic setting to the plain number that Kafka's settings hold, if the value has a unit:
/// `7d` for a `key` that ends in `.ms`, or `1 GiB` for one that ends in `.bytes`. Any other value is returned
/// unchanged, for the broker to validate.
///
/// # Errors
/// A message for the user, if the unit does not fit the setting.
pub fn setting_value(key: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit())
        && text.ends_with(|c: char| c.is_ascii_alphabetic());
    let number = if has_unit && key.ends_with(".ms") {
        parse_duration(text).map(|time| time.as_millis().to_string())
    } else if has_unit && key.ends_with(".bytes") {
        parse_bytes(text).map(|bytes| bytes.to_string())
    } else {
        return Ok(value.to_owned());
    };
    number.map_err(|reason| format!("invalid value '{text}' for {key}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_need_units_and_round_trip() {
        assert_eq!(parse_bytes("512 MiB"), Ok(512 << 20));
        assert_eq!(parse_bytes("64kib"), Ok(64 << 10));
        assert_eq!(parse_bytes("2Gi"), Ok(2 << 30));
        assert_eq!(parse_bytes("7"), Ok(7));
        assert_eq!(parse_bytes("2 GB"), Ok(2_000_000_000));
        for bad in [
            "",
            "MiB",
            "2G",
            "1.5 MiB",
            "-1",
            "12 parsecs",
            "99999999999 TiB",
        ] {
            assert!(parse_bytes(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_duration("7 d"), Ok(Duration::from_secs(7 * 86_400)));
        for bad in ["", "10", "ms", "1.5s", "10 minutes"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
        for bytes in [0, 1, 1000, 1024, 512 << 20, 3 << 40] {
            assert_eq!(parse_bytes(&show_bytes(bytes)), Ok(bytes));
        }
        for ms in [0, 1, 1500, 30_000, 86_400_000] {
            let shown = parse_duration(&show_ms(ms)).map(|time| time.as_millis());
            assert_eq!(shown, Ok(u128::from(ms)));
        }
    }

    #[test]
    fn a_topic_setting_accepts_the_unit_that_its_name_ends_in() {
        for (key, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", " 90 m ", "5400000"),
            ("retention.ms", "250ms", "250"),
            ("retention.ms", "1000", "1000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "soon", "soon"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("max.message.bytes", "2 MB", "2000000"),
            ("compression.type", "lz4", "lz4"),
            ("min.insync.replicas", "2d", "2d"),
        ] {
            assert_eq!(setting_value(key, value).as_deref(), Ok(expected));
        }
        for (key, value) in [
            ("retention.ms", "1GiB"),
            ("retention.ms", "1.5h"),
            // A capital M could mean months.
            ("retention.ms", "6M"),
            ("retention.bytes", "7d"),
        ] {
            let reason = setting_value(key, value).unwrap_err();
            assert!(reason.contains(key) && reason.contains(value), "{reason}");
        }
    }
}
