//! Fits a node's configuration to its machine: `limits.memory` or else the cgroup's memory limit, the cores and the disk.
//!
//! Invariant: a limit that the user has set is never changed.

use std::path::Path;

use floe_broker::{Machine, MemoryBound, NodeConfig, StateLimits};
use floe_env::{RealVfs, Vfs as _};
use floe_model::units::show_bytes;
use floe_process::failure::CommandError;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;

/// A partition's uncommitted bytes grow only to this fraction of the memory for entries, as between their defaults.
const UNCOMMITTED_DIVISOR: u64 = 32;

/// How many threads of this process can run at the same time.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Measures the machine on which this process runs.
pub(super) fn machine(settings: &Settings) -> Result<Machine, CommandError> {
    Ok(Machine {
        memory: bound(settings, floe_env::cgroup_memory_limit_bytes())?,
        cores: cores(),
        disk_free_bytes: free_bytes(Path::new(settings.text(&keys::DATA_DIR))).unwrap_or(0),
    })
}

/// The free space on the disk on which `dir` is, or will be created.
fn free_bytes(dir: &Path) -> Option<u64> {
    let dir = std::path::absolute(dir).ok()?;
    let existing = dir.ancestors().find(|path| path.exists())?;
    RealVfs.available_bytes(existing).ok()
}

fn bound(settings: &Settings, cgroup_bytes: Option<u64>) -> Result<MemoryBound, CommandError> {
    match settings.number(&keys::MEMORY) {
        0 => Ok(cgroup_bytes.map(MemoryBound::of).unwrap_or_default()),
        bytes if bytes >= MemoryBound::TOTAL_BYTES_MIN => Ok(MemoryBound::of(bytes)),
        _ => {
            let setting = settings.setting(&keys::MEMORY);
            Err(CommandError::usage(format!(
                "limits.memory = {} ({}) is too low: set at least {}, or 0 to follow the cgroup's memory limit",
                setting.text,
                setting.source,
                show_bytes(MemoryBound::TOTAL_BYTES_MIN),
            )))
        }
    }
}

/// Fits the limits that the user has not set to `machine`.
pub(super) fn fit(settings: &Settings, config: &mut NodeConfig, machine: Machine) {
    config.fit_to(machine);

    let explicit =
        |key: &Key| (settings.setting(key).source != Source::Default).then(|| settings.number(key));
    let journal = &mut config.journal;
    if let Some(bytes) = explicit(&keys::JOURNAL_SIZE) {
        journal.journal_bytes = bytes;
    }
    if let Some(bytes) = explicit(&keys::TAIL_MEMORY) {
        journal.tail_bytes = bytes;
        let fitting_bytes = (bytes / UNCOMMITTED_DIVISOR).max(settings.number(&keys::UNCOMMITTED));
        journal.uncommitted_group_bytes = journal.uncommitted_group_bytes.min(fitting_bytes);
    }
    if let Some(bytes) = explicit(&keys::UNCOMMITTED) {
        journal.uncommitted_group_bytes = bytes;
    }

    for (key, limit) in [
        (keys::PRODUCE_MEMORY, &mut config.produce_bytes_max),
        (
            keys::PRODUCER_STATE_MEMORY,
            &mut config.producer_state_bytes_max,
        ),
        (keys::ABORTED_MEMORY, &mut config.aborted_bytes_max),
        (keys::COMPACTION_MEMORY, &mut config.compaction_memory_bytes),
    ] {
        *limit = explicit(&key).map_or(*limit, |bytes| bytes as usize);
    }
    for (key, limit) in state_keys(&mut config.state_limits) {
        *limit = explicit(&key).unwrap_or(*limit);
    }
}

/// Each budget of replicated state, with its setting.
pub(super) fn state_keys(limits: &mut StateLimits) -> [(Key, &mut u64); 7] {
    [
        (keys::REPLICAS_PER_NODE, &mut limits.replicas),
        (keys::SEGMENTS_PER_NODE, &mut limits.segments),
        (keys::TOPICS_MEMORY, &mut limits.topics_bytes),
        (keys::ACCESS_MEMORY, &mut limits.access_bytes),
        (keys::GROUPS_MEMORY, &mut limits.groups_bytes),
        (keys::OFFSETS_MEMORY, &mut limits.offsets_bytes),
        (keys::TRANSACTIONS_MEMORY, &mut limits.transactions_bytes),
    ]
}

/// The warning for a cgroup limit below the node's bound. It is not an error, because a lightly loaded node fits.
pub(crate) fn warning(config: &NodeConfig) -> Option<String> {
    warning_within(config, floe_env::cgroup_memory_limit_bytes()?)
}

fn warning_within(config: &NodeConfig, cgroup_bytes: u64) -> Option<String> {
    let (demand, bytes) = match cgroup_bytes < MemoryBound::TOTAL_BYTES_MIN {
        true => ("a node needs at least", MemoryBound::TOTAL_BYTES_MIN),
        false => ("limits.memory is", config.memory.total_bytes()?),
    };
    (cgroup_bytes < bytes).then(|| {
        format!(
            "the memory limit of this container or cgroup is {}, but {demand} {}; the kernel can kill the node under load",
            show_bytes(cgroup_bytes),
            show_bytes(bytes),
        )
    })
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::super::{SettingArgs, load};
    use super::*;

    const MIB: u64 = 1 << 20;

    fn config(set: &[&str], cgroup_bytes: Option<u64>) -> Result<NodeConfig, CommandError> {
        let args = SettingArgs {
            set: set.iter().map(|&pair| pair.to_owned()).collect(),
            ..SettingArgs::default()
        };
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        let settings = load(&args)?;
        let machine = Machine {
            memory: bound(&settings, cgroup_bytes)?,
            cores: 16,
            disk_free_bytes: u64::MAX,
        };
        fit(&settings, &mut config, machine);
        Ok(config)
    }

    #[test]
    fn the_bound_follows_the_cgroup_unless_it_is_set() {
        let total = |set: &[&str], cgroup| config(set, cgroup).unwrap().memory.total_bytes();
        assert_eq!(total(&[], None), None);
        assert_eq!(total(&[], Some(512 * MIB)), Some(512 * MIB));
        assert_eq!(total(&[], Some(128 * MIB)), Some(128 * MIB));
        let set = ["limits.memory=1GiB"];
        assert_eq!(total(&set, Some(512 * MIB)), Some(1024 * MIB));
    }

    #[test]
    fn a_limit_that_is_set_wins_even_if_it_equals_the_default() {
        let config = config(&["limits.tail_memory=256MiB"], Some(512 * MIB)).unwrap();
        assert_eq!(config.journal.tail_bytes, 256 * MIB);
        assert_eq!(config.produce_bytes_max, 32 << 20);
    }

    #[test]
    fn limits_that_are_set_to_their_defaults_do_not_grow() {
        let sizes_mib = |set: &[&str]| {
            let config = config(set, Some(16_384 * MIB)).unwrap();
            let sizes = [
                config.journal.journal_bytes,
                config.journal.tail_bytes,
                config.journal.uncommitted_group_bytes,
                config.produce_bytes_max as u64,
                config.compaction_memory_bytes as u64,
            ];
            sizes.map(|bytes| bytes / MIB)
        };
        let defaults = [
            "storage.journal_size=1GiB",
            "limits.tail_memory=256MiB",
            "limits.uncommitted_per_partition=8MiB",
            "limits.produce_memory=64MiB",
            "limits.compaction_memory=64MiB",
        ];

        assert_eq!(sizes_mib(&[]), [1536, 2016, 16, 128, 512]);
        assert_eq!(sizes_mib(&defaults), [1024, 256, 8, 64, 64]);
        // Otherwise, one partition without a quorum could take all the uncommitted bytes of this node.
        let small_tail = ["limits.tail_memory=64MiB"];
        assert_eq!(sizes_mib(&small_tail), [1536, 64, 8, 128, 512]);
    }

    #[test]
    fn a_directory_that_does_not_exist_yet_has_the_free_space_of_its_parent() {
        let parent = tempfile::tempdir().unwrap();
        assert!(free_bytes(&parent.path().join("new/data")) > Some(0));
        assert!(free_bytes(Path::new("new/data")) > Some(0));
    }

    #[test]
    fn a_cgroup_limit_that_is_too_low_causes_a_warning() {
        let warning_for =
            |set: &[&str], cgroup| warning_within(&config(set, Some(cgroup)).unwrap(), cgroup);
        let message = warning_for(&[], 128 * MIB).unwrap();
        assert!(message.contains("128 MiB, but a node needs"), "{message}");
        assert_eq!(warning_for(&[], 256 * MIB), None);
        let message = warning_for(&["limits.memory=1GiB"], 512 * MIB).unwrap();
        assert!(message.contains("but limits.memory is 1 GiB"), "{message}");
        assert_eq!(warning_for(&["limits.memory=1GiB"], 1024 * MIB), None);
    }

    #[test]
    fn a_bound_that_is_too_low_is_refused() {
        let error = config(&["limits.memory=100MiB"], None).unwrap_err();
        let message = error.message().unwrap();
        assert!(message.contains("at least 256 MiB"), "{message}");
    }
}
