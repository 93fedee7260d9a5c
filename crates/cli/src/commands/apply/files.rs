//! Finds the files that the arguments of `floe apply` name.
//!
//! Invariants:
//! - No file is skipped in silence because of an error, since `--remove-acls` would then remove the ACLs that it lists.
//! - A file is returned once, however many arguments and links lead to it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use floe_process::failure::CommandError;

/// What the arguments name.
pub(super) struct Found {
    pub(super) files: Vec<PathBuf>,
    /// The links in the directories whose targets are missing or out of reach, and may have been directories.
    pub(super) dangling_links: Vec<PathBuf>,
}

/// Replaces each directory with the TOML files in it and below it, sorted by name.
pub(super) fn find(arguments: &[PathBuf]) -> Result<Found, CommandError> {
    let mut files = Vec::new();
    let mut dangling_links = Vec::new();

    for argument in arguments {
        if argument == Path::new("-") || !argument.is_dir() {
            files.push(argument.clone());
            continue;
        }

        let found = below(argument, &mut dangling_links)?;
        if found.is_empty() {
            return Err(CommandError::usage(format!(
                "the directory {} has no file whose name ends with .toml",
                argument.display()
            )));
        }
        files.extend(found);
    }

    let mut seen = BTreeSet::new();
    files.retain(|file| seen.insert(identity(file)));
    Ok(Found {
        files,
        dangling_links,
    })
}

fn below(root: &Path, dangling_links: &mut Vec<PathBuf>) -> Result<Vec<PathBuf>, CommandError> {
    let mut files = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![root.to_owned()];

    while let Some(path) = pending.pop() {
        if !path.is_dir() {
            let extension = path.extension().unwrap_or_default();
            if extension.eq_ignore_ascii_case("toml") {
                files.push(path);
            } else if !path.exists() {
                dangling_links.push(path);
            }
        } else if visited.insert(identity(&path)) {
            let children = children(&path).map_err(|error| {
                CommandError::usage(format!("cannot read {}: {error}", path.display()))
            })?;
            pending.extend(children.into_iter().rev());
        }
    }

    Ok(files)
}

/// Hidden entries belong to git, editors and Kubernetes' volumes.
fn children(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut children = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            children.insert(entry.path());
        }
    }
    Ok(children)
}

/// A pipe has no canonical path, and a missing file is reported when it is read.
fn identity(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}
