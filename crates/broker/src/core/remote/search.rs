//! Narrows searches by timestamp down to one block, with the manifest and the footers.

use floe_model::Offset;

use super::cache::Urgency;
use super::{NotLoaded, RemoteLog};

impl RemoteLog<'_> {
    /// The first offset from `from` on whose block has a timestamp of at least `at_ms`.
    pub(crate) fn first_candidate(
        &self,
        from: Offset,
        at_ms: i64,
    ) -> Result<Option<Offset>, NotLoaded> {
        for row in self
            .manifest
            .rows_from(from)
            .filter(|row| row.max_timestamp_ms() >= at_ms)
        {
            let objects = self.objects_of(&row)?.into_iter();
            for object in objects.filter(|it| it.next_offset > from && it.max_timestamp_ms >= at_ms)
            {
                let (footer, _) = self.reads.footer(self.group, object, Urgency::Needed)?;
                let mut start = from.max(object.base_offset);
                for block in footer
                    .blocks
                    .iter()
                    .filter(|block| block.next_offset > from)
                {
                    if block.max_timestamp_ms >= at_ms {
                        return Ok(Some(start));
                    }
                    start = block.next_offset;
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
