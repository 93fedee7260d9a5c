//! Applies `limits.memory`, or else the cgroup's memory limit, to a node's configuration.
//!
//! Invariant: a memory limit that the user has set is never changed.

use floe_broker::{MemoryBound, NodeConfig};
use floe_model::units::show_bytes;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;
use crate::ui::failure::CommandError;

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
    if let Some(bytes) = explicit(&keys::COMPACTION_MEMORY) {
        config.compaction_memory_bytes = bytes as usize;
    }
    Ok(())
}

/// The warning for a cgroup limit below the lowest bound. It is not an error, because a lightly loaded node fits.
pub(crate) fn warning(config: &NodeConfig) -> Option<String> {
    let total_bytes = config.memory.total_bytes()?;
    (total_bytes < MemoryBound::TOTAL_BYTES_MIN).then(|| {
        format!(
            "the memory limit of this container or cgroup is {}, but a node needs at least {}; the kernel can kill it under load",
            show_bytes(total_bytes),
            show_bytes(MemoryBound::TOTAL_BYTES_MIN),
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
        let warning_for = |cgroup| warning(&config(&[], cgroup).unwrap());
        let message = warning_for(Some(128 * MIB)).unwrap();
        assert!(message.contains("is 128 MiB, but"), "{message}");
        assert_eq!(warning_for(Some(256 * MIB)), None);
        assert_eq!(warning_for(None), None);
    }

    #[test]
    fn a_bound_that_is_too_low_is_refused() {
        let error = config(&["limits.memory=100MiB"], None).unwrap_err();
        let message = error.message().unwrap();
        assert!(message.contains("at least 256 MiB"), "{message}");
    }
}
