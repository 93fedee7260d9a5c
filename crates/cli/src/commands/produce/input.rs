//! Reads the records of stdin on a separate thread, and passes them on in bounded chunks.

use std::io::{self, BufRead as _, BufReader, Read};

use bytes::Bytes;
use floe_env::Env;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use tokio::sync::mpsc;

use crate::ui::escape::unescape;

/// The capacity of the queue, in chunks. A chunk holds the lines from one read of stdin.
const CHUNKS_MAX: usize = 16;
/// The maximum number of lines in a chunk.
const CHUNK_LINES_MAX: usize = 1024;
/// The maximum size of a chunk, not counting its last line.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// What ends a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordEnd {
    /// A line ending, `\n` or `\r\n`. A byte order mark before the first line is removed.
    Line,
    /// A record ends at this non-empty byte sequence. All other bytes belong to the record.
    Bytes(Vec<u8>),
    /// The end of stdin.
    Input,
}

impl RecordEnd {
    /// Parses the value of `--separator`, which may contain escapes.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let bytes = unescape(text)?;
        Ok(match bytes.is_empty() {
            true => Self::Input,
            false => Self::Bytes(bytes),
        })
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Line => b"\n",
            Self::Bytes(bytes) => bytes,
            Self::Input => b"",
        }
    }
}

/// The records in input order, without their separators. An error is always the last item.
pub(super) type Lines = mpsc::Receiver<Result<Vec<Bytes>, CommandError>>;

/// An input that consists of only `line`, used instead of stdin.
pub(super) fn only(line: Bytes) -> Lines {
    let (sender, lines) = mpsc::channel(1);
    sender
        .try_send(Ok(vec![line]))
        .expect("there is room for one");
    lines
}

/// Starts the reader thread, which exits at the end of stdin or when the receiver is dropped.
pub(super) fn read_stdin(env: &Env, ending: RecordEnd, line_bytes_max: usize) -> Lines {
    let (sender, lines) = mpsc::channel(CHUNKS_MAX);
    let spawn = env.spawn.clone();
    drop(env.spawn.task(async move {
        let reading = spawn.blocking(move || {
            let mut reader = LineReader::new(io::stdin().lock(), ending, line_bytes_max);
            while let Some(chunk) = reader.next_chunk() {
                let is_last = chunk.is_err();
                if sender.blocking_send(chunk).is_err() || is_last {
                    break;
                }
            }
        });
        // Awaiting the reader thread fails only while the runtime shuts down, when the lines are no longer needed.
        drop(reading.await);
    }));
    lines
}

struct LineReader<R> {
    input: BufReader<R>,
    ending: RecordEnd,
    line_bytes_max: usize,
    lines_read: u64,
    /// A pending input error. It is returned only after the lines that were read before the error.
    fault: Option<CommandError>,
}

impl<R: Read> LineReader<R> {
    fn new(input: R, ending: RecordEnd, line_bytes_max: usize) -> Self {
        Self {
            input: BufReader::with_capacity(CHUNK_BYTES_MAX, input),
            ending,
            line_bytes_max,
            lines_read: 0,
            fault: None,
        }
    }

    /// The next record, or `None` at the end of the input. Non-empty data after the last separator is a
    /// record too.
    fn next_line(&mut self) -> Result<Option<Bytes>, CommandError> {
        let ending = self.ending.bytes();
        let mut line = Vec::new();
        let limit = self.line_bytes_max + ending.len() + 1;
        let mut input = (&mut self.input).take(limit as u64);
        loop {
            let read = match ending.last() {
                Some(&last) => input.read_until(last, &mut line),
                None => input.read_to_end(&mut line),
            };
            let bytes =
                read.map_err(|error| CommandError::failed(format!("cannot read stdin: {error}")))?;
            // The separator's last byte can also occur inside a record, so check for the whole separator.
            let goes_on = line.last() == ending.last() && !line.ends_with(ending);
            if bytes == 0 || !goes_on {
                break;
            }
        }
        if line.is_empty() {
            return Ok(None);
        }
        self.lines_read += 1;
        if self.ending == RecordEnd::Line && self.lines_read == 1 && has_only_cr_endings(&line) {
            say(
                "warning: the input has carriage returns but no line feed, so it is read as one record; to split \
                 it, pass:  --separator '\\x0d'",
            );
        }
        if line.ends_with(ending) {
            line.truncate(line.len() - ending.len());
            if self.ending == RecordEnd::Line && line.last() == Some(&b'\r') {
                line.pop();
            }
        }
        if self.ending == RecordEnd::Line && self.lines_read == 1 {
            remove_mark(&mut line)?;
        }
        match line.len() <= self.line_bytes_max {
            true => Ok(Some(Bytes::from(line))),
            false => Err(CommandError::usage(format!(
                "line {} is longer than {} bytes",
                self.lines_read, self.line_bytes_max
            ))),
        }
    }

    /// Waits for one line, and adds the lines that are already buffered. Returns `None` at the end of the
    /// input.
    fn next_chunk(&mut self) -> Option<Result<Vec<Bytes>, CommandError>> {
        if let Some(fault) = self.fault.take() {
            return Some(Err(fault));
        }
        let mut chunk = Vec::new();
        let mut size_bytes = 0;
        loop {
            match self.next_line() {
                Ok(Some(line)) => {
                    size_bytes += line.len();
                    chunk.push(line);
                }
                Ok(None) => break,
                Err(fault) if chunk.is_empty() => return Some(Err(fault)),
                Err(fault) => {
                    self.fault = Some(fault);
                    break;
                }
            }
            let is_full = chunk.len() >= CHUNK_LINES_MAX || size_bytes >= CHUNK_BYTES_MAX;
            if is_full || !self.has_another() {
                break;
            }
        }
        (!chunk.is_empty()).then_some(Ok(chunk))
    }

    /// Whether a complete record is already buffered.
    fn has_another(&self) -> bool {
        let ending = self.ending.bytes();
        let mut places = self.input.buffer().windows(ending.len().max(1));
        !ending.is_empty() && places.any(|place| place == ending)
    }
}

/// Whether the first line of the input, with its line ending, looks like several lines that end in `\r` alone.
fn has_only_cr_endings(line: &[u8]) -> bool {
    line.split_last()
        .is_some_and(|(&last, before)| last != b'\n' && before.contains(&b'\r'))
}

/// Removes a UTF-8 byte order mark. UTF-16 input is refused, because splitting it at newline bytes would cut
/// characters in half.
fn remove_mark(line: &mut Vec<u8>) -> Result<(), CommandError> {
    if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
        return Err(CommandError::usage("stdin is UTF-16, not UTF-8")
            .at("if the input is binary, specify the record separator:  --separator SEP")
            .next("convert it:  iconv -f UTF-16 -t UTF-8 FILE | floe produce TOPIC"));
    }
    if line.starts_with(b"\xef\xbb\xbf") {
        line.drain(..3);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use floe_model::limits::BATCH_BYTES_MAX;

    use super::*;

    fn all_lines(input: &[u8]) -> Result<Vec<Bytes>, CommandError> {
        records(input, RecordEnd::Line)
    }

    fn records(input: &[u8], ending: RecordEnd) -> Result<Vec<Bytes>, CommandError> {
        let mut reader = LineReader::new(input, ending, BATCH_BYTES_MAX);
        let mut lines = Vec::new();
        while let Some(chunk) = reader.next_chunk() {
            lines.extend(chunk?);
        }
        Ok(lines)
    }

    #[test]
    fn every_line_is_a_record_of_bytes() {
        let lines = all_lines(b"a\n\n\xff\0b\nlast").unwrap();
        assert_eq!(lines, [&b"a"[..], b"", b"\xff\0b", b"last"]);
        assert!(all_lines(b"").unwrap().is_empty());
        assert_eq!(all_lines(b"\n").unwrap(), [&b""[..]]);
        let many = "x\n".repeat(CHUNK_LINES_MAX * 2 + 1);
        assert_eq!(
            all_lines(many.as_bytes()).unwrap().len(),
            CHUNK_LINES_MAX * 2 + 1
        );
    }

    #[test]
    fn text_saved_on_windows_gives_the_same_records() {
        let lines = all_lines(b"\xef\xbb\xbfa\r\n\r\nb\rc\r\nd\r").unwrap();
        assert_eq!(lines, [&b"a"[..], b"", b"b\rc", b"d\r"]);
        let fault = all_lines(b"\xff\xfea\0\r\0\n\0").unwrap_err();
        assert!(fault.message().unwrap().contains("iconv -f UTF-16"));
    }

    #[test]
    fn lines_that_end_in_a_carriage_return_alone_are_noticed() {
        assert!(has_only_cr_endings(b"a\rb\r") && has_only_cr_endings(b"a\rb"));
        for ordinary in ["", "a", "a\r", "a\r\n", "a\rb\n"] {
            assert!(!has_only_cr_endings(ordinary.as_bytes()), "{ordinary:?}");
        }
    }

    #[test]
    fn with_a_separator_every_other_byte_is_the_records() {
        let separated = |input: &[u8], text: &str| records(input, RecordEnd::parse(text).unwrap());
        let lines = separated(b"\xef\xbb\xbfa\r\nb\r\n", "\\n").unwrap();
        assert_eq!(lines, [&b"\xef\xbb\xbfa\r"[..], b"b\r"]);
        let lines = separated(b"a-b--c---d-", "--").unwrap();
        assert_eq!(lines, [&b"a-b"[..], b"c", b"-d-"]);
        let whole = b"\xff\xfe\0\r\n\n";
        assert_eq!(separated(whole, "").unwrap(), [&whole[..]]);
        assert!(separated(&vec![0; BATCH_BYTES_MAX + 1], "").is_err());
        assert_eq!(separated(&vec![0; BATCH_BYTES_MAX], "").unwrap().len(), 1);
    }

    #[test]
    fn a_line_above_the_limit_is_refused_after_the_lines_before_it() {
        let mut input = b"good\n".to_vec();
        input.resize(input.len() + BATCH_BYTES_MAX + 1, b'x');
        let mut reader = LineReader::new(&input[..], RecordEnd::Line, BATCH_BYTES_MAX);
        assert_eq!(reader.next_chunk().unwrap().unwrap(), [&b"good"[..]]);
        let fault = reader.next_chunk().unwrap().unwrap_err().message().unwrap();
        assert!(fault.contains("line 2"), "{fault}");
        input.truncate(5 + BATCH_BYTES_MAX);
        assert_eq!(all_lines(&input).unwrap().len(), 2);
    }
}
