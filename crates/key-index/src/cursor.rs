//! Reads key files in key order, one at a time or several as one sequence.
//!
//! Invariant: if several files contain a key, the merged sequence has only the entry of the newest file.

use std::cmp::Ordering;
use std::sync::Arc;

use floe_env::{Vfs, VfsFile};

use crate::block::BlockReader;
use crate::file::KeyFile;
use crate::page::SummaryPage;
use crate::{IndexError, Position};

/// A position in one key file.
pub(crate) struct FileCursor {
    file: Arc<KeyFile>,
    handle: Arc<dyn VfsFile>,
    block: BlockReader,
    page: SummaryPage,
    page_number: usize,
    /// The next block's number within the page.
    next_block: usize,
    /// `None` at the end of the file.
    position: Option<Position>,
}

impl FileCursor {
    /// Opens a file at its first entry whose key is not below `start`.
    pub(crate) fn seek(
        vfs: &dyn Vfs,
        file: &Arc<KeyFile>,
        start: &[u8],
    ) -> Result<Self, IndexError> {
        let handle = file.open(vfs)?;
        let page_number = file.page_of(&*handle, start)?;
        let page = file.page(&*handle, page_number)?.unwrap_or_default();
        let mut cursor = Self {
            file: Arc::clone(file),
            handle,
            block: BlockReader::default(),
            next_block: page.block_of(start),
            page,
            page_number,
            position: None,
        };
        cursor.advance()?;
        while cursor.entry().is_some_and(|(key, _)| key < start) {
            cursor.advance()?;
        }
        Ok(cursor)
    }

    pub(crate) fn entry(&self) -> Option<(&[u8], Position)> {
        Some((self.block.key(), self.position?))
    }

    fn advance(&mut self) -> Result<(), IndexError> {
        self.position = None;
        if self.block.is_finished() {
            while self.next_block >= self.page.blocks().len() {
                let Some(page) = self.file.page(&*self.handle, self.page_number + 1)? else {
                    return Ok(());
                };
                (self.page, self.next_block) = (page, 0);
                self.page_number += 1;
            }
            let summary = &self.page.blocks()[self.next_block];
            self.block = self.file.read_block(&*self.handle, summary)?;
            self.next_block += 1;
        }
        let position = self.block.advance();
        self.position = Some(position.ok_or_else(|| self.file.mark_damaged())?);
        Ok(())
    }
}

/// The entries of several files, in key order.
pub(crate) struct MergedCursor {
    newest_first: Vec<FileCursor>,
    key: Vec<u8>,
    /// The cursors that had `key`. The field only saves an allocation per entry.
    at_key: Vec<usize>,
}

impl MergedCursor {
    /// Opens `files`, which are ordered oldest first, at the first key that is not below `start`.
    pub(crate) fn seek(
        vfs: &dyn Vfs,
        files: &[Arc<KeyFile>],
        start: &[u8],
    ) -> Result<Self, IndexError> {
        let files = files.iter().rev();
        let cursors = files.map(|file| FileCursor::seek(vfs, file, start));
        Ok(Self {
            newest_first: cursors.collect::<Result<_, _>>()?,
            key: Vec::new(),
            at_key: Vec::new(),
        })
    }

    pub(crate) fn next_entry(&mut self) -> Result<Option<(&[u8], Position)>, IndexError> {
        let mut lowest: Option<(&[u8], Position)> = None;
        self.at_key.clear();
        for (number, cursor) in self.newest_first.iter().enumerate() {
            let Some((key, position)) = cursor.entry() else {
                continue;
            };
            match lowest.map_or(Ordering::Less, |(lowest, _)| key.cmp(lowest)) {
                Ordering::Less => {
                    lowest = Some((key, position));
                    self.at_key.clear();
                    self.at_key.push(number);
                }
                Ordering::Equal => self.at_key.push(number),
                Ordering::Greater => {}
            }
        }
        let Some((key, position)) = lowest else {
            return Ok(None);
        };
        key.clone_into(&mut self.key);
        for number in &self.at_key {
            self.newest_first[*number].advance()?;
        }
        Ok(Some((&self.key, position)))
    }
}
