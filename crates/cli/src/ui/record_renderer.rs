//! Turns records into the bytes that `floe consume`, `floe get` and `floe watch` print.

use floe_admin::topics::RecordRow;
use floe_client::Message;
use floe_registry::{Decoded, DecodedRecord};

use crate::arguments::OutputForm;
use crate::ui::record_format::{Format, View};

/// Renders records with `--format`, or as JSON lines. It reuses one buffer for all records.
pub(crate) struct RecordRenderer {
    form: OutputForm,
    format: Format,
    null: Vec<u8>,
    line: Vec<u8>,
}

impl RecordRenderer {
    /// With `--format`, the text `null` stands for a missing key or value.
    pub(crate) fn new(form: OutputForm, format: Format, null: &str) -> Self {
        Self {
            form,
            format,
            null: null.as_bytes().to_vec(),
            line: Vec::new(),
        }
    }

    /// Renders a record in the chosen output form.
    pub(crate) fn render(&mut self, message: &Message, decoded: &DecodedRecord) -> &[u8] {
        if self.form == OutputForm::Json {
            self.line.clear();
            record_json(message, decoded, &mut self.line);
            self.line.push(b'\n');
            return &self.line;
        }
        let headers = message.headers.iter();
        let headers: Vec<_> = headers
            .map(|header| (&header.key[..], header.value.as_deref()))
            .collect();
        self.render_text(View {
            topic: message.topic.as_str(),
            partition: message.partition.0,
            offset: message.offset.0,
            timestamp_ms: message.timestamp_ms,
            key: decoded
                .key_json()
                .map(str::as_bytes)
                .or(message.key.as_deref()),
            value: decoded
                .value_json()
                .map(str::as_bytes)
                .or(message.value.as_deref()),
            headers: &headers,
        })
    }

    /// Renders a record with `--format`, whatever the output form is.
    pub(crate) fn render_text(&mut self, record: View<'_>) -> &[u8] {
        self.line.clear();
        self.format.write(record, &self.null, &mut self.line);
        &self.line
    }
}

/// Appends a record as a JSON object. Decoded text is copied, because parsing would reorder its fields.
pub(crate) fn record_json(message: &Message, decoded: &DecodedRecord, line: &mut Vec<u8>) {
    serde_json::to_writer(&mut *line, &RecordRow::new(message))
        .expect("rows are written to memory and have string keys");

    for (part, decoded) in [("key", &decoded.key), ("value", &decoded.value)] {
        if let Some(Decoded {
            id, json: Ok(json), ..
        }) = decoded
        {
            let id = id.map_or_else(|| "null".to_owned(), |id| id.to_string());
            line.pop();
            line.extend(format!(r#","{part}_schema_id":{id},"{part}_decoded":{json}}}"#).bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use floe_client::{LeaderEpoch, Offset, PartitionIndex, TopicName};

    use super::*;

    #[test]
    fn each_record_is_rendered_alone_in_the_chosen_form() {
        let message = |offset| Message {
            topic: Arc::new(TopicName::new("t").unwrap()),
            partition: PartitionIndex(1),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(1),
            timestamp_ms: 5,
            key: None,
            value: Some("v".into()),
            headers: Vec::new(),
        };
        let renderer = |form| RecordRenderer::new(form, "%t %o %k %v\\n".parse().unwrap(), "~");
        let mut text = renderer(OutputForm::Table);
        assert_eq!(
            text.render(&message(7), &DecodedRecord::default()),
            b"t 7 ~ v\n"
        );
        assert_eq!(
            text.render(&message(8), &DecodedRecord::default()),
            b"t 8 ~ v\n"
        );
        let mut json = renderer(OutputForm::Json);
        for offset in [7, 8] {
            let line = json.render(&message(offset), &DecodedRecord::default());
            assert!(line.ends_with(b"}\n"));
            let row: serde_json::Value = serde_json::from_slice(line).unwrap();
            assert_eq!(row["offset"], offset);
        }
    }
}
