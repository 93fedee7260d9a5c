//! Tests of the public API, with one file per format, and shorthands for its jobs.

mod avro;
mod fuzz;
mod json_schema;
mod limits;
mod numbers;
mod properties;
mod protobuf;
mod protobuf_clients;

use floe_model::schema::{JobError, JobOutput, ResolvedSchema, SchemaJob, SchemaType};
use floe_model::to_hex;
use proptest::test_runner::Config;

use crate::Parsers;

fn schema(schema_type: SchemaType, text: &str, imports: &[(&str, &str)]) -> ResolvedSchema {
    let imports = imports.iter();
    ResolvedSchema {
        schema_type,
        text: text.into(),
        imports: imports
            .map(|(name, text)| ((*name).into(), (*text).into()))
            .collect(),
    }
}

/// In the tests' JSON, single quotes stand for double quotes.
fn quotes(text: &str) -> String {
    text.replace('\'', "\"")
}

fn avro(text: &str) -> ResolvedSchema {
    schema(SchemaType::Avro, &quotes(text), &[])
}

fn json(text: &str) -> ResolvedSchema {
    schema(SchemaType::Json, &quotes(text), &[])
}

fn proto(text: &str) -> ResolvedSchema {
    schema(SchemaType::Protobuf, text, &[])
}

fn proto3(body: &str) -> ResolvedSchema {
    proto(&format!("syntax = 'proto3'; {body}"))
}

fn importing(mut schema: ResolvedSchema, name: &str, import: &ResolvedSchema) -> ResolvedSchema {
    schema.imports.extend(import.imports.clone());
    schema.imports.push((name.into(), import.text.clone()));
    schema
}

fn run(job: &SchemaJob) -> Result<JobOutput, JobError> {
    Parsers::default().run(job)
}

#[track_caller]
fn normalize(schema: &ResolvedSchema) -> (String, Option<String>) {
    match run(&SchemaJob::Normalize(schema.clone())) {
        Ok(JobOutput::Normalized {
            digest, printed, ..
        }) => (to_hex(&digest), printed),
        other => panic!("{other:?} for {}", schema.text),
    }
}

#[track_caller]
fn digest(schema: &ResolvedSchema) -> String {
    normalize(schema).0
}

fn sha256(normal_form: &str) -> String {
    to_hex(&<sha2::Sha256 as sha2::Digest>::digest(normal_form))
}

#[track_caller]
fn refusal(schema: &ResolvedSchema) -> String {
    match run(&SchemaJob::Normalize(schema.clone())) {
        Err(JobError::Invalid(message)) => message,
        other => panic!("{other:?} for {:.300}", schema.text),
    }
}

#[track_caller]
fn compare(reader: &ResolvedSchema, writer: &ResolvedSchema) -> Vec<String> {
    let (reader, writer) = (reader.clone(), writer.clone());
    match run(&SchemaJob::Compare { reader, writer }) {
        Ok(JobOutput::Compared(messages)) => messages,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn serialize(schema: &ResolvedSchema) -> ResolvedSchema {
    match run(&SchemaJob::Serialize(schema.clone())) {
        Ok(JobOutput::Serialized(text)) => ResolvedSchema {
            text: text.into(),
            ..schema.clone()
        },
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn decode(schema: &ResolvedSchema, payload: &[u8]) -> Result<String, String> {
    let (schema, payloads) = (schema.clone(), vec![payload.to_vec()]);
    match run(&SchemaJob::Decode { schema, payloads }) {
        Ok(JobOutput::Decoded(mut results)) => results.remove(0).map(|it| it.text),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn encode_as(
    schema: &ResolvedSchema,
    message: Option<&str>,
    document: &str,
) -> Result<Vec<u8>, String> {
    match run(&SchemaJob::Encode {
        schema: schema.clone(),
        message: message.map(String::from),
        documents: vec![quotes(document)],
    }) {
        Ok(JobOutput::Encoded(mut results)) => results.remove(0),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn encode(schema: &ResolvedSchema, document: &str) -> Result<Vec<u8>, String> {
    encode_as(schema, None, document)
}

#[track_caller]
fn assert_has(message: &str, part: &str) {
    assert!(message.contains(part), "'{part}' is not in '{message}'");
}

/// An empty `expected` means compatible. Anything else is part of one of the messages.
#[track_caller]
fn assert_compares(reader: &ResolvedSchema, writer: &ResolvedSchema, expected: &str) {
    let messages = compare(reader, writer).join("\n");
    assert!(
        messages.is_empty() == expected.is_empty() && messages.contains(expected),
        "expected '{expected}', got '{messages}'\nreader: {reader:?}\nwriter: {writer:?}"
    );
}

/// A few cases for every run. `PROPTEST_CASES` overrides the number.
fn cases(count: u32) -> Config {
    let is_overridden = std::env::var_os("PROPTEST_CASES").is_some();
    let default = Config::default();
    Config {
        cases: if is_overridden { default.cases } else { count },
        failure_persistence: None,
        ..default
    }
}

#[test]
fn the_parsers_can_move_to_another_thread() {
    let mut parsers: Box<dyn Send + std::any::Any> = Box::new(Parsers::default());
    let parsers = parsers.downcast_mut::<Parsers>().unwrap();
    assert!(parsers.run(&SchemaJob::Normalize(avro("'int'"))).is_ok());
}

#[test]
fn formats_do_not_mix() {
    assert_compares(
        &avro("{'type':'string'}"),
        &json("{'type':'string'}"),
        "has the format AVRO",
    );
    assert!(run(&SchemaJob::Serialize(avro("'int'"))).is_err());
}
