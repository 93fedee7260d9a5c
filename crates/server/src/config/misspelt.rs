//! Detects environment variables that look like misspelt settings, such as `FLOE_STORAGE_DATA_DIR`.
//!
//! They cause a warning and not an error, because other software sets similar names. For example, Kubernetes
//! sets `FLOE_SERVICE_HOST` for a service named floe.

use floe_process::nearest::nearest;

use super::keys::{KEYS, Key};

/// The minimum length of a name that is checked for misspelling. Shorter names would be similar to too many unrelated
/// words.
const NAME_LEN_MIN: usize = 4;

/// Pods commonly have this variable for the name of their Kubernetes node. It does not stand for `node.host_name`.
const KUBERNETES_NODE: &str = "FLOE_NODE_NAME";

/// The key that the variable `name` was probably meant to set.
pub(super) fn meant_by(name: &str) -> Option<&'static Key> {
    if name == KUBERNETES_NODE {
        return None;
    }
    let typed = name.strip_prefix("FLOE_")?.to_lowercase();
    let is_named = |key: &&Key| key.name().contains('_') && key.name() == typed;
    KEYS.iter().find(is_named).or_else(|| {
        let (section, typed) = typed.split_once('_')?;
        let mut keys = KEYS.iter().filter(|key| key.section() == section);
        let found = nearest(typed, keys.clone().map(Key::name))?;
        let is_near = found == typed || found.len().min(typed.len()) >= NAME_LEN_MIN;
        keys.find(|key| is_near && key.name() == found)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_underscore_is_recognized_and_unrelated_variables_are_not() {
        let meant = |name: &str| meant_by(name).map(Key::env_name);
        for (name, right) in [
            ("FLOE_STORAGE_DATA_DIR", "FLOE_STORAGE__DATA_DIR"),
            ("FLOE_STORAGE_DATADIR", "FLOE_STORAGE__DATA_DIR"),
            ("FLOE_DATA_DIR", "FLOE_STORAGE__DATA_DIR"),
            ("FLOE_NODE_ID", "FLOE_NODE__ID"),
            ("FLOE_LOG_LEVEL", "FLOE_LOG__LEVEL"),
        ] {
            assert_eq!(meant(name).as_deref(), Some(right), "{name}");
        }
        for name in [
            "FLOE_SERVER",
            "FLOE_CONFIG",
            "FLOE_SERVICE_HOST",
            "FLOE_PORT_9192_TCP_ADDR",
            "FLOE_NODE_NAME",
            "FLOE_NODE_IP",
            "FLOE_NODE_SIDECAR",
            "STORAGE_DATA_DIR",
        ] {
            assert_eq!(meant(name), None);
        }
    }
}
