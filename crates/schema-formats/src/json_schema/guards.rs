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
use super::node::{ANYTHING, Form, Node, NodeId};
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
    Done { chain: usize, expansion: usize },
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

/// Returns the longest chain and the expansion of a node.
fn measure(
    nodes: &mut [Node],
    visits: &mut [Visit],
    id: NodeId,
    depth: usize,
) -> Result<(usize, usize), Invalid> {
    match visits[id] {
        Visit::Done { chain, expansion } => return Ok((chain, expansion)),
        Visit::Open => {
            let reason =
                "the subschema refers to itself without descending into a property or item";
            return Err(Invalid::at(&nodes[id].place, reason));
        }
        Visit::New => visits[id] = Visit::Open,
    }
    let place = nodes[id].place.clone();
    let step = |depth| deeper(depth, CHAIN_MAX).map_err(|limit| Invalid::at(&place, limit));
    let (mut chain, mut expansion) = (0, 1);
    for inner in nodes[id].in_place().collect::<Vec<_>>() {
        let (inner_chain, inner_expansion) = measure(nodes, visits, inner, step(depth)?)?;
        chain = chain.max(step(inner_chain)?);
        expansion += inner_expansion;
    }
    if expansion > EXPANSION_MAX {
        let reason = format!("the references expand to more than {EXPANSION_MAX} subschemas");
        return Err(Invalid::at(place, reason));
    }
    let types = nodes[id].parts.iter().map(|part| nodes[*part].types);
    let combined = match nodes[id].form {
        Form::Keywords | Form::AllOf => types.fold(nodes[id].types, |all, it| all & it),
        Form::AnyOf | Form::OneOf => types.fold(0, |any, it| any | it),
    };
    nodes[id].types = combined;
    visits[id] = Visit::Done { chain, expansion };
    Ok((chain, expansion))
}

pub(super) fn check_document(nodes: &[Node], json: &Value) -> Result<(), Invalid> {
    let mut rehearsal = Rehearsal {
        nodes,
        budget: Budget::default(),
    };
    rehearsal.visit(ROOT, json, 0).map_err(|limit| {
        let reason = format!("the document is too complex to validate: {limit}");
        Invalid::at("$", reason)
    })
}

/// Walks through a document as a validator would if it never stopped early.
struct Rehearsal<'a> {
    nodes: &'a [Node],
    budget: Budget,
}

impl Rehearsal<'_> {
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
            let others = ["contains", "unevaluatedItems"].map(|keyword| node.child(keyword));
            for inner in others.into_iter().chain([node.item(position)]) {
                self.visit(inner, item, depth)?;
            }
        }
        for (name, member) in json.as_object().into_iter().flatten() {
            self.budget.spend(1)?;
            let declared = node.link("properties", name);
            let others = ["additionalProperties", "unevaluatedProperties"];
            let others = others.map(|keyword| node.child(keyword));
            let others = others.into_iter().filter(|_| declared.is_none());
            let patterns = node.children("patternProperties").map(|(_, id)| id);
            for inner in declared.into_iter().chain(others).chain(patterns) {
                self.visit(inner, member, depth)?;
            }
            self.visit(node.child("propertyNames"), &Value::Null, depth)?;
        }
        Ok(())
    }
}
