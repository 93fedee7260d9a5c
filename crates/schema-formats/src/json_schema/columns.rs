//! Describes the documents of a schema as the types of a table.
//!
//! Invariant: a value that may have several types, apart from null, is JSON text.

use floe_model::schema::{FieldType, ScalarType, ValueType};

use super::Schema;
use super::node::{
    ANYTHING, ARRAY, BOOLEAN, Form, INTEGER, NULL, NUMBER, Node, NodeId, OBJECT, ROOT, STRING,
};
use crate::columns::{Walk, record};

pub(crate) fn columns(schema: &Schema) -> ValueType {
    describe(&schema.nodes, ROOT, &mut Walk::new())
}

fn describe(nodes: &[Node], id: NodeId, walk: &mut Walk<NodeId>) -> ValueType {
    let node = &nodes[id];

    match node.form {
        Form::Keywords => of_keywords(nodes, id, walk),
        Form::AllOf => walk.enter(id, |walk| {
            let parts = node.parts.iter().map(|part| describe(nodes, *part, walk));
            parts.reduce(intersection).unwrap_or(ValueType::JSON)
        }),
        Form::AnyOf | Form::OneOf => {
            let mut others = node.parts.iter().filter(|part| nodes[**part].types != NULL);
            match (others.next(), others.next()) {
                (Some(only), None) => walk.enter(id, |walk| describe(nodes, *only, walk)),
                _ => ValueType::JSON,
            }
        }
    }
}

fn of_keywords(nodes: &[Node], id: NodeId, walk: &mut Walk<NodeId>) -> ValueType {
    let node = &nodes[id];
    let types = node.types & !NULL;

    // Many schemas list properties without saying that the value is an object.
    if types & OBJECT != 0 && node.children("properties").next().is_some() {
        return walk.enter(id, |walk| {
            let fields = node.children("properties").map(|(name, child)| FieldType {
                name: name.to_owned(),
                value_type: describe(nodes, child, walk),
            });
            record(fields.collect())
        });
    }

    match types {
        BOOLEAN => ValueType::Scalar(ScalarType::Boolean),
        INTEGER => ValueType::Scalar(ScalarType::Long),
        STRING => ValueType::Scalar(ScalarType::String),
        _ if types != 0 && types & !NUMBER == 0 => ValueType::Scalar(ScalarType::Double),
        ARRAY if node.children("prefixItems").next().is_none() => walk.enter(id, |walk| {
            ValueType::List(Box::new(describe(nodes, node.child("items"), walk)))
        }),
        OBJECT if node.child("additionalProperties") != ANYTHING => {
            walk.enter(id, |walk| ValueType::Map {
                key: ScalarType::String,
                value: Box::new(describe(nodes, node.child("additionalProperties"), walk)),
            })
        }
        _ => ValueType::JSON,
    }
}

/// The type of the values that have both types.
fn intersection(first: ValueType, second: ValueType) -> ValueType {
    match (first, second) {
        (ValueType::Record(mut fields), ValueType::Record(more)) => {
            for field in more {
                if fields.iter().all(|known| known.name != field.name) {
                    fields.push(field);
                }
            }
            ValueType::Record(fields)
        }
        (ValueType::Scalar(ScalarType::Json), second) => second,
        (first, _) => first,
    }
}
