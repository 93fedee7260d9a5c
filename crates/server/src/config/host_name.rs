//! Derives a node's id and addresses from its host name, so that all pods of a StatefulSet can share one configuration.
//!
//! Invariant: without `node.from_host_name`, no value is changed.

use floe_broker::Seed;
use floe_model::NodeId;
use floe_process::failure::CommandError;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;
use super::value::{Kind, has_placeholder};

const PLACEHOLDERS: &str = "{host}, {ordinal}, {id} or {NUMBER+ordinal}";

/// How many of the following ordinals are possible members. With two, one of those nodes can be down.
const SIBLINGS: u32 = 2;

/// The files that can differ between the nodes of a cluster.
const FILES: [&Key; 7] = [
    &keys::TLS_CERT,
    &keys::TLS_KEY,
    &keys::TLS_CA,
    &keys::TLS_CRL,
    &keys::TLS_PEER_CERT,
    &keys::TLS_PEER_KEY,
    &keys::TLS_PEER_CA,
];

/// A host name that ends in an ordinal, such as `floe-0`.
#[derive(Debug, PartialEq, Eq)]
struct Host<'a> {
    /// The name up to its first dot.
    label: &'a str,
    ordinal: u32,
}

impl<'a> Host<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let label = name.split('.').next()?;
        let (_, digits) = label.rsplit_once('-')?;
        let ordinal: u32 = digits.parse().ok()?;
        // Otherwise `floe-01` and `floe-1` would be the same node.
        (ordinal.to_string() == digits).then_some(Self { label, ordinal })
    }

    fn node_id(&self) -> u64 {
        u64::from(self.ordinal) + 1
    }

    /// The nodes with the next ordinals, at the peer addresses that `template` gives them. They may not exist.
    fn siblings(&self, template: &str) -> Vec<Seed> {
        let sibling = |distance| {
            let (prefix, _) = self.label.rsplit_once('-')?;
            let ordinal = self.ordinal.checked_add(distance)?;
            let label = &format!("{prefix}-{ordinal}");
            let host = Host { label, ordinal };
            Some(Seed {
                node_id: NodeId(u32::try_from(host.node_id()).ok()?),
                peer_addr: host.expand(template).ok()?,
            })
        };
        (1..=SIBLINGS).filter_map(sibling).collect()
    }

    /// Replaces every placeholder in `text`.
    fn expand(&self, text: &str) -> Result<String, String> {
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            let unclosed = || "a placeholder lacks its closing '}'".to_owned();
            let (name, after) = after.split_once('}').ok_or_else(unclosed)?;
            let unknown = || format!("unknown placeholder {{{name}}}; expected {PLACEHOLDERS}");
            expanded.push_str(before);
            expanded.push_str(&self.value_of(name).ok_or_else(unknown)?);
            rest = after;
        }
        Ok(expanded + rest)
    }

    fn value_of(&self, placeholder: &str) -> Option<String> {
        Some(match placeholder {
            "host" => self.label.to_owned(),
            "ordinal" => self.ordinal.to_string(),
            "id" => self.node_id().to_string(),
            sum => {
                let base: u32 = sum.strip_suffix("+ordinal")?.parse().ok()?;
                base.checked_add(self.ordinal)?.to_string()
            }
        })
    }
}

fn is_address(key: &Key) -> bool {
    matches!(key.kind, Kind::Address | Kind::OptionalAddress)
}

/// Whether `text` has placeholders for the host name, so that it can be checked only after [`apply`]. The variables of
/// shells and template engines do not count.
pub(super) fn is_template(key: &Key, text: &str) -> bool {
    let is_file = FILES.iter().any(|file| file.path == key.path);
    (is_address(key) || is_file) && text.contains('{') && !has_placeholder(text)
}

/// Sets the node id and expands the placeholders, after all layers have been merged.
pub(super) fn apply(settings: &mut Settings) -> Result<(), CommandError> {
    let mut templates: Vec<(&'static Key, String, Source)> = Vec::new();
    for (key, setting) in settings.iter() {
        if is_template(key, &setting.text) {
            templates.push((key, setting.text.clone(), setting.source.clone()));
        }
    }
    if !settings.flag(&keys::FROM_HOST_NAME) {
        // Braces are legal in the name of a file.
        let Some((key, text, source)) = templates.iter().find(|(key, ..)| is_address(key)) else {
            return Ok(());
        };
        let what = format!(
            "{} = '{text}': placeholders need node.from_host_name",
            key.path
        );
        return Err(CommandError::usage(what)
            .at(format!("set by {source}"))
            .next(settings.args.serve_with(keys::FROM_HOST_NAME.path, "true")));
    }
    let name = settings.optional(&keys::HOST_NAME);
    let name = name.unwrap_or_else(floe_env::host_name);
    let Some(host) = Host::parse(&name) else {
        let what = format!(
            "node.from_host_name is set, but the host name '{name}' does not end in an ordinal"
        );
        return Err(CommandError::usage(what)
            .at("expected a name such as floe-0, without leading zeros, as a StatefulSet gives to its pods")
            .next(settings.args.serve_with(keys::HOST_NAME.path, "floe-0")));
    };
    set_node_id(settings, &host)?;
    for (key, text, source) in templates {
        let expanded = host.expand(&text).map_err(|fault| {
            CommandError::usage(format!("{} = '{text}': {fault}", key.path))
                .at(format!("set by {source}"))
        })?;
        // Without configured seeds, each of the nodes is a cluster of its own.
        if *key == keys::PEER_ADVERTISED && !settings.setting(&keys::CLUSTER_SEEDS).text.is_empty()
        {
            settings.siblings = host.siblings(&text);
        }
        settings.put_checked(key, expanded, source)?;
    }
    Ok(())
}

fn set_node_id(settings: &mut Settings, host: &Host<'_>) -> Result<(), CommandError> {
    let (configured, node_id) = (settings.setting(&keys::NODE_ID), host.node_id());
    if configured.source != Source::Default && settings.number(&keys::NODE_ID) != node_id {
        let what = format!(
            "node.id = '{}', but the host name '{}' belongs to node {node_id}",
            configured.text, host.label
        );
        return Err(CommandError::usage(what).at(format!(
            "set by {}; set either node.id or node.from_host_name",
            configured.source
        )));
    }
    let source = Source::HostName(host.label.to_owned());
    settings.put_checked(&keys::NODE_ID, node_id.to_string(), source)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SettingArgs, load};

    fn on(host: &str, set: &[&str]) -> Result<Settings, CommandError> {
        let mut all = vec![
            "node.from_host_name=true".to_owned(),
            format!("node.host_name={host}"),
        ];
        all.extend(set.iter().map(|&pair| pair.to_owned()));
        load(&SettingArgs {
            set: all,
            ..SettingArgs::default()
        })
    }

    #[test]
    fn the_id_and_the_addresses_follow_from_the_host_name() {
        let set = [
            "listeners.peer_advertised={host}.floe.svc:9292",
            "listeners.out.kafka_advertised=b{id}-{ordinal}.example.com:{30092+ordinal}",
            "tls.cert=/tls/{host}.pem",
            "node.rack={host}",
        ];
        let settings = on("my-floe-12.floe.svc-3", &set).unwrap();
        assert_eq!(settings.number(&keys::NODE_ID), 13);
        let source = settings.setting(&keys::NODE_ID).source.to_string();
        assert_eq!(source, "host name my-floe-12");
        assert_eq!(
            settings.text(&keys::PEER_ADVERTISED),
            "my-floe-12.floe.svc:9292"
        );
        let (_, _, out) = settings.listeners().next().unwrap();
        assert_eq!(
            settings.text(out.kafka_advertised),
            "b13-12.example.com:30104"
        );
        assert_eq!(settings.text(&keys::TLS_CERT), "/tls/my-floe-12.pem");
        assert_eq!(settings.text(&keys::NODE_RACK), "{host}");
    }

    #[test]
    fn the_next_ordinals_are_siblings_only_if_the_nodes_share_seeds() {
        let set = [
            "listeners.peer_advertised={host}.svc:9292",
            "cluster.seeds=1@a-0.svc:9292",
        ];
        let siblings = on("a-0", &set).unwrap().siblings.into_iter();
        let siblings: Vec<_> = siblings
            .map(|one| format!("{}@{}", one.node_id, one.peer_addr))
            .collect();
        assert_eq!(siblings, ["2@a-1.svc:9292", "3@a-2.svc:9292"]);
        assert!(on("a-0", &set[..1]).unwrap().siblings.is_empty());
    }

    #[test]
    fn what_cannot_be_derived_is_refused_with_the_cause() {
        let cases: [(&str, &[&str], &str); 10] = [
            ("floe", &[], "'floe' does not end in an ordinal"),
            ("floe-7f9c", &[], "does not end in an ordinal"),
            ("floe-01", &[], "does not end in an ordinal"),
            ("floe-2147483647", &[], "must be 1 to 2147483647"),
            ("floe-1", &["node.id=1"], "belongs to node 2"),
            (
                "floe-1",
                &["listeners.peer={hostname}:1"],
                "unknown placeholder {hostname}",
            ),
            ("floe-1", &["listeners.peer={host:1"], "closing '}'"),
            ("floe-1", &["listeners.peer=a:{65535+ordinal}"], "'a:65536'"),
            (
                "floe-1",
                &["listeners.peer=$(IP):{1+ordinal}"],
                "does not expand variables",
            ),
            (
                "floe-1",
                &["node.from_host_name=false", "listeners.peer={host}:1"],
                "need node.from_host_name",
            ),
        ];
        for (host, set, words) in cases {
            let text = on(host, set).unwrap_err().message().unwrap();
            assert!(text.contains(words), "{host} {set:?}: {text}");
        }
    }

    #[test]
    fn nothing_is_derived_unless_it_is_requested() {
        let set = ["node.from_host_name=false", "tls.cert=/tls/{host}.pem"];
        let settings = on("floe-4", &set).unwrap();
        assert_eq!(settings.number(&keys::NODE_ID), 1);
        assert_eq!(settings.text(&keys::TLS_CERT), "/tls/{host}.pem");
    }
}
