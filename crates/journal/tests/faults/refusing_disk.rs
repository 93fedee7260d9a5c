//! A disk on which a test decides what becomes of a call that opens, renames or syncs names.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{DirEntry, DirLock, Env, OpenMode, Vfs, VfsFile};

type PathHook = dyn Fn(&Path) -> io::Result<()> + Send + Sync;

/// Asks before each such call, with the path that it is to open or to name.
struct RefusingDisk {
    disk: Arc<dyn Vfs>,
    before: Box<PathHook>,
}

/// `env` with a disk that asks `before`.
pub(crate) fn asking(
    env: &Env,
    before: impl Fn(&Path) -> io::Result<()> + Send + Sync + 'static,
) -> Env {
    let disk = RefusingDisk {
        disk: env.vfs.clone(),
        before: Box::new(before),
    };
    Env {
        vfs: Arc::new(disk),
        ..env.clone()
    }
}

impl Vfs for RefusingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        (self.before)(path)?;
        self.disk.open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        (self.before)(to)?;
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        (self.before)(path)?;
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.size_bytes(path)
    }
}
