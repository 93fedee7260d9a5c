//! Reads and writes one cluster's backups in a bucket, with deadlines, retries and checksums. It uses no cache.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Listing};
use floe_model::{ClusterId, Offset, RaftGroupId, versioned};
use floe_remote::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, Chunk, CopyIndex, Footer, FormatError, GroupBackup,
    Manifest, ManifestEnd, ObjectName, RemoteObject, Row, Stamp, group_folder, marker_name,
};

use super::retry::{Size, with_retries};

/// S3 deletes at most this many objects in one request.
pub(crate) const DELETE_BATCH_OBJECTS: usize = 1000;
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why an object of a backup cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    /// A request has failed.
    #[error("{name}: {source}")]
    Bucket {
        /// The object or folder.
        name: String,
        /// The reason.
        source: BucketError,
    },
    /// An object is damaged.
    #[error("{name}: {source}")]
    Format {
        /// The object.
        name: String,
        /// The reason.
        source: FormatError,
    },
}

impl BackupError {
    pub(crate) fn name(&self) -> &str {
        let (Self::Bucket { name, .. } | Self::Format { name, .. }) = self;
        name
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::Bucket {
                source: BucketError::NotFound,
                ..
            }
        )
    }

    /// Whether the bucket works, and the object itself is missing, archived or damaged.
    pub(crate) fn is_of_object(&self) -> bool {
        match self {
            Self::Bucket { source, .. } => source.is_of_object(),
            Self::Format { .. } => true,
        }
    }
}

fn damaged(name: String, source: FormatError) -> BackupError {
    BackupError::Format { name, source }
}

async fn request<T, F: Future<Output = Result<T, BucketError>>>(
    name: &str,
    size: Size,
    send: impl Fn() -> F,
) -> Result<T, BackupError> {
    let outcome = Box::pin(with_retries(name, size, send)).await;
    outcome.map_err(|source| BackupError::Bucket {
        name: name.to_owned(),
        source,
    })
}

/// Retries each page separately, because a listing of hundreds of pages would seldom succeed as a whole.
pub(crate) async fn list(bucket: &dyn Bucket, folder: &str) -> Result<Listing, BackupError> {
    let page_at = |token: Option<String>| {
        request(folder, Size::Unknown, move || {
            bucket.list_page(folder, token.clone())
        })
    };
    Listing::from_pages(page_at).await
}

/// The folder of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct BackupStore<'a> {
    pub(crate) bucket: &'a dyn Bucket,
    pub(crate) cluster: ClusterId,
}

impl BackupStore<'_> {
    async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        size: Size,
    ) -> Result<Bytes, BackupError> {
        request(name, size, || self.bucket.get(name, range.clone())).await
    }

    /// Finds out why requests do not complete, for a caller that cannot wait until their retries end.
    pub(crate) async fn cause_of_delay(&self) -> BucketError {
        let probe = self.bucket.get(&marker_name(self.cluster, 0), None);

        match tokio::time::timeout(PROBE_TIMEOUT, probe).await {
            Ok(Err(error)) if !error.is_of_object() => error,
            Ok(_) | Err(_) => BucketError::TimedOut,
        }
    }

    pub(crate) async fn put(
        &self,
        folder: &str,
        stamp: Stamp,
        bytes: Bytes,
    ) -> Result<(), BackupError> {
        let name = stamp.name(self.cluster, folder);
        let size = Size::Bytes(bytes.len() as u64);
        request(&name, size, || self.bucket.put(&name, vec![bytes.clone()])).await
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Listing, BackupError> {
        list(self.bucket, &format!("{}/{folder}", self.cluster)).await
    }

    /// The backups or the chunks, oldest first. Objects with other names are ignored.
    pub(crate) async fn stamps(&self, folder: &str) -> Result<Vec<Stamp>, BackupError> {
        let names = self.list(folder).await?.objects;
        Ok(names.iter().filter_map(|name| Stamp::parse(name)).collect())
    }

    /// The objects in a partition's folder, whether or not a manifest lists them.
    pub(crate) async fn object_names(
        &self,
        group: RaftGroupId,
    ) -> Result<Vec<ObjectName>, BackupError> {
        let names = self.list(&group_folder(group)).await?.objects;
        let objects = names.iter().filter_map(|name| ObjectName::parse(name));
        Ok(objects.collect())
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), BackupError> {
        for names in names.chunks(DELETE_BATCH_OBJECTS) {
            request(&names[0], Size::Unknown, || {
                self.bucket.delete(names.to_vec())
            })
            .await?;
        }
        Ok(())
    }

    pub(crate) async fn backup(&self, stamp: Stamp) -> Result<Backup, BackupError> {
        let name = stamp.name(self.cluster, BACKUPS_FOLDER);
        let bytes = self.get(&name, None, Size::Unknown).await?;

        Backup::decode(&bytes).map_err(|error| damaged(name, error))
    }

    pub(crate) async fn check_backup_exists(&self, stamp: Stamp) -> Result<(), BackupError> {
        let name = stamp.name(self.cluster, BACKUPS_FOLDER);
        self.get(&name, Some(0..1), Size::Bytes(1)).await.map(drop)
    }

    pub(crate) async fn check_marker_exists(&self, marker: u64) -> Result<(), BackupError> {
        let name = marker_name(self.cluster, marker);
        self.get(&name, None, Size::Bytes(0)).await.map(drop)
    }

    pub(crate) async fn chunk(&self, chunk: &Chunk) -> Result<Bytes, BackupError> {
        let name = chunk.stamp.name(self.cluster, CHUNKS_FOLDER);
        let size = Size::Bytes(chunk.size_bytes.into());
        let bytes = self.get(&name, None, size).await?;

        if !chunk.holds(&bytes) {
            return Err(damaged(name, FormatError::Checksum));
        }
        Ok(bytes)
    }

    pub(crate) async fn file(&self, chunks: &[Chunk]) -> Result<Vec<u8>, BackupError> {
        let mut file = Vec::new();
        for chunk in chunks {
            file.extend_from_slice(&self.chunk(chunk).await?);
        }
        Ok(file)
    }

    /// Returns `None` if there are no chunks.
    pub(crate) async fn copy_index(
        &self,
        chunks: &[Chunk],
    ) -> Result<Option<CopyIndex>, BackupError> {
        let Some(first) = chunks.first() else {
            return Ok(None);
        };

        let file = self.file(chunks).await?;
        let Ok(index) = versioned::decode_any_size(&file) else {
            let name = first.stamp.name(self.cluster, CHUNKS_FOLDER);
            return Err(damaged(name, FormatError::Malformed));
        };
        Ok(Some(index))
    }

    pub(crate) async fn footer(
        &self,
        group: RaftGroupId,
        object: &RemoteObject,
    ) -> Result<Footer, BackupError> {
        let name = object.name(group);
        let size = Size::Bytes(object.footer_bytes.into());
        let bytes = self.get(&name, Some(object.footer_range()), size).await?;

        Footer::decode_of(group, object, &bytes).map_err(|error| damaged(name, error))
    }

    /// Downloads an object block by block, and compares it with its checksums.
    pub(crate) async fn verify_object(
        &self,
        group: RaftGroupId,
        object: &RemoteObject,
    ) -> Result<(), BackupError> {
        let footer = self.footer(group, object).await?;

        for number in 0..footer.blocks.len() {
            self.block(&footer, number).await?;
        }
        Ok(())
    }

    /// Downloads one of the blocks that `footer` lists, and compares it with its checksum.
    pub(crate) async fn block(&self, footer: &Footer, number: usize) -> Result<Bytes, BackupError> {
        let name = footer.object.name(footer.group);
        let block = &footer.blocks[number];
        let size = Size::Bytes(block.size_bytes.into());
        let bytes = self
            .get(&name, Some(footer.block_range(number)), size)
            .await?;

        block.verify(&bytes).map_err(|error| damaged(name, error))?;
        Ok(bytes)
    }

    /// Stores an object of a partition.
    pub(crate) async fn put_object(
        &self,
        group: RaftGroupId,
        object: &RemoteObject,
        parts: &[Bytes],
    ) -> Result<(), BackupError> {
        let name = object.name(group);
        let size = Size::Bytes(object.footer_range().end);
        request(&name, size, || self.bucket.put(&name, parts.to_vec())).await
    }

    /// Downloads a whole object, because its name does not say where the footer begins.
    pub(crate) async fn footer_named(
        &self,
        group: RaftGroupId,
        object: &ObjectName,
    ) -> Result<Footer, BackupError> {
        let name = object.name(self.cluster, group);
        let bytes = self.get(&name, None, Size::Unknown).await?;

        match Footer::decode(&bytes) {
            Ok(footer) if footer.object.name(footer.group) == name => Ok(footer),
            Ok(_) => Err(damaged(name, FormatError::Misplaced)),
            Err(error) => Err(damaged(name, error)),
        }
    }

    /// The readable objects of a partition's backup that lie in the rows which overlap `offsets`, oldest first.
    pub(crate) async fn objects(
        &self,
        group: RaftGroupId,
        saved: &GroupBackup,
        offsets: Range<Offset>,
    ) -> Result<Vec<RemoteObject>, BackupError> {
        let Some(end) = saved.manifest else {
            return Ok(Vec::new());
        };

        let manifest = self.manifest(group, end, saved.log_start_offset).await?;
        let rows: Vec<_> = manifest
            .rows_from(offsets.start)
            .take_while(|row| row.base_offset() < offsets.end)
            .collect();

        let mut objects = Vec::new();
        for row in rows {
            match row {
                Row::Object(object) => objects.push(object),
                Row::Fold(fold) => {
                    let footer = self.footer(group, &fold.newest).await?;
                    objects.extend(fold.members(&footer.manifest));
                }
            }
        }

        objects.retain(|object| object.next_offset > saved.log_start_offset);
        Ok(objects)
    }

    /// Rebuilds the manifest that ends with `end`.
    pub(crate) async fn manifest(
        &self,
        group: RaftGroupId,
        end: ManifestEnd,
        log_start: Offset,
    ) -> Result<Manifest, BackupError> {
        let mut manifest = self.footer(group, &end.newest).await?.manifest;
        manifest.trim_before(log_start);

        if !manifest.add(end.newest, end.ends_fold, log_start) {
            return Err(damaged(end.newest.name(group), FormatError::Misplaced));
        }
        Ok(manifest)
    }
}
