//! Rewrites the small files of a day as larger ones, because engines spend time on each file.
//!
//! Invariants:
//! - The new files have the rows of the old ones, and all but the last are large, so every merge leaves fewer small files.
//! - One old file and one new file are in memory at a time.

use std::collections::BTreeMap;

use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::schema::types::TypePtr;

use crate::LakeError;
use crate::rows::file::OpenFile;
use crate::table::catalog::Table;
use crate::table::destination::{Destination, Removal};
use crate::table::file_name;
use crate::table::manifest::{DataFile, Manifest};

/// The number of small files with the same columns at which they are merged.
const FILES_MIN: usize = 16;
/// Limits the time for which a merge delays other tables.
const FILES_MAX: usize = 64;
const SMALL_BYTES: i64 = 16 << 20;

/// A day, which is absent for the rows without a timestamp.
#[derive(Clone, Copy)]
pub(super) struct Day(Option<i32>);

/// The day of a manifest, if it has enough files for a merge.
pub(super) fn crowded_day(manifest: &Manifest) -> Option<Day> {
    let is_crowded = manifest.file_count() >= FILES_MIN as i64;
    is_crowded.then(|| Day(manifest.first_day()))
}

/// Merges until the day has few small files, or another writer comes first. Returns the table as it is then.
pub(super) async fn run(
    destination: &Destination,
    mut table: Table,
    day: Day,
    buffer_bytes: usize,
) -> Result<Table, LakeError> {
    while let Some(files) = small_files(destination, &table, day).await? {
        let mut edit = destination.begin(&table);
        let mut output = Output {
            destination,
            table_folder: &table.folder,
            fingerprint: file_name::fingerprint_of(files[0].location()),
            day,
            limit_bytes: buffer_bytes.max(SMALL_BYTES as usize),
            schema: None,
            open: None,
            stored: Vec::new(),
        };
        for file in &files {
            output.append(file).await?;
        }
        output.store().await?;

        let file_count = files.len();
        edit.added = output.stored;
        edit.removal = Removal::Merged(files);
        let committed = destination.commit(table, &edit).await?;

        table = committed.table;
        if !committed.is_applied {
            break;
        }
        tracing::debug!(table = table.name, files = file_count, "merged");
    }
    Ok(table)
}

/// Small files of the day that share their columns, if there are enough.
async fn small_files(
    destination: &Destination,
    table: &Table,
    day: Day,
) -> Result<Option<Vec<DataFile>>, LakeError> {
    let manifests = destination.current_manifests(table).await?;
    let Some(manifest) = manifests.iter().find(|it| it.first_day() == day.0) else {
        return Ok(None);
    };

    let mut by_columns = BTreeMap::<String, Vec<DataFile>>::new();
    for entry in destination.entries(manifest).await? {
        let fingerprint = file_name::fingerprint_of(entry.file.location()).to_owned();
        let files = by_columns.entry(fingerprint).or_default();

        if entry.file.size_bytes() < SMALL_BYTES && files.len() < FILES_MAX {
            files.push(entry.file);
        }
    }
    Ok(by_columns.into_values().find(|it| it.len() >= FILES_MIN))
}

/// The files that a merge writes.
struct Output<'a> {
    destination: &'a Destination,
    table_folder: &'a str,
    fingerprint: &'a str,
    day: Day,
    /// The size at which a file ends, unless it is full before.
    limit_bytes: usize,
    schema: Option<TypePtr>,
    open: Option<OpenFile>,
    stored: Vec<DataFile>,
}

impl Output<'_> {
    async fn append(&mut self, file: &DataFile) -> Result<(), LakeError> {
        let location = file.location();
        let damaged = |error| LakeError::damaged(location, error);
        let bytes = self.destination.store.get_located(location).await?;
        let reader = SerializedFileReader::new(bytes).map_err(damaged)?;

        let metadata = reader.metadata().file_metadata();
        let own_schema = metadata.schema_descr().root_schema_ptr();
        let schema = self.schema.get_or_insert(own_schema.clone());
        if *schema != own_schema || metadata.num_rows() != file.row_count() {
            let why = "it is not the file that its manifest describes";
            return Err(LakeError::damaged(location, why));
        }

        for index in 0..reader.num_row_groups() {
            let mut open = match self.open.take() {
                Some(open) => open,
                None => OpenFile::new(&own_schema)?,
            };
            let row_group = reader.get_row_group(index).map_err(damaged)?;
            open.append_row_group(&*row_group).map_err(damaged)?;
            drop(row_group);

            let is_full = open.is_full() || open.written_bytes() >= self.limit_bytes;
            self.open = Some(open);
            if is_full {
                self.store().await?;
            }
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), LakeError> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        let Destination { env, store, .. } = self.destination;
        let file = open.finish()?;

        let name = file_name::of_data(env, self.table_folder, self.fingerprint);
        let location = store.location(&name);
        self.stored
            .push(DataFile::new(&location, self.day.0, &file));
        store.put(&name, file.bytes).await
    }
}
