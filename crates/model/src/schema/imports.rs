//! Collects everything that a schema imports, for the parsers.
//!
//! Invariants:
//! - The result is bounded in depth, count and size, even if the references of a foreign registry form a cycle.
//! - Each name is imported once. If it refers to several versions, the schema's own reference counts, or else the first.

use std::collections::{BTreeMap, BTreeSet};

use super::{IMPORT_DEPTH_MAX, ResolvedSchema, Schema, SchemaReference};

/// The direct and indirect imports that one schema may have.
const IMPORTS_MAX: usize = 500;
/// The total size of their texts.
const IMPORTS_BYTES_MAX: usize = 4 << 20;

/// Why the imports of a schema cannot be collected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportFault {
    /// A referenced version does not exist.
    #[error("the reference '{}' names version {} of the subject '{}', which does not exist", .0.name, .0.version, .0.subject)]
    Missing(SchemaReference),
    /// A referenced version has another format.
    #[error("the reference '{0}' names a schema of another type")]
    OtherType(String),
    /// The imports exceed a limit.
    #[error(
        "the references exceed {IMPORT_DEPTH_MAX} levels, {IMPORTS_MAX} schemas or {IMPORTS_BYTES_MAX} bytes"
    )]
    TooMany,
}

struct Walk<'a, F> {
    find: F,
    own: BTreeMap<&'a str, &'a SchemaReference>,
    seen: BTreeSet<&'a str>,
    bytes: usize,
    resolved: ResolvedSchema,
}

impl<'a, F: FnMut(&SchemaReference) -> Option<&'a Schema>> Walk<'a, F> {
    fn visit(&mut self, schema: &'a Schema, depth: usize) -> Result<(), ImportFault> {
        for reference in &schema.references {
            let name = reference.name.as_str();
            if !self.seen.insert(name) {
                continue;
            }
            let reference = self.own.get(name).copied().unwrap_or(reference);
            let imported =
                (self.find)(reference).ok_or_else(|| ImportFault::Missing(reference.clone()))?;
            if imported.schema_type != schema.schema_type {
                return Err(ImportFault::OtherType(name.to_owned()));
            }
            self.bytes += imported.text.len();
            if depth == IMPORT_DEPTH_MAX
                || self.seen.len() > IMPORTS_MAX
                || self.bytes > IMPORTS_BYTES_MAX
            {
                return Err(ImportFault::TooMany);
            }
            self.visit(imported, depth + 1)?;
            let import = (name.to_owned(), imported.text.clone());
            self.resolved.imports.push(import);
        }
        Ok(())
    }
}

impl Schema {
    /// This schema with all its imports. `find` returns the schema of a referenced version.
    ///
    /// # Errors
    /// `find` lacks a version, or the imports are invalid.
    pub fn resolve<'a>(
        &'a self,
        find: impl FnMut(&SchemaReference) -> Option<&'a Schema>,
    ) -> Result<ResolvedSchema, ImportFault> {
        let own = self.references.iter().map(|it| (it.name.as_str(), it));
        let mut walk = Walk {
            find,
            own: own.collect(),
            seen: BTreeSet::new(),
            bytes: 0,
            resolved: ResolvedSchema {
                schema_type: self.schema_type,
                text: self.text.clone(),
                imports: Vec::new(),
            },
        };
        walk.visit(self, 0)?;
        Ok(walk.resolved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::SchemaType;

    /// A schema whose text is `number`, and which imports these names from these versions.
    fn schema(number: u32, imports: &[(&str, u32)]) -> Schema {
        let reference = |&(name, version): &(&str, u32)| SchemaReference {
            name: name.to_owned(),
            subject: "s".parse().unwrap(),
            version,
        };
        Schema {
            schema_type: SchemaType::Avro,
            text: number.to_string().into(),
            references: imports.iter().map(reference).collect(),
        }
    }

    fn imports(all: &[Schema]) -> Result<Vec<String>, ImportFault> {
        let resolved = all[0].resolve(|it| all.get(it.version as usize))?;
        let shown = resolved.imports.iter();
        Ok(shown.map(|(name, text)| format!("{name}{text}")).collect())
    }

    #[test]
    fn imports_follow_what_they_need_and_the_own_reference_counts() {
        let all = [
            schema(0, &[("a", 1), ("b", 3)]),
            schema(1, &[("b", 2), ("a", 1)]),
            schema(2, &[]),
            schema(3, &[]),
        ];
        assert_eq!(imports(&all).unwrap(), ["b3", "a1"]);
        assert!(matches!(imports(&all[..3]), Err(ImportFault::Missing(it)) if it.version == 3));
    }

    #[test]
    fn a_chain_has_a_limit() {
        let chain = |length: u32| {
            let links = (0..length).map(|n| schema(n, &[(&n.to_string(), n + 1)]));
            imports(&Vec::from_iter(links.chain([schema(length, &[])])))
        };
        assert_eq!(chain(32).unwrap().len(), 32);
        assert_eq!(chain(33), Err(ImportFault::TooMany));
    }
}
