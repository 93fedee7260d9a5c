//! The faults that change what a machine's volume holds: damage to single files, the restore of a snapshot, and its loss.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::{Env, LostPages, Rng, SimClock, SimVfs, Spawn};
use floe_journal::JournalConfig;

use super::{IO_LATENCY, Server, wall_now_ms};
use crate::plan::pick;

/// The data directory of every node.
pub const DATA_DIR: &str = "/data";

/// Whether a disk still belongs to the cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    #[default]
    InUse,
    /// The node stays off.
    Lost,
    /// The node runs on a disk that was given up, until it exits for that reason.
    Returned,
}

impl Server {
    /// The machine's disk.
    pub fn disk(&self) -> &SimVfs {
        &self.vfs
    }

    /// Flips one bit of a byte, or turns its sector into a bad sector. Returns `false` if there is no such byte.
    pub fn damage(&self, path: &Path, byte: u64, is_unreadable: bool) -> bool {
        let is_hit = match is_unreadable {
            true => self.vfs.set_unreadable(path, byte..byte + 1),
            false => self.vfs.flip_bit(path, byte, byte.to_le_bytes()[0]),
        };
        tracing::info!(
            node = self.node_id,
            ?path,
            byte,
            is_unreadable,
            is_hit,
            "damage"
        );
        self.life.lock().damages += u32::from(is_hit);
        is_hit
    }

    /// Makes the kernel lose the unsynced writes to some files of the logs. Returns `false` if they have none.
    pub fn fail_writeback(&self, rng: &Rng) -> bool {
        let suffix = pick(rng, &["", ".log"]);
        let pages = pick(
            rng,
            &[LostPages::Cached, LostPages::Evicted, LostPages::Unreadable],
        );
        let files = self
            .vfs
            .fail_writeback(&Path::new(DATA_DIR).join("p"), suffix, pages);
        tracing::info!(node = self.node_id, files, ?pages, "a writeback fails");

        // The node may exit, but its disk still counts as sound, because the journal has every entry.
        let mut life = self.life.lock();
        life.has_bad_disk |= files > 0;
        life.lost_writes += files;
        files > 0
    }

    /// Makes the next read of any file fail.
    pub fn fail_next_read(&self) {
        self.vfs.fail_next_reads(1);
        self.life.lock().damages += 1;
    }

    /// Notes that votes or log ends may be lost, which allows the node to stay down.
    pub fn note_rot(&self) {
        self.life.lock().rots += 1;
    }

    /// Whether the disk has never lost or corrupted anything, so that no replica on it can need a replacement.
    pub fn is_flawless(&self) -> bool {
        let life = self.life.lock();
        life.rots + life.wipes + life.damages == 0
    }

    /// Whether a fault has damaged any data on the disk.
    pub fn was_damaged(&self) -> bool {
        let life = self.life.lock();
        life.rots + life.damages > 0
    }

    /// The damaged or deleted files that the node still uses.
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        let set_aside = Path::new(DATA_DIR).join("damaged");
        let mut files = self.vfs.damaged_files();
        files.retain(|path| !path.starts_with(&set_aside));
        files.extend(self.missing_segments());
        files
    }

    /// Puts the volume back to a snapshot. Like an empty disk, it has forgotten votes and entries.
    pub fn restore_disk(&self, snapshot: &SimVfs) {
        self.vfs.restore(snapshot);
        let mut life = self.life.lock();
        life.wipes += 1;
        life.was_restored = true;
    }

    /// Whether the volume was put back to a snapshot.
    pub fn was_restored(&self) -> bool {
        self.life.lock().was_restored
    }

    /// Keeps the node from starting again.
    pub fn lose_disk(&self) {
        self.life.lock().disk_state = DiskState::Lost;
    }

    /// Whether the node is kept from starting.
    pub fn is_disk_lost(&self) -> bool {
        self.life.lock().disk_state == DiskState::Lost
    }

    /// Lets the node start on its lost disk. The disk is lost again once the cluster has refused it.
    pub fn return_lost_disk(&self) {
        self.life.lock().disk_state = DiskState::Returned;
    }

    /// Lets the node start on an empty disk.
    pub fn replace_lost_disk(&self) {
        self.wipe_disk();
        self.life.lock().disk_state = DiskState::InUse;
    }

    /// The settings with which a tool creates the data directory.
    pub fn journal_config(&self) -> JournalConfig {
        self.config().journal
    }

    /// The environment of a tool that works on the disk of this machine while its node is stopped.
    pub fn tool_env(&self, operator: &Env) -> Env {
        Env {
            net: operator.net.clone(),
            vfs: Arc::new(self.vfs.clone()),
            clock: Arc::new(SimClock::new(wall_now_ms())),
            rng: self.rng.fork(),
            spawn: Spawn::sim(self.rng.fork(), IO_LATENCY).with_disk(self.vfs.clone()),
        }
    }
}
