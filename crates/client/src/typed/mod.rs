//! Typed records: a [`Codec`] converts between serde types and the keys or values of records.
//!
//! JSON needs the Cargo feature `json`, and Avro the feature `avro`. Both are compatible with Confluent's serializers.
//!
//! ```no_run
//! # use floe_client::{Consumer, Producer, typed::Codec};
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Order {
//!     item: String,
//! }
//!
//! # async fn run(producer: Producer, mut consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
//! let orders = Codec::<Order>::json();
//! let order = Order { item: "espresso".into() };
//! producer.send(orders.record(&order).await?.key("table 7")).await?;
//!
//! while let Some(message) = consumer.next().await {
//!     match orders.decode(&message?).await {
//!         Ok(order) => println!("{}", order.item),
//!         Err(error) if error.is_bad_record() => eprintln!("skipping: {error}"),
//!         Err(error) => return Err(error.into()),
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Avro's types in Rust
//!
//! When a record has another schema than the codec, defaults, aliases and Avro's promotions apply. A new symbol, decimal scale
//! or time unit makes it incompatible. Write out referenced types in the text of the codec's schema.
//!
//! | Avro | Rust |
//! |---|---|
//! | Numbers, dates and times | Any number type that holds the value exactly, except a float for `int` and `long`, and an integer that reads a `float` or `double` |
//! | `string`, `uuid` | `String`, `Uuid`, or another type that serializes as text. A `fixed` with `uuid` is read as `Uuid`. |
//! | `bytes`, `fixed`, `decimal` | `Vec<u8>`, `[u8; N]`, `Bytes`, or the helpers of `apache-avro`. The whole schema cannot be `bytes`. |
//! | `record` | A struct with the record's name. It may omit fields, but writing then needs their defaults. |
//! | `enum` | An enum of unit variants, or `String` |
//! | Union | `Option` for `null`, and an enum with variants named after the branches, such as `Paid(Paid)` and `Long(i64)`. A newtype variant with another name stands for the branch at its position. So does a unit variant at the position of `null`, unless it could be a symbol or an optional string. Then use `Option`, or name it `Null`. |
//! | Any type | A newtype, or `serde_json::Value`. There, bytes are arrays of numbers, and a union's value is `{"BRANCH": value}` if another branch looks alike. |
//!
//! Serde hides some values from the codec:
//!
//! - `skip_serializing_if` asks for the field's default, so skip only the value that equals it. As a safeguard, the write fails unless that
//!   default is null for an optional field, and otherwise empty, zero, false or the first symbol. So does omitting a field beside `#[serde(flatten)]`.
//! - Inside `flatten` and untagged or internally tagged enums, reading fails for an enum that stands for a union, and for bytes as `Vec<u8>` or `[u8; N]`.
//!   Use a nested struct there. Rounding is detected there only in fields that are also serialized.

#[cfg(feature = "avro")]
mod avro;
mod error;
mod finite;
mod registry;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use floe_model::schema::{SchemaType, frame, unframe};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub use self::error::CodecError;
use self::registry::Registration;
use crate::{Client, Message, Record};

/// Encodes and decodes values of the type `T`, for producers, consumers, queues and tables alike.
///
/// It caches what it gets from the schema registry, and its clones share that cache.
pub struct Codec<T> {
    format: Arc<Format<T>>,
    registration: Option<Arc<Registration>>,
    registers: bool,
}

enum Format<T> {
    Json(PhantomData<fn(&T)>),
    #[cfg(feature = "avro")]
    Avro(Box<avro::Avro<T>>),
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl<T> Codec<T> {
    /// Writes plain JSON, and reads JSON with or without a schema id. It never contacts the registry.
    #[must_use]
    pub fn json() -> Self {
        Self::new(Format::Json(PhantomData), None)
    }

    /// Like [`Codec::json`], but writes the id of a JSON schema, as Confluent's deserializers require. The subject is
    /// usually `TOPIC-value`. Values are not validated against the schema.
    ///
    /// # Errors
    /// The subject is invalid.
    pub fn json_schema(client: &Client, subject: &str, schema: &str) -> Result<Self, CodecError> {
        let registration = Registration::new(client, subject, SchemaType::Json, schema)?;
        Ok(Self::new(Format::Json(PhantomData), Some(registration)))
    }

    /// Writes Avro with this schema, and reads records of every schema that resolves to it. The subject is usually
    /// `TOPIC-value`.
    ///
    /// Fields, symbols and the branches of unions are matched by name, and a value is converted exactly or not at all.
    /// A struct has the name of its record, and a variant that of its branch, which `#[serde(rename)]` can give them.
    /// A variant with another name stands for the branch at its position. `Uuid`, `serde_json::Value` and the helpers
    /// of the crate `apache-avro` work too, and a struct may omit fields.
    ///
    /// Decoding also needs `Serialize`, because only serializing reveals which variant an untagged enum has chosen.
    ///
    /// # Errors
    /// The subject or the schema is invalid.
    #[cfg(feature = "avro")]
    pub fn avro(client: &Client, subject: &str, schema: &str) -> Result<Self, CodecError>
    where
        T: Serialize,
    {
        let registration = Registration::new(client, subject, SchemaType::Avro, schema)?;
        let avro = avro::Avro::new(client.admin(), schema)?;
        Ok(Self::new(Format::Avro(Box::new(avro)), Some(registration)))
    }

    fn new(format: Format<T>, registration: Option<Registration>) -> Self {
        Self {
            format: Arc::new(format),
            registration: registration.map(Arc::new),
            registers: true,
        }
    }

    /// Sets whether encoding registers the schema, which is the default. Otherwise the subject must have it already.
    /// Decoding never registers anything.
    #[must_use]
    pub fn auto_register(mut self, registers: bool) -> Self {
        self.registers = registers;
        self
    }
}

impl<T: Serialize> Codec<T> {
    /// Returns a record with this value and no key.
    ///
    /// # Errors
    /// The same as [`Codec::encode`].
    pub async fn record(&self, value: &T) -> Result<Record, CodecError> {
        self.encode(value).await.map(Record::new)
    }

    /// Returns the bytes of a key or value.
    ///
    /// # Errors
    /// The value does not match the schema, JSON cannot represent it (NaN), or the registry refuses the schema or is
    /// unavailable.
    pub async fn encode(&self, value: &T) -> Result<Bytes, CodecError> {
        let payload = match &*self.format {
            Format::Json(_) => {
                finite::check(value).map_err(CodecError::type_mismatch)?;
                serde_json::to_vec(value).map_err(CodecError::type_mismatch)?
            }
            #[cfg(feature = "avro")]
            Format::Avro(avro) => avro.encode(value)?,
        };

        match &self.registration {
            Some(registration) => {
                Ok(frame(registration.id(self.registers).await?, &payload).into())
            }
            None => Ok(payload.into()),
        }
    }
}

impl<T: DeserializeOwned> Codec<T> {
    /// Decodes the value of a message. If the topic has tombstones, check for them first.
    ///
    /// # Errors
    /// The value is null or malformed, which [`CodecError::is_bad_record`] reports, or it does not fit the codec's schema
    /// or type, or its schema cannot be fetched. No failure affects the codec or the consumer.
    pub async fn decode(&self, message: &Message) -> Result<T, CodecError> {
        let decoded = self.decode_part(message, Part::Value).await;
        decoded.map_err(|error| error.in_message(message, "value"))
    }

    /// Decodes the key of a message.
    ///
    /// # Errors
    /// The same as [`Codec::decode`].
    pub async fn decode_key(&self, message: &Message) -> Result<T, CodecError> {
        let decoded = self.decode_part(message, Part::Key).await;
        decoded.map_err(|error| error.in_message(message, "key"))
    }

    async fn decode_part(&self, message: &Message, part: Part) -> Result<T, CodecError> {
        let bytes = match part {
            Part::Key => message.key.as_deref(),
            Part::Value => message.value.as_deref(),
        };
        let bytes = bytes.ok_or_else(|| CodecError::bad_record("it is null"))?;

        match &*self.format {
            Format::Json(_) => {
                // JSON never starts with a zero byte.
                let payload = unframe(bytes).map_or(bytes, |(_, payload)| payload);
                serde_json::from_slice(payload).map_err(|error| json_failure(payload, &error))
            }
            #[cfg(feature = "avro")]
            Format::Avro(avro) => avro.decode(bytes, &message.headers, part).await,
        }
    }
}

/// Tells malformed JSON from JSON that the type cannot read. The error's category cannot: the type may refuse a field
/// before the damage, and a number that is too large for it counts as a syntax error.
fn json_failure(payload: &[u8], error: &serde_json::Error) -> CodecError {
    match str::from_utf8(payload).map(serde_json::from_str::<IgnoredAny>) {
        Ok(Ok(_)) => CodecError::type_mismatch(error),
        Ok(Err(malformed)) => CodecError::bad_record(malformed),
        Err(malformed) => CodecError::bad_record(malformed),
    }
}

impl<T> Clone for Codec<T> {
    fn clone(&self) -> Self {
        Self {
            format: Arc::clone(&self.format),
            registration: self.registration.clone(),
            ..*self
        }
    }
}

impl<T> fmt::Debug for Codec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.registration.as_ref().map(|it| &it.subject);
        f.debug_struct("Codec")
            .field("subject", &subject)
            .finish_non_exhaustive()
    }
}
