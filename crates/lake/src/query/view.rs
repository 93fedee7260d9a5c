//! Writes the DuckDB view of a topic.
//!
//! Invariants:
//! - Producers choose the names of properties, so each one enters the statement only as a quoted identifier or literal.
//! - The statement is one line without control characters, so DuckDB's shell finds none of its own commands in it.

use floe_model::schema::ScalarType;

use super::properties::{PROPERTIES_MAX, Properties, Property, PropertyType};
use crate::rows::columns::{Column, ColumnKind, Columns, free_name, is_reserved};

/// The value of a row whose properties were noted. The inner condition keeps other text from DuckDB's JSON functions.
const OBJECT: &str = "CASE WHEN floe_schema_id IS NULL AND floe_error IS NULL AND json_valid(floe_value) \
     THEN CASE WHEN json_type(floe_value) = 'OBJECT' THEN floe_value END END";
const NOTES_MAX: usize = 10;

/// The column of a property.
struct Placement<'a> {
    property: &'a Property,
    name: String,
    /// The type of the column, if a schema's field has it too.
    shared: Option<ScalarType>,
}

fn placements<'a>(columns: &Columns, properties: &'a Properties) -> Vec<Placement<'a>> {
    let mut names: Vec<String> = columns.top.iter().map(|it| it.name.clone()).collect();
    let mut placements = Vec::new();

    for property in &properties.all {
        let shared = columns.top.iter().find_map(|it| share(it, property));
        placements.push(shared.unwrap_or_else(|| {
            let taken = names.iter().map(String::as_str);
            let name = free_name(&property.name, taken, is_reserved);
            names.push(name.clone());

            Placement {
                property,
                name,
                shared: None,
            }
        }));
    }
    placements
}

/// Puts a property into the column of a schema's field, so that a topic which gained a schema has one column for both.
fn share<'a>(column: &Column, property: &'a Property) -> Option<Placement<'a>> {
    use ScalarType::{Boolean, Double, Float, Int, Long, String};

    let ColumnKind::Scalar(scalar) = column.kind else {
        return None;
    };
    let is_compatible = match property.property_type {
        PropertyType::Unknown => true,
        PropertyType::Boolean => scalar == Boolean,
        PropertyType::String => scalar == String,
        PropertyType::Integer | PropertyType::Number => {
            matches!(scalar, Int | Long | Float | Double)
        }
        PropertyType::LargeInteger | PropertyType::HugeInteger => matches!(scalar, Int | Long),
        PropertyType::Nested | PropertyType::Mixed => false,
    };

    let is_shared = is_compatible && column.field.as_ref() == Some(&property.name);
    is_shared.then(|| Placement {
        property,
        name: column.name.clone(),
        shared: Some(scalar),
    })
}

impl Placement<'_> {
    fn extraction(&self) -> String {
        let pointer = self.property.name.replace('~', "~0").replace('/', "~1");
        let pointer = literal(&format!("/{pointer}"));

        let sql_type = match self.property.property_type {
            PropertyType::Nested | PropertyType::Mixed => {
                return format!("nullif(json_extract(floe_object, {pointer}), 'null')");
            }
            _ if self.shared == Some(ScalarType::Float) => "DOUBLE",
            PropertyType::Unknown | PropertyType::String => "VARCHAR",
            PropertyType::Boolean => "BOOLEAN",
            PropertyType::Integer | PropertyType::LargeInteger => "BIGINT",
            PropertyType::HugeInteger => "HUGEINT",
            PropertyType::Number => "DOUBLE",
        };
        format!("try_cast(json_extract_string(floe_object, {pointer}) AS {sql_type})")
    }
}

/// The later columns of a field that has changed between integers and floating-point numbers, as Avro allows. An aggregate
/// of the first column alone would leave out their rows.
fn later_numbers<'a>(columns: &'a Columns, first: &Column) -> Vec<&'a Column> {
    use ScalarType::{Double, Float, Int, Long};

    let is_number =
        |it: &Column| matches!(it.kind, ColumnKind::Scalar(Int | Long | Float | Double));
    if first.field.is_none() || !is_number(first) {
        return Vec::new();
    }

    let later = columns.top.iter().filter(|it| it.id > first.id);
    later
        .filter(|it| it.field == first.field && is_number(it))
        .collect()
}

/// The statement that creates the view `table` of these Parquet files.
pub(super) fn statement(
    table: &str,
    paths: &[String],
    columns: &Columns,
    properties: &Properties,
) -> String {
    let placements = placements(columns, properties);

    let mut selected = Vec::new();
    for column in &columns.top {
        let name = identifier(&column.name);
        let mut sources = vec![name.clone()];
        for later in later_numbers(columns, column) {
            sources.push(format!("{}::DOUBLE", identifier(&later.name)));
        }

        let sharing = placements.iter().find(|it| it.name == column.name);
        let sharing = sharing.filter(|it| it.property.property_type != PropertyType::Unknown);
        sources.extend(sharing.map(Placement::extraction));
        selected.push(format!("coalesce({}) AS {name}", sources.join(", ")));
    }
    for placement in placements.iter().filter(|it| it.shared.is_none()) {
        let name = identifier(&placement.name);
        selected.push(format!("{} AS {name}", placement.extraction()));
    }

    let paths = Vec::from_iter(paths.iter().map(|path| literal(&without_wildcards(path))));
    format!(
        "CREATE VIEW {} AS SELECT {} FROM (SELECT *, {OBJECT} AS floe_object \
         FROM read_parquet([{}], union_by_name = true, hive_partitioning = false));",
        identifier(table),
        selected.join(", "),
        paths.join(", "),
    )
}

/// Names the fields and properties that a query could miss or misread.
pub(super) fn notes(columns: &Columns, properties: &Properties) -> Vec<String> {
    let mut notes = columns.renamed_fields();
    for column in &columns.top {
        for later in later_numbers(columns, column) {
            let (first, later) = (&column.name, &later.name);
            notes.push(format!(
                "the column {first:?} also has the numbers of {later:?}"
            ));
        }
    }

    for placement in placements(columns, properties) {
        let property = &placement.property.name;
        if placement.shared.is_none() && placement.name != *property {
            let column = &placement.name;
            notes.push(format!(
                "the property {property:?} is in the column {column:?}"
            ));
        }
        if placement.property.property_type == PropertyType::Mixed {
            notes.push(format!(
                "the property {property:?} has values of several types, so its column is JSON, which compares as text; use try_cast for numbers"
            ));
        }
    }

    notes.truncate(NOTES_MAX);
    if properties.is_incomplete {
        notes.push(format!(
            "some properties are only in floe_value, because there are over {PROPERTIES_MAX} or their names are unusable"
        ));
    }
    notes
}

/// Column names contain no control characters.
fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn literal(text: &str) -> String {
    let mut sql = String::from("'");
    for character in text.chars() {
        match character {
            '\'' => sql.push_str("''"),
            _ if character.is_control() => {
                sql.push_str(&format!("' || chr({}) || '", u32::from(character)));
            }
            _ => sql.push(character),
        }
    }
    sql + "'"
}

/// DuckDB reads each path as a pattern.
fn without_wildcards(path: &str) -> String {
    let escaped = path.chars().map(|character| match character {
        '*' | '?' | '[' => format!("[{character}]"),
        _ => character.to_string(),
    });
    escaped.collect()
}
