//! Derives the limit on client connections from the limit on open files and the memory bound.
//!
//! Invariant: `limits.connections` overrides the memory bound, but cannot give clients the reserved descriptors.

use floe_broker::NodeConfig;
use floe_env::{ClientDescriptors, ClientPriority, DescriptorShares};

use super::{Settings, keys};

/// The highest value of `limits.connections`.
pub(super) const CONNECTIONS_MAX: u64 = 1_000_000;

/// Sets the limits on connections. `config` must already have its memory bound.
pub(super) fn limit(settings: &Settings, config: &mut NodeConfig, open_files_max: u64) {
    let descriptors = ClientDescriptors::new(DescriptorShares::of(open_files_max).clients);
    let by_memory = config
        .memory
        .connections_max()
        .min(CONNECTIONS_MAX as usize);
    let by_files = descriptors.limit(ClientPriority::Application);
    config.client_connections_max = match settings.number(&keys::CONNECTIONS) {
        0 => by_memory.min(by_files.unwrap_or(usize::MAX)),
        set => set as usize,
    };
    config.client_descriptors = descriptors;
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::super::{SettingArgs, load};
    use super::*;

    #[test]
    fn the_limit_follows_open_files_and_memory_unless_it_is_set() {
        for (set, open_files, bound_mib, expected) in [
            (0, 1024, None, 576),
            (0, 20_000, None, 18_031),
            (0, u64::MAX, None, 1_000_000),
            (0, 20_000, Some(256_u64), 4096),
            (0, 20_000, Some(512), 4096),
            (0, 20_000, Some(2048), 16_384),
            (0, 20_000, Some(4096), 18_031),
            (16, 20_000, None, 16),
            (9000, 20_000, Some(256), 9000),
        ] {
            let args = SettingArgs {
                set: vec![format!("limits.connections={set}")],
                ..SettingArgs::default()
            };
            let mut config = NodeConfig::single(NodeId(1), "data".into());
            if let Some(mib) = bound_mib {
                config.bound_memory(mib << 20);
            }
            limit(&load(&args).unwrap(), &mut config, open_files);
            assert_eq!(config.client_connections_max, expected);
        }
    }
}
