//! If a comparison reports compatibility, the reader accepts generated records of the writer.

use apache_avro::reader::datum::GenericDatumReader;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json as value};

use super::*;

/// A source of small choices. Two schemas from almost the same choices are often compatible.
struct Choices(std::vec::IntoIter<u8>);

impl Choices {
    fn below(&mut self, count: usize) -> usize {
        usize::from(self.0.next().unwrap_or(0)) % count
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

/// The choices for a writer, for a reader that differs in one of them, and for records.
fn choices() -> impl Strategy<Value = [Vec<u8>; 3]> {
    let bytes = |length| prop::collection::vec(any::<u8>(), length);
    (bytes(40), 0..12usize, any::<u8>(), bytes(400)).prop_map(
        |(writer, position, byte, records)| {
            let mut reader = writer.clone();
            reader[position] = byte;
            [writer, reader, records]
        },
    )
}

fn avro_type(choices: &mut Choices, path: &str) -> Value {
    let name = format!("T{path}");
    let inner = |choices: &mut Choices, step: &str| avro_type(choices, &format!("{path}{step}"));
    match choices.below(if path.len() < 3 { 8 } else { 2 }) {
        0 => choices
            .pick(&["int", "long", "float", "double", "string", "boolean"])
            .into(),
        1 => {
            value!({"type": "enum", "name": name, "symbols": (["A", "B", "C"][..=choices.below(3)])})
        }
        2 => value!({"type": "array", "items": inner(choices, "i")}),
        3 => value!({"type": "map", "values": inner(choices, "v")}),
        4 => match inner(choices, "u") {
            union @ Value::Array(_) => union,
            branch => value!(["null", branch]),
        },
        _ => {
            let mut fields = Vec::new();
            for name in ["a", "b"] {
                match choices.below(4) {
                    0 => {}
                    1 => fields.push(value!({"name": name, "type": "long", "default": 7})),
                    _ => fields.push(value!({"name": name, "type": inner(choices, name)})),
                }
            }
            value!({"type": "record", "name": name, "fields": fields})
        }
    }
}

fn avro_record(choices: &mut Choices, schema: &Value) -> Value {
    if let Value::Array(branches) = schema {
        let branch = choices.pick(branches);
        return avro_record(choices, &branch);
    }
    match schema.get("type").unwrap_or(schema).as_str().unwrap() {
        "null" => Value::Null,
        "int" => i32::MIN.into(),
        "long" => i64::MAX.into(),
        "float" | "double" => 0.5.into(),
        "string" => "text".into(),
        "boolean" => true.into(),
        "enum" => choices.pick(schema["symbols"].as_array().unwrap()),
        "array" => value!([avro_record(choices, &schema["items"])]),
        "map" => value!({"k": avro_record(choices, &schema["values"])}),
        _ => {
            let fields = schema["fields"].as_array().unwrap().iter();
            fields
                .map(|it| {
                    (
                        it["name"].as_str().unwrap(),
                        avro_record(choices, &it["type"]),
                    )
                })
                .collect()
        }
    }
}

/// It leaves out the three changes that are accepted only because Confluent accepts them.
fn json_type(choices: &mut Choices, depth: usize) -> Value {
    let mut schema = value!({});
    for _ in 0..=choices.below(3) {
        let mut inner = || json_type(choices, depth + 1);
        let (first, second) = if depth < 2 {
            (inner(), inner())
        } else {
            (true.into(), false.into())
        };
        let (keyword, content) = match choices.below(16) {
            0 | 1 => (
                "type",
                choices
                    .pick(&["integer", "number", "string", "array", "object"])
                    .into(),
            ),
            2 => (
                choices.pick(&["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]),
                choices.below(3).into(),
            ),
            3 => (
                choices.pick(&[
                    "minLength",
                    "maxLength",
                    "minItems",
                    "maxItems",
                    "maxProperties",
                ]),
                choices.below(3).into(),
            ),
            4 => (
                "enum",
                choices.pick(&[value!([1]), value!([1, "a", null]), value!([0.5, true])]),
            ),
            5 => ("required", value!([choices.pick(&["a", "b"])])),
            6 | 7 => ("properties", value!({choices.pick(&["a", "b"]): first})),
            8 => (
                "patternProperties",
                value!({choices.pick(&["a", "[ab]"]): first}),
            ),
            9 | 10 => (
                choices.pick(&["additionalProperties", "additionalItems"]),
                choices.pick(&[first, false.into()]),
            ),
            11 => (
                "items",
                choices.pick(&[
                    first.clone(),
                    value!([first, second]),
                    value!({"$ref": "#"}),
                ]),
            ),
            12 => (
                choices.pick(&["not", "if", "then", "contains", "propertyNames"]),
                first,
            ),
            13 => ("multipleOf", (1 + choices.below(3)).into()),
            _ => (choices.pick(&["anyOf", "allOf"]), value!([first, second])),
        };
        schema[keyword] = content;
    }
    schema
}

fn json_document(choices: &mut Choices, depth: usize) -> Value {
    let (kind, count) = (
        choices.below(if depth < 2 { 4 } else { 2 }),
        choices.below(3),
    );
    match kind {
        0 => choices.pick(&[value!(0), value!(1), value!(2), value!(3), value!(0.5)]),
        1 => choices.pick(&[
            value!(null),
            value!(true),
            value!(""),
            value!("a"),
            value!("abc"),
        ]),
        2 => (0..count)
            .map(|_| json_document(choices, depth + 1))
            .collect(),
        _ => (0..count)
            .map(|_| {
                (
                    choices.pick(&["a", "b", "c"]),
                    json_document(choices, depth + 1),
                )
            })
            .collect(),
    }
}

fn proto_field() -> impl Strategy<Value = (String, String)> {
    let types = vec![
        ("int32", "-1"),
        ("uint64", "5"),
        ("bool", "true"),
        ("sint32", "-1"),
        ("sint64", "-1"),
        ("fixed32", "1"),
        ("sfixed32", "-1"),
        ("fixed64", "1"),
        ("float", "0.5"),
        ("double", "0.5"),
        ("string", "'a'"),
        ("N", "{}"),
    ];
    (
        select(vec!["optional", "required", "repeated"]),
        select(types),
    )
        .prop_map(|(label, (name, sample))| {
            let sample = if label == "repeated" {
                format!("[{sample}]")
            } else {
                sample.into()
            };
            let packed = label == "repeated" && !["string", "N"].contains(&name);
            let option = if packed { "[packed = true]" } else { "" };
            (
                format!("message M {{ {label} {name} f = 1 {option}; }} message N {{}}"),
                format!("{{'f':{sample}}}"),
            )
        })
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn avro_readers_resolve_the_records_of_compatible_writers([writer, reader, records] in choices()) {
        let [writer, reader] = [writer, reader].map(|it| avro_type(&mut Choices(it.into_iter()), ""));
        let [written, read] = [&writer, &reader].map(|it| avro(&it.to_string()));
        let record = avro_record(&mut Choices(records.into_iter()), &writer);
        let payload = encode(&written, &record.to_string()).unwrap();
        let shown: Value = serde_json::from_str(&decode(&written, &payload).unwrap()).unwrap();
        prop_assert_eq!(shown, record);
        if compare(&read, &written).is_empty() {
            let [written, read] = [written, read].map(|it| apache_avro::Schema::parse_str(&it.text).unwrap());
            let resolver = GenericDatumReader::builder(&written).reader_schema(&read).build().unwrap();
            let resolved = resolver.read_value(&mut &payload[..]);
            prop_assert!(resolved.is_ok(), "{resolved:?}\nreader: {reader}\nwriter: {writer}");
        }
    }

    #[test]
    fn json_readers_validate_the_documents_of_compatible_writers([writer, reader, records] in choices()) {
        let [writer, reader] = [writer, reader].map(|it| json_type(&mut Choices(it.into_iter()), 0));
        let mut annotated = writer.clone();
        annotated["title"] = "x".into();
        let [written, read, annotated] = [&writer, &reader, &annotated].map(|it| json(&it.to_string()));
        assert_compares(&annotated, &written, "");
        if compare(&read, &written).is_empty() {
            let [written, read] = [&writer, &reader].map(|it| jsonschema::draft7::new(it).unwrap());
            let mut choices = Choices(records.into_iter());
            for document in (0..60).map(|_| json_document(&mut choices, 0)) {
                let is_accepted = !written.is_valid(&document) || read.is_valid(&document);
                prop_assert!(is_accepted, "{document}\nreader: {reader}\nwriter: {writer}");
            }
        }
    }

    #[test]
    fn protobuf_readers_decode_the_records_of_compatible_writers((reader, _) in proto_field(), (writer, record) in proto_field()) {
        let payload = encode(&proto(&writer), &record).unwrap();
        let is_compatible = compare(&proto(&reader), &proto(&writer)).is_empty();
        prop_assert!(!is_compatible || decode(&proto(&reader), &payload).is_ok());
    }

    #[test]
    fn decimals_keep_every_digit(unscaled: i128) {
        let schema = avro("{'type':'fixed','name':'D','size':16,'logicalType':'decimal','precision':39}");
        let text = format!("\"{unscaled}\"");
        prop_assert_eq!(encode(&schema, &text).unwrap(), unscaled.to_be_bytes());
        prop_assert_eq!(decode(&schema, &unscaled.to_be_bytes()).unwrap(), text);
    }
}
