//! Writes a command's data to stdout, as a table or as JSON.

use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsFd as _;

use comfy_table::{ContentArrangement, Table, TableStyle};
use floe_process::failure::CommandError;
use serde::Serialize;
use tokio::io::{Interest, Ready};
use tokio::net::unix::pipe;

use crate::arguments::OutputForm;

/// Completes when stdout is a pipe whose reader has exited. It never completes for a file or a terminal.
pub(crate) async fn reader_gone() -> io::Error {
    // This handle is only polled for errors and never written to, so it can stay in blocking mode.
    let watched = io::stdout().as_fd().try_clone_to_owned();
    let watched = watched.and_then(pipe::Sender::from_owned_fd_unchecked);
    if let Ok(pipe) = watched
        && pipe.ready(Interest::ERROR).await.is_ok_and(Ready::is_error)
    {
        return io::ErrorKind::BrokenPipe.into();
    }
    std::future::pending().await
}

/// Buffered stdout. After a write error, all further output is discarded.
pub(crate) struct Stdout {
    buffer: BufWriter<io::Stdout>,
    /// Whether the command should stop when the reader of stdout exits.
    ends_with_reader: bool,
    is_closed: bool,
}

impl Stdout {
    /// Opens stdout for a command whose exit code matters. If the process that reads stdout exits, the command
    /// continues without output.
    pub(crate) fn new() -> Self {
        Self {
            buffer: BufWriter::with_capacity(64 << 10, io::stdout()),
            ends_with_reader: false,
            is_closed: false,
        }
    }

    /// Opens stdout for a streaming command, which stops when the process that reads stdout exits.
    pub(crate) fn stream() -> Self {
        Self {
            ends_with_reader: true,
            ..Self::new()
        }
    }

    /// Writes bytes to stdout. They may stay buffered until the next flush.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        if self.is_closed {
            return Ok(());
        }
        let written = self.buffer.write_all(bytes);
        self.judge(written)
    }

    /// Writes a line.
    pub(crate) fn line(&mut self, text: &str) -> Result<(), CommandError> {
        self.bytes(text.as_bytes())?;
        self.bytes(b"\n")
    }

    /// Passes everything on to the reader.
    pub(crate) fn flush(&mut self) -> Result<(), CommandError> {
        if self.is_closed {
            return Ok(());
        }
        let written = self.buffer.flush();
        self.judge(written)
    }

    fn judge(&mut self, written: io::Result<()>) -> Result<(), CommandError> {
        match written {
            Ok(()) => Ok(()),
            Err(error) => {
                self.is_closed = true;
                match error.kind() {
                    io::ErrorKind::BrokenPipe if !self.ends_with_reader => Ok(()),
                    _ => Err(CommandError::unwritten(&error)),
                }
            }
        }
    }

    /// Writes one value as a JSON line.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> Result<(), CommandError> {
        let text = serde_json::to_string(value).expect("output rows have string keys");
        self.line(&text)
    }

    /// Writes rows in the chosen form and flushes. The table and the JSON show the same rows.
    pub(crate) fn rows<R: Serialize>(
        &mut self,
        form: OutputForm,
        rows: &[R],
        header: &[&str],
        cells: impl Fn(&R) -> Vec<String>,
    ) -> Result<(), CommandError> {
        match form {
            OutputForm::Json => self.json(&rows)?,
            OutputForm::Table => self.table(header, rows.iter().map(cells))?,
        }
        self.flush()
    }

    /// Writes one document in the chosen form and flushes.
    pub(crate) fn document<D: Serialize>(
        &mut self,
        form: OutputForm,
        document: &D,
        lines: impl FnOnce(&D) -> Vec<(&'static str, String)>,
    ) -> Result<(), CommandError> {
        match form {
            OutputForm::Json => self.json(document)?,
            OutputForm::Table => self.fields(lines(document))?,
        }
        self.flush()
    }

    /// Writes one line for each name and value, with the values aligned.
    pub(crate) fn fields(&mut self, fields: Vec<(&str, String)>) -> Result<(), CommandError> {
        let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, value) in fields {
            self.line(format!("{name:width$}  {value}").trim_end())?;
        }
        Ok(())
    }

    /// Writes a table without borders, so that tools such as `awk` can split it.
    pub(crate) fn table(
        &mut self,
        header: &[&str],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) -> Result<(), CommandError> {
        let mut table = Table::new();
        table.load_style(TableStyle::new());
        // Never truncate or wrap a cell, because a partial value is misleading.
        table.set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(header.to_vec());
        table.add_rows(rows);
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        for line in table.lines() {
            self.line(line.trim_end())?;
        }
        Ok(())
    }
}
