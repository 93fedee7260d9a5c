//! Reads the file of `floe group reset --from-file`, which lists `TOPIC,PARTITION,OFFSET` entries.
//!
//! Invariant: a file is accepted whole or not at all, so that a mistake in it moves no offset.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use floe_client::{Offset, PartitionIndex, TopicName};
use floe_process::failure::CommandError;

use super::moves::Offsets;

pub(super) fn read(path: &Path) -> Result<BTreeMap<TopicName, Offsets>, CommandError> {
    let text = if path == Path::new("-") {
        io::read_to_string(io::stdin())
    } else {
        fs::read_to_string(path)
    };

    let refuse = |what: String| CommandError::usage(what).at(format!("in {}", path.display()));
    let text = text.map_err(|error| refuse(format!("cannot read the offsets: {error}")))?;
    parse(&text).map_err(refuse)
}

fn parse(text: &str) -> Result<BTreeMap<TopicName, Offsets>, String> {
    let mut listed = BTreeMap::<TopicName, Offsets>::new();

    for entry in text.split_whitespace() {
        let Some(Entry {
            topic,
            partition,
            offset,
        }) = Entry::parse(entry)
        else {
            return Err(format!(
                "expected TOPIC,PARTITION,OFFSET, but found '{:.300}'",
                entry.escape_debug().to_string()
            ));
        };

        let offsets = listed.entry(topic.clone()).or_default();
        if offsets
            .insert(partition, offset)
            .is_some_and(|other| other != offset)
        {
            return Err(format!(
                "partition {partition} of '{topic}' has two different offsets; keep only those of one change"
            ));
        }
    }

    if listed.is_empty() {
        return Err("the file lists no offset".to_owned());
    }
    Ok(listed)
}

struct Entry {
    topic: TopicName,
    partition: PartitionIndex,
    offset: Offset,
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        // Kafka's tool quotes long topic names.
        let fields: Vec<_> = text.split(',').map(|it| it.trim_matches('"')).collect();
        let [topic, partition, offset] = fields[..] else {
            return None;
        };

        Some(Self {
            topic: TopicName::new(topic).ok()?,
            partition: PartitionIndex(partition.parse().ok()?),
            offset: Offset(offset.parse().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_separated_by_spaces_or_lines() {
        let listed = parse("a,0,5 a,1,7\r\n\"b\",0,9\na,0,5\n").unwrap();

        let counts: Vec<_> = listed.values().map(Offsets::len).collect();
        assert_eq!(counts, [2, 1]);
        let topic = TopicName::new("a").unwrap();
        assert_eq!(listed[&topic][&PartitionIndex(1)], Offset(7));
    }

    #[test]
    fn a_file_with_any_fault_is_refused() {
        for (text, reason) in [
            (" \n", "no offset"),
            ("a,0,5 a,0,6", "two different offsets"),
            ("a,0,5 a,1,unknown", "found 'a,1,unknown'"),
            ("group,a,0,5", "expected"),
            ("a,-1,5", "expected"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
