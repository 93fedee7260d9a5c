//! Manifests, which list data files, and the list of a snapshot's manifests.
//!
//! The numbers are the field ids of Iceberg's specification, as in the two `.avsc` files.
//!
//! Invariants:
//! - Floe writes each entry's snapshot id and sequence number, so nothing depends on inheriting them.
//! - An entry of a manifest list is copied with all its fields, whoever wrote it.

use super::avro::{self, AvroError, Datum};
use super::metadata::Snapshot;
use crate::rows::file::EncodedFile;
use crate::rows::statistics::ColumnStatistics;

const ENTRY_SCHEMA: &str = include_str!("manifest_entry.avsc");
const LIST_SCHEMA: &str = include_str!("manifest_file.avsc");
/// The id of the only partition field, which is the day.
pub(crate) const DAY_FIELD_ID: i64 = 1000;

const ENTRY_STATUS: i64 = 0;
const ENTRY_SNAPSHOT_ID: i64 = 1;
const ENTRY_FILE: i64 = 2;
const ENTRY_SEQUENCE_NUMBER: i64 = 3;
const ENTRY_FILE_SEQUENCE_NUMBER: i64 = 4;

const FILE_PATH: i64 = 100;
const FILE_FORMAT: i64 = 101;
const FILE_PARTITION: i64 = 102;
const FILE_ROWS: i64 = 103;
const FILE_SIZE: i64 = 104;
const FILE_CONTENT: i64 = 134;
const FILE_VALUE_COUNTS: MapIds = MapIds::new(109, 119);
const FILE_NULL_COUNTS: MapIds = MapIds::new(110, 121);
const FILE_LOWER_BOUNDS: MapIds = MapIds::new(125, 126);
const FILE_UPPER_BOUNDS: MapIds = MapIds::new(128, 129);

const LIST_PATH: i64 = 500;
const LIST_LENGTH: i64 = 501;
const LIST_SPEC_ID: i64 = 502;
const LIST_SNAPSHOT_ID: i64 = 503;
const LIST_ADDED_FILES: i64 = 504;
const LIST_EXISTING_FILES: i64 = 505;
const LIST_DELETED_FILES: i64 = 506;
const LIST_PARTITIONS: i64 = 507;
const LIST_HAS_NULL_DAY: i64 = 509;
const LIST_FIRST_DAY: i64 = 510;
const LIST_LAST_DAY: i64 = 511;
const LIST_ADDED_ROWS: i64 = 512;
const LIST_EXISTING_ROWS: i64 = 513;
const LIST_DELETED_ROWS: i64 = 514;
const LIST_SEQUENCE_NUMBER: i64 = 515;
const LIST_MIN_SEQUENCE_NUMBER: i64 = 516;
const LIST_CONTENT: i64 = 517;

const STATUS_EXISTING: i64 = 0;
const STATUS_ADDED: i64 = 1;
/// The content of files and manifests that hold rows, and not deletions.
const CONTENT_DATA: i64 = 0;

/// A map from column ids. The id of its values follows that of its keys.
struct MapIds {
    field: i64,
    key: i64,
}

impl MapIds {
    const fn new(field: i64, key: i64) -> Self {
        Self { field, key }
    }

    fn of(
        &self,
        columns: &[ColumnStatistics],
        value: impl Fn(&ColumnStatistics) -> Option<Datum>,
    ) -> (i64, Datum) {
        let entries = columns.iter().filter_map(|column| {
            let key = (self.key, Datum::Long(column.id.into()));
            Some(Datum::Record(vec![key, (self.key + 1, value(column)?)]))
        });
        (self.field, Datum::Array(entries.collect()))
    }
}

/// The description of a Parquet file whose rows share a day.
#[derive(Clone, Debug)]
pub(crate) struct DataFile(Datum);

impl DataFile {
    pub(crate) fn new(location: &str, day: Option<i32>, file: &EncodedFile) -> Self {
        let day = day.map_or(Datum::Null, |day| Datum::Long(day.into()));
        let columns = &file.statistics;

        Self(Datum::Record(vec![
            (FILE_CONTENT, Datum::Long(CONTENT_DATA)),
            (FILE_PATH, Datum::Bytes(location.into())),
            (FILE_FORMAT, Datum::Bytes("PARQUET".into())),
            (FILE_PARTITION, Datum::Record(vec![(DAY_FIELD_ID, day)])),
            (FILE_ROWS, Datum::Long(file.row_count)),
            (FILE_SIZE, Datum::Long(file.bytes.len() as i64)),
            FILE_VALUE_COUNTS.of(columns, |_| Some(Datum::Long(file.row_count))),
            FILE_NULL_COUNTS.of(columns, |it| Some(Datum::Long(it.null_count))),
            FILE_LOWER_BOUNDS.of(columns, |it| it.lower.clone().map(Datum::Bytes)),
            FILE_UPPER_BOUNDS.of(columns, |it| it.upper.clone().map(Datum::Bytes)),
        ]))
    }

    pub(crate) fn location(&self) -> &str {
        self.0.field(FILE_PATH).text().unwrap_or_default()
    }

    pub(crate) fn size_bytes(&self) -> i64 {
        self.0.field(FILE_SIZE).long().unwrap_or(0)
    }

    pub(crate) fn day(&self) -> Option<i32> {
        let day = self.0.field(FILE_PARTITION).field(DAY_FIELD_ID).long()?;
        day.try_into().ok()
    }

    pub(crate) fn row_count(&self) -> i64 {
        self.0.field(FILE_ROWS).long().unwrap_or(0)
    }
}

/// A file in a manifest, with the snapshot that has added it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) file: DataFile,
    pub(crate) snapshot_id: i64,
    pub(crate) sequence_number: i64,
}

impl Entry {
    fn to_datum(&self, snapshot: &Snapshot) -> Datum {
        let status = if self.snapshot_id == snapshot.snapshot_id {
            STATUS_ADDED
        } else {
            STATUS_EXISTING
        };

        Datum::Record(vec![
            (ENTRY_STATUS, Datum::Long(status)),
            (ENTRY_SNAPSHOT_ID, Datum::Long(self.snapshot_id)),
            (ENTRY_SEQUENCE_NUMBER, Datum::Long(self.sequence_number)),
            (
                ENTRY_FILE_SEQUENCE_NUMBER,
                Datum::Long(self.sequence_number),
            ),
            (ENTRY_FILE, self.file.0.clone()),
        ])
    }
}

/// Reads a manifest that Floe has written.
pub(super) fn read_entries(bytes: &[u8]) -> Result<Vec<Entry>, AvroError> {
    let entries = avro::read(bytes)?.into_iter().map(|entry| {
        let number = |id| entry.field(id).long().ok_or(AvroError::Malformed);

        Ok(Entry {
            file: DataFile(entry.field(ENTRY_FILE).clone()),
            snapshot_id: number(ENTRY_SNAPSHOT_ID)?,
            sequence_number: number(ENTRY_SEQUENCE_NUMBER)?,
        })
    });
    entries.collect()
}

/// What the manifests of one snapshot have in common.
pub(super) struct ManifestWriter<'a> {
    pub(super) snapshot: &'a Snapshot,
    /// The table's schema, as JSON.
    pub(super) schema: String,
    /// The fields of its partitioning, as JSON.
    pub(super) spec: String,
    pub(super) spec_id: i32,
}

impl ManifestWriter<'_> {
    pub(super) fn encode(&self, entries: &[Entry]) -> Result<Vec<u8>, AvroError> {
        let spec_id = self.spec_id.to_string();
        let properties = [
            ["schema", &self.schema],
            ["partition-spec", &self.spec],
            ["partition-spec-id", &spec_id],
            ["format-version", "2"],
            ["content", "data"],
        ];

        let records = Vec::from_iter(entries.iter().map(|it| it.to_datum(self.snapshot)));
        avro::write(ENTRY_SCHEMA, &properties, &records)
    }

    /// Describes the manifest of these entries for the list.
    pub(super) fn describe(&self, location: &str, len_bytes: usize, entries: &[Entry]) -> Manifest {
        let snapshot = self.snapshot;
        let is_added = |entry: &&Entry| entry.snapshot_id == snapshot.snapshot_id;
        let (added, existing): (Vec<_>, Vec<_>) = entries.iter().partition(is_added);
        let rows = |entries: &[&Entry]| entries.iter().map(|it| it.file.row_count()).sum();
        let oldest = entries.iter().map(|it| it.sequence_number).min();

        let days = || entries.iter().map(|it| it.file.day());
        let bound = |day: Option<i32>| {
            day.map_or(Datum::Null, |day| Datum::Bytes(day.to_le_bytes().into()))
        };
        let summary = Datum::Record(vec![
            (
                LIST_HAS_NULL_DAY,
                Datum::Boolean(days().any(|it| it.is_none())),
            ),
            (LIST_FIRST_DAY, bound(days().flatten().min())),
            (LIST_LAST_DAY, bound(days().flatten().max())),
        ]);

        let numbers = [
            (LIST_LENGTH, len_bytes as i64),
            (LIST_SPEC_ID, self.spec_id.into()),
            (LIST_CONTENT, CONTENT_DATA),
            (LIST_SEQUENCE_NUMBER, snapshot.sequence_number),
            (LIST_MIN_SEQUENCE_NUMBER, oldest.unwrap_or(0)),
            (LIST_SNAPSHOT_ID, snapshot.snapshot_id),
            (LIST_ADDED_FILES, added.len() as i64),
            (LIST_EXISTING_FILES, existing.len() as i64),
            (LIST_DELETED_FILES, 0),
            (LIST_ADDED_ROWS, rows(&added)),
            (LIST_EXISTING_ROWS, rows(&existing)),
            (LIST_DELETED_ROWS, 0),
        ];
        let mut fields = Vec::from(numbers.map(|(id, number)| (id, Datum::Long(number))));
        fields.push((LIST_PATH, Datum::Bytes(location.into())));
        fields.push((LIST_PARTITIONS, Datum::Array(vec![summary])));
        Manifest(Datum::Record(fields))
    }
}

/// An entry of a manifest list.
#[derive(Clone, Debug)]
pub(crate) struct Manifest(Datum);

impl Manifest {
    pub(crate) fn location(&self) -> &str {
        self.0.field(LIST_PATH).text().unwrap_or_default()
    }

    /// Whether this snapshot has written the manifest.
    pub(crate) fn is_from(&self, snapshot: &Snapshot) -> bool {
        self.0.field(LIST_SNAPSHOT_ID).long() == Some(snapshot.snapshot_id)
    }

    /// The earliest day of its files.
    pub(crate) fn first_day(&self) -> Option<i32> {
        let Datum::Array(summaries) = self.0.field(LIST_PARTITIONS) else {
            return None;
        };
        let bound = summaries.first()?.field(LIST_FIRST_DAY).bytes()?;
        bound.try_into().ok().map(i32::from_le_bytes)
    }

    /// Whether a manifest of one day has a day before this one. Rows without a timestamp have none.
    pub(crate) fn is_before(&self, day: i32) -> bool {
        self.first_day().is_some_and(|own| own < day)
    }

    /// The number of its data files.
    pub(crate) fn file_count(&self) -> i64 {
        self.sum_if_data([LIST_ADDED_FILES, LIST_EXISTING_FILES])
    }

    /// The rows of its data files, including those that delete files hide.
    pub(crate) fn row_count(&self) -> i64 {
        self.sum_if_data([LIST_ADDED_ROWS, LIST_EXISTING_ROWS])
    }

    fn sum_if_data(&self, ids: [i64; 2]) -> i64 {
        if self.0.field(LIST_CONTENT).long() != Some(CONTENT_DATA) {
            return 0;
        }
        ids.iter().filter_map(|id| self.0.field(*id).long()).sum()
    }
}

pub(super) fn read_list(bytes: &[u8]) -> Result<Vec<Manifest>, AvroError> {
    Ok(avro::read(bytes)?.into_iter().map(Manifest).collect())
}

pub(super) fn encode_list(
    snapshot: &Snapshot,
    manifests: Vec<Manifest>,
) -> Result<Vec<u8>, AvroError> {
    let id = snapshot.snapshot_id.to_string();
    let parent = snapshot.parent_snapshot_id.map(|id| id.to_string());
    let sequence_number = snapshot.sequence_number.to_string();
    let properties = [
        ["snapshot-id", &id],
        ["parent-snapshot-id", parent.as_deref().unwrap_or("null")],
        ["sequence-number", &sequence_number],
        ["format-version", "2"],
    ];

    let records = Vec::from_iter(manifests.into_iter().map(|it| it.0));
    avro::write(LIST_SCHEMA, &properties, &records)
}
