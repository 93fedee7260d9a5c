//! The in-memory history of a simulated run, to which all clients and the nemesis append.
//!
//! Invariant: the history contains only virtual times and nothing that depends on the real machine. Equal seeds
//! therefore produce equal bytes, and their hash identifies the run.

use std::io::{self, Write};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use floe_jepsen::{Header, History, HistoryError, live, read_history};
use parking_lot::Mutex;

/// A handle to the history. All clones append to the same history.
#[derive(Clone)]
pub struct Book {
    book: live::Book,
    written: Memory,
    /// Reasons why the run may be inconclusive, in addition to those that the checker finds.
    doubts: Arc<Mutex<Vec<String>>>,
}

impl Book {
    /// Creates an empty history.
    ///
    /// # Errors
    /// None in practice, because writing to memory cannot fail.
    pub fn open(header: &Header) -> io::Result<Self> {
        let written = Memory::default();
        Ok(Self {
            book: live::Book::write_to(written.clone(), header, now)?,
            written,
            doubts: Arc::default(),
        })
    }

    /// Notes why the run may show nothing.
    pub fn doubt(&self, why: String) {
        self.doubts.lock().push(why);
    }

    /// Doubts so far.
    pub fn doubts(&self) -> Vec<String> {
        self.doubts.lock().clone()
    }

    /// Returns the history so far, both as bytes and parsed.
    ///
    /// # Errors
    /// The history is malformed.
    pub fn read(&self) -> Result<(Vec<u8>, History), HistoryError> {
        let bytes = self.written.0.lock().clone();
        let history = read_history(bytes.as_slice())?;
        Ok((bytes, history))
    }
}

impl Deref for Book {
    type Target = live::Book;

    fn deref(&self) -> &live::Book {
        &self.book
    }
}

/// What was written; clones are the same.
#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

impl Write for Memory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Virtual time of the whole simulation, as the calling host sees it.
pub fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
