//! Gives the files that an offline command creates to the user of the node.
//!
//! Operators run such commands with `sudo`, and the node could not start on files that belong to root. The command keeps
//! its privileges, because it may need them to read credentials.
//!
//! Invariants:
//! - A file gets its owner before anything is written to it, so this also holds if the command is interrupted.
//! - Files that the command does not create stay as they are.

use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use floe_env::{DirEntry, DirLock, Env, OpenMode, Vfs, VfsFile};
use floe_process::failure::CommandError;
use floe_process::real_env;
use floe_process::stderr::say;

/// The environment for a command that writes to the data directory of a stopped or new node.
pub(crate) fn offline_env(data_dir: &Path) -> Result<Env, CommandError> {
    let mut env = real_env()?;

    if let Some(owner) = Owner::of_node(data_dir)
        && owner.user != rustix::process::geteuid().as_raw()
    {
        env.vfs = Arc::new(OwnedVfs {
            inner: env.vfs,
            owner,
        });
    }

    Ok(env)
}

#[derive(Clone, Copy)]
struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// The node's own file decides, because the root of a volume often belongs to another user. A new directory has none.
    fn of_node(data_dir: &Path) -> Option<Self> {
        let identity = std::path::absolute(data_dir.join("node.meta")).ok()?;
        let nearest = identity.ancestors().find_map(|path| path.metadata().ok())?;

        // A node that runs as root can use anybody's files.
        (nearest.uid() != 0).then(|| Self {
            user: nearest.uid(),
            group: nearest.gid(),
        })
    }

    /// Runs `create`, and takes over what it has created of `path` and its parents.
    fn create<T>(self, path: &Path, create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let missing: Vec<_> = path.ancestors().take_while(|path| !path.exists()).collect();

        // Even a failed call can leave a file behind.
        let outcome = create();
        for created in missing.into_iter().filter(|path| path.exists()) {
            self.take_over(created);
        }

        outcome
    }

    /// A failure is only a warning, because the node may have access through its group.
    fn take_over(self, path: &Path) {
        static WARNING: Once = Once::new();
        let Self { user, group } = self;

        if let Err(error) = lchown(path, Some(user), Some(group)) {
            WARNING.call_once(|| {
                say(format_args!(
                    "warning: cannot give {} to the node's user: {error}; before you start the node, run \
                     chown -R {user}:{group} on its data directory",
                    path.display()
                ));
            });
        }
    }
}

struct OwnedVfs {
    inner: Arc<dyn Vfs>,
    owner: Owner,
}

#[warn(
    clippy::missing_trait_methods,
    reason = "a default method would bypass the real file system"
)]
impl Vfs for OwnedVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        self.owner.create(path, || self.inner.open(path, mode))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.owner.create(path, || self.inner.create_dir_all(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        Ok(Box::new(OwnedLock {
            inner: self.inner.lock(path)?,
            file: path.join("node.lock"),
            owner: self.owner,
        }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()> {
        self.inner.hard_link(original, link)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.inner.available_bytes(path)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        self.inner.size_bytes(path)
    }

    fn is_out_of_inodes(&self, path: &Path) -> bool {
        self.inner.is_out_of_inodes(path)
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        self.inner.is_in_memory(path)
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        self.inner.run_overlapped(count, work);
    }
}

struct OwnedLock {
    inner: Box<dyn DirLock>,
    file: PathBuf,
    owner: Owner,
}

impl DirLock for OwnedLock {
    fn create_lock_file(&mut self) -> io::Result<()> {
        self.owner
            .create(&self.file, || self.inner.create_lock_file())
    }
}
