//! Applies `limits.memory`, or else the cgroup's memory limit, to a node's configuration.
//!
//! Invariant: a memory limit that the user has set is never changed.

use floe_broker::{MemoryBound, NodeConfig, StateLimits};
use floe_model::units::show_bytes;
use floe_process::failure::CommandError;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;

/// Lowers the memory limits that have their default values, so that they fit the bound on the node's total memory.
pub(super) fn bound(settings: &Settings, config: &mut NodeConfig) -> Result<(), CommandError> {
    bound_within(settings, config, floe_env::cgroup_memory_limit_bytes())
}

fn bound_within(
    settings: &Settings,
    config: &mut NodeConfig,
    cgroup_bytes: Option<u64>,
) -> Result<(), CommandError> {
    let total_bytes = match settings.number(&keys::MEMORY) {
        0 => cgroup_bytes,
        bytes if bytes >= MemoryBound::TOTAL_BYTES_MIN => Some(bytes),
        _ => {
            let setting = settings.setting(&keys::MEMORY);
            return Err(CommandError::usage(format!(
                "limits.memory = {} ({}) is too low: set at least {}, or 0 to follow the cgroup's memory limit",
                setting.text,
                setting.source,
                show_bytes(MemoryBound::TOTAL_BYTES_MIN),
            )));
        }
    };
    let Some(total_bytes) = total_bytes else {
        return Ok(());
    };
    config.bound_memory(total_bytes);
    let explicit =
        |key: &Key| (settings.setting(key).source != Source::Default).then(|| settings.number(key));
    if let Some(bytes) = explicit(&keys::TAIL_MEMORY) {
        config.journal.tail_bytes = bytes;
    }
    if let Some(bytes) = explicit(&keys::UNCOMMITTED) {
        config.journal.uncommitted_group_bytes = bytes;
    }
    if let Some(bytes) = explicit(&keys::PRODUCE_MEMORY) {
        config.produce_bytes_max = bytes as usize;
    }
    if let Some(bytes) = explicit(&keys::PRODUCER_STATE_MEMORY) {
        config.producer_state_bytes_max = bytes as usize;
    }
    if let Some(bytes) = explicit(&keys::ABORTED_MEMORY) {
        config.aborted_bytes_max = bytes as usize;
    }
    if let Some(bytes) = explicit(&keys::COMPACTION_MEMORY) {
        config.compaction_memory_bytes = bytes as usize;
    }
    for (key, limit) in state_keys(&mut config.state_limits) {
        *limit = explicit(&key).unwrap_or(*limit);
    }
    Ok(())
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
        bound_within(&load(&args)?, &mut config, cgroup_bytes)?;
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
