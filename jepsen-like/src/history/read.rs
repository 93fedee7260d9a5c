//! Parses a history line by line.
//!
//! Invariant: no input is ignored, because it might be the evidence of an anomaly. An overlong line, an unknown
//! field and a duplicate key are errors. Only the last line may be truncated.

use std::io::{self, BufRead, Read};

use floe_model::Offset;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::pairing::OperationPairer;
use super::{Event, Header, History, Key, SCHEMA, Value};

/// Longest line, bytes.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Why a history cannot be checked. Line numbers start at 1.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The input failed.
    #[error("cannot read line {line}")]
    Read {
        /// The line.
        line: u64,
        /// Why.
        source: io::Error,
    },
    /// A line exceeds the maximum length.
    #[error("line {line} is longer than {limit} bytes")]
    TooLong {
        /// The line.
        line: u64,
        /// The most that a line may have.
        limit: u64,
    },
    /// A line is not valid JSON of the expected shape.
    #[error("line {line} is not a valid history line: {source}")]
    Parse {
        /// The line.
        line: u64,
        /// Why.
        source: serde_json::Error,
    },
    /// There is nothing, not even a header.
    #[error("history is empty")]
    Empty,
    /// Another version of the format.
    #[error("history has schema {schema}, known are 1 to {SCHEMA}")]
    Schema {
        /// The version it states.
        schema: u32,
    },
    /// An event's index is not consecutive, or its time is earlier than the previous event's.
    #[error("event {index} is out of order")]
    Order {
        /// The event.
        index: u64,
    },
    /// A negative offset. Some clients use one for an unknown offset, which a history must leave out instead.
    #[error("event {index} has offset {offset}, but an unknown offset must be omitted")]
    NegativeOffset {
        /// The event.
        index: u64,
        /// The offset.
        offset: Offset,
    },
    /// An invocation while the process is busy, or a completion of what was not invoked.
    #[error("event {index} of process {process} fits no invocation")]
    Unpaired {
        /// The event.
        index: u64,
        /// Its process.
        process: u64,
    },
    /// A workload sent a value twice, so reads of that value are ambiguous.
    #[error("event {index} sends {value} to {key} a second time")]
    ValueReused {
        /// The invocation.
        index: u64,
        /// The key.
        key: Key,
        /// The value.
        value: Value,
    },
}

/// The part of the header that is the same in every version of the format.
#[derive(Deserialize)]
struct Version {
    schema: u32,
}

/// Reads a whole history.
///
/// # Errors
/// The first line that cannot be read or does not fit the lines before it.
pub fn read_history(mut input: impl BufRead) -> Result<History, HistoryError> {
    read_lines(&mut input)
}

/// This function is not generic, so the large parser of events is compiled only in this crate.
fn read_lines(mut input: &mut dyn BufRead) -> Result<History, HistoryError> {
    let mut line = 1;
    let first = next_line(&mut input, line)?.ok_or(HistoryError::Empty)?;
    let Version { schema } = parse(&first, line)?;
    if !(1..=SCHEMA).contains(&schema) {
        return Err(HistoryError::Schema { schema });
    }
    let header: Header = parse(&first, line)?;
    let mut pairing = OperationPairer::default();
    loop {
        line += 1;
        let Some(bytes) = next_line(&mut input, line)? else {
            break;
        };
        match parse::<Event>(&bytes, line) {
            Ok(event) => pairing.add(event)?,
            // The writer was killed in mid-line. The operation that the line would have completed has an
            // unknown outcome.
            Err(HistoryError::Parse { source, .. }) if source.is_eof() && is_cut(&bytes) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(History {
        header,
        operations: pairing.operations(),
    })
}

/// Reads the next line, including its newline. Returns `None` at the end of the input.
fn next_line(input: &mut impl BufRead, line: u64) -> Result<Option<Vec<u8>>, HistoryError> {
    let mut bytes = Vec::new();
    // Read one byte more than the limit, so that an overlong line is not mistaken for a truncated last line.
    let mut limited = input.take(LINE_BYTES_MAX + 1);
    let read = limited.read_until(b'\n', &mut bytes);
    read.map_err(|source| HistoryError::Read { line, source })?;
    if limited.limit() == 0 {
        let limit = LINE_BYTES_MAX;
        return Err(HistoryError::TooLong { line, limit });
    }
    Ok((!bytes.is_empty()).then_some(bytes))
}

fn parse<T: DeserializeOwned>(bytes: &[u8], line: u64) -> Result<T, HistoryError> {
    serde_json::from_slice(bytes).map_err(|source| HistoryError::Parse { line, source })
}

/// Whether the input ended within the line.
fn is_cut(line: &[u8]) -> bool {
    !line.ends_with(b"\n")
}
