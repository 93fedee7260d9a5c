//! Verifies key files in small steps, so that the scrub finds damage before a query does.
//!
//! Invariant: a check does not keep a file in memory that a merge or retention has removed.

use std::sync::{Arc, Weak};

use crate::KeyIndex;
use crate::file::KeyFile;

/// A check in progress of the files that an index had when it began.
pub struct FileCheck {
    /// The last one is being checked.
    files: Vec<Weak<KeyFile>>,
    next_page: usize,
}

impl KeyIndex {
    /// Begins a check of all key files.
    #[must_use]
    pub fn begin_check(&self) -> FileCheck {
        FileCheck {
            files: self.state.lock().files.iter().map(Arc::downgrade).collect(),
            next_page: 0,
        }
    }

    /// Verifies the next part of a file, and returns its size, or `None` if the check is complete. Damage shows in
    /// [`is_damaged`](Self::is_damaged). Blocks on file I/O.
    pub fn continue_check(&self, check: &mut FileCheck) -> Option<u64> {
        let file = check.files.last()?.upgrade();
        let verified = file.map(|file| file.verify(&*self.dir.vfs, check.next_page));
        if let Some(Ok(Some(read_bytes))) = verified {
            check.next_page += 1;
            return Some(read_bytes);
        }
        check.files.pop();
        check.next_page = 0;
        Some(0)
    }
}
