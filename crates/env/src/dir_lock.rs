//! The lock that keeps two processes out of one data directory.
//!
//! Linux passes locks on files to an NFS server, but not locks on directories. Older releases lock only the
//! directory. A process therefore takes both locks.
//!
//! Invariants:
//! - The lock file is never deleted or replaced, so all processes lock the same inode.
//! - A lock file that cannot be used, as on a full disk, does not keep the directory from being opened.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::DirLock;

const FILE_NAME: &str = "node.lock";

/// Holds the locks on a data directory and on its lock file, until it is dropped or the process ends.
pub(crate) struct RealLock {
    directory: File,
    path: PathBuf,
    file: Option<File>,
}

impl RealLock {
    /// Locks the directory, and its lock file if it has one.
    pub(crate) fn acquire(dir: &Path) -> io::Result<Self> {
        let directory = File::open(dir)?;
        directory.try_lock()?;
        let path = dir.join(FILE_NAME);
        let file = match lock_file(&path, false) {
            Ok(file) => Some(file),
            Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::WouldBlock.into()),
            // Ignore the error here. A starting node tries to lock the file again in `create_lock_file`, which logs
            // the error.
            Err(TryLockError::Error(_)) => None,
        };
        Ok(Self {
            directory,
            path,
            file,
        })
    }
}

impl Drop for RealLock {
    /// Closing is not enough, because a child process shares the descriptors until it has executed its program.
    fn drop(&mut self) {
        for file in self.file.iter().chain([&self.directory]) {
            drop(file.unlock());
        }
    }
}

impl DirLock for RealLock {
    fn create_lock_file(&mut self) -> io::Result<()> {
        if self.file.is_some() {
            return Ok(());
        }
        match lock_file(&self.path, true) {
            Ok(file) => self.file = Some(file),
            Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot lock this file; the data directory is locked on this machine only");
            }
        }
        Ok(())
    }
}

fn lock_file(path: &Path, create: bool) -> Result<File, TryLockError> {
    let mut options = OpenOptions::new();
    match options
        .write(true)
        .create(create)
        .truncate(false)
        .open(path)
    {
        Ok(file) => file.try_lock().map(|()| file),
        // NFS grants exclusive locks only on files opened for writing. Fall back to a shared lock,
        // which also conflicts with a running node.
        Err(error) if !create => {
            let file = File::open(path).map_err(|_| TryLockError::Error(error))?;
            file.try_lock_shared().map(|()| file)
        }
        Err(error) => Err(TryLockError::Error(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_busy<T>(outcome: io::Result<T>) -> bool {
        outcome.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Locks only the lock file, like a process on another machine whose directory lock is not
    /// visible here.
    fn lock_from_another_machine(dir: &Path) -> io::Result<File> {
        Ok(lock_file(&dir.join(FILE_NAME), true)?)
    }

    /// What releases without the lock file do.
    fn lock_as_an_older_release(dir: &Path) -> io::Result<File> {
        let directory = File::open(dir)?;
        directory.try_lock()?;
        Ok(directory)
    }

    #[test]
    fn the_lock_excludes_other_machines_and_older_releases_both_ways() {
        for lock_other in [lock_from_another_machine, lock_as_an_older_release] {
            let dir = tempfile::tempdir().unwrap();
            let mut lock = RealLock::acquire(dir.path()).unwrap();
            lock.create_lock_file().unwrap();
            assert!(is_busy(lock_other(dir.path())));
            drop(lock);
            let _other = lock_other(dir.path()).unwrap();
            assert!(is_busy(RealLock::acquire(dir.path())));
        }
    }

    #[test]
    fn a_copy_of_the_descriptors_does_not_keep_a_dropped_lock() {
        let dir = tempfile::tempdir().unwrap();
        let mut lock = RealLock::acquire(dir.path()).unwrap();
        lock.create_lock_file().unwrap();
        let _directory = lock.directory.try_clone().unwrap();
        let _file = lock.file.as_ref().unwrap().try_clone().unwrap();

        drop(lock);

        assert!(RealLock::acquire(dir.path()).is_ok());
    }

    #[test]
    fn acquiring_changes_nothing_and_only_one_of_two_machines_gets_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut lock = RealLock::acquire(dir.path()).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        let _other = lock_from_another_machine(dir.path()).unwrap();
        assert!(is_busy(lock.create_lock_file()));
    }
}
