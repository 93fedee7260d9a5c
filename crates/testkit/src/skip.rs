//! Reports a test that cannot run on this machine, for which Rust's test harness has no outcome.

use std::io::Write as _;

/// Says why the calling test returns early. `scripts/test` then counts it as skipped instead of passed.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!(
        "\nSKIPPED test {}: {reason}\n",
        thread.name().unwrap_or_default()
    );

    // The harness would hide the output of `eprintln!`, because the test passes.
    drop(std::io::stderr().write_all(line.as_bytes()));
}
