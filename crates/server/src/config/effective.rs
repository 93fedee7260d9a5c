//! Lists the effective settings that a running node reports to clients.
//!
//! Invariant: the list contains no secret. Passwords and keys are configured as the names of files, and the query of a
//! URL, which can contain an access token, is removed.

use floe_broker::NodeConfig;
use floe_broker::api::NodeSetting;
use floe_model::units::show_bytes;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;

/// `config` supplies the memory limits that the node has derived from the bound on its total memory.
pub(super) fn settings(settings: &Settings, config: &NodeConfig) -> Vec<NodeSetting> {
    let rows = settings.iter().map(|(key, setting)| {
        let derived = applied_limit(key, config).filter(|&bytes| bytes != settings.number(key));
        let (value, source) = match derived {
            Some(bytes) if *key == keys::MEMORY => (show_bytes(bytes), "cgroup".to_owned()),
            Some(count) if *key == keys::CONNECTIONS => (
                count.to_string(),
                "derived from open files and limits.memory".to_owned(),
            ),
            Some(number) => {
                let text = match key.kind {
                    super::value::Kind::Bytes(..) => show_bytes(number),
                    _ => number.to_string(),
                };
                (text, "derived from limits.memory".to_owned())
            }
            None => (
                without_secret(key, &setting.text),
                setting.source.to_string(),
            ),
        };
        NodeSetting {
            name: key.path.to_owned(),
            value,
            is_default: derived.is_none() && setting.source == Source::Default,
            source,
            description: key.doc.to_owned(),
        }
    });
    rows.collect()
}

/// The value that the node uses for `key`, if `key` is a limit that can be derived.
fn applied_limit(key: &Key, config: &NodeConfig) -> Option<u64> {
    let journal = &config.journal;
    let limits = [
        (keys::MEMORY, config.memory.total_bytes().unwrap_or(0)),
        (keys::CONNECTIONS, config.client_connections_max as u64),
        (keys::TAIL_MEMORY, journal.tail_bytes),
        (keys::UNCOMMITTED, journal.uncommitted_group_bytes),
        (keys::PRODUCE_MEMORY, config.produce_bytes_max as u64),
        (
            keys::PRODUCER_STATE_MEMORY,
            config.producer_state_bytes_max as u64,
        ),
        (keys::ABORTED_MEMORY, config.aborted_bytes_max as u64),
        (
            keys::COMPACTION_MEMORY,
            config.compaction_memory_bytes as u64,
        ),
    ];
    let mut budgets = config.state_limits;
    let budgets = super::memory::state_keys(&mut budgets).map(|(key, limit)| (key, *limit));
    let mut limits = limits.into_iter().chain(budgets);
    limits.find_map(|(limit, bytes)| (limit.path == key.path).then_some(bytes))
}

fn without_secret(key: &Key, text: &str) -> String {
    match text.split_once(['?', '#']) {
        Some((address, _)) if *key == keys::OAUTH_JWKS_URL => format!("{address}?(hidden)"),
        Some(_) | None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::node::node_config;
    use crate::config::{SettingArgs, load};

    /// The value and the source of the setting `name`, and whether it is marked as a default.
    fn reported(set: &str, name: &str) -> (String, String, bool) {
        let args = SettingArgs {
            set: vec![set.to_owned()],
            ..SettingArgs::default()
        };
        let settings = node_config(&load(&args).unwrap()).unwrap().settings;
        let row = settings.into_iter().find(|row| row.name == name).unwrap();
        (row.value, row.source, row.is_default)
    }

    #[test]
    fn a_setting_is_reported_with_the_value_that_applies_and_its_source() {
        for (name, value, source) in [
            ("limits.memory", "512 MiB", "command line"),
            (
                "limits.produce_memory",
                "32 MiB",
                "derived from limits.memory",
            ),
            ("topics.default_partitions", "1", "default"),
        ] {
            let expected = (value.to_owned(), source.to_owned(), source == "default");
            assert_eq!(reported("limits.memory=512 MiB", name), expected);
        }
    }

    #[test]
    fn the_query_of_the_jwks_url_is_hidden() {
        let set = "oauth.jwks_url=https://id.example/keys?api_key=secret";
        let (value, ..) = reported(set, "oauth.jwks_url");
        assert_eq!(value, "https://id.example/keys?(hidden)");
    }
}
