//! Reads the file of `floe group reset --from-file`, as the audit log, Kafka's tool, a spreadsheet or a person has saved it.
//!
//! Invariants:
//! - A file is accepted whole or not at all, so that a mistake in it moves no offset.
//! - All rows have the same columns, so a number with a thousands separator cannot pass for the row of another group.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::{fs, io};

use floe_client::{Offset, PartitionIndex, TopicName};
use floe_process::failure::CommandError;

use super::moves::Offsets;

/// The separators of CSV files in different countries. A file without any of them separates its fields by spaces.
const SEPARATORS: [char; 3] = [',', ';', '\t'];

type Listed = BTreeMap<TopicName, Offsets>;

/// Reads the offsets of `group`.
pub(super) fn read(path: &Path, group: &str) -> Result<Listed, CommandError> {
    let bytes = if path == Path::new("-") {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(path)
    };

    let refuse = |what: String| CommandError::usage(what).at(format!("in {}", path.display()));
    let bytes = bytes.map_err(|error| refuse(format!("cannot read the offsets: {error}")))?;
    parse(&decode(&bytes), group).map_err(refuse)
}

/// PowerShell's redirection and Excel's "Unicode text" write UTF-16. Topic names and numbers are the same in all other
/// usual encodings.
fn decode(bytes: &[u8]) -> String {
    let utf_16 = |rest: &[u8], unit_of: fn([u8; 2]) -> u16| {
        let units = Vec::from_iter(rest.as_chunks().0.iter().copied().map(unit_of));
        String::from_utf16_lossy(&units)
    };

    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.replace('\u{feff}', "")
}

fn parse(text: &str, group: &str) -> Result<Listed, String> {
    let mut rows = rows_of(text).into_iter().peekable();
    let header = rows.next_if(|row| row.fields.iter().all(|it| it.parse::<i64>().is_err()));
    let columns = match (&header, rows.peek()) {
        (Some(header), _) => Columns::named(header)?,
        (None, Some(first)) => Columns::unnamed(first),
        (None, None) => return Err("the file lists no offset".to_owned()),
    };

    let mut listed = Listed::new();
    let mut other_group = None;
    for row in rows {
        let entry = columns
            .entry_of(&row)
            .ok_or_else(|| columns.mismatch(&row))?;
        if entry.group.is_some_and(|named| named != group) {
            other_group = entry.group.map(|named| named.escape_debug().to_string());
            continue;
        }

        let offsets = listed.entry(entry.topic.clone()).or_default();
        let earlier = offsets.insert(entry.partition, entry.offset);
        if earlier.is_some_and(|other| other != entry.offset) {
            return Err(format!(
                "partition {} of '{}' has two different offsets; keep only those of one change",
                entry.partition, entry.topic
            ));
        }
    }

    match other_group {
        _ if !listed.is_empty() => Ok(listed),
        Some(other) => Err(format!(
            "the file lists no offset of group '{group}', only those of others such as '{other:.300}'"
        )),
        None => Err("the file lists no offset".to_owned()),
    }
}

/// A line, or one of the entries that the audit log has on a line.
struct Row<'a> {
    text: &'a str,
    fields: Vec<String>,
}

fn rows_of(text: &str) -> Vec<Row<'_>> {
    let mut rows = Vec::new();

    for line in text.split(['\n', '\r']).map(str::trim) {
        // Excel reads the separator from a line such as `sep=;`.
        if line.starts_with('#') || line.starts_with("sep=") {
            continue;
        }

        let has_entries = line
            .split_whitespace()
            .all(|it| it.matches(',').count() == 2);
        let parts = match has_entries {
            true => line.split_whitespace().collect(),
            false => vec![line],
        };
        rows.extend(parts.into_iter().map(|text| Row {
            text,
            fields: fields_of(text),
        }));
    }

    rows.retain(|row| !row.fields.is_empty());
    rows
}

/// Splits a row at the separators outside quotes, and drops the empty fields at its end.
fn fields_of(row: &str) -> Vec<String> {
    let unquoted: String = row.split('"').step_by(2).collect();
    let count_of = |separator: &char| unquoted.matches(*separator).count();
    let Some(separator) = SEPARATORS
        .into_iter()
        .filter(|it| count_of(it) > 0)
        .max_by_key(count_of)
    else {
        return row.split_whitespace().map(str::to_owned).collect();
    };

    let mut is_quoted = false;
    let parts = row.split(|character| {
        is_quoted ^= character == '"';
        character == separator && !is_quoted
    });
    let unquote = |part: &str| match part.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(inside) => inside.replace("\"\"", "\""),
        None => part.to_owned(),
    };

    let mut fields = Vec::from_iter(parts.map(|part| unquote(part.trim())));
    while fields.pop_if(|field| field.is_empty()).is_some() {}
    fields
}

/// Where the fields of an entry are.
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    /// The names of all columns.
    names: Vec<String>,
    has_header: bool,
}

struct Entry<'a> {
    group: Option<&'a str>,
    topic: TopicName,
    partition: PartitionIndex,
    offset: Offset,
}

impl Columns {
    /// Kafka's export of several groups begins each row with the group.
    fn unnamed(first: &Row<'_>) -> Self {
        let start = usize::from(first.fields.len() == 4);
        let names = &["GROUP", "TOPIC", "PARTITION", "OFFSET"][1 - start..];

        Self {
            group: start.checked_sub(1),
            topic: start,
            partition: start + 1,
            offset: start + 2,
            names: names.iter().map(|&name| name.to_owned()).collect(),
            has_header: false,
        }
    }

    fn named(header: &Row<'_>) -> Result<Self, String> {
        let names = Vec::from_iter(header.fields.iter().map(|it| it.to_uppercase()));
        let only = |wanted: &[&str]| {
            let mut found = (0..names.len())
                .filter(|&it| wanted.contains(&names[it].replace(['-', '_'], " ").trim()));
            found.next().filter(|_| found.next().is_none())
        };

        let offset = only(&["OFFSET", "NEW OFFSET", "CURRENT OFFSET"]);
        let (Some(topic), Some(partition), Some(offset)) =
            (only(&["TOPIC"]), only(&["PARTITION"]), offset)
        else {
            return Err(format!(
                "expected TOPIC,PARTITION,OFFSET or a header with each of these names once, but found '{:.300}'",
                header.text.escape_debug().to_string()
            ));
        };
        Ok(Self {
            group: only(&["GROUP", "GROUP ID", "CONSUMER GROUP"]),
            topic,
            partition,
            offset,
            names,
            has_header: true,
        })
    }

    fn entry_of<'a>(&self, row: &'a Row<'_>) -> Option<Entry<'a>> {
        let fields = &row.fields;
        let is_too_short = fields.len() < self.names.len() && !self.has_header;
        if is_too_short || fields.len() > self.names.len() {
            return None;
        }

        let group = match self.group {
            Some(index) => Some(fields.get(index)?.as_str()),
            None => None,
        };
        Some(Entry {
            group,
            topic: TopicName::new(fields.get(self.topic)?.trim()).ok()?,
            partition: PartitionIndex(fields.get(self.partition)?.trim().parse().ok()?),
            offset: Offset(fields.get(self.offset)?.trim().parse().ok()?),
        })
    }

    fn mismatch(&self, row: &Row<'_>) -> String {
        format!(
            "expected {:.300} with plain whole numbers, but found '{:.300}'",
            self.names.join(",").escape_debug().to_string(),
            row.text.escape_debug().to_string()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(bytes: &[u8]) -> Result<String, String> {
        let mut all = Vec::new();
        for (topic, offsets) in parse(&decode(bytes), "g 1,a")? {
            all.extend(
                offsets
                    .iter()
                    .map(|(partition, offset)| format!("{topic}/{partition}={offset}")),
            );
        }
        Ok(all.join(" "))
    }

    #[test]
    fn the_usual_ways_to_save_a_file_give_the_same_offsets() {
        let utf_16 = "\u{feff}a\t0\t5\r\nb\t1\t7\r\n".encode_utf16();
        let little_endian = Vec::from_iter(utf_16.clone().flat_map(u16::to_le_bytes));
        let big_endian = Vec::from_iter(utf_16.flat_map(u16::to_be_bytes));

        for bytes in [
            &b"a,0,5 b,1,7\na,0,5"[..],
            b"\xef\xbb\xbfa,0,5\r\n\"b\",1,7\r\n",
            b"a, 0, 5\rb , 1 , 7\r\r",
            b"# Z\xfcrich\n\nTopic,Partition,Offset\na,0,5\n,,\nb,1,7,,\n",
            b"sep=;\n\"offset\";\"topic\";\"partition\";\"note\"\n\"5\";\"a\";\"0\";\"x, y; z\"\n7;b;1;\n",
            b"\"g 1,a\",a,0,5\nother,a,0,9\n\"g 1,a\",b,1,7\n",
            b"TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET\na  0  5  9\nb  1  7  9\n",
            &little_endian,
            &big_endian,
        ] {
            assert_eq!(entries(bytes).as_deref(), Ok("a/0=5 b/1=7"), "{}", decode(bytes));
        }
    }

    #[test]
    fn a_file_with_any_fault_is_refused() {
        for (text, reason) in [
            (" \n", "no offset"),
            ("topic,partition,offset\n", "no offset"),
            ("a,0,5 a,0,6", "two different offsets"),
            ("a,0,5 a,1,unknown", "found 'a,1,unknown'"),
            ("a,0,5\na,1,1,234", "found 'a,1,1,234'"),
            ("a,1,1,234\na,0,5", "found 'a,0,5'"),
            ("topic,partition,offset\na,1,1,234", "found 'a,1,1,234'"),
            ("a;0;1.234", "whole numbers"),
            ("a,0,1.2E+11", "whole numbers"),
            ("group,a,0,5", "only those of others such as 'group'"),
            (
                "topic,partition,offset,new offset\na,0,5,6",
                "each of these names once",
            ),
            ("a,-1,5", "expected"),
        ] {
            let error = entries(text.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
