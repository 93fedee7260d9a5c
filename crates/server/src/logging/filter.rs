//! Builds the log filter from the setting `log.level` and an override.
//!
//! Invariant: an override changes only targets that begin with `floe`. The audit log and the libraries keep their levels.

use floe_broker::api::LogOverride;
use tracing_subscriber::EnvFilter;

/// Log filter directives that silence libraries whose messages only duplicate the node's own messages.
const QUIET: &str = "tarpc=off,openraft=off,hyper=warn";

/// The filter for `configured`, which is a level or a list of directives.
pub(super) fn build(configured: &str, log_override: Option<&LogOverride>) -> EnvFilter {
    let configured = configured.split(',').flat_map(spellings);
    let mut directives: Vec<String> = configured.collect();

    if let Some(log_override) = log_override {
        let level = log_override.level.name();
        for module in modules_of(log_override) {
            // A directive for a part of the module would take precedence over the override.
            directives.retain(|directive| !directive.starts_with(&module));
            directives.push(format!("{module}={level}"));
        }
    }

    EnvFilter::new(format!("{QUIET},{}", directives.join(",")))
}

fn modules_of(log_override: &LogOverride) -> Vec<String> {
    if log_override.modules.is_empty() {
        return vec![LogOverride::MODULE_PREFIX.to_owned()];
    }

    let modules = log_override.modules.iter().map(String::as_str);
    modules.flat_map(spellings).collect()
}

/// Lets a directive or a module such as `floe_broker::groups` name a feature without its folder.
fn spellings(text: &str) -> [String; 2] {
    let in_features = text.replace("floe_broker::", "floe_broker::features::");
    [in_features, text.to_owned()]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use floe_broker::api::LogLevel;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    /// The directives of the filter, in a form that can be asked about any target.
    fn targets(configured: &str, log_override: Option<&LogOverride>) -> Targets {
        build(configured, log_override).to_string().parse().unwrap()
    }

    fn overriding(level: LogLevel, modules: &[&str]) -> LogOverride {
        let modules = modules.iter().map(ToString::to_string).collect();
        LogOverride::new(level, modules, Duration::from_secs(60))
    }

    #[test]
    fn a_filter_can_name_a_feature_without_its_folder() {
        let filter = targets(
            "warn,floe_broker::groups=debug,floe_broker::core=info",
            None,
        );

        assert!(filter.would_enable("floe_broker::features::groups", &Level::DEBUG));
        assert!(filter.would_enable("floe_broker::core", &Level::INFO));
        assert!(!filter.would_enable("floe_broker::features::fetch", &Level::INFO));
    }

    #[test]
    fn an_override_of_a_module_covers_its_parts_and_nothing_else() {
        let configured = "info,floe_broker::groups::expiry=off,floe_raft=warn";
        let log_override = overriding(LogLevel::Debug, &["floe_broker::groups"]);
        let filter = targets(configured, Some(&log_override));

        assert!(filter.would_enable("floe_broker::features::groups::expiry", &Level::DEBUG));
        assert!(filter.would_enable("floe_broker::features::fetch", &Level::INFO));
        assert!(!filter.would_enable("floe_broker::features::fetch", &Level::DEBUG));
        assert!(!filter.would_enable("floe_raft", &Level::INFO));
    }

    #[test]
    fn an_override_of_the_node_leaves_the_audit_log_and_the_libraries_alone() {
        for configured in ["info,floe_raft=debug", "warn,audit=info"] {
            let silent = targets(configured, Some(&overriding(LogLevel::Off, &[])));
            assert!(silent.would_enable("audit", &Level::INFO));
            assert!(!silent.would_enable("floe_raft::node", &Level::ERROR));

            let verbose = targets(configured, Some(&overriding(LogLevel::Debug, &[])));
            assert!(verbose.would_enable("floe::server::node", &Level::DEBUG));
            assert!(!verbose.would_enable("openraft", &Level::ERROR));
            assert!(!verbose.would_enable("rustls", &Level::DEBUG));
        }
    }
}
