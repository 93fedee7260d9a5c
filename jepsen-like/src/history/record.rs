//! Writes a history as it happens.

use std::io::{self, Write};

use super::{Action, Event, Header, Key, Stage};

/// Numbers events and writes each as a line. One task owns it; the others send it what they did.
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
    /// What `out` says.
    pub fn start(mut out: W, header: &Header) -> io::Result<Self> {
        write_line(&mut out, header)?;
        Ok(Self {
            out,
            next_index: 0,
            time_ns: 0,
        })
    }

    /// Writes one event. A time before the last event's is raised to it, since events of several
    /// threads may arrive a little late.
    ///
    /// # Errors
    /// What the output says.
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

    /// Writes down what must never be and no other operation can say, as one that `process` does.
    ///
    /// # Errors
    /// What the output says.
    pub fn record_trouble(&mut self, time_ns: u64, process: u64, what: &str) -> io::Result<()> {
        for stage in [Stage::Invoke, Stage::Ok] {
            let action = Action::Trouble(what.to_owned());
            self.record(time_ns, process, stage, action, None, Vec::new())?;
        }
        Ok(())
    }

    /// Ends the history.
    ///
    /// # Errors
    /// What the output says to the flush.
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
