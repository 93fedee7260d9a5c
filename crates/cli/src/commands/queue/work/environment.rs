//! The environment variables that describe a record to a worker's command.
//!
//! Invariant: no record exceeds the system's limits on the environment, which would stop every worker that receives it.

use std::collections::BTreeMap;

use floe_admin::topics::RecordRow;
use floe_client::Message;
use floe_registry::DecodedRecord;

/// The names of all these variables begin with this.
pub(super) const PREFIX: &str = "FLOE_RECORD_";
const KEY_BYTES_MAX: usize = 32 << 10;
/// The limit on the headers as JSON. Linux allows 128 KiB for one variable.
const HEADERS_BYTES_MAX: usize = 96 << 10;

/// The variables by their names without [`PREFIX`].
pub(super) fn variables(
    message: &Message,
    decoded: &DecodedRecord,
    delivery: u16,
) -> BTreeMap<String, String> {
    let record = RecordRow::new(message);
    let fixed = [
        ("TOPIC", record.topic.to_owned()),
        ("PARTITION", record.partition.to_string()),
        ("OFFSET", record.offset.to_string()),
        ("TIMESTAMP", record.timestamp_ms.to_string()),
        ("DELIVERY", delivery.to_string()),
    ];
    let mut variables = BTreeMap::from(fixed.map(|(name, value)| (name.to_owned(), value)));

    if let Some(id) = decoded.value.as_ref().and_then(|value| value.id) {
        variables.insert("SCHEMA_ID".to_owned(), id.to_string());
    }
    if let Some(key) = decoded.key_json().or(record.key)
        && key.len() <= KEY_BYTES_MAX
        && !key.contains('\0')
    {
        variables.insert("KEY".to_owned(), key.to_owned());
    }

    add_headers(&record, &mut variables);
    variables
}

/// Adds a variable for each header that is text, and one with all headers as JSON, as far as they fit.
fn add_headers(record: &RecordRow<'_>, variables: &mut BTreeMap<String, String>) {
    let mut listed = Vec::new();
    let mut room_bytes = HEADERS_BYTES_MAX;

    for header in &record.headers {
        // The last header of a name counts, even if it cannot become a variable.
        let name = header
            .key
            .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        let name = format!("HEADER_{}", name.to_ascii_uppercase());
        variables.remove(&name);

        let json = serde_json::json!(header).to_string();
        let Some(left_bytes) = room_bytes.checked_sub(json.len() + 1) else {
            continue;
        };
        room_bytes = left_bytes;
        listed.push(json);

        if let Some(text) = header.value
            && !text.contains('\0')
        {
            variables.insert(name, text.to_owned());
        }
    }

    let omitted = record.headers.len() - listed.len();
    if omitted > 0 {
        variables.insert("HEADERS_OMITTED".to_owned(), omitted.to_string());
    }
    variables.insert("HEADERS".to_owned(), format!("[{}]", listed.join(",")));
}

#[cfg(test)]
mod tests {
    use floe_client::{LeaderEpoch, Offset, PartitionIndex, Record, TopicName};
    use serde_json::{Value, json};

    use super::*;

    fn variables_of(record: Record) -> BTreeMap<String, String> {
        let message = Message {
            topic: TopicName::new("emails").unwrap().into(),
            partition: PartitionIndex(0),
            offset: Offset(0),
            leader_epoch: LeaderEpoch(0),
            timestamp_ms: 0,
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        variables(&message, &DecodedRecord::default(), 1)
    }

    #[test]
    fn text_gets_a_variable_and_all_bytes_are_in_the_list() {
        let record = Record::new("")
            .header("trace-id", "ä \"1\"\n")
            .header("a=b", "first")
            .header("a=b", &b"\xff"[..])
            .header("zero", "\0");
        let variables = variables_of(record);

        assert_eq!(variables["HEADER_TRACE_ID"], "ä \"1\"\n");
        assert!(!variables.contains_key("HEADER_A_B"));
        assert!(variables.values().all(|it| !it.contains('\0')));
        assert_eq!(
            serde_json::from_str::<Value>(&variables["HEADERS"]).unwrap(),
            json!([
                { "key": "trace-id", "value": "ä \"1\"\n" },
                { "key": "a=b", "value": "first" },
                { "key": "a=b", "value": null, "value_hex": "ff" },
                { "key": "zero", "value": "\0" },
            ])
        );
    }

    #[test]
    fn a_header_beyond_the_limit_is_counted_and_the_others_remain() {
        let record = Record::new("").header("large", "x".repeat(HEADERS_BYTES_MAX));
        let variables = variables_of(record.header("small", "1"));

        assert_eq!(variables["HEADERS_OMITTED"], "1");
        assert_eq!(variables["HEADERS"], r#"[{"key":"small","value":"1"}]"#);
        assert!(!variables.contains_key("HEADER_LARGE"));
    }
}
