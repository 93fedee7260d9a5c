//! Prints records to stdout, with `--format` or as JSON lines.

use floe_client::Message;
use floe_console::documents::RecordRow;

use super::ConsumeArgs;
use super::format::{Format, View};
use super::last::LastRecords;
use crate::arguments::OutputForm;
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;

/// Prints records.
pub(super) struct Printer {
    form: OutputForm,
    format: Format,
    null: Vec<u8>,
    line: Vec<u8>,
    /// With `--last`, holds the output back until the topic has been read.
    last: Option<LastRecords>,
    out: Stdout,
}

impl Printer {
    pub(super) fn new(args: &ConsumeArgs) -> Self {
        Self {
            form: args.output.output,
            format: args.format.clone(),
            null: args.null.as_bytes().to_vec(),
            line: Vec::new(),
            last: args.last.map(|count| LastRecords::new(count as usize)),
            out: Stdout::stream(),
        }
    }

    /// Prints one record. The output may stay buffered until [`Printer::flush`].
    pub(super) fn print(&mut self, message: &Message) -> Result<(), CommandError> {
        self.line.clear();
        match self.form {
            OutputForm::Json => {
                serde_json::to_writer(&mut self.line, &RecordRow::new(message))
                    .expect("rows are written to memory and have string keys");
                self.line.push(b'\n');
            }
            OutputForm::Table => {
                let headers: Vec<_> = message
                    .headers
                    .iter()
                    .map(|h| (&h.key[..], h.value.as_deref()))
                    .collect();
                let view = View {
                    topic: message.topic.as_str(),
                    partition: message.partition.0,
                    offset: message.offset.0,
                    timestamp_ms: message.timestamp_ms,
                    key: message.key.as_deref(),
                    value: message.value.as_deref(),
                    headers: &headers,
                };
                self.format.write(view, &self.null, &mut self.line);
            }
        }
        match &mut self.last {
            Some(last) => last.push(message, std::mem::take(&mut self.line)),
            None => self.out.bytes(&self.line)?,
        }
        Ok(())
    }

    /// Prints the records that `--last` held back.
    pub(super) fn finish(&mut self) -> Result<(), CommandError> {
        let kept = self.last.iter_mut().flat_map(LastRecords::take);
        kept.into_iter().try_for_each(|line| self.out.bytes(&line))
    }

    /// Flushes the buffered output to stdout.
    pub(super) fn flush(&mut self) -> Result<(), CommandError> {
        self.out.flush()
    }
}
