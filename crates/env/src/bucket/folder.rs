//! A bucket in a folder that all nodes share, such as a network file system.
//!
//! Invariants:
//! - The folder itself is never created, so that a missing mount does not fill the local disk.
//! - A file system that hangs blocks only this bucket's threads, and a bounded number of requests.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, iter};

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::{Bucket, BucketError, Creation, Listing, UNFINISHED_SUFFIX};
use crate::net::BoxFuture;
use crate::{Env, OpenMode, Rng, Spawn, Vfs};

const THREADS_MAX: usize = 16;

/// A bucket whose objects are files.
pub struct FolderBucket {
    root: PathBuf,
    vfs: Arc<dyn Vfs>,
    rng: Rng,
    spawn: Spawn,
    threads: Arc<Semaphore>,
}

impl FolderBucket {
    /// Uses the folder `root`, without accessing it yet.
    #[must_use]
    pub fn new(root: PathBuf, env: &Env) -> Self {
        Self {
            root,
            vfs: Arc::clone(&env.vfs),
            rng: env.rng.clone(),
            spawn: env
                .spawn
                .clone()
                .with_blocking_threads("floe-remote", THREADS_MAX),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        }
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Vfs, &Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, BucketError>> {
        Box::pin(async move {
            let thread = Arc::clone(&self.threads).acquire_owned().await;
            let (vfs, root) = (Arc::clone(&self.vfs), self.root.clone());
            let done = self.spawn.blocking(move || {
                let _thread = thread;
                let failed = |error: io::Error| {
                    let cause = format!("{}: {error}", root.display());
                    match error.kind() {
                        io::ErrorKind::NotFound
                        | io::ErrorKind::NotADirectory
                        | io::ErrorKind::PermissionDenied
                        | io::ErrorKind::ReadOnlyFilesystem => BucketError::Refused(cause),
                        _ => BucketError::Failed(cause),
                    }
                };

                vfs.list(&root).map_err(failed)?;
                work(&*vfs, &root).map_err(|error| match error.kind() {
                    io::ErrorKind::NotFound => BucketError::NotFound,
                    _ => failed(error),
                })
            });
            done.await
                .map_err(|error| BucketError::Failed(error.to_string()))?
        })
    }
}

impl Bucket for FolderBucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let (path, partial) = (
            self.root.join(name),
            self.root.join(format!("{name}{UNFINISHED_SUFFIX}")),
        );
        self.run(move |vfs, root| {
            vfs.create_dir_all(path.parent().unwrap_or(root))?;
            if let Err(error) = write_synced(vfs, &partial, &parts) {
                // The write's error is the one to report.
                drop(vfs.remove_file(&partial));
                return Err(error);
            }
            vfs.rename(&partial, &path)?;
            sync_folders(vfs, root, &path)
        })
    }

    fn create(&self, name: &str, body: Bytes) -> BoxFuture<'_, Result<Creation, BucketError>> {
        let path = self.root.join(name);
        // Concurrent calls must not write to the same file.
        let partial = format!("{name}.{:016x}{UNFINISHED_SUFFIX}", self.rng.next_u64());
        let partial = self.root.join(partial);

        self.run(move |vfs, root| {
            vfs.create_dir_all(path.parent().unwrap_or(root))?;

            let linked =
                write_synced(vfs, &partial, &[body]).and_then(|()| vfs.hard_link(&partial, &path));
            // A file that stays behind does not change the outcome.
            drop(vfs.remove_file(&partial));

            match linked {
                Ok(()) => sync_folders(vfs, root, &path).map(|()| Creation::Created),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(Creation::Exists),
                Err(error) => Err(error),
            }
        })
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let path = self.root.join(name);
        self.run(move |vfs, _| {
            let file = vfs.open(&path, OpenMode::READ)?;
            let range = range.unwrap_or(0..u64::MAX);
            let len_bytes = range.end.min(file.len_bytes()?).saturating_sub(range.start);
            let len_bytes = usize::try_from(len_bytes).map_err(io::Error::other)?;
            Ok(file.read_vec(len_bytes, range.start)?.into())
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let path = self.root.join(folder);
        self.run(move |vfs, _| {
            let mut listing = Listing::default();
            for entry in or_absent(vfs.list(&path))? {
                if entry.is_dir {
                    listing.folders.push(entry.name);
                } else {
                    listing.objects.push(entry.name);
                }
            }
            Ok(listing)
        })
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.run(move |vfs, root| {
            names
                .iter()
                .try_for_each(|name| or_absent(vfs.remove_file(&root.join(name))))
        })
    }
}

fn write_synced(vfs: &dyn Vfs, path: &Path, parts: &[Bytes]) -> io::Result<()> {
    let (file, mut len_bytes) = (vfs.open(path, OpenMode::CREATE)?, 0);
    for part in parts {
        file.write_at(part, len_bytes)?;
        len_bytes += part.len() as u64;
    }
    file.set_len(len_bytes)?;
    file.sync_data()?;
    file.evict_from_cache(0..len_bytes);
    Ok(())
}

/// Makes the name of `path` durable, and those of its folders below `root`.
fn sync_folders(vfs: &dyn Vfs, root: &Path, path: &Path) -> io::Result<()> {
    let folders = path
        .ancestors()
        .skip(1)
        .take_while(|folder| *folder != root);
    folders
        .chain(iter::once(root))
        .try_for_each(|folder| vfs.sync_dir(folder))
}

fn or_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

impl fmt::Display for FolderBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

impl fmt::Debug for FolderBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FolderBucket({self})")
    }
}
