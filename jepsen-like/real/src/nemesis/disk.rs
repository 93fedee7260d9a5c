//! Disk faults: power cuts, full disks and failing syncs.

use std::time::Duration;

use floe_client::ChaosFault;
use floe_env::Rng;
use futures::future::join_all;
use tokio::time::Instant;

use super::{LOOK_INTERVAL, Nemesis, is_hit};
use crate::failure::Failure;
use crate::node::Node;
use crate::plan::PlannedFault;

/// The longest uptime between two power cuts. It is short, so that some cuts interrupt crash recovery.
const LIFE_MAX: Duration = Duration::from_millis(1_500);
/// How long a process may outlive its disk in a power cut.
const OUTLIVES_DISK_MAX: Duration = Duration::from_millis(30);

impl Nemesis {
    /// Cuts the power of the victims repeatedly, and returns the number of power cuts.
    pub(super) async fn cut_power(&mut self, strike: &PlannedFault) -> Result<u64, Failure> {
        let rng = self.rng.clone();
        let cuts = self
            .cluster
            .of(&strike.victims)
            .map(|node| lose_power(node, strike, &rng));
        let mut cut = 0;
        for outcome in join_all(cuts).await {
            cut += outcome?;
        }
        Ok(cut)
    }

    /// Leaves filesystems without room.
    pub(super) async fn fill(&mut self, strike: &PlannedFault) -> Result<u64, Failure> {
        let volumes: Vec<_> = self.cluster.of(&strike.victims).collect();
        let volumes: Vec<_> = volumes
            .iter()
            .filter_map(|node| node.volume.clone())
            .collect();
        if volumes.is_empty() {
            return Ok(self.suffer(strike, &ChaosFault::DiskFull).await);
        }
        let (mut was_full, end) = (false, Instant::now() + strike.length);
        while Instant::now() < end {
            // The node frees space by removing files, so keep filling the disk.
            for volume in &volumes {
                was_full |= volume.is_full() || volume.fill();
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        for volume in &volumes {
            volume.empty();
        }
        Ok(u64::from(was_full))
    }

    /// Makes syncs fail: a node that syncs then stops, and its supervisor starts it again.
    pub(super) async fn fail_syncs(&mut self, strike: &PlannedFault) -> u64 {
        let fault = ChaosFault::DiskSyncFails;
        let mut before = Vec::new();
        for &node in &strike.victims {
            if let Some(state) = self.cluster.look(node).await
                && self
                    .cluster
                    .inject(node, fault.clone(), strike.length)
                    .await
            {
                before.push((node, state));
            }
        }
        let (mut landed, end) = (false, Instant::now() + strike.length);
        while Instant::now() < end {
            tokio::time::sleep(LOOK_INTERVAL).await;
            for (node, before) in &before {
                let after = self.cluster.look(*node).await;
                landed |= after.is_some_and(|after| {
                    after.incarnation != before.incarnation || is_hit(&fault, before, &after)
                });
            }
        }
        u64::from(landed)
    }
}

async fn lose_power(node: &mut Node, strike: &PlannedFault, rng: &Rng) -> Result<u64, Failure> {
    let Some(volume) = node.volume.clone() else {
        return Ok(0);
    };
    let mut lost = 0;
    for turn in 0..strike.times {
        if turn > 0 {
            tokio::time::sleep(rng.jitter(Duration::ZERO, LIFE_MAX)).await;
        }
        let dies_first = rng.chance(0.5);
        if dies_first {
            lost += u64::from(node.kill().await);
            volume.cut_power().await?;
        } else {
            volume.cut_power().await?;
            tokio::time::sleep(rng.jitter(Duration::ZERO, OUTLIVES_DISK_MAX)).await;
            // A node that has seen its disk fail may have stopped by itself meanwhile.
            node.kill().await;
            lost += 1;
        }
        volume.power_on().await?;
        tokio::time::sleep(strike.length).await;
        node.start()?;
    }
    Ok(lost)
}
