//! libFuzzer on every request decoder: a frame goes to that of the API that it names.
#![no_main]

mod memory;
mod target;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|frame: &[u8]| {
    let named = |target: &&target::Target| frame.starts_with(&target.api.number().to_be_bytes());
    if let Some(target) = target::TARGETS.iter().find(named) {
        target.run(frame);
    }
});
