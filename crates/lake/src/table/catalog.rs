//! The interface to whatever knows the current metadata of tables, and a table that Floe can continue.

use floe_model::TopicName;
use futures::future::BoxFuture;

use super::manifest::DAY_FIELD_ID;
use super::metadata::{Change, FORMAT_VERSION, Metadata};
use super::position::{POSITION_PROPERTY, Position};
use super::schema::COLUMNS_PROPERTY;
use crate::rows::columns::Columns;
use crate::{LakeError, Store};

/// The current metadata of a table.
pub(crate) struct Loaded {
    pub(super) metadata: Metadata,
    /// The number of the metadata's file, if the catalog numbers them.
    pub(super) version: u64,
}

impl Loaded {
    /// Whether an exporter has created the table.
    pub(super) fn is_of_floe(&self) -> bool {
        self.metadata.properties.contains_key(POSITION_PROPERTY)
    }
}

/// Replaces the metadata of tables atomically. After any outcome of a change, only `load` tells what has happened.
pub(crate) trait Catalog: Send + Sync {
    /// Whether only Floe writes the tables, and therefore maintains them.
    fn is_exclusive(&self) -> bool;

    /// Makes sure that tables can be created.
    fn prepare(&self) -> BoxFuture<'_, Result<(), LakeError>>;

    /// The names that may be tables.
    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, LakeError>>;

    /// Returns `None` if the table does not exist.
    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Loaded>, LakeError>>;

    /// Creates a table, unless it exists.
    fn create<'a>(
        &'a self,
        name: &'a str,
        metadata: Metadata,
    ) -> BoxFuture<'a, Result<(), LakeError>>;

    /// Makes a change, unless the table has changed since `base` was loaded.
    fn commit<'a>(
        &'a self,
        base: &'a Table,
        change: &'a Change,
    ) -> BoxFuture<'a, Result<(), LakeError>>;
}

/// One version of a table that Floe can continue.
pub(crate) struct Table {
    pub(crate) name: String,
    /// The table's folder in the store.
    pub(crate) folder: String,
    pub(crate) position: Position,
    pub(crate) columns: Columns,
    pub(crate) metadata: Metadata,
    pub(super) version: u64,
}

impl Table {
    /// Returns the table, or the reason why Floe must not write to it.
    pub(super) fn open(name: &str, loaded: Loaded, store: &Store) -> Result<Self, String> {
        let Loaded { metadata, version } = loaded;
        let property = |name| metadata.properties.get(name).map(String::as_str);

        let position = property(POSITION_PROPERTY);
        let position = position.ok_or("Floe has not created it; choose another destination")?;
        let position = Position::parse(position)?;

        if metadata.format_version != FORMAT_VERSION {
            let found = metadata.format_version;
            return Err(format!(
                "it has Iceberg's format version {found}, and Floe writes only version {FORMAT_VERSION}"
            ));
        }
        let folder = store.name_of(&metadata.location).ok_or_else(|| {
            let location = &metadata.location;
            format!("its location {location:?} lies outside the destination; Iceberg stores absolute paths, so keep the table there")
        })?;

        let mapping = property(COLUMNS_PROPERTY).unwrap_or_default();
        let columns =
            Columns::from_schema(metadata.current_schema(), mapping, metadata.last_column_id);
        let columns = columns.filter(Columns::has_fixed).ok_or(
            "one of its floe_ columns or its property floe.columns was changed, or a column is required; undo that",
        )?;

        let fields = metadata.partition_fields();
        let is_by_day = fields[0]["transform"] == "day"
            && fields[0]["source-id"].as_i64() == columns.timestamp_id().map(i64::from)
            && fields[0]["field-id"] == DAY_FIELD_ID
            && fields[1].is_null();
        if !is_by_day {
            return Err(
                "it is no longer partitioned by days(floe_timestamp) alone; undo that".into(),
            );
        }

        Ok(Self {
            name: name.to_owned(),
            folder: folder.to_owned(),
            position,
            columns,
            metadata,
            version,
        })
    }

    /// The topic that the table copies.
    pub(crate) fn topic(&self) -> Result<TopicName, LakeError> {
        let topic = TopicName::new(&self.position.topic);
        topic.map_err(|error| {
            LakeError::stopped(&self.name, format!("its position is invalid: {error}"))
        })
    }

    /// Whether files that were written for `earlier` can still be added.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        self.metadata.table_uuid == earlier.metadata.table_uuid
            && self.position == earlier.position
            && self.columns == earlier.columns
    }
}
