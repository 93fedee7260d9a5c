//! Refuses schemas and documents on which `jsonschema` would not finish or would overflow its stack.
//!
//! References let a short schema apply exponentially many subschemas to one value, and the validator has no limit.
//!
//! Invariants:
//! - In an accepted schema, every cycle of references descends into the value.
//! - A document is validated only if visiting every subschema that could apply to it stays within the budget.

use std::collections::BTreeSet;

use serde_json::Value;

use super::ROOT;
use super::node::{ANYTHING, Form, Node, NodeId, Types};
use crate::error::Invalid;
use crate::limits::{Budget, Limit, WALK_DEPTH_MAX, deeper};

/// The longest chain of references and combinators that apply to one value.
const CHAIN_MAX: usize = 128;
/// The subschemas that apply to one value.
const EXPANSION_MAX: usize = 100_000;
/// The distinct regular expressions of a schema, each of which is compiled.
const PATTERNS_MAX: usize = 1000;

#[derive(Clone, Copy)]
enum Visit {
    New,
    Open,
    Done(Extent),
}

/// How far the references and combinators of a node reach without descending into the value.
#[derive(Clone, Copy)]
struct Extent {
    /// The length of the longest chain.
    chain: usize,
    /// The number of subschemas, including the node itself.
    expansion: usize,
}

/// Checks the nodes, and completes the types of those that combine others.
pub(super) fn check_schema(nodes: &mut [Node]) -> Result<(), Invalid> {
    let mut visits = vec![Visit::New; nodes.len()];
    for id in 0..nodes.len() {
        measure(nodes, &mut visits, id, 0)?;
    }

    let mut patterns = BTreeSet::new();
    for node in nodes.iter() {
        patterns.extend(node.plain.get("pattern").and_then(Value::as_str));
        patterns.extend(node.children("patternProperties").map(|(key, _)| key));
        if patterns.len() > PATTERNS_MAX {
            let reason = format!("the schema has more than {PATTERNS_MAX} different patterns");
            return Err(Invalid::at(&node.place, reason));
        }
    }
    Ok(())
}

/// Measures a node depth first, and completes its types. Fails on a cycle or if a limit is exceeded.
fn measure(
    nodes: &mut [Node],
    visits: &mut [Visit],
    id: NodeId,
    depth: usize,
) -> Result<Extent, Invalid> {
    match visits[id] {
        Visit::Done(extent) => return Ok(extent),
        Visit::Open => {
            let reason =
                "the subschema refers to itself without descending into a property or item";
            return Err(Invalid::at(&nodes[id].place, reason));
        }
        Visit::New => visits[id] = Visit::Open,
    }

    let place = nodes[id].place.clone();
    let step = |depth| deeper(depth, CHAIN_MAX).map_err(|limit| Invalid::at(&place, limit));

    let mut extent = Extent {
        chain: 0,
        expansion: 1,
    };
    for inner_id in nodes[id].in_place().collect::<Vec<_>>() {
        let inner = measure(nodes, visits, inner_id, step(depth)?)?;
        extent.chain = extent.chain.max(step(inner.chain)?);
        extent.expansion += inner.expansion;
    }
    if extent.expansion > EXPANSION_MAX {
        let reason = format!("the references expand to more than {EXPANSION_MAX} subschemas");
        return Err(Invalid::at(place, reason));
    }

    nodes[id].types = combined_types(nodes, &nodes[id]);
    visits[id] = Visit::Done(extent);
    Ok(extent)
}

/// The types that a node allows, given those of its parts.
fn combined_types(nodes: &[Node], node: &Node) -> Types {
    let parts = node.parts.iter().map(|part| nodes[*part].types);
    match node.form {
        Form::Keywords | Form::AllOf => parts.fold(node.types, |all, part| all & part),
        Form::AnyOf | Form::OneOf => parts.fold(0, |any, part| any | part),
    }
}

pub(super) fn check_document(nodes: &[Node], json: &Value) -> Result<(), Invalid> {
    let mut dry_run = DryRun {
        nodes,
        budget: Budget::default(),
    };

    dry_run.visit(ROOT, json, 0).map_err(|limit| {
        let reason = format!("the document is too complex to validate: {limit}");
        Invalid::at("$", reason)
    })
}

/// Walks through a document as a validator would if it never stopped early.
struct DryRun<'a> {
    nodes: &'a [Node],
    budget: Budget,
}

impl DryRun<'_> {
    fn visit(&mut self, id: NodeId, json: &Value, depth: usize) -> Result<(), Limit> {
        if id == ANYTHING {
            return Ok(());
        }

        self.budget.spend_bytes(json.as_str().map_or(0, str::len))?;
        let depth = deeper(depth, WALK_DEPTH_MAX)?;

        let node = &self.nodes[id];
        for inner in node.in_place() {
            self.visit(inner, json, depth)?;
        }
        if node.links.is_empty() {
            return Ok(());
        }

        for (position, item) in json.as_array().into_iter().flatten().enumerate() {
            self.budget.spend(1)?;
            self.visit(node.child("contains"), item, depth)?;
            self.visit(node.child("unevaluatedItems"), item, depth)?;
            self.visit(node.item(position), item, depth)?;
        }

        for (name, member) in json.as_object().into_iter().flatten() {
            self.visit_property(node, name, member, depth)?;
        }
        Ok(())
    }

    fn visit_property(
        &mut self,
        object: &Node,
        name: &str,
        value: &Value,
        depth: usize,
    ) -> Result<(), Limit> {
        self.budget.spend(1)?;

        if let Some(declared) = object.link("properties", name) {
            self.visit(declared, value, depth)?;
        } else {
            self.visit(object.child("additionalProperties"), value, depth)?;
            self.visit(object.child("unevaluatedProperties"), value, depth)?;
        }

        // Every pattern is assumed to match.
        for (_, subschema) in object.children("patternProperties") {
            self.visit(subschema, value, depth)?;
        }

        self.visit(object.child("propertyNames"), &Value::Null, depth)
    }
}
