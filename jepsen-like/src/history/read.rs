//! Reads a history, line by line.
//!
//! Invariant: nothing that stands in the input is passed over: what is too long, misspelled or there
//! twice is an error, since it might be the evidence. Only the end of the input may cut a line.

use std::io::{self, BufRead, Read};

use floe_model::Offset;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::pairing::OperationPairer;
use super::{Event, Header, History, Key, SCHEMA, Value};

/// Longest line, bytes.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Why a history cannot be judged. Lines count from 1.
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
    /// A line is longer than any that a history has.
    #[error("line {line} is longer than {limit} bytes")]
    TooLong {
        /// The line.
        line: u64,
        /// The most that a line may have.
        limit: u64,
    },
    /// A line is not the JSON it should be.
    #[error("line {line} is not a line of a history: {source}")]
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
    /// An index is not the next one, or a time lies before the last.
    #[error("event {index} is out of order")]
    Order {
        /// The event.
        index: u64,
    },
    /// A negative offset. Some clients use one for an unknown offset, which a history must leave out instead.
    #[error("event {index} has offset {offset}: one that nobody knows is left out")]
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
    /// A workload sent a value twice, so that nothing can be concluded from reading it.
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

/// All of a header that is the same in every version of the format.
#[derive(Deserialize)]
struct Version {
    schema: u32,
}

/// Reads a whole history.
///
/// # Errors
/// The first line that cannot be read or does not fit the lines before it.
pub fn read_history(mut input: impl BufRead) -> Result<History, HistoryError> {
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

/// The next line with its end; none behind the last one.
fn next_line(input: &mut impl BufRead, line: u64) -> Result<Option<Vec<u8>>, HistoryError> {
    let mut bytes = Vec::new();
    // One byte more than allowed: so a line that the limit cuts is not taken for the last one.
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
