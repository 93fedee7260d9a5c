//! Writes messages for the user to stderr. Write errors are ignored, so they never change a command's result.

use std::fmt::Display;
use std::io::{self, Write};

use crate::ui::program::typeable;

/// Prints a message on a line of its own.
pub(crate) fn say(text: impl Display) {
    draw(format_args!("{text}\n"));
}

/// Writes `text` to stderr without a newline. In commands that the text suggests, `floe` is replaced by the name or
/// path that runs this program. ANSI escapes are stripped unless stderr is a terminal.
pub(crate) fn draw(text: impl Display) {
    // Use a single write, because other processes may share this stderr.
    let text = text.to_string();
    drop(anstream::stderr().write_all(typeable(&text).as_bytes()));
}

/// A stderr writer that ignores errors, for libraries that would panic or log on a failed write.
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
