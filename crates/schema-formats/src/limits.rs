//! The limits that keep the stack, memory and CPU time of a job bounded.
//!
//! Invariant: work is counted in steps and not in time, so a job has the same result on every node.

/// The nesting of JSON in schemas, documents and decoded records. `serde_json` stops at 128.
pub(crate) const JSON_DEPTH_MAX: usize = 120;
/// The nesting of brackets in a `.proto` file, and of messages in a descriptor.
pub(crate) const PROTO_DEPTH_MAX: usize = 32;
/// The recursion of a comparison or validation, which also follows references.
pub(crate) const WALK_DEPTH_MAX: usize = 1000;
/// The longest full name in Avro and Protobuf. Normal forms repeat a namespace in every name.
pub(crate) const NAME_BYTES_MAX: usize = 512;
/// The size of one record, as a payload and as JSON.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;
/// The output after which a job converts no further records.
pub(crate) const JOB_OUTPUT_BYTES_MAX: usize = 64 << 20;
/// The steps of one comparison, or of the conversion of one record.
pub(crate) const STEPS_MAX: usize = 2_000_000;
/// Copying or scanning this many bytes counts as one step.
const BYTES_PER_STEP: usize = 16;

/// A limit that the input exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Limit {
    #[error("the nesting is deeper than {0} levels")]
    Depth(usize),
    #[error("a full name is longer than {NAME_BYTES_MAX} bytes")]
    Name,
    #[error("the record expands to more than {} MiB", RECORD_BYTES_MAX >> 20)]
    RecordSize,
    #[error("the records of this request expand to more than {} MiB", JOB_OUTPUT_BYTES_MAX >> 20)]
    JobOutput,
    #[error("the work exceeds the limit of {STEPS_MAX} steps")]
    Steps,
}

/// Counts steps up to [`STEPS_MAX`]. Once it has failed, every further call fails.
#[derive(Default)]
pub(crate) struct Budget {
    spent: usize,
}

impl Budget {
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Limit> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > STEPS_MAX {
            return Err(Limit::Steps);
        }
        Ok(())
    }

    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Limit> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }
}

/// The depth one level below `depth`, if that is at most `max`.
pub(crate) fn deeper(depth: usize, max: usize) -> Result<usize, Limit> {
    if depth >= max {
        return Err(Limit::Depth(max));
    }
    Ok(depth + 1)
}
