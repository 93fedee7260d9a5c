//! Compares the keywords of two JSON schemas that apply to objects.
//!
//! Invariant: a property that a schema does not list is governed by its patterns or by `additionalProperties`, and
//! is compared with those. In an open object it can therefore have any value.

use std::collections::BTreeSet;

use jsonschema::Draft;
use serde_json::{Value, json};

use super::compare::{Comparison, dereferenced};
use super::imports::Imports;
use super::node::{ALL_TYPES, ANYTHING, Node, NodeId, OBJECT, STRING};
use crate::findings::Findings;
use crate::limits::Limit;

impl<'a> Comparison<'a> {
    pub(super) fn objects(
        &mut self,
        reader: &'a Node,
        writer: &'a Node,
    ) -> Result<Findings, Limit> {
        let mut findings = self.required(reader, writer);

        let listed = reader
            .children("properties")
            .chain(writer.children("properties"));
        for name in listed.map(|(name, _)| name).collect::<BTreeSet<_>>() {
            findings.merge(self.property(reader, writer, name)?);
        }
        findings.merge(self.unlisted(reader, writer)?);

        let read_names = reader.child("propertyNames");
        let written_names = writer.child("propertyNames");
        findings.merge(self.check(read_names, written_names, STRING)?);

        for (name, read) in reader.children("dependentSchemas") {
            let written = writer.link("dependentSchemas", name).unwrap_or(ANYTHING);
            findings.merge(self.check(read, written, OBJECT)?);
        }
        Ok(findings)
    }

    /// Checks that the writer guarantees what the reader lists in `required` and `dependentRequired`.
    fn required(&self, reader: &Node, writer: &Node) -> Findings {
        let mut findings = Findings::default();
        let guaranteed = strings(writer.plain.get("required"));

        let has_default = |id: NodeId| {
            self.reader[id].has_default || self.reader[dereferenced(self.reader, id)].has_default
        };
        for name in strings(reader.plain.get("required")).difference(&guaranteed) {
            if !reader.link("properties", name).is_some_and(has_default) {
                let reason = format!(
                    "the reader's schema requires the property '{name}', but the writer's schema does not"
                );
                findings.add(&reader.place, reason);
            }
        }

        let dependencies = reader
            .plain
            .get("dependentRequired")
            .and_then(Value::as_object);
        for (trigger, names) in dependencies.into_iter().flatten() {
            let written = writer.plain.get("dependentRequired");
            let written = strings(written.and_then(|by_trigger| by_trigger.get(trigger)));
            for name in strings(Some(names)).difference(&written) {
                if !guaranteed.contains(name) {
                    let reason = format!(
                        "the reader's schema requires '{name}' whenever '{trigger}' is present, but the writer's schema does not"
                    );
                    findings.add(&reader.place, reason);
                }
            }
        }

        findings
    }

    /// Compares a property that at least one of the schemas lists.
    fn property(
        &mut self,
        reader: &'a Node,
        writer: &'a Node,
        name: &str,
    ) -> Result<Findings, Limit> {
        let written = self.governing(writer, name)?;
        let mut findings = Findings::default();

        for read in self.governing(reader, name)? {
            let pairs = written.iter().map(|written| (read, *written));
            let result = self.first_success(pairs, ALL_TYPES)?.unwrap_or_default();
            if result.is_empty() {
                continue;
            }

            let place = format!("{}/properties/{name}", reader.place);
            let is_open = |id: &NodeId| dereferenced(self.writer, *id) == ANYTHING;
            if writer.link("properties", name).is_none() && written.iter().all(is_open) {
                findings.add(
                    place,
                    "the reader's schema adds this property, but the object in the writer's schema is open, so its records may already have the property with any value; to allow such additions, set \"additionalProperties\": false from the first version on, or change the subject's compatibility level to FORWARD or NONE",
                );
            } else if self.reader[read].types == 0 {
                let reason =
                    "the writer's schema allows this property, but the reader's schema does not";
                findings.add(place, reason);
            } else {
                findings.merge(result);
            }
        }
        Ok(findings)
    }

    /// The subschemas that all apply to a property. There is at least one.
    fn governing(&mut self, node: &'a Node, name: &str) -> Result<Vec<NodeId>, Limit> {
        let mut ids = Vec::from_iter(node.link("properties", name));
        for (pattern, id) in node.children("patternProperties") {
            self.memo.budget.spend_bytes(name.len() + pattern.len())?;
            let matcher = self.patterns.entry(pattern).or_insert_with(|| {
                let schema = json!({ "pattern": pattern });
                super::validator(&schema, Draft::Draft7, Imports::default()).ok()
            });
            if let Some(matcher) = matcher
                && matcher.is_valid(&name.into())
            {
                ids.push(id);
            }
        }

        if ids.is_empty() {
            ids.push(node.child("additionalProperties"));
        }
        Ok(ids)
    }

    /// Compares the properties that neither schema lists. Different patterns are assumed to overlap.
    fn unlisted(&mut self, reader: &Node, writer: &Node) -> Result<Findings, Limit> {
        let patterns = "patternProperties";
        let written_rest = writer.child("additionalProperties");
        let mut findings = Findings::default();

        for (pattern, read) in reader.children(patterns) {
            if let Some(written) = writer.link(patterns, pattern) {
                findings.merge(self.check(read, written, ALL_TYPES)?);
                continue;
            }

            // A new pattern may match any property that the writer does not list.
            for (_, written) in writer.children(patterns) {
                findings.merge(self.check(read, written, ALL_TYPES)?);
            }
            findings.merge(self.check(read, written_rest, ALL_TYPES)?);
        }

        // The reader's `additionalProperties` also governs the patterns that only the writer has.
        let read = reader.child("additionalProperties");
        let dropped = writer
            .children(patterns)
            .filter(|(key, _)| reader.link(patterns, key).is_none());
        for written in dropped.map(|(_, id)| id).chain([written_rest]) {
            let result = self.check(read, written, ALL_TYPES)?;
            if !result.is_empty() && self.reader[read].types == 0 {
                let reason = "the writer's schema allows additional properties, but the reader's schema does not";
                findings.add(&reader.place, reason);
            } else {
                findings.merge(result);
            }
        }
        Ok(findings)
    }
}

fn strings(list: Option<&Value>) -> BTreeSet<&str> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).collect()
}
