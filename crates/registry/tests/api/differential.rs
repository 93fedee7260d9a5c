//! Compares the Avro codec of the Rust client with Python's fastavro, on schemas and values that seeds generate.
//!
//! `tests/schemas/differential.py` describes each value, and a [`Model`] makes the same calls to serde as a derived type
//! for it would. The codec must write fastavro's bytes, and read them as fastavro does with each version of the schema.

use std::cell::RefCell;
use std::fmt::{self, Debug};
use std::process::Command;

use bytes::Bytes;
use floe_client::typed::{Codec, CodecError};
use floe_client::{Client, Message};
use serde::de::{self, DeserializeSeed, Error as _, VariantAccess as _};
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::typed::{client_of, message};
use super::*;

/// These take a few seconds. `FLOE_TEST_AVRO_SEEDS` sets another number.
const SEEDS: u64 = 200;

#[derive(Deserialize)]
struct Case {
    seed: u64,
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    schema: String,
    samples: Vec<Sample>,
}

#[derive(Deserialize)]
struct Sample {
    typed: Model,
    /// A value with NaN or an infinity has none.
    json: Option<String>,
    payload: Vec<u8>,
    /// One for each version.
    readings: Vec<Reading>,
}

#[derive(Deserialize)]
enum Reading {
    Value { typed: Model, json: Option<String> },
    Refused,
    Unspecified,
}

#[derive(Clone, Debug, Deserialize)]
enum Model {
    Null,
    Boolean(bool),
    Int(i32),
    Long(i64),
    /// Bits, so that NaN and the sign of zero count.
    Float(u32),
    Double(u64),
    Bytes(Vec<u8>),
    String(String),
    Symbol {
        name: String,
        symbol: String,
    },
    Array(Vec<Self>),
    Map(Vec<(String, Self)>),
    Struct {
        name: String,
        fields: Vec<(String, Self)>,
    },
    Optional(Option<Box<Self>>),
    Variant {
        variants: Vec<String>,
        position: usize,
        content: Box<Self>,
    },
}

/// It deserializes only from the value of `EXPECTED`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Typed(Model);

thread_local! {
    static EXPECTED: RefCell<Model> = const { RefCell::new(Model::Null) };
}

fn leaked(text: &str) -> &'static str {
    text.to_owned().leak()
}

fn all_leaked<'a>(texts: impl IntoIterator<Item = &'a String>) -> &'static [&'static str] {
    Vec::from_iter(texts.into_iter().map(|it| leaked(it))).leak()
}

impl Serialize for Model {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Boolean(value) => value.serialize(serializer),
            Self::Int(value) => value.serialize(serializer),
            Self::Long(value) => value.serialize(serializer),
            Self::Float(bits) => f32::from_bits(*bits).serialize(serializer),
            Self::Double(bits) => f64::from_bits(*bits).serialize(serializer),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::String(text) => text.serialize(serializer),
            Self::Symbol { name, symbol } => {
                serializer.serialize_unit_variant(leaked(name), 0, leaked(symbol))
            }
            Self::Array(items) => items.serialize(serializer),
            Self::Map(entries) => {
                serializer.collect_map(entries.iter().map(|entry| (&entry.0, &entry.1)))
            }
            Self::Optional(content) => content.serialize(serializer),
            Self::Struct { name, fields } => {
                let mut record = serializer.serialize_struct(leaked(name), fields.len())?;
                for (name, value) in fields {
                    record.serialize_field(leaked(name), value)?;
                }
                record.end()
            }
            Self::Variant {
                variants,
                position,
                content,
            } => {
                let name = leaked(&variants[*position]);
                match **content {
                    Self::Null => {
                        serializer.serialize_unit_variant("Choice", *position as u32, name)
                    }
                    _ => serializer.serialize_newtype_variant(
                        "Choice",
                        *position as u32,
                        name,
                        content,
                    ),
                }
            }
        }
    }
}

impl<'de> Deserialize<'de> for Typed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let expected = EXPECTED.with_borrow(Model::clone);
        DeserializeSeed::deserialize(&expected, deserializer)?;
        Ok(Self(expected))
    }
}

fn same<T: PartialEq + Debug + ?Sized, E: de::Error>(read: &T, expected: &T) -> Result<(), E> {
    if read != expected {
        return Err(E::custom(format_args!(
            "read {read:?} instead of {expected:?}"
        )));
    }
    Ok(())
}

impl<'de> DeserializeSeed<'de> for &Model {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self {
            Model::Null => <()>::deserialize(from),
            Model::Boolean(value) => same(&bool::deserialize(from)?, value),
            Model::Int(value) => same(&i32::deserialize(from)?, value),
            Model::Long(value) => same(&i64::deserialize(from)?, value),
            Model::Float(bits) => same(&f32::deserialize(from)?.to_bits(), bits),
            Model::Double(bits) => same(&f64::deserialize(from)?.to_bits(), bits),
            Model::Bytes(bytes) => same(&Bytes::deserialize(from)?[..], &bytes[..]),
            Model::String(text) => same(&String::deserialize(from)?, text),
            Model::Symbol { name, symbol } => {
                from.deserialize_enum(leaked(name), all_leaked([symbol]), self)
            }
            Model::Array(_) => from.deserialize_seq(self),
            Model::Map(_) => from.deserialize_map(self),
            Model::Struct { name, fields } => from.deserialize_struct(
                leaked(name),
                all_leaked(fields.iter().map(|it| &it.0)),
                self,
            ),
            Model::Optional(_) => from.deserialize_option(self),
            Model::Variant { variants, .. } => {
                from.deserialize_enum("Choice", all_leaked(variants), self)
            }
        }
    }
}

impl<'de> de::Visitor<'de> for &Model {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }

    fn visit_none<E: de::Error>(self) -> Result<(), E> {
        match self {
            Model::Optional(None) => Ok(()),
            _ => Err(E::invalid_type(de::Unexpected::Unit, &self)),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self {
            Model::Optional(Some(content)) => DeserializeSeed::deserialize(&**content, from),
            _ => Err(D::Error::invalid_type(de::Unexpected::Option, &self)),
        }
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut read: A) -> Result<(), A::Error> {
        let Model::Array(items) = self else {
            return Err(A::Error::invalid_type(de::Unexpected::Seq, &self));
        };

        for item in items {
            same(&read.next_element_seed(item)?, &Some(()))?;
        }
        same(&read.next_element::<de::IgnoredAny>()?, &None)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut read: A) -> Result<(), A::Error> {
        let (Model::Map(entries)
        | Model::Struct {
            fields: entries, ..
        }) = self
        else {
            return Err(A::Error::invalid_type(de::Unexpected::Map, &self));
        };

        let mut missing = Vec::from_iter(entries);
        while let Some(key) = read.next_key::<String>()? {
            let position = missing.iter().position(|it| it.0 == key);
            let position = position.ok_or_else(|| A::Error::unknown_field(&key, &[]))?;
            read.next_value_seed(&missing.swap_remove(position).1)?;
        }
        same(&missing.len(), &0)
    }

    fn visit_enum<A: de::EnumAccess<'de>>(self, read: A) -> Result<(), A::Error> {
        let (expected, content) = match self {
            Model::Symbol { symbol, .. } => (symbol, &Model::Null),
            Model::Variant {
                variants,
                position,
                content,
            } => (&variants[*position], &**content),
            _ => return Err(A::Error::invalid_type(de::Unexpected::Enum, &self)),
        };

        let (name, variant) = read.variant::<String>()?;
        same(&name, expected)?;
        match content {
            Model::Null => variant.unit_variant(),
            _ => variant.newtype_variant_seed(content),
        }
    }
}

struct Codecs {
    typed: Codec<Typed>,
    json: Codec<Value>,
}

#[derive(Debug, Default)]
struct Counts {
    written: u64,
    read: u64,
    refused: u64,
    unspecified: u64,
}

impl Codecs {
    fn new(client: &Client, subject: &str, schema: &str) -> Self {
        Self {
            typed: Codec::avro(client, subject, schema).unwrap(),
            json: Codec::avro(client, subject, schema).unwrap(),
        }
    }

    /// Returns fastavro's payload with the id of the schema.
    async fn write(&self, sample: &Sample, place: &str) -> Message {
        let written = self
            .typed
            .encode(&Typed(sample.typed.clone()))
            .await
            .expect(place);
        assert_eq!(written[5..], sample.payload, "{place}");

        if let Some(text) = &sample.json {
            let from_json = self.json.encode(&serde_json::from_str(text).unwrap()).await;
            assert_eq!(from_json.expect(place), written, "{place}: {text}");
        }
        message(written)
    }

    async fn read(&self, record: &Message, reading: &Reading, place: &str, counts: &mut Counts) {
        let as_json = self.json.decode(record).await;

        match reading {
            Reading::Value { typed, json } => {
                EXPECTED.set(typed.clone());
                self.typed.decode(record).await.expect(place);

                match json {
                    Some(text) => assert_eq!(
                        as_json.expect(place),
                        text.parse::<Value>().unwrap(),
                        "{place}"
                    ),
                    None => assert!(
                        matches!(as_json, Err(CodecError::TypeMismatch(_))),
                        "{place}: {as_json:?}"
                    ),
                }
                counts.read += 1;
            }
            Reading::Refused => {
                assert!(
                    matches!(as_json, Err(CodecError::IncompatibleSchema(_))),
                    "{place}: {as_json:?}"
                );
                counts.refused += 1;
            }
            Reading::Unspecified => {
                assert!(!as_json.is_err_and(|it| it.is_bad_record()), "{place}");
                counts.unspecified += 1;
            }
        }
    }
}

async fn compare(client: &Client, case: &Case, counts: &mut Counts) {
    let seed = case.seed;
    let versions = case.versions.iter().enumerate();
    let codecs = versions
        .clone()
        .map(|(index, it)| Codecs::new(client, &format!("{seed}-{index}"), &it.schema));
    let codecs = Vec::from_iter(codecs);

    for (writer, version) in versions {
        for (index, sample) in version.samples.iter().enumerate() {
            let place = format!("seed {seed}, version {writer}, sample {index}");
            let record = codecs[writer].write(sample, &place).await;
            counts.written += 1;

            for (reader, reading) in sample.readings.iter().enumerate() {
                let place = format!("{place}, read with version {reader}");
                codecs[reader].read(&record, reading, &place, counts).await;
            }
        }
    }
}

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|it| it.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fastavro_agrees_on_generated_schemas_and_values() {
    let Some(python) = std::env::var_os("FLOE_SCHEMAS_PYTHON") else {
        return floe_testkit::skip(
            "set FLOE_SCHEMAS_PYTHON to the Python that scripts/test-schemas installs",
        );
    };
    let first_seed = number_in("PROPTEST_RNG_SEED").unwrap_or(1);
    let seeds = number_in("FLOE_TEST_AVRO_SEEDS").unwrap_or(SEEDS);

    let output = Command::new(python)
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/schemas/differential.py"
        ))
        .args([first_seed.to_string(), seeds.to_string()])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let cluster = cluster(1).await;
    let client = client_of(&cluster).await;
    let mut counts = Counts::default();
    for line in str::from_utf8(&output.stdout).unwrap().lines() {
        compare(&client, &serde_json::from_str(line).unwrap(), &mut counts).await;
    }

    println!("{counts:?}");
    assert!(
        counts.written >= seeds && counts.read >= counts.written,
        "{counts:?}"
    );
    cluster.stop().await;
}
