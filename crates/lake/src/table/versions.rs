//! Tables without a catalog. A commit creates the file `metadata/vN.metadata.json`, which only one writer can do.
//!
//! Readers find the current version in `metadata/version-hint.text`. A crash or a slow writer can leave an old number
//! there, so Floe looks beyond it, and corrects it.
//!
//! Invariants:
//! - An old version's file is emptied but never deleted, or a paused exporter could create it again and believe that it
//!   has committed.
//! - A table that another program has written is left alone, because Floe would discard what it does not understand.

use std::collections::BTreeSet;

use bytes::Bytes;
use floe_env::{Creation, Rng, UNFINISHED_SUFFIX};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::catalog::{Catalog, Loaded, Table};
use super::file_name::{self, METADATA_FOLDER};
use super::metadata::{Change, Metadata};
use crate::names::is_table_name;
use crate::{LakeError, Store};

/// The versions whose files keep their content, for readers that have found an outdated hint.
const VERSIONS_KEPT: u64 = 100;
const HINT_ATTEMPTS: u32 = 3;
const SUFFIX: &str = ".metadata.json";

pub(super) struct VersionFiles {
    pub(super) store: Store,
    pub(super) rng: Rng,
    /// Whether loading a table may write its hint.
    pub(super) corrects_hints: bool,
    /// The tables whose folders had no files of a catalog. A sweep looks again.
    pub(super) unshared: Mutex<BTreeSet<String>>,
}

/// The file of one version.
struct Version {
    number: u64,
    bytes: Bytes,
}

pub(super) fn version_name(table: &str, version: u64) -> String {
    format!("{table}/{METADATA_FOLDER}/v{version}{SUFFIX}")
}

/// Whether a catalog has written this file of a metadata folder.
pub(super) fn is_of_catalog(name: &str) -> bool {
    name.ends_with(SUFFIX) && !name.starts_with('v')
}

/// Whether this file of a metadata folder is the remainder of an interrupted commit.
pub(super) fn is_unfinished(name: &str) -> bool {
    name.contains(SUFFIX) && name.ends_with(UNFINISHED_SUFFIX)
}

/// The error for a folder that two kinds of table share, whose maintenance would delete each other's files.
pub(super) fn shared_with_catalog(table: &str) -> LakeError {
    let why = "its folder belongs to a table of a catalog; name that catalog with --config";
    LakeError::stopped(table, why.to_owned())
}

fn hint_name(table: &str) -> String {
    format!("{table}/{METADATA_FOLDER}/version-hint.text")
}

impl VersionFiles {
    async fn read(&self, table: &str, number: u64) -> Result<Option<Version>, LakeError> {
        let bytes = self.store.get(&version_name(table, number)).await?;
        Ok(bytes.map(|bytes| Version { number, bytes }))
    }

    /// Finds the newest version. The numbers have no gaps, so any version leads to it.
    async fn newest(&self, table: &str, hinted: Option<u64>) -> Result<Option<Version>, LakeError> {
        let mut newest = match hinted {
            Some(number) => self.read(table, number).await?,
            None => None,
        };
        if newest.is_none() {
            newest = self.read(table, 1).await?;
        }

        match newest {
            Some(known) => self.newest_from(table, known).await.map(Some),
            None => Ok(None),
        }
    }

    async fn newest_from(&self, table: &str, mut newest: Version) -> Result<Version, LakeError> {
        // The step grows while versions exist, so a hint that is far behind costs few requests.
        let mut step = 1;
        loop {
            match self.read(table, newest.number + step).await? {
                Some(later) => {
                    newest = later;
                    step *= 2;
                }
                None if step == 1 => return Ok(newest),
                None => step = 1,
            }
        }
    }

    /// Stores a version, unless another writer has.
    async fn write(&self, table: &str, version: u64, metadata: &Metadata) -> Result<(), LakeError> {
        let json = serde_json::to_vec(metadata).expect("metadata has only strings as keys");
        let name = version_name(table, version);
        let creation = self.store.create(&name, json.into()).await?;

        if creation == Creation::Created && version > VERSIONS_KEPT {
            let expired = version_name(table, version - VERSIONS_KEPT);
            self.store.put(&expired, Bytes::new()).await?;
        }
        Ok(())
    }

    /// Refuses a table that has moved to a catalog, because continuing it here would fork it.
    async fn check_unshared(&self, table: &str) -> Result<(), LakeError> {
        if self.unshared.lock().contains(table) {
            return Ok(());
        }

        let listing = self
            .store
            .list(&format!("{table}/{METADATA_FOLDER}"))
            .await?;
        if listing.objects.iter().any(|it| is_of_catalog(it)) {
            return Err(shared_with_catalog(table));
        }

        self.unshared.lock().insert(table.to_owned());
        Ok(())
    }

    /// Finds the newest version, and leaves the hint at it.
    async fn newest_hinted(&self, table: &str) -> Result<Option<Version>, LakeError> {
        let mut hint = self.store.get(&hint_name(table)).await?.unwrap_or_default();
        let hinted = str::from_utf8(&hint).ok();
        let hinted = hinted.and_then(|text| text.trim().parse().ok());
        let Some(mut newest) = self.newest(table, hinted).await? else {
            return Ok(None);
        };

        // A slow write can replace a newer hint, so each one is followed by another search.
        for _ in 0..HINT_ATTEMPTS {
            // DuckDB would take a newline for a part of the file's name.
            let correct = Bytes::from(newest.number.to_string());
            if !self.corrects_hints || hint == correct {
                break;
            }

            self.store.put(&hint_name(table), correct.clone()).await?;
            hint = correct;
            newest = self.newest_from(table, newest).await?;
        }
        Ok(Some(newest))
    }
}

impl Catalog for VersionFiles {
    fn is_exclusive(&self) -> bool {
        true
    }

    fn prepare(&self) -> BoxFuture<'_, Result<(), LakeError>> {
        Box::pin(async move {
            let name = format!(".floe-check-{:016x}", self.rng.next_u64());
            let content = Bytes::from_static(b"floe");

            self.store.put(&name, content.clone()).await?;
            let second = self.store.create(&name, content).await;
            self.store.delete(vec![name]).await?;

            if second? == Creation::Created {
                return Err(LakeError::Unconditional(self.store.location("")));
            }
            Ok(())
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, LakeError>> {
        Box::pin(async move {
            let mut folders = self.store.list("").await?.folders;
            folders.retain(|it| is_table_name(it));
            Ok(folders)
        })
    }

    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Loaded>, LakeError>> {
        Box::pin(async move {
            self.check_unshared(name).await?;
            let Some(Version { number, bytes }) = self.newest_hinted(name).await? else {
                return Ok(None);
            };

            let metadata = serde_json::from_slice::<Metadata>(&bytes);
            let metadata =
                metadata.map_err(|error| self.store.damaged(&version_name(name, number), error))?;
            let loaded = Loaded {
                metadata,
                version: number,
            };

            let mut snapshots = loaded.metadata.snapshots.iter();
            if loaded.is_of_floe() && !snapshots.all(|it| file_name::is_own(&it.manifest_list)) {
                let why = "another program has written it, which needs a catalog; register it in one, and name that with --config";
                return Err(LakeError::stopped(name, why.to_owned()));
            }
            Ok(Some(loaded))
        })
    }

    fn create<'a>(
        &'a self,
        name: &'a str,
        metadata: Metadata,
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        Box::pin(async move { self.write(name, 1, &metadata).await })
    }

    fn commit<'a>(
        &'a self,
        base: &'a Table,
        change: &'a Change,
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        Box::pin(async move {
            let mut metadata = base.metadata.clone();
            metadata.apply(change);
            metadata.expire_snapshots();

            self.write(&base.name, base.version + 1, &metadata).await
        })
    }
}
