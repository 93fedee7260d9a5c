//! Keeps the program's code and constants in memory.
//!
//! The kernel may evict these pages like any other cached file. A thread that needs one then waits for the disk.
//!
//! Invariant: only read-only pages are written, and only with the bytes that they already have.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use region::LockGuard;

const COPY_BYTES: usize = 256 << 10;

/// Locks the pages. If the limit on locked memory is too low for that, replaces them with private copies, which the
/// kernel treats like the heap. That fails if the kernel does not let a process write to its read-only pages.
pub(super) fn acquire() -> io::Result<Vec<LockGuard>> {
    let program = program_regions()?;
    let lock = |pages: &Range<usize>| region::lock(pages.start as *const u8, pages.len());
    if let Ok(guards) = program.iter().map(lock).collect() {
        return Ok(guards);
    }

    program.iter().try_for_each(copy)?;
    Ok(Vec::new())
}

/// The read-only, private mappings of files.
fn program_regions() -> io::Result<Vec<Range<usize>>> {
    let of_line = |line: &str| {
        let mut fields = line.split_whitespace();
        let (range, access) = (fields.next()?, fields.next()?);
        let is_file = fields.nth(3)?.starts_with('/');
        let (start, end) = range.split_once('-')?;
        let pages = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        (is_file && matches!(access, "r--p" | "r-xp")).then_some(pages)
    };
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    Ok(maps.lines().filter_map(of_line).collect())
}

/// A write through `/proc/self/mem`, as a debugger makes it, gives the process its own copy of a page.
fn copy(pages: &Range<usize>) -> io::Result<()> {
    let memory = File::options()
        .read(true)
        .write(true)
        .open("/proc/self/mem")?;
    let mut buffer = vec![0; COPY_BYTES];
    for start in pages.clone().step_by(COPY_BYTES) {
        let part = &mut buffer[..COPY_BYTES.min(pages.end - start)];
        memory.read_exact_at(part, start as u64)?;
        memory.write_all_at(part, start as u64)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_code_no_longer_depends_on_its_file() {
        let here = copy as *const () as usize;
        let mut program = program_regions().unwrap().into_iter();
        let code = program.find(|pages| pages.contains(&here)).unwrap();
        let anonymous_bytes = || {
            let all = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let (_, own) = all.split_once(&format!("{:x}-", code.start)).unwrap();
            let (_, value) = own.split_once("Anonymous:").unwrap();
            let kib = value.split_whitespace().next().unwrap();
            kib.parse::<usize>().unwrap() << 10
        };
        assert_eq!(anonymous_bytes(), 0);
        match copy(&code) {
            Ok(()) => assert_eq!(anonymous_bytes(), code.len()),
            // A kernel with `proc_mem.force_override` answers EIO.
            Err(error) => assert_eq!((error.raw_os_error(), anonymous_bytes()), (Some(5), 0)),
        }
    }
}
