//! The conversions of the Avro codec. `crates/registry/tests/api` tests it with a registry, and against fastavro.

mod compatibility;
mod payloads;
mod unions;
mod values;

use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::fault::{Cause, Result};
use super::mapping::Mapping;
use super::parse::parse;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Paid {
    a: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Refunded {
    a: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order<T> {
    a: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    New,
    Sent,
}

fn record(name: &str, field_type: impl Into<Json>) -> Json {
    json!({"type": "record", "name": name, "fields": [{"name": "a", "type": field_type.into()}]})
}

fn payments() -> Json {
    json!([record("Paid", "long"), record("Refunded", "long")])
}

fn status() -> Json {
    json!({"type": "enum", "name": "Status", "symbols": ["New", "Sent"]})
}

fn fixed(name: &str, size: usize) -> Json {
    json!({"type": "fixed", "name": name, "size": size})
}

fn decimal(precision: u32) -> Json {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 2})
}

fn mapping<T: Serialize>(schema: &Json) -> Mapping<T> {
    Mapping::new(parse(&schema.to_string(), []).unwrap())
}

fn write<T: Serialize>(schema: &Json, value: &T) -> Result<Vec<u8>> {
    mapping(schema).encode(value)
}

fn read<T: Serialize + DeserializeOwned>(schema: &Json, payload: &[u8]) -> Result<T> {
    mapping(schema).decode(None, payload)
}

fn read_as<T: Serialize + DeserializeOwned>(
    writer: &Json,
    reader: &Json,
    payload: &[u8],
) -> Result<T> {
    let writer = parse(&writer.to_string(), []).unwrap();
    mapping(reader).decode(Some(&writer), payload)
}

#[track_caller]
fn converts<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    schema: &Json,
    value: &T,
    payload: &[u8],
) {
    assert_eq!(write(schema, value).unwrap(), payload);
    assert_eq!(&read::<T>(schema, payload).unwrap(), value);
}

#[track_caller]
fn fails<T: Debug>(outcome: Result<T>, cause: Cause) {
    let fault = outcome.unwrap_err();
    assert_eq!(fault.cause, cause, "{fault}");
}
