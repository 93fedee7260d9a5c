//! Fetches the unreadable entries of a [suspended end](crate::log::suspended), and serves its readable ones.
//!
//! Whether these entries are committed does not matter, because Raft gives one log id to only one entry.
//!
//! Invariants:
//! - A fetched entry has the log id and the checksum of its reference, and is durable before the replica opens.
//! - The end is given up only after every peer has repeatedly replied that it lacks an entry.

use std::sync::Arc;

use floe_model::LogId;
use floe_record::Entry;

use crate::crash_recovery::rescue;
use crate::durable::on_durable;
use crate::log::core::{RaftGroupCore, refuse};
use crate::log::healing::entries::decode_entries;
use crate::log::healing::healer::{Healer, REFUSALS_FINAL};
use crate::log::healing::protocol::Want;
use crate::log::suspended::Content;
use crate::metrics::Counters;
use crate::wal::frame::{Reference, header_crc};

impl Healer<'_> {
    /// Makes one attempt to complete the suspended end of the log.
    pub(super) async fn heal_end(&mut self) {
        let unreadable = self
            .group
            .lock()
            .suspects
            .end
            .as_ref()
            .map(|end| end.unreadable());
        for (id, reference) in unreadable.unwrap_or_default() {
            let Some(entry) = self.fetch_referenced(id, reference).await else {
                break;
            };
            if !self.store(entry).await {
                return;
            }
        }

        if self.group.resume_end(self.node) {
            tracing::warn!(group = %self.group.id, "healed the end of a log");
            Counters::add(&self.node.healing.healed_files, 1);
            return;
        }

        let refusals = self.group.lock().suspects.end.as_mut().map(|end| {
            end.failures = end.failures.saturating_add(1);
            end.refusals += u32::from(self.has_heard_all);
            end.refusals
        });
        if refusals >= Some(REFUSALS_FINAL) {
            self.group.give_up_end(self.node, self.repair_mark);
        }
    }

    async fn fetch_referenced(&mut self, id: LogId, reference: Reference) -> Option<Entry> {
        let want = Want::Entries {
            from: id.index,
            before: id.index.next(),
            term: Some(id.term),
        };
        let is_referenced = |entry: &Entry| {
            entry.log_id() == id && header_crc(&entry.header_bytes()) == reference.header_crc
        };

        for peer in self.holders.clone() {
            let entries = self.fetch(peer, want).await.and_then(decode_entries);
            if let Some(entry) = entries.into_iter().flatten().find(is_referenced) {
                return Some(entry);
            }
        }
        None
    }

    /// Writes a fetched entry to the journal, and returns whether it is durable.
    async fn store(&self, entry: Entry) -> bool {
        let (done, durable) = on_durable();
        let index = entry.index;

        let refused = {
            let mut state = self.group.lock();
            let is_writable = state.check_writable().is_ok();
            let end = state.suspects.end.as_mut().filter(|_| is_writable);
            let Some(suspended) = end.and_then(|end| end.get_mut(index)) else {
                return false;
            };
            suspended.content = Content::Intact(Arc::new(entry));

            let stored = state
                .suspended_entries()
                .iter()
                .find(|one| one.id.index == index);
            let mut frame = stored.map(|one| one.frame(&self.group, &state));
            if let Some(frame) = &mut frame {
                frame.done = Some(done);
            }
            self.node.queue.push(frame)
        };
        refuse(self.node, refused);

        matches!(durable.await, Ok(Ok(_)))
    }
}

impl RaftGroupCore {
    /// The entry `id`, if it follows an unreadable one and is therefore suspended or in the rescue file.
    pub(super) async fn entry_beyond_end(self: &Arc<Self>, id: LogId) -> Option<Arc<Entry>> {
        let is_rescued = {
            let state = self.lock();
            if let Some(end) = &state.suspects.end {
                return end.intact(id);
            }
            state.rescued
        };
        if !is_rescued {
            return None;
        }

        let found = self.read_blocking(move |node, group| {
            rescue::find(&*node.vfs, &node.group_dir(group.id), id)
        });
        found.await.ok()?.map(Arc::new)
    }
}
