//! Converts a table's columns to and from Iceberg's JSON.
//!
//! The property `floe.columns` adds what Iceberg has no place for: which field fills each column, and which strings are
//! JSON text. It names columns by id, so other writers may rename them.
//!
//! Invariant: columns that other writers have added are kept as they are, and get no values.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::schema::ScalarType;
use floe_model::to_hex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::rows::columns::{Column, ColumnKind, Columns};

pub(super) const COLUMNS_PROPERTY: &str = "floe.columns";
const FINGERPRINT_BYTES: usize = 8;
/// The names of all types but decimals. JSON text is a string too.
const TYPE_NAMES: [(ScalarType, &str); 10] = [
    (ScalarType::Boolean, "boolean"),
    (ScalarType::Int, "int"),
    (ScalarType::Long, "long"),
    (ScalarType::Float, "float"),
    (ScalarType::Double, "double"),
    (ScalarType::Date, "date"),
    (ScalarType::Timestamp, "timestamptz"),
    (ScalarType::LocalTimestamp, "timestamp"),
    (ScalarType::String, "string"),
    (ScalarType::Bytes, "binary"),
];

/// The content of the property.
#[derive(Default, Serialize, Deserialize)]
struct Mapping {
    fields: BTreeMap<i32, String>,
    json: BTreeSet<i32>,
}

impl Mapping {
    fn add(&mut self, column: &Column) {
        if let Some(field) = &column.field {
            self.fields.insert(column.id, field.clone());
        }
        if column.kind == ColumnKind::Scalar(ScalarType::Json) {
            self.json.insert(column.id);
        }
        for child in column.children() {
            self.add(child);
        }
    }
}

impl Columns {
    pub(super) fn to_schema(&self, schema_id: i64) -> Value {
        let mut schema = struct_json(&self.top);
        schema["schema-id"] = schema_id.into();
        schema
    }

    pub(super) fn to_property(&self) -> String {
        let mut mapping = Mapping::default();
        for column in &self.top {
            mapping.add(column);
        }
        json!(mapping).to_string()
    }

    /// Files with the same fingerprint have the same Parquet schema.
    pub(crate) fn fingerprint(&self) -> String {
        let digest = Sha256::digest(struct_json(&self.top).to_string());
        to_hex(&digest[..FINGERPRINT_BYTES])
    }

    /// Returns `None` if the schema or the property is invalid, or if the table has a required column.
    pub(super) fn from_schema(schema: &Value, property: &str, last_id: i32) -> Option<Self> {
        let mapping: Mapping = serde_json::from_str(property).ok()?;
        let fixed = Self::fixed();

        let mut top = Vec::new();
        for field in schema["fields"].as_array()? {
            let is_fixed = fixed.top.iter().any(|it| field["name"] == it.name);
            top.push(parse_field(field, &mapping, is_fixed)?);
        }
        Some(Self { top, last_id })
    }
}

fn struct_json(columns: &[Column]) -> Value {
    let fields = columns.iter().map(|column| {
        let mut field = column.attributes.clone();
        field.insert("id".to_owned(), column.id.into());
        field.insert("name".to_owned(), column.name.as_str().into());
        field.insert("required".to_owned(), false.into());
        field.insert("type".to_owned(), type_json(&column.kind));
        field
    });
    json!({ "type": "struct", "fields": Vec::from_iter(fields) })
}

fn type_json(kind: &ColumnKind) -> Value {
    match kind {
        ColumnKind::Scalar(ScalarType::Decimal { precision, scale }) => {
            format!("decimal({precision}, {scale})").into()
        }
        ColumnKind::Scalar(scalar) => {
            let named = TYPE_NAMES.iter().find(|(known, _)| known == scalar);
            named.map_or("string", |(_, name)| name).into()
        }
        ColumnKind::List(element) => json!({
            "type": "list",
            "element-id": element.id,
            "element": type_json(&element.kind),
            "element-required": false,
        }),
        ColumnKind::Map { key, value } => json!({
            "type": "map",
            "key-id": key.id,
            "key": type_json(&key.kind),
            "value-id": value.id,
            "value": type_json(&value.kind),
            "value-required": false,
        }),
        ColumnKind::Struct(columns) => struct_json(columns),
        ColumnKind::Foreign(json) => json.clone(),
    }
}

fn parse_field(json: &Value, mapping: &Mapping, is_fixed: bool) -> Option<Column> {
    let mut attributes = json.as_object()?.clone();
    let id = attributes.remove("id")?.as_i64()?.try_into().ok()?;
    let name = attributes.remove("name")?.as_str()?.to_owned();
    let type_json = attributes.remove("type")?;
    if attributes.remove("required")?.as_bool()? {
        return None;
    }

    let field = mapping.fields.get(&id).cloned();
    let kind = if is_fixed || field.is_some() {
        parse_type(&type_json, id, mapping, is_fixed)?
    } else {
        ColumnKind::Foreign(type_json)
    };
    Some(Column {
        id,
        name,
        kind,
        field,
        attributes,
    })
}

fn parse_type(json: &Value, id: i32, mapping: &Mapping, is_fixed: bool) -> Option<ColumnKind> {
    let part = |name: &str| {
        let id = json[format!("{name}-id")].as_i64()?.try_into().ok()?;
        let kind = parse_type(&json[name], id, mapping, is_fixed)?;
        Some(Box::new(Column::new(id, name, kind)))
    };

    Some(match json["type"].as_str() {
        Some("list") => ColumnKind::List(part("element")?),
        Some("map") => ColumnKind::Map {
            key: part("key")?,
            value: part("value")?,
        },
        Some(_) => {
            let fields = json["fields"].as_array()?.iter();
            let columns = fields.map(|field| parse_field(field, mapping, is_fixed));
            ColumnKind::Struct(columns.collect::<Option<_>>()?)
        }
        None if mapping.json.contains(&id) => ColumnKind::Scalar(ScalarType::Json),
        None => ColumnKind::Scalar(parse_scalar(json.as_str()?)?),
    })
}

fn parse_scalar(name: &str) -> Option<ScalarType> {
    let Some(digits) = name.strip_prefix("decimal(") else {
        let named = TYPE_NAMES.iter().find(|(_, known)| *known == name);
        return named.map(|(scalar, _)| *scalar);
    };

    let (precision, scale) = digits.strip_suffix(')')?.split_once(',')?;
    Some(ScalarType::Decimal {
        precision: precision.trim().parse().ok().filter(|it| *it <= 38)?,
        scale: scale.trim().parse().ok()?,
    })
}
