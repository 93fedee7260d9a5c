//! Checks the permissions of files that hold passwords.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::program::quoted;
use crate::stderr::say;

/// Warns if other users can read a password file. Such a file is still accepted, because orchestrators often mount
/// secrets with those permissions.
pub fn warn_if_open(path: &Path) {
    let metadata = fs::metadata(path);
    let is_open =
        metadata.is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o077 != 0);
    if is_open {
        let path = quoted(&path.to_string_lossy());
        say(format_args!(
            "warning: other users of this machine can read the password in {path}:  chmod 600 {path}"
        ));
    }
}
