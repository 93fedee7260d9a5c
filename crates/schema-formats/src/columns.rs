//! Bounds the walk that turns a schema, which is a graph, into the tree of a table's types.
//!
//! Invariant: the walk ends, even if a schema is recursive or doubles at each level. It describes whatever lies beyond
//! a limit as JSON text.

use floe_model::schema::{FieldType, ValueType};

/// The nesting of types.
const DEPTH_MAX: usize = 16;
/// The types that are visited before no further one is entered.
const VISITS_MAX: usize = 4000;

/// The types that enclose the current one, by an id of their format.
pub(crate) struct Walk<Id> {
    enclosing: Vec<Id>,
    visits: usize,
}

impl<Id: PartialEq> Walk<Id> {
    pub(crate) fn new() -> Self {
        Self {
            enclosing: Vec::new(),
            visits: 0,
        }
    }

    /// Describes the type `id` with `describe`, unless it contains itself or a limit is reached.
    pub(crate) fn enter(
        &mut self,
        id: Id,
        describe: impl FnOnce(&mut Self) -> ValueType,
    ) -> ValueType {
        self.visits += 1;
        let is_beyond = self.enclosing.len() >= DEPTH_MAX || self.visits > VISITS_MAX;
        if is_beyond || self.enclosing.contains(&id) {
            return ValueType::JSON;
        }

        self.enclosing.push(id);
        let described = describe(self);
        self.enclosing.pop();
        described
    }
}

/// A record of these fields. Parquet cannot store one without fields.
pub(crate) fn record(fields: Vec<FieldType>) -> ValueType {
    if fields.is_empty() {
        return ValueType::JSON;
    }
    ValueType::Record(fields)
}
