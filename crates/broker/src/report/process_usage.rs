//! Reads the CPU time and memory usage of this process from `/proc`.

use std::path::Path;

use floe_env::{OpenMode, Vfs};

/// The length of a clock tick in microseconds. `USER_HZ` is 100 on Linux.
const TICK_US: u64 = 10_000;
const PAGE_BYTES: u64 = 4096;

/// The CPU time of this process, or `None` if it is unavailable.
pub(crate) fn cpu_us(vfs: &dyn Vfs) -> Option<u64> {
    let text = read_text(vfs, "/proc/self/stat")?;
    // The command name can contain any character, but ends at the last parenthesis. `utime` and `stime` are the
    // 12th and 13th fields after it.
    let mut fields = text.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) * TICK_US)
}

/// The resident memory of this process, or `None` if it is unavailable.
pub(crate) fn rss_bytes(vfs: &dyn Vfs) -> Option<u64> {
    let text = read_text(vfs, "/proc/self/statm")?;
    let pages: u64 = text.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages * PAGE_BYTES)
}

fn read_text(vfs: &dyn Vfs, path: &str) -> Option<String> {
    let file = vfs.open(Path::new(path), OpenMode::READ).ok()?;
    let mut buffer = vec![0; 4096];
    let length = file.read_at(&mut buffer, 0).ok()?;
    buffer.truncate(length);
    String::from_utf8(buffer).ok()
}
