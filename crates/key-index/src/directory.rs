//! The directory of one key index: the names of its files, and which of them are used after a restart.
//!
//! A crash can leave incomplete files, and both the inputs and the output of a merge. Loading selects a sequence of
//! intact files with consecutive offset ranges, and removes all other files.

use std::cmp::Reverse;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::Vfs;
use floe_model::Offset;

use crate::file::KeyFile;
use crate::{IndexError, SummaryMemory};

/// The extension of the file in which a writer collects a large summary.
pub(crate) const SPILL_EXTENSION: &str = "summary";

/// The directory is created when the first file is written.
pub(crate) struct Directory {
    pub(crate) vfs: Arc<dyn Vfs>,
    pub(crate) path: PathBuf,
    pub(crate) memory: SummaryMemory,
}

impl Directory {
    pub(crate) fn path_of(&self, offsets: &Range<Offset>) -> PathBuf {
        let (from, to) = (offsets.start.0, offsets.end.0);
        self.path.join(format!("{from:020}.{to:020}.keys"))
    }

    /// Loads the files that cover the offsets from the start of `log` on, oldest first. They end at the first offset
    /// for which there is no intact file, and never after the end of `log`.
    pub(crate) fn load(&self, log: &Range<Offset>) -> Result<Vec<Arc<KeyFile>>, IndexError> {
        let entries = match self.vfs.list(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(IndexError::io(&self.path))?,
        };
        for entry in entries
            .iter()
            .filter(|one| one.name.ends_with(SPILL_EXTENSION))
        {
            let path = self.path.join(&entry.name);
            self.vfs.remove_file(&path).map_err(IndexError::io(path))?;
        }
        let named = entries.iter().filter_map(|entry| offsets_of(&entry.name));
        let mut ranges: Vec<_> = named.collect();
        // The output of a merge sorts before its inputs.
        ranges.sort_by_key(|offsets| (offsets.start, Reverse(offsets.end)));
        let mut files: Vec<Arc<KeyFile>> = Vec::new();
        for offsets in ranges {
            let path = self.path_of(&offsets);
            let is_next = match files.last() {
                Some(last) => offsets.start == last.offsets.end,
                None => offsets.contains(&log.start),
            };
            if is_next && offsets.end <= log.end {
                match KeyFile::load(&*self.vfs, path.clone(), offsets, &self.memory) {
                    Ok(file) => {
                        files.push(Arc::new(file));
                        continue;
                    }
                    Err(IndexError::Damaged { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            self.vfs.remove_file(&path).map_err(IndexError::io(path))?;
        }
        Ok(files)
    }

    /// Removes files that have left the index. If a removal fails, the next `load` deals with the file.
    pub(crate) fn remove(&self, files: &[Arc<KeyFile>]) {
        for file in files {
            drop(self.vfs.remove_file(&file.path));
        }
    }
}

fn offsets_of(name: &str) -> Option<Range<Offset>> {
    let (from, to) = name.strip_suffix(".keys")?.split_once('.')?;
    let offset = |text: &str| text.parse().ok().filter(|_| text.len() == 20).map(Offset);
    Some(offset(from)?..offset(to)?).filter(|offsets| !offsets.is_empty())
}
