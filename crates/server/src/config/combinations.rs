//! Refuses combinations of settings that are valid individually but cannot work together.

use std::net::IpAddr;
use std::path::Path;

use floe_process::failure::CommandError;

use super::Settings;
use super::keys::{self, Key};
use super::layers::Source;
use super::value::{has_placeholder, show_ms, split_address};

/// Each listen address with its advertised address, apart from those of named listeners.
pub(super) const DEFAULT_PORTS: [(&Key, &Key); 4] = [
    (&keys::CLIENT, &keys::CLIENT_ADVERTISED),
    (&keys::PEER, &keys::PEER_ADVERTISED),
    (&keys::KAFKA, &keys::KAFKA_ADVERTISED),
    (&keys::HTTP, &keys::HTTP_ADVERTISED),
];

/// Pairs of settings: a heartbeat interval, and a timeout that depends on it. Each timeout must be long enough to
/// tolerate one late or lost heartbeat.
const SILENCES: [(&Key, &Key); 3] = [
    (&keys::BEAT_INTERVAL, &keys::SUSPECT_AFTER),
    (&keys::BEAT_INTERVAL, &keys::FENCE_AFTER),
    (&keys::CONSUMER_HEARTBEAT, &keys::CONSUMER_SESSION),
];

/// Checks what no single key shows.
pub(super) fn check(settings: &Settings) -> Result<(), CommandError> {
    for (listen, advertised) in ports(settings) {
        refuse_wildcard(settings, listen, advertised)?;
        refuse_no_port(settings, advertised)?;
    }
    refuse_shared_ports(settings)?;
    super::listeners::check(settings)?;
    refuse_short_silences(settings)?;
    refuse_no_session(settings)?;
    refuse_double_seeds(settings)?;
    refuse_unnamed_data_dir(settings)?;
    refuse_tilde(settings)?;
    super::nesting::check(settings)?;
    refuse_list_or_placeholder(settings)
}

/// The keys of every port's listen address and advertised address.
fn ports(settings: &Settings) -> Vec<(&'static Key, &'static Key)> {
    let named = settings
        .listeners()
        .flat_map(|(_, _, keys)| keys.addresses());
    DEFAULT_PORTS.into_iter().chain(named).collect()
}

/// Refuses to advertise a wildcard address, because clients cannot connect to it.
fn refuse_wildcard(settings: &Settings, listen: &Key, told: &Key) -> Result<(), CommandError> {
    let (addr, advertised) = (settings.text(listen), settings.text(told));
    for (key, addr) in [(listen, addr), (told, advertised)] {
        let must_be_real = key == told || advertised.is_empty();
        if must_be_real && split_address(addr).is_some_and(|(host, _)| is_wildcard(host)) {
            let what = format!(
                "{} = '{addr}' is a wildcard address, which cannot be advertised",
                key.path
            );
            return Err(CommandError::usage(what)
                .at(format!(
                    "set {} to an address that clients and nodes can reach",
                    told.path
                ))
                .next(settings.args.serve_with(told.path, "HOST:PORT")));
        }
    }
    Ok(())
}

/// Refuses port 0 in an advertised address. Port 0 is meaningful only in a listen address, where it makes the
/// operating system assign a port.
fn refuse_no_port(settings: &Settings, told: &Key) -> Result<(), CommandError> {
    let setting = settings.setting(told);
    if !matches!(split_address(&setting.text), Some((_, 0))) {
        return Ok(());
    }
    let what = format!(
        "{} = '{}' has port 0, which cannot be advertised",
        told.path, setting.text
    );
    Err(CommandError::usage(what)
        .at(format!("set by {}", setting.source))
        .next(settings.args.serve_with(told.path, "HOST:PORT")))
}

fn is_wildcard(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // The resolver also accepts `0`, `0x0` and `000.0.0.0` as the wildcard address.
    let is_zero = |part: &str| part.starts_with('0') && part.trim_matches(['0', 'x']).is_empty();
    let is_unspecified = |ip: IpAddr| ip.to_canonical().is_unspecified();
    host == "*" || host.split('.').all(is_zero) || host.parse().is_ok_and(is_unspecified)
}

fn refuse_shared_ports(settings: &Settings) -> Result<(), CommandError> {
    let mut taken: Vec<(&Key, &str, u16)> = Vec::new();
    for key in ports(settings)
        .into_iter()
        .map(|(key, _)| key)
        .chain([&keys::SCHEMAS])
    {
        // Port 0 is a free one.
        let addr = split_address(settings.text(key)).filter(|(_, port)| *port != 0);
        let Some((host, port)) = addr else { continue };
        let host = if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        };
        let meets = |other: &str| host == other || is_wildcard(host) || is_wildcard(other);
        let other = taken.iter().find(|(_, at, of)| *of == port && meets(at));
        if let Some((other, ..)) = other {
            let setting = settings.setting(key);
            let what = format!(
                "{} = '{}' uses the same port as {}",
                key.path, setting.text, other.path
            );
            return Err(CommandError::usage(what)
                .at(format!(
                    "set by {}; each listener needs a port of its own",
                    setting.source
                ))
                .next(settings.args.serve_with(key.path, "HOST:PORT")));
        }
        taken.push((key, host, port));
    }
    Ok(())
}

fn refuse_short_silences(settings: &Settings) -> Result<(), CommandError> {
    for (sign, silence) in SILENCES {
        let least_ms = 2 * settings.number(sign);
        if settings.number(silence) < least_ms {
            let (setting, sign_text) = (settings.setting(silence), &settings.setting(sign).text);
            let what = format!(
                "{} = '{}' is too short for {} = '{sign_text}'",
                silence.path, setting.text, sign.path
            );
            let least = show_ms(least_ms);
            return Err(CommandError::usage(what)
                .at(format!(
                    "set by {}; it must be at least twice the interval: {least}",
                    setting.source
                ))
                .next(settings.args.serve_with(silence.path, &least)));
        }
    }
    Ok(())
}

/// Refuses a minimum session timeout that exceeds the maximum.
fn refuse_no_session(settings: &Settings) -> Result<(), CommandError> {
    let (min, max) = (&keys::SESSION_TIMEOUT_MIN, &keys::SESSION_TIMEOUT_MAX);
    if settings.number(min) <= settings.number(max) {
        return Ok(());
    }
    let (least, most) = (settings.setting(min), settings.setting(max));
    let what = format!(
        "{} = '{}' is above {} = '{}'",
        min.path, least.text, max.path, most.text
    );
    Err(CommandError::usage(what)
        .at(format!("set by {} and {}", least.source, most.source))
        .next(settings.args.serve_with(max.path, &least.text)))
}

fn refuse_double_seeds(settings: &Settings) -> Result<(), CommandError> {
    let seeds = settings.seeds(&keys::CLUSTER_SEEDS);
    let double = seeds.iter().enumerate().find_map(|(place, (id, addr))| {
        let mut before = seeds[..place].iter();
        let (other, _) = before.find(|(other, at)| other == id || at == addr)?;
        Some(match other == id {
            true => format!("node {id} twice"),
            false => format!("nodes {other} and {id} at one address, {addr}"),
        })
    });
    let Some(double) = double else {
        return Ok(());
    };
    let path = keys::CLUSTER_SEEDS.path;
    let setting = settings.setting(&keys::CLUSTER_SEEDS);
    let what = format!("{path} = '{}' has {double}", setting.text);
    Err(CommandError::usage(what)
        .at(format!("set by {}", setting.source))
        .next(settings.args.serve_with(path, "1@HOST:PORT,2@HOST:PORT")))
}

/// Refuses a configuration that is meant for a cluster but sets no data directory, which can happen when the
/// configuration file is truncated. Such a node would start empty in the default directory, and the cluster would
/// discard the disk that holds the node's real data.
fn refuse_unnamed_data_dir(settings: &Settings) -> Result<(), CommandError> {
    let is_set = |key: &Key| settings.setting(key).source != Source::Default;
    let names_cluster = [&keys::CLUSTER_SEEDS, &keys::CLUSTER_NAME]
        .into_iter()
        .find(|key| is_set(key) && !settings.setting(key).text.is_empty());
    // A node id in the configuration file also shows that the node is meant for a cluster. An id from a flag or the
    // environment does not count, because it is no sign that the file was truncated.
    let is_numbered = matches!(settings.setting(&keys::NODE_ID).source, Source::File(..));
    let names_cluster = names_cluster.or(is_numbered.then_some(&keys::NODE_ID));
    let Some(key) = names_cluster.filter(|_| !is_set(&keys::DATA_DIR)) else {
        return Ok(());
    };
    let what = "storage.data_dir is not set, but it is required for a node of a cluster";
    let source = &settings.setting(key).source;
    let place = format!("{} is set by {source}", key.path);
    Err(match source {
        Source::File(..) => CommandError::usage(what)
            .at(format!("{place}; the file may be truncated"))
            .next("add it under [storage] (the default was ./floe-data):  data_dir = \"DIR\""),
        Source::Default | Source::Env(_) | Source::Flag | Source::HostName(_) => {
            CommandError::usage(what)
                .at(place)
                .next(settings.args.serve_elsewhere())
        }
    })
}

/// Refuses a data directory with a `~` that no shell has expanded, because the node would create a directory named
/// `~`. If the directory already exists, it is accepted, because it may hold a node's data.
fn refuse_tilde(settings: &Settings) -> Result<(), CommandError> {
    let setting = settings.setting(&keys::DATA_DIR);
    let dir = settings.text(&keys::DATA_DIR);
    if !dir.starts_with('~') || Path::new(dir).exists() {
        return Ok(());
    }
    let path = keys::DATA_DIR.path;
    let what = format!(
        "{path} = '{dir}' would create a directory named '~'; Floe does not expand it to the home directory"
    );
    let meant = match (dir.strip_prefix("~/"), std::env::var("HOME")) {
        (Some(rest), Ok(home)) => format!("{home}/{rest}"),
        _ => "/DIR".to_owned(),
    };
    Err(CommandError::usage(what)
        .at(format!("set by {}", setting.source))
        .next(settings.args.serve_in(&meant)))
}

/// Refuses a data directory that looks like a list, as Kafka's `log.dirs` takes it, or like an unexpanded variable.
/// A directory that exists may hold a node's data, so it is accepted whatever its name is.
fn refuse_list_or_placeholder(settings: &Settings) -> Result<(), CommandError> {
    let dir = settings.text(&keys::DATA_DIR);
    let problem = match dir {
        _ if Path::new(dir).exists() => return Ok(()),
        _ if has_placeholder(dir) => "contains a variable, which Floe does not expand",
        _ if dir.contains(',') => "looks like a list, but a node has exactly one data directory",
        _ => return Ok(()),
    };
    let source = &settings.setting(&keys::DATA_DIR).source;
    Err(
        CommandError::usage(format!("{} = '{dir}' {problem}", keys::DATA_DIR.path))
            .at(format!(
                "set by {source}; if this name is intended, create the directory first"
            ))
            .next(settings.args.serve_elsewhere()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SettingArgs, load};

    fn refusal(set: &[&str]) -> Option<String> {
        let args = SettingArgs {
            set: set.iter().map(|&pair| pair.to_owned()).collect(),
            ..SettingArgs::default()
        };
        let refused = check(&load(&args).unwrap()).err()?;
        refused.message()
    }

    fn says(set: &[&str], words: &[&str]) {
        let text = refusal(set).unwrap();
        for word in words {
            assert!(text.contains(word), "{text}");
        }
    }

    #[test]
    fn a_wildcard_listener_needs_an_advertised_address() {
        for addr in ["0.0.0.0:9192", "[::]:9192", "*:9192"] {
            let listen = format!("listeners.client={addr}");
            says(&[&listen], &["listeners.client_advertised"]);
            let told = "listeners.client_advertised=db1:9192";
            assert_eq!(refusal(&[&listen, told]), None);
        }
        assert!(refusal(&["listeners.peer_advertised=0.0.0.0:1"]).is_some());
    }

    #[test]
    fn an_advertised_address_without_a_port_is_refused() {
        for key in ["client", "peer", "kafka", "http"] {
            let told = format!("listeners.{key}_advertised");
            says(&[&format!("{told}=db1:0")], &[&told, "port 0", "HOST:PORT"]);
        }
        assert_eq!(refusal(&["listeners.client=127.0.0.1:0"]), None);
    }

    #[test]
    fn a_home_that_no_shell_has_filled_in_is_refused_unless_it_is_there() {
        says(
            &["storage.data_dir=~/floe-that-is-nowhere"],
            &["'~'", "set by command line", "floe serve --data-dir /"],
        );
        says(&["storage.data_dir=~nobody/floe"], &["--data-dir /DIR"]);
        assert_eq!(refusal(&["storage.data_dir=/a/~/b"]), None);
    }

    #[test]
    fn a_data_directory_that_is_a_list_or_a_variable_is_refused_unless_it_exists() {
        says(&["storage.data_dir=/a,/b"], &["exactly one", "--data-dir"]);
        says(
            &["storage.data_dir=/data/${HOSTNAME}"],
            &["does not expand"],
        );
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("a,b");
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(
            refusal(&[&format!("storage.data_dir={}", dir.display())]),
            None
        );
    }

    #[test]
    fn a_variable_in_a_text_setting_is_warned_of() {
        let args = SettingArgs {
            set: vec!["node.rack=${ZONE}".to_owned()],
            ..SettingArgs::default()
        };
        let warnings: Vec<_> = load(&args).unwrap().warnings().collect();
        assert!(
            warnings
                .iter()
                .any(|line| line.contains("node.rack = '${ZONE}'")),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_wildcard_is_known_in_every_spelling() {
        for host in ["0", "0x0", "000.0.0.0", "0.0", "[::ffff:0.0.0.0]", "[::0]"] {
            let listen = format!("listeners.client={host}:9192");
            says(&[&listen], &["wildcard", "listeners.client_advertised"]);
        }
        for host in ["10.0.0.0", "0.0.0.1", "x", "x0", "zero", "[::ffff:1.0.0.0]"] {
            assert_eq!(refusal(&[&format!("listeners.client={host}:9192")]), None);
        }
    }

    #[test]
    fn a_node_or_an_address_that_is_twice_among_the_seeds_is_refused() {
        let with = |seeds: &str| format!("cluster.seeds={seeds}");
        says(
            &[&with("1@a:1,1@b:1"), "storage.data_dir=/data"],
            &["cluster.seeds", "node 1 twice", "set by command line"],
        );
        says(
            &[&with("1@a:1,3@b:1,2@a:1"), "storage.data_dir=/data"],
            &["nodes 1 and 2", "a:1"],
        );
        assert_eq!(
            refusal(&[&with("1@a:1,2@a:2"), "storage.data_dir=/data"]),
            None
        );
    }

    #[test]
    fn two_listeners_on_one_port_are_refused() {
        says(
            &["listeners.http=127.0.0.1:9192"],
            &["listeners.http", "127.0.0.1:9192", "listeners.client"],
        );
        says(
            &["listeners.peer=localhost:9192"],
            &["listeners.peer", "listeners.client"],
        );
        let everywhere = [
            "listeners.kafka=0.0.0.0:9292",
            "listeners.kafka_advertised=a:1",
        ];
        says(&everywhere, &["listeners.kafka", "listeners.peer"]);
        assert_eq!(refusal(&["listeners.http=127.0.0.2:9192"]), None);
        assert_eq!(
            refusal(&["listeners.http=127.0.0.1:0", "listeners.kafka=127.0.0.1:0"]),
            None
        );
        assert_eq!(refusal(&["listeners.http=", "listeners.kafka="]), None);
    }

    #[test]
    fn a_silence_shorter_than_two_signs_of_life_is_refused() {
        says(
            &["raft.beat_interval=2s"],
            &["raft.suspect_after", "500ms", "raft.beat_interval", "4s"],
        );
        says(
            &["raft.fence_after=200ms"],
            &["raft.fence_after", "200ms", "300ms"],
        );
        says(
            &["groups.consumer_session_timeout=5s"],
            &["groups.consumer_session_timeout", "10s"],
        );
        let fast = ["raft.beat_interval=50ms", "raft.suspect_after=100ms"];
        assert_eq!(refusal(&fast), None);
    }

    #[test]
    fn bounds_that_no_session_timeout_meets_are_refused() {
        says(
            &["groups.session_timeout_min=1h"],
            &["groups.session_timeout_min = '1h'", "30m", "--set groups"],
        );
        let narrow = [
            "groups.session_timeout_min=3s",
            "groups.session_timeout_max=3s",
        ];
        assert_eq!(refusal(&narrow), None);
    }

    #[test]
    fn a_hint_starts_the_same_node_again() {
        let set = |pair: &str| pair.to_owned();
        let args = SettingArgs {
            config: Some("a.toml".into()),
            set: vec![set("node.id=2"), set("storage.journal_size=1 GiB")],
            data_dir: Some("/data".to_owned()),
        };
        assert_eq!(
            args.serve_with("node.id", "3"),
            "floe serve --config a.toml --set 'storage.journal_size=1 GiB' --data-dir /data --set node.id=3"
        );
        assert_eq!(
            args.serve_elsewhere(),
            "floe serve --config a.toml --set node.id=2 --set 'storage.journal_size=1 GiB' --data-dir DIR"
        );
        says(
            &["node.id=2", "listeners.http=0.0.0.0:80"],
            &[
                "floe serve --set node.id=2 --set listeners.http=0.0.0.0:80 --set listeners.http_adv",
            ],
        );
    }

    #[test]
    fn a_node_that_names_its_cluster_must_name_its_data_directory() {
        for cluster in ["cluster.seeds=1@a:1,2@b:1", "cluster.name=orders"] {
            says(&[cluster], &["storage.data_dir", "--data-dir"]);
            assert_eq!(refusal(&[cluster, "storage.data_dir=/data"]), None);
        }
        assert_eq!(refusal(&["cluster.seeds=", "node.id=3"]), None);
    }
}
