//! Replaces files atomically, so that readers never see a partial file.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// Writes and syncs a temporary file, then renames it to `path`. A replaced file keeps its owner, so that a node can
/// still read a key that root has renewed.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(&new)?;
    if let Ok(old) = path.symlink_metadata() {
        // Only root may give a file away.
        drop(fchown(&file, Some(old.uid()), Some(old.gid())));
    }

    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, path)
}
