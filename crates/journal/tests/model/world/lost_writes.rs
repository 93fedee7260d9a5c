//! A store whose disk loses the writes that are still in the page cache.

use std::path::Path;
use std::time::Duration;

use floe_env::LostPages;

use super::World;

impl World {
    /// Fails the writeback of the groups' files, and appends until a checkpoint may have met that. Returns their number.
    pub(crate) async fn fail_writeback(&mut self) -> usize {
        let kinds = [LostPages::Cached, LostPages::Evicted, LostPages::Unreadable];
        let pages = kinds[usize::try_from(self.below(3)).unwrap()];
        let count = self.vfs.fail_writeback(Path::new("/data/p"), "", pages);

        // The other operations read, and expect that to succeed.
        let ids: Vec<_> = self.groups.keys().copied().collect();
        for _ in 0..self.below(8) {
            for id in &ids {
                self.append(*id);
                self.apply(*id);
            }
            tokio::time::sleep(Duration::from_millis(self.below(30))).await;
        }
        count
    }
}
