//! The place of the tables, and the protocol that commits to one of them.
//!
//! Invariants:
//! - Files, columns and the position are committed together, and only onto the position from which the files were read.
//! - A commit's reported outcome is never trusted, and its files are never deleted, because it may have succeeded.
//! - Files that are a day old are never committed, because the tools of a catalog delete unreferenced files by their age.

use std::time::Duration;

use bytes::Bytes;
use floe_env::Env;
use futures::future::BoxFuture;

use super::catalog::{Catalog, Loaded, Table};
use super::manifest::{self, DataFile, Entry, Manifest};
use super::metadata::{Metadata, Snapshot};
use super::position::Position;
use super::rest::{CatalogSettings, RestCatalog};
use super::snapshot;
use super::versions::VersionFiles;
use crate::rows::columns::Columns;
use crate::rows::fixed::DAY_MS;
use crate::{LakeError, Store};

/// The age from which files are no longer committed.
const COMMIT_AGE_MS_MAX: i64 = DAY_MS;
const COMMIT_ATTEMPTS: u32 = 5;
const COMMIT_PAUSE: Duration = Duration::from_millis(100);

/// Whether a command changes tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Nothing is written, not even a correction.
    Read,
    /// Tables are created and changed.
    Write,
}

/// The tables in one folder or bucket.
pub struct Destination {
    pub(crate) env: Env,
    pub(crate) store: Store,
    catalog: Box<dyn Catalog>,
}

/// What a commit is to achieve.
pub(crate) struct Edit {
    pub(crate) position: Position,
    pub(crate) columns: Columns,
    pub(crate) added: Vec<DataFile>,
    pub(crate) removal: Removal,
    /// A time before the first of the files was written.
    began_ms: i64,
}

/// The files that a commit takes out of a table that Floe maintains.
pub(crate) enum Removal {
    Nothing,
    /// Files whose rows the added ones repeat.
    Merged(Vec<DataFile>),
    /// All files of earlier days.
    DaysBefore(i32),
}

/// The table after an attempt to commit.
pub(crate) struct Committed {
    pub(crate) table: Table,
    /// If not, another writer has come first, or the files have become too old.
    pub(crate) is_applied: bool,
}

impl Destination {
    /// Tables without a catalog, each in a folder of `store`.
    #[must_use]
    pub fn without_catalog(store: Store, access: Access, env: &Env) -> Self {
        let catalog = VersionFiles {
            store: store.clone(),
            rng: env.rng.clone(),
            corrects_hints: access == Access::Write,
            unshared: parking_lot::Mutex::default(),
        };

        Self {
            env: env.clone(),
            store,
            catalog: Box::new(catalog),
        }
    }

    /// Tables of a REST catalog, each with its files in a folder of `store`.
    ///
    /// # Errors
    /// A URL or the CA file is invalid.
    pub fn with_catalog(
        store: Store,
        settings: CatalogSettings,
        env: &Env,
    ) -> Result<Self, LakeError> {
        let catalog = RestCatalog::new(settings, store.clone(), env)?;

        Ok(Self {
            env: env.clone(),
            store,
            catalog: Box::new(catalog),
        })
    }

    /// Whether Floe maintains the tables, which it does only without a catalog.
    #[must_use]
    pub fn is_maintained(&self) -> bool {
        self.catalog.is_exclusive()
    }

    /// Tries each kind of request that the exporter needs.
    ///
    /// # Errors
    /// A request has failed, or the store ignores the condition of a write.
    pub fn check(&self) -> BoxFuture<'_, Result<(), LakeError>> {
        Box::pin(async move {
            let name = format!(".floe-check-{:016x}", self.env.rng.next_u64());

            self.store.put(&name, Bytes::from_static(b"floe")).await?;
            self.store.get(&name).await?;
            self.store.delete(vec![name]).await?;
            self.catalog.prepare().await
        })
    }

    /// The names that may be tables of Floe.
    pub(crate) async fn list(&self) -> Result<Vec<String>, LakeError> {
        self.catalog.list().await
    }

    /// Like [`Self::load`], but also returns `None` for a table that Floe has not created, or that a catalog has for
    /// another destination.
    pub(crate) async fn load_own(&self, name: &str) -> Result<Option<Table>, LakeError> {
        let loaded = self.catalog.load(name).await?;
        let is_here = |it: &Loaded| {
            self.is_maintained() || self.store.name_of(&it.metadata.location).is_some()
        };
        self.open(name, loaded.filter(Loaded::is_of_floe).filter(is_here))
    }

    /// Returns `None` if the table does not exist.
    pub(crate) async fn load(&self, name: &str) -> Result<Option<Table>, LakeError> {
        self.open(name, self.catalog.load(name).await?)
    }

    fn open(&self, name: &str, loaded: Option<Loaded>) -> Result<Option<Table>, LakeError> {
        let table = loaded.map(|loaded| Table::open(name, loaded, &self.store));
        table
            .transpose()
            .map_err(|why| LakeError::stopped(name, why))
    }

    pub(crate) async fn load_existing(&self, name: &str) -> Result<Table, LakeError> {
        let table = self.load(name).await?;
        table.ok_or_else(|| LakeError::NoTable(name.to_owned()))
    }

    /// Creates a table, unless another exporter has just done so, and loads it.
    pub(crate) async fn create(&self, name: &str, position: &Position) -> Result<Table, LakeError> {
        let location = self.store.location(name);
        let now_ms = self.env.clock.wall_ms();
        let metadata = Metadata::new(location, position, self.env.rng.bytes16(), now_ms);

        let created = self.catalog.create(name, metadata).await;
        match self.load(name).await? {
            Some(table) => Ok(table),
            None => Err(created.err().unwrap_or(LakeError::NoTable(name.to_owned()))),
        }
    }

    /// An edit that changes nothing yet. It must be begun before its files are written.
    pub(crate) fn begin(&self, table: &Table) -> Edit {
        Edit {
            position: table.position.clone(),
            columns: table.columns.clone(),
            added: Vec::new(),
            removal: Removal::Nothing,
            began_ms: self.env.clock.wall_ms(),
        }
    }

    /// Adds a snapshot, and repeats that while only other things than the position and the columns change.
    pub(crate) async fn commit(
        &self,
        mut base: Table,
        edit: &Edit,
    ) -> Result<Committed, LakeError> {
        let mut failure = None;

        for attempt in 1..=COMMIT_ATTEMPTS {
            if self.env.clock.wall_ms() - edit.began_ms >= COMMIT_AGE_MS_MAX {
                return Ok(Committed {
                    table: base,
                    is_applied: false,
                });
            }

            let change = snapshot::prepare(self, &base, edit).await?;
            failure = self.catalog.commit(&base, &change).await.err();

            let table = self.load_existing(&base.name).await?;
            // A catalog returns only the current snapshot, which may be a later one of another writer.
            let has_snapshot = table
                .metadata
                .snapshot(change.snapshot.snapshot_id)
                .is_some();
            let has_moved = edit.position != base.position && table.position == edit.position;
            let is_applied = has_snapshot || (has_moved && !self.is_maintained());

            // Another exporter may have removed the same files, which leaves the position as it is.
            let is_outdated =
                !matches!(edit.removal, Removal::Nothing) && table.version != base.version;
            if is_applied || is_outdated || !table.continues(&base) {
                return Ok(Committed { table, is_applied });
            }

            base = table;
            tokio::time::sleep(self.env.rng.equal_jitter(COMMIT_PAUSE * attempt)).await;
        }

        Err(failure.unwrap_or(LakeError::Contended(base.name)))
    }

    pub(crate) async fn current_manifests(
        &self,
        table: &Table,
    ) -> Result<Vec<Manifest>, LakeError> {
        match table.metadata.current_snapshot() {
            Some(snapshot) => self.manifests(snapshot).await,
            None => Ok(Vec::new()),
        }
    }

    pub(crate) async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<Manifest>, LakeError> {
        let location = &snapshot.manifest_list;
        let bytes = self.store.get_located(location).await?;
        manifest::read_list(&bytes).map_err(|error| LakeError::damaged(location, error))
    }

    /// The files of a manifest that Floe has written.
    pub(crate) async fn entries(&self, manifest: &Manifest) -> Result<Vec<Entry>, LakeError> {
        let location = manifest.location();
        let bytes = self.store.get_located(location).await?;
        manifest::read_entries(&bytes).map_err(|error| LakeError::damaged(location, error))
    }
}
