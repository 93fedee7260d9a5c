//! Keeps the most recently used schemas, because a consumer decodes many batches with the same few.
//!
//! Invariant: the cache holds at most [`ENTRIES_MAX`] schemas and [`BYTES_MAX`] bytes of text, including imports.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::schema::ResolvedSchema;

use crate::error::Invalid;
use crate::format::Parsed;

const ENTRIES_MAX: usize = 32;
/// A parsed schema takes tens of times the memory of its text.
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Cache {
    /// The most recently used entry is the first.
    entries: VecDeque<Entry>,
}

struct Entry {
    source: ResolvedSchema,
    parsed: Arc<Parsed>,
}

impl Cache {
    pub(crate) fn parsed(&mut self, source: &ResolvedSchema) -> Result<Arc<Parsed>, Invalid> {
        let position = self
            .entries
            .iter()
            .position(|entry| entry.source == *source);
        let parsed = match position.and_then(|position| self.entries.remove(position)) {
            Some(entry) => entry.parsed,
            None => Arc::new(Parsed::new(source)?),
        };

        if text_bytes(source) <= BYTES_MAX {
            self.entries.push_front(Entry {
                source: source.clone(),
                parsed: Arc::clone(&parsed),
            });
        }
        while self.entries.len() > ENTRIES_MAX || self.bytes() > BYTES_MAX {
            self.entries.pop_back();
        }

        Ok(parsed)
    }

    fn bytes(&self) -> usize {
        self.entries
            .iter()
            .map(|entry| text_bytes(&entry.source))
            .sum()
    }
}

fn text_bytes(source: &ResolvedSchema) -> usize {
    let imports = source.imports.iter();
    let imported: usize = imports.map(|(name, text)| name.len() + text.len()).sum();
    source.text.len() + imported
}

#[cfg(test)]
mod tests {
    use floe_model::schema::SchemaType;

    use super::*;

    fn padded(spaces: usize) -> ResolvedSchema {
        ResolvedSchema {
            schema_type: SchemaType::Avro,
            text: format!("\"int\"{}", " ".repeat(spaces)).into(),
            imports: Vec::new(),
        }
    }

    #[test]
    fn the_least_recently_used_schemas_are_evicted() {
        let mut cache = Cache::default();
        let first = cache.parsed(&padded(0)).unwrap();
        for spaces in 1..2 * ENTRIES_MAX {
            cache.parsed(&padded(spaces)).unwrap();
            assert!(Arc::ptr_eq(&first, &cache.parsed(&padded(0)).unwrap()));
        }
        assert_eq!(cache.entries.len(), ENTRIES_MAX);
        for spaces in [BYTES_MAX / 2, BYTES_MAX / 2 + 1, BYTES_MAX] {
            cache.parsed(&padded(spaces)).unwrap();
        }
        assert_eq!(cache.entries.len(), 1);
    }
}
