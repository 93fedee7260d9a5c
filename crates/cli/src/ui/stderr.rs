//! Stderr: everything that is for people. Whether anybody still listens changes no outcome, so a
//! failure to write is none of the command.

use std::fmt::Display;
use std::io::{self, Write};

use crate::ui::program::typeable;

/// Tells people something, in a line of its own.
pub(crate) fn say(text: impl Display) {
    draw(format_args!("{text}\n"));
}

/// Writes `text`, with commands that can be typed here. Colours and movements of the cursor reach terminals
/// only.
pub(crate) fn draw(text: impl Display) {
    // In one piece: other processes may write to the same place.
    let text = text.to_string();
    drop(anstream::stderr().write_all(typeable(&text).as_bytes()));
}

/// Stderr for a library that would panic, or complain there, when it cannot write.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        drop(io::stderr().write_all(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
