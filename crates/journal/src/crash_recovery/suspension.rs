//! Collects the entries that follow an unreadable one, so that the log can [wait for its peers](crate::log::suspended).
//!
//! Invariant: only a repair leaves out an entry that the journal names.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_model::LogIndex;
use floe_record::Entry;

use crate::crash_recovery::group::SlotFiles;
use crate::crash_recovery::replay::{Locator, RaftGroupReplay};
use crate::log::suspended::{Content, SuspendedEnd, SuspendedEntry};
use crate::wal::position::JournalPosition;
use crate::wal::write_through::state::Journaled;

/// Where the entries of one group can be found.
pub(super) struct EntrySources<'a> {
    pub(super) dir: &'a Path,
    pub(super) replay: &'a RaftGroupReplay,
    pub(super) slots: &'a SlotFiles<'a>,
    /// The contents of the rescue file, which only a repair uses.
    pub(super) rescued: BTreeMap<LogIndex, Entry>,
}

impl EntrySources<'_> {
    /// The consecutive entries from `from` on, or `None` unless the first is an unreadable one with a reference. If the
    /// journal names further entries, they are left out if `accepts_loss`, and otherwise the result is `None`.
    pub(super) fn suspend(
        &self,
        from: LogIndex,
        accepts_loss: bool,
    ) -> io::Result<Option<SuspendedEnd>> {
        let mut entries = Vec::new();
        let mut index = from;
        while let Some(entry) = self.entry_at(index)? {
            entries.push(entry);
            index = index.next();
        }

        let first = entries.first().map(|first| &first.content);
        let is_whole = self.replay.entries.range(index..).next().is_none();
        if !matches!(first, Some(Content::Unreadable(_))) || !(is_whole || accepts_loss) {
            return Ok(None);
        }

        Ok(Some(SuspendedEnd {
            entries,
            is_committed: from.0 < self.replay.image.applied,
            failures: 0,
            refusals: 0,
        }))
    }

    fn entry_at(&self, index: LogIndex) -> io::Result<Option<SuspendedEntry>> {
        let locator = self.replay.entries.get(&index);
        let reference = locator.and_then(Locator::reference);

        let in_journal = match locator {
            Some(locator) => self.slots.read(self.dir, locator)?,
            None => None,
        };
        let readable = in_journal.or_else(|| self.rescued.get(&index).cloned());
        let (id, content) = match (readable, locator.zip(reference)) {
            (Some(entry), _) => (entry.log_id(), Content::Intact(Arc::new(entry))),
            (None, Some((locator, reference))) => (locator.id, Content::Unreadable(reference)),
            (None, None) => return Ok(None),
        };

        Ok(Some(SuspendedEntry {
            id,
            content,
            frame_at: locator.map_or(JournalPosition::default(), |locator| locator.frame_at),
            journaled: reference.map_or(Journaled::Whole, |_| Journaled::Referenced),
        }))
    }
}
