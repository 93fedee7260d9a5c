//! `floe log dump` of an object that tiered storage has uploaded. It verifies every checksum.

use std::path::Path;

use floe_env::{Env, OpenMode};
use floe_process::failure::CommandError;
use floe_record::StampedBatch;
use floe_remote::{Footer, FormatError, batches_in};
use serde::Serialize;

use crate::arguments::OutputForm;
use crate::ui::output::Stdout;

/// An object has at most 32 MiB of records and a footer, so a much larger file is something else.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Serialize)]
struct BatchRow {
    group: u64,
    block: usize,
    base_offset: i64,
    next_offset: i64,
    records: i32,
    size_bytes: usize,
    max_timestamp_ms: i64,
}

/// Returns `None` unless `path` is a file that can be read and may be an object.
pub(super) fn read(path: &Path, env: &Env) -> Option<Vec<u8>> {
    let file = env.vfs.open(path, OpenMode::READ).ok()?;
    let len_bytes = file
        .len_bytes()
        .ok()
        .filter(|len_bytes| *len_bytes <= FILE_BYTES_MAX)?;
    let bytes = file.read_vec(usize::try_from(len_bytes).ok()?, 0).ok()?;
    bytes.ends_with(Footer::MAGIC).then_some(bytes)
}

pub(super) fn dump(path: &Path, bytes: &[u8], form: OutputForm) -> Result<(), CommandError> {
    let damaged = |error| {
        CommandError::failed(format!(
            "the object {} cannot be read: {error}",
            path.display()
        ))
    };
    let rows = rows(bytes).map_err(damaged)?;
    let header = ["GROUP", "BLOCK", "BASE OFFSET", "RECORDS", "BYTES"];
    Stdout::new().rows(form, &rows, &header, |row| {
        vec![
            row.group.to_string(),
            row.block.to_string(),
            row.base_offset.to_string(),
            row.records.to_string(),
            row.size_bytes.to_string(),
        ]
    })
}

fn rows(mut bytes: &[u8]) -> Result<Vec<BatchRow>, FormatError> {
    let (footer, mut rows) = (Footer::decode(bytes)?, Vec::new());
    for (block, info) in footer.blocks.iter().enumerate() {
        let content = bytes
            .split_off(..info.size_bytes as usize)
            .ok_or(FormatError::Malformed)?;
        info.verify(content)?;
        let row = |batch: StampedBatch| BatchRow {
            group: footer.group.0,
            block,
            base_offset: batch.base_offset().0,
            next_offset: batch.next_offset().0,
            records: batch.header().record_count,
            size_bytes: batch.size_bytes(),
            max_timestamp_ms: batch.header().max_timestamp_ms,
        };
        rows.extend(
            batches_in(content, footer.object.base_offset, usize::MAX)?
                .into_iter()
                .map(row),
        );
    }
    Ok(rows)
}
