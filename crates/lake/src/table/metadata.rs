//! The JSON document that describes a table, and the change that a commit makes to it.
//!
//! It has only what Floe writes or needs, so it must never be written back to a table that others can change.

use std::collections::BTreeMap;

use floe_model::to_hex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::manifest::DAY_FIELD_ID;
use super::position::{POSITION_PROPERTY, Position};
use super::schema::COLUMNS_PROPERTY;
use crate::rows::columns::Columns;
use crate::rows::fixed::{DAY_MS, TIMESTAMP};

pub(super) const FORMAT_VERSION: i32 = 2;
/// How long a snapshot stays after its replacement, so that running queries keep their files.
const SNAPSHOT_AGE_MS_MAX: i64 = DAY_MS;
/// Bounds the document if commits are frequent.
const SNAPSHOTS_MAX: usize = 500;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Metadata {
    pub(super) format_version: i32,
    pub(super) table_uuid: String,
    pub(super) location: String,
    pub(super) last_sequence_number: i64,
    pub(super) last_updated_ms: i64,
    pub(super) last_column_id: i32,
    pub(super) current_schema_id: i64,
    pub(super) schemas: Vec<Value>,
    pub(super) default_spec_id: i32,
    pub(super) partition_specs: Vec<Value>,
    last_partition_id: i64,
    default_sort_order_id: i64,
    sort_orders: Vec<Value>,
    pub(super) properties: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_snapshot_id: Option<i64>,
    pub(super) refs: BTreeMap<String, Value>,
    pub(crate) snapshots: Vec<Snapshot>,
    snapshot_log: Vec<LogEntry>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Snapshot {
    pub(super) snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parent_snapshot_id: Option<i64>,
    pub(super) sequence_number: i64,
    pub(super) timestamp_ms: i64,
    pub(crate) manifest_list: String,
    pub(super) summary: BTreeMap<String, String>,
    pub(super) schema_id: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LogEntry {
    snapshot_id: i64,
    timestamp_ms: i64,
}

/// What one commit does.
pub(crate) struct Change {
    pub(super) snapshot: Snapshot,
    /// The new schema, if the columns have changed.
    pub(super) schema: Option<Value>,
    pub(super) last_column_id: i32,
    pub(super) properties: BTreeMap<String, String>,
}

/// The properties in which a table holds the exporter's state.
pub(super) fn own_properties(position: &Position, columns: &Columns) -> BTreeMap<String, String> {
    BTreeMap::from([
        (POSITION_PROPERTY.to_owned(), position.to_json()),
        (COLUMNS_PROPERTY.to_owned(), columns.to_property()),
    ])
}

impl Metadata {
    /// A table with the fixed columns and without a snapshot.
    pub(super) fn new(
        location: String,
        position: &Position,
        random: [u8; 16],
        now_ms: i64,
    ) -> Self {
        let columns = Columns::fixed();
        let day = json!({
            "name": format!("{TIMESTAMP}_day"),
            "transform": "day",
            "source-id": columns.timestamp_id(),
            "field-id": DAY_FIELD_ID,
        });

        Self {
            format_version: FORMAT_VERSION,
            table_uuid: uuid(random),
            location,
            last_updated_ms: now_ms,
            last_column_id: columns.last_id,
            schemas: vec![columns.to_schema(0)],
            partition_specs: vec![json!({ "spec-id": 0, "fields": [day] })],
            last_partition_id: DAY_FIELD_ID,
            sort_orders: vec![json!({ "order-id": 0, "fields": [] })],
            properties: own_properties(position, &columns),
            ..Self::default()
        }
    }

    pub(crate) fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id?)
    }

    pub(super) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|it| it.snapshot_id == id)
    }

    pub(super) fn current_schema(&self) -> &Value {
        let mut schemas = self.schemas.iter();
        let current = schemas.find(|it| it["schema-id"] == self.current_schema_id);
        current.unwrap_or(&Value::Null)
    }

    pub(super) fn next_schema_id(&self) -> i64 {
        let ids = self
            .schemas
            .iter()
            .filter_map(|it| it["schema-id"].as_i64());
        ids.max().map_or(0, |last| last + 1)
    }

    /// The fields by which new files are partitioned.
    pub(super) fn partition_fields(&self) -> &Value {
        let mut specs = self.partition_specs.iter();
        let current = specs.find(|it| it["spec-id"] == self.default_spec_id);
        current.map_or(&Value::Null, |spec| &spec["fields"])
    }

    pub(super) fn apply(&mut self, change: &Change) {
        let snapshot = &change.snapshot;
        self.schemas.extend(change.schema.clone());
        self.current_schema_id = snapshot.schema_id.unwrap_or(self.current_schema_id);
        self.last_column_id = change.last_column_id;
        self.properties.extend(change.properties.clone());

        let main = json!({ "snapshot-id": snapshot.snapshot_id, "type": "branch" });
        self.refs.insert("main".to_owned(), main);
        self.current_snapshot_id = Some(snapshot.snapshot_id);
        self.last_sequence_number = snapshot.sequence_number;
        self.last_updated_ms = snapshot.timestamp_ms;

        self.snapshots.push(snapshot.clone());
        self.snapshot_log.push(LogEntry {
            snapshot_id: snapshot.snapshot_id,
            timestamp_ms: snapshot.timestamp_ms,
        });
    }

    /// Forgets old snapshots, and the schemas that only they had. The snapshots must form one line.
    pub(super) fn expire_snapshots(&mut self) {
        let limit_ms = self.last_updated_ms - SNAPSHOT_AGE_MS_MAX;
        let successors = self.snapshots.iter().skip(1);
        let old_count = successors
            .take_while(|it| it.timestamp_ms < limit_ms)
            .count();
        let excess = self.snapshots.len().saturating_sub(SNAPSHOTS_MAX);

        let expired_count = old_count.max(excess);
        self.snapshots.drain(..expired_count);
        let log_excess = self.snapshot_log.len().saturating_sub(self.snapshots.len());
        self.snapshot_log.drain(..log_excess);

        let oldest_id = self.snapshots.first().and_then(|it| it.schema_id);
        self.schemas
            .retain(|it| it["schema-id"].as_i64() >= oldest_id);
    }
}

/// A UUID of version 4.
fn uuid(mut random: [u8; 16]) -> String {
    random[6] = random[6] & 0x0f | 0x40;
    random[8] = random[8] & 0x3f | 0x80;

    let parts = [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| to_hex(&random[range]));
    parts.join("-")
}
