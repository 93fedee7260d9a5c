//! `floe schema-parser`: the child process that runs the schema parsers. It reads jobs from stdin and writes their
//! results to stdout, each after its length in four bytes.
//!
//! Invariants:
//! - The process can open no file and no socket, whatever a schema names.
//! - It exits as soon as stdin ends, also during a job, so it never outlives its parent.

use std::io::{self, Read as _, Write as _};
use std::sync::mpsc;

use floe_model::schema::{JobError, SchemaJob};
use floe_model::versioned;
use floe_process::failure::CommandError;
use floe_schema_formats::{Parsers, STACK_BYTES};
use rustix::process::{Resource, Rlimit, setrlimit};

/// The size limit of an encoded job or result.
pub(super) const FRAME_BYTES_MAX: usize = 40 << 20;

/// Runs jobs until stdin ends.
pub fn serve() -> Result<(), CommandError> {
    let failed =
        |error: io::Error| CommandError::failed(format!("the schema parser failed: {error}"));
    restrict_process().map_err(failed)?;

    let (jobs, waiting) = mpsc::sync_channel(1);
    // The thread is not joined, because the process must exit while a job still runs.
    let working = move || {
        // Only a build for tests unwinds.
        drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(
            || work(&waiting),
        )));
        std::process::exit(1)
    };
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(working)
        .map_err(failed)?;

    let mut stdin = io::stdin().lock();
    let mut length = [0; 4];
    while stdin.read_exact(&mut length).is_ok() {
        let frame_bytes = u32::from_be_bytes(length) as usize;
        let mut frame = vec![0; frame_bytes.min(FRAME_BYTES_MAX)];
        if stdin.read_exact(&mut frame).is_err() || jobs.send(frame).is_err() {
            break;
        }
    }
    Ok(())
}

/// Forbids core dumps and new file descriptors.
fn restrict_process() -> io::Result<()> {
    // If memory runs out, the kernel should choose this process instead of the node.
    floe_env::prefer_as_oom_victim();

    for resource in [Resource::Core, Resource::Nofile] {
        let nothing = Rlimit {
            current: Some(0),
            maximum: Some(0),
        };
        setrlimit(resource, nothing)?;
    }
    Ok(())
}

fn work(jobs: &mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut parsers = Parsers::default();
    let mut stdout = io::stdout().lock();

    for frame in jobs {
        let job =
            versioned::decode::<SchemaJob, FRAME_BYTES_MAX>(&frame).map_err(io::Error::other)?;
        drop(frame);

        let mut result = versioned::encode(&parsers.run(&job));
        if result.len() > FRAME_BYTES_MAX {
            let why = format!("the result has more than {FRAME_BYTES_MAX} bytes");
            result = versioned::encode(&Err::<(), _>(JobError::Aborted(why)));
        }

        stdout.write_all(&framed(&result))?;
        stdout.flush()?;
    }
    Ok(())
}

/// The bytes after their length, which must not exceed [`FRAME_BYTES_MAX`].
pub(super) fn framed(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), bytes].concat()
}
