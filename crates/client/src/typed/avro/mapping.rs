//! Converts between one Rust type and the payloads of Avro, without the registry.
//!
//! Invariant: a payload is read completely with its writer's schema first, so no later step can blame the payload.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::conform::{Purpose, conform};
use super::datum::Datum;
use super::deserialize::{Doubts, Roundings, deserialize};
use super::fault::{Cause, Result};
use super::resolution::resolve;
use super::schema::Schema;
use super::tree::Tree;

const UNION_RULE: &str = "give each variant of an enum the name of its branch in the union";

pub(super) struct Mapping<T> {
    pub(super) schema: Schema,
    /// A pointer, so that the decoding of other formats does not require `T: Serialize`.
    capture: fn(&T) -> Result<Tree>,
}

impl<T> Mapping<T> {
    pub(super) fn new(schema: Schema) -> Self
    where
        T: Serialize,
    {
        Self {
            schema,
            capture: Tree::of::<T>,
        }
    }

    pub(super) fn encode(&self, value: &T) -> Result<Vec<u8>> {
        let tree = (self.capture)(value)?;

        let mut payload = Vec::new();
        conform(&self.schema, &tree, Purpose::Write)?.write(&mut payload);
        Ok(payload)
    }

    /// `writer` is the schema of the payload, if that is not the mapping's own.
    pub(super) fn decode(&self, writer: Option<&Schema>, payload: &[u8]) -> Result<T>
    where
        T: DeserializeOwned,
    {
        let datum = match writer {
            Some(writer) => resolve(Datum::read(writer, payload)?, writer, &self.schema)?,
            None => Datum::read(&self.schema, payload)?,
        };

        let doubts = Doubts::default();
        let roundings = Roundings::default();
        let value = deserialize(&self.schema, &datum, &doubts, &roundings)?;

        // A type that refuses to be serialized shows no rounding.
        if !roundings.is_empty()
            && let Ok(tree) = (self.capture)(&value)
            && roundings.occur_in(&tree, &datum)
        {
            return Err(Cause::Mismatch.because(
                "a flattened field or an enum's variant would round a number; use the number type of the schema",
            ));
        }

        if !doubts.is_empty() {
            let verdict = self.verify(&value, &datum, &doubts);
            verdict.map_err(|fault| fault.cause.because(format_args!("{fault}; {UNION_RULE}")))?;
        }
        Ok(value)
    }

    fn verify(&self, value: &T, datum: &Datum<'_>, doubts: &Doubts) -> Result<()> {
        let tree = (self.capture)(value)?;
        let rewritten = conform(&self.schema, &tree, Purpose::Compare)?;

        if doubts.finds_misreading(datum, &rewritten) {
            return Err(Cause::Mismatch.because("it would read one branch as another"));
        }
        Ok(())
    }
}
