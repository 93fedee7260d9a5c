//! Narrows searches by timestamp down to one block, with the manifest and the footers.

use floe_model::Offset;
use floe_remote::Footer;

use super::cache::Urgency;
use super::{NotLoaded, RemoteLog};

impl RemoteLog<'_> {
    /// The first offset from `from` on whose block has a timestamp of at least `at_ms`.
    pub(crate) fn first_candidate(
        &self,
        from: Offset,
        at_ms: i64,
    ) -> Result<Option<Offset>, NotLoaded> {
        for row in self.manifest.rows_from(from) {
            if row.max_timestamp_ms() < at_ms {
                continue;
            }

            for object in self.objects_of(&row)? {
                if object.next_offset <= from || object.max_timestamp_ms < at_ms {
                    continue;
                }

                let loaded = self.reads.footer(self.group, object, Urgency::Needed)?;
                if let Some(offset) = first_candidate_in(&loaded.footer, from, at_ms) {
                    return Ok(Some(offset));
                }
            }
        }

        Ok(None)
    }

    /// The largest timestamp after the block that contains `from`.
    pub(crate) fn latest_after_block_ms(&self, from: Offset) -> Result<i64, NotLoaded> {
        let mut rows = self.manifest.rows_from(from);
        let Some(first) = rows.next() else {
            return Ok(i64::MIN);
        };

        // What follows is the rest of the object, the rest of its row, and all later rows.
        let footer = self.footer_at(from, Urgency::Needed)?;
        let blocks = footer.blocks.iter().skip(footer.block_at(from) + 1);
        let objects = self.objects_of(&first)?.into_iter();
        let objects = objects.filter(|object| object.base_offset > from);

        let timestamps = blocks
            .map(|block| block.max_timestamp_ms)
            .chain(objects.map(|object| object.max_timestamp_ms))
            .chain(rows.map(|row| row.max_timestamp_ms()));
        Ok(timestamps.fold(i64::MIN, i64::max))
    }
}

/// Like [`RemoteLog::first_candidate`], within one object.
fn first_candidate_in(footer: &Footer, from: Offset, at_ms: i64) -> Option<Offset> {
    let mut start = from.max(footer.object.base_offset);

    for block in &footer.blocks[footer.block_at(from)..] {
        if block.max_timestamp_ms >= at_ms {
            return Some(start);
        }
        start = block.next_offset;
    }

    None
}
