//! Groups the partitions of a queue by their leaders, and keeps the result until the cached metadata changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{NodeId, TopicName};
use floe_rpc::PartitionKey;

use crate::layout::{Layout, Layouts};

#[derive(Default)]
pub(super) struct Routes {
    /// The metadata cache replaces a layout that is shared, so the same pointer means the same content.
    layouts: Vec<Arc<Layout>>,
    /// Each list is sorted. `None` has the partitions without a leader.
    by_leader: BTreeMap<Option<NodeId>, Arc<[PartitionKey]>>,
}

impl Routes {
    pub(super) fn by_leader(
        &mut self,
        cache: &Layouts,
        topics: &[TopicName],
    ) -> &BTreeMap<Option<NodeId>, Arc<[PartitionKey]>> {
        let mut layouts: Vec<_> = topics
            .iter()
            .filter_map(|topic| cache.topic(topic))
            .collect();
        layouts.sort_unstable_by_key(|layout| layout.topic_id);

        let known = self.layouts.iter().map(Arc::as_ptr);
        if known.eq(layouts.iter().map(Arc::as_ptr)) {
            return &self.by_leader;
        }

        let mut lists = BTreeMap::<_, Vec<_>>::new();
        for layout in &layouts {
            for key in layout.keys() {
                let leader = layout.leadership(key.partition).leader;
                lists.entry(leader).or_default().push(key);
            }
        }

        self.layouts = layouts;
        self.by_leader = lists
            .into_iter()
            .map(|(leader, keys)| (leader, keys.into()))
            .collect();
        &self.by_leader
    }
}
