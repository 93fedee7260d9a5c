//! Builds a record from a line of text input and the options of `floe produce`.

use bytes::Bytes;
use floe_client::{Header, PartitionIndex, Record};

use crate::ui::escape::unescape;

/// The options that apply to every record.
#[derive(Debug, Default)]
pub(super) struct Template {
    /// Of every record.
    pub(super) key: Option<Bytes>,
    /// The separator between key and value in each line.
    pub(super) key_separator: Option<Separator>,
    /// Whether each line is the key of a record with a null value.
    pub(super) is_tombstone: bool,
    /// Of every record.
    pub(super) headers: Vec<Header>,
    /// If set, every record is sent to this partition, regardless of the record's key.
    pub(super) partition: Option<PartitionIndex>,
}

impl Template {
    /// Builds the record for `line`. Returns `None` if the line lacks the key separator.
    pub(super) fn record(&self, line: Bytes) -> Option<Record> {
        let (key, value) = match &self.key_separator {
            Some(separator) => {
                let (key, value) = separator.split(&line)?;
                (Some(key), Some(value))
            }
            None if self.is_tombstone => (Some(line), None),
            None => (self.key.clone(), Some(line)),
        };
        Some(Record {
            key,
            value,
            headers: self.headers.clone(),
            timestamp_ms: None,
            partition: self.partition,
        })
    }
}

/// Stands between key and value.
#[derive(Clone, Debug)]
pub(super) struct Separator(Vec<u8>);

impl Separator {
    /// Parses the value of `--key-separator`, which may contain escapes.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match unescape(text)? {
            empty if empty.is_empty() => Err("must not be empty".to_owned()),
            bytes => Ok(Self(bytes)),
        }
    }

    /// Splits `line` into key and value. Returns `None` if it lacks the separator.
    fn split(&self, line: &Bytes) -> Option<(Bytes, Bytes)> {
        let width = self.0.len();
        let place = line.windows(width).position(|window| window == self.0)?;
        Some((line.slice(..place), line.slice(place + width..)))
    }
}

/// Reads `NAME=VALUE`.
pub(super) fn parse_header(text: &str) -> Result<Header, String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok(Header {
            key: Bytes::copy_from_slice(name.as_bytes()),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
        }),
        _ => Err("expected NAME=VALUE, as in --header trace=7f3a".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator() {
        let separator = Separator::parse("::").unwrap();
        let split = |line: &'static [u8]| separator.split(&Bytes::from_static(line));
        let pair = |key: &'static str, value: &'static str| {
            Some((
                Bytes::from_static(key.as_bytes()),
                Bytes::from_static(value.as_bytes()),
            ))
        };
        assert_eq!(split(b"k::a::b"), pair("k", "a::b"));
        assert_eq!(split(b"::v"), pair("", "v"));
        assert_eq!(split(b"k::"), pair("k", ""));
        assert_eq!(split(b"k:v"), None);
        assert_eq!(split(b""), None);
        assert_eq!(Separator::parse("\\t").unwrap().0, b"\t");
        assert!(Separator::parse("").is_err());
    }

    #[test]
    fn a_header_has_a_name_and_may_have_more_equal_signs() {
        let header = parse_header("query=a=b").unwrap();
        assert_eq!(
            (&header.key[..], header.value.as_deref()),
            (&b"query"[..], Some(&b"a=b"[..]))
        );
        for bad in ["", "name", "=value"] {
            assert!(parse_header(bad).is_err(), "{bad}");
        }
    }
}
