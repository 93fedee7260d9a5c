//! The folder that holds the files of a query.
//!
//! Invariant: only the user can read a folder that this creates, and files stay only if they are complete and were asked for.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use floe_process::failure::CommandError;
use floe_process::real_env;

const VIEWS_FILE: &str = "views.sql";

pub(super) struct Folder {
    path: PathBuf,
    is_wanted: bool,
    is_complete: bool,
}

impl Folder {
    /// Uses the folder `keep`, or creates a temporary one.
    pub(super) fn create(keep: Option<&Path>) -> Result<Self, CommandError> {
        let name = format!("floe-query-{:016x}", real_env()?.rng.next_u64());
        let path = keep.map_or_else(|| std::env::temp_dir().join(name), Path::to_owned);
        let unusable = |error: io::Error| {
            CommandError::failed(format!("cannot use {}: {error}", path.display()))
        };

        let mut builder = DirBuilder::new();
        builder.mode(0o700).recursive(keep.is_some());
        builder.create(&path).map_err(unusable)?;
        if fs::read_dir(&path).map_err(unusable)?.next().is_some() {
            let what = format!("{} is not empty", path.display());
            return Err(CommandError::usage(what).next("give --keep a new or empty folder"));
        }

        Ok(Self {
            path: path.canonicalize().map_err(unusable)?,
            is_wanted: keep.is_some(),
            is_complete: false,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the statements that create the views, and returns their file.
    pub(super) fn complete(&mut self, statements: &[String]) -> Result<PathBuf, CommandError> {
        let views = self.path.join(VIEWS_FILE);
        fs::write(&views, statements.join("\n") + "\n").map_err(|error| {
            CommandError::failed(format!("cannot write {}: {error}", views.display()))
        })?;

        self.is_complete = true;
        Ok(views)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The command's own outcome matters more than a failure to clean up.
        if !self.is_wanted {
            drop(fs::remove_dir_all(&self.path));
        } else if !self.is_complete {
            for table in fs::read_dir(&self.path).into_iter().flatten().flatten() {
                drop(fs::remove_dir_all(table.path()));
            }
        }
    }
}
