//! Lists the effective settings that a running node reports to clients, and the sizes that `floe serve --check` and
//! `floe config show` print.
//!
//! Invariant: the list contains no secret. Passwords and keys are configured as the names of files, and the query of a
//! URL, which can contain an access token, is removed.

use floe_broker::NodeConfig;
use floe_broker::api::{NodeSetting, session_partitions_max};
use floe_model::units::show_bytes;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;
use super::value::Kind;

/// A size that a node derives from its machine, in the place of the configured value.
pub struct DerivedSize {
    /// The size, in the form in which it could be configured.
    pub value: String,
    /// What it is derived from.
    pub source: &'static str,
}

/// The size that a node with `config` uses for `key`, if that is not the value in `settings`.
pub fn derived_size(key: &Key, settings: &Settings, config: &NodeConfig) -> Option<DerivedSize> {
    let number = applied_limit(key, config).filter(|&number| number != settings.number(key))?;

    let value = match key.kind {
        Kind::Bytes(..) => show_bytes(number),
        _ => number.to_string(),
    };
    let source = if *key == keys::MEMORY {
        "cgroup"
    } else if *key == keys::CONNECTIONS {
        "derived from open files and limits.memory"
    } else if *key == keys::JOURNAL_SIZE {
        "derived from limits.memory and free disk space"
    } else {
        "derived from limits.memory"
    };
    Some(DerivedSize { value, source })
}

/// `config` supplies the memory limits that the node has derived from the bound on its total memory.
pub(super) fn settings(settings: &Settings, config: &NodeConfig) -> Vec<NodeSetting> {
    let rows = settings.iter().map(|(key, setting)| {
        let mut row = NodeSetting {
            name: key.path.to_owned(),
            value: without_secret(key, &setting.text),
            is_default: setting.source == Source::Default,
            source: setting.source.to_string(),
            description: key.doc.to_owned(),
        };

        if let Some(derived) = derived_size(key, settings, config) {
            row.value = derived.value;
            row.source = derived.source.to_owned();
            row.is_default = false;
        }
        row
    });
    rows.collect()
}

/// A table of the sizes that follow the machine: first those with a setting and its source, and then the others.
pub(crate) fn sizes(config: &NodeConfig, worker_threads: usize) -> String {
    let memory = config.memory;
    let cores = super::memory::cores();
    let mut table = format!("sizes for this machine, which has {cores} cores:");
    let mut add = |name: &str, value: &str, source: &str| {
        table.push_str(format!("\n  {name:<35} {value:<12} {source}").trim_end());
    };

    for setting in &config.settings {
        if setting.name == keys::MEMORY.path && memory.total_bytes().is_none() {
            add(&setting.name, "no bound", "set it to let the sizes grow");
        } else if keys::find(&setting.name).is_some_and(|key| applied_limit(key, config).is_some())
        {
            add(&setting.name, &setting.value, &setting.source);
        }
    }

    for (name, bytes) in [
        ("unsent fetch responses", config.answer_bytes_max),
        (
            "indexes of closed segments",
            config.journal.index_cache_bytes as usize,
        ),
        ("records on their way to a node", memory.link_append_bytes()),
        (
            "replica recovery to a node",
            config.raft.recovery_window_bytes,
        ),
    ] {
        add(name, &show_bytes(bytes as u64), "");
    }
    for (name, count) in [
        ("fetch sessions", memory.fetch_sessions_max()),
        (
            "partitions in fetch sessions",
            session_partitions_max(memory),
        ),
        ("worker threads", worker_threads),
        (
            "threads that validate batches",
            memory.compute_threads(cores),
        ),
        (
            "threads that decompress batches",
            memory.decoder_threads(cores),
        ),
        ("log cleaners", config.compaction_cleaners),
    ] {
        add(name, &count.to_string(), "");
    }
    table
}

/// The value that the node uses for `key`, if `key` is a limit that can be derived.
fn applied_limit(key: &Key, config: &NodeConfig) -> Option<u64> {
    let journal = &config.journal;
    let limits = [
        (keys::MEMORY, config.memory.total_bytes().unwrap_or(0)),
        (keys::CONNECTIONS, config.client_connections_max as u64),
        (keys::JOURNAL_SIZE, journal.journal_bytes),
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
