//! Writes a history as it happens.

use std::io::{self, Write};

use super::{Action, Event, Header, Key, Stage};

/// Numbers events and writes each as one line.
#[derive(Debug)]
pub struct Recorder<W> {
    out: W,
    next_index: u64,
    time_ns: u64,
}

impl<W: Write> Recorder<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// Writing to `out` failed.
    pub fn start(mut out: W, header: &Header) -> io::Result<Self> {
        write_line(&mut out, header)?;
        Ok(Self {
            out,
            next_index: 0,
            time_ns: 0,
        })
    }

    /// Writes one event. Its time is raised to the previous event's time if necessary, because events from
    /// several threads may arrive slightly out of order.
    ///
    /// # Errors
    /// Writing failed.
    pub fn record(
        &mut self,
        time_ns: u64,
        process: u64,
        stage: Stage,
        action: Action,
        error: Option<String>,
        rebalanced: Vec<Key>,
    ) -> io::Result<()> {
        self.time_ns = self.time_ns.max(time_ns);
        let (index, time_ns) = (self.next_index, self.time_ns);
        self.next_index += 1;
        let event = Event {
            index,
            time_ns,
            process,
            stage,
            action,
            error,
            rebalanced,
        };
        write_line(&mut self.out, &event)
    }

    /// Records a violation as an operation of `process`.
    ///
    /// # Errors
    /// Writing failed.
    pub fn record_trouble(&mut self, time_ns: u64, process: u64, what: &str) -> io::Result<()> {
        for stage in [Stage::Invoke, Stage::Ok] {
            let action = Action::Trouble(what.to_owned());
            self.record(time_ns, process, stage, action, None, Vec::new())?;
        }
        Ok(())
    }

    /// Flushes the history and returns the writer.
    ///
    /// # Errors
    /// The flush failed.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }
}

fn write_line<W: Write>(out: &mut W, line: &impl serde::Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(line)?;
    line.push(b'\n');
    out.write_all(&line)
}
