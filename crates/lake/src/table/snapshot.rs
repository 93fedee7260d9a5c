//! Writes the manifests of a new snapshot.
//!
//! Invariants:
//! - A table that Floe maintains has one manifest for each day.
//! - In any other table, Floe only adds manifests, and never reads one.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::Table;
use super::destination::{Destination, Edit, Removal};
use super::file_name;
use super::manifest::{self, DataFile, Entry, Manifest, ManifestWriter};
use super::metadata::{Change, Snapshot, own_properties};
use crate::LakeError;

/// A snapshot whose manifests are being written.
struct Draft<'a> {
    destination: &'a Destination,
    base: &'a Table,
    edit: &'a Edit,
    writer: ManifestWriter<'a>,
    manifests: Vec<Manifest>,
}

/// Writes everything that the change refers to.
pub(super) async fn prepare(
    destination: &Destination,
    base: &Table,
    edit: &Edit,
) -> Result<Change, LakeError> {
    let Destination { env, store, .. } = destination;
    let metadata = &base.metadata;
    let has_new_columns = edit.columns != base.columns;
    let schema_id = if has_new_columns {
        metadata.next_schema_id()
    } else {
        metadata.current_schema_id
    };
    let schema = edit.columns.to_schema(schema_id);

    let list_name = file_name::of_manifest_list(env, &base.folder);
    let mut snapshot = Snapshot {
        snapshot_id: (env.rng.next_u64() >> 1) as i64,
        parent_snapshot_id: metadata.current_snapshot().map(|it| it.snapshot_id),
        sequence_number: metadata.last_sequence_number + 1,
        // Engines refuse a table whose history runs backward.
        timestamp_ms: env.clock.wall_ms().max(metadata.last_updated_ms + 1),
        manifest_list: store.location(&list_name),
        summary: BTreeMap::new(),
        schema_id: Some(schema_id),
    };

    let mut draft = Draft {
        destination,
        base,
        edit,
        writer: ManifestWriter {
            snapshot: &snapshot,
            schema: schema.to_string(),
            spec: metadata.partition_fields().to_string(),
            spec_id: metadata.default_spec_id,
        },
        manifests: destination.current_manifests(base).await?,
    };
    if destination.is_maintained() {
        draft.rewrite_days().await?;
    } else if !edit.added.is_empty() {
        let entries = Vec::from_iter(draft.added());
        draft.add_manifest(&entries).await?;
    }

    let manifests = draft.manifests;
    snapshot.summary = summary(edit, &manifests);
    let list = manifest::encode_list(&snapshot, manifests);
    let list = list.map_err(|error| store.damaged(&list_name, error))?;
    store.put(&list_name, list.into()).await?;

    Ok(Change {
        snapshot,
        schema: has_new_columns.then_some(schema),
        last_column_id: edit.columns.last_id,
        properties: own_properties(&edit.position, &edit.columns),
    })
}

impl Draft<'_> {
    /// Replaces the manifest of each day that gets or loses files.
    async fn rewrite_days(&mut self) -> Result<(), LakeError> {
        let mut merged = BTreeSet::new();
        match &self.edit.removal {
            Removal::Nothing => {}
            Removal::Merged(files) => merged.extend(files.iter().map(DataFile::location)),
            Removal::DaysBefore(day) => self.manifests.retain(|it| !it.is_before(*day)),
        }

        let mut added_by_day = BTreeMap::<_, Vec<_>>::new();
        for entry in self.added() {
            added_by_day
                .entry(entry.file.day())
                .or_default()
                .push(entry);
        }

        for (day, added) in added_by_day {
            let mut entries = Vec::new();
            if let Some(index) = self.manifests.iter().position(|it| it.first_day() == day) {
                let replaced = self.manifests.remove(index);
                entries = self.destination.entries(&replaced).await?;
            }

            entries.retain(|it| !merged.remove(it.file.location()));
            entries.extend(added);
            self.add_manifest(&entries).await?;
        }

        debug_assert!(merged.is_empty(), "merged files belong to the table");
        Ok(())
    }

    fn added(&self) -> impl Iterator<Item = Entry> {
        self.edit.added.iter().map(|file| Entry {
            file: file.clone(),
            snapshot_id: self.writer.snapshot.snapshot_id,
            sequence_number: self.writer.snapshot.sequence_number,
        })
    }

    async fn add_manifest(&mut self, entries: &[Entry]) -> Result<(), LakeError> {
        let Destination { env, store, .. } = self.destination;
        let name = file_name::of_manifest(env, &self.base.folder);
        let bytes = self.writer.encode(entries);
        let bytes = bytes.map_err(|error| store.damaged(&name, error))?;

        let location = store.location(&name);
        let manifest = self.writer.describe(&location, bytes.len(), entries);
        self.manifests.push(manifest);
        store.put(&name, bytes.into()).await
    }
}

fn summary(edit: &Edit, manifests: &[Manifest]) -> BTreeMap<String, String> {
    let added_rows = edit.added.iter().map(|it| it.row_count());
    let total_files = manifests.iter().map(Manifest::file_count);
    let total_rows = manifests.iter().map(Manifest::row_count);

    let counts = [
        ("added-data-files", edit.added.len() as i64),
        ("added-records", added_rows.sum()),
        ("total-data-files", total_files.sum()),
        ("total-records", total_rows.sum()),
    ];
    let mut summary = BTreeMap::from(counts.map(|(name, it)| (name.to_owned(), it.to_string())));
    let operation = match edit.removal {
        Removal::Nothing => "append",
        Removal::Merged(_) => "replace",
        Removal::DaysBefore(_) => "delete",
    };
    summary.insert("operation".to_owned(), operation.to_owned());
    summary
}
