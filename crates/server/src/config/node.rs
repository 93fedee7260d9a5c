//! Converts the settings into the broker's `NodeConfig`.

use std::time::Duration;

use floe_broker::{
    Bootstrap, ClassicGroupLimits, ConsumerGroupLimits, ControllerTimings, MemoryBound, NodeConfig,
    RaftTimings, Seed, StateLimits,
};
use floe_journal::JournalConfig;
use floe_model::{Level, NodeId};
use floe_process::failure::CommandError;

use super::keys::{self, Key};
use super::{Settings, combinations, effective, listeners, memory, tls};
use crate::version;

/// The configuration of a node.
#[expect(clippy::too_many_lines, reason = "one line for each field")]
pub fn node_config(settings: &Settings) -> Result<NodeConfig, CommandError> {
    combinations::check(settings)?;
    let node_id = NodeId(small(settings, &keys::NODE_ID));
    let http = settings.optional(&keys::HTTP_ADVERTISED);
    let kafka = settings.optional(&keys::KAFKA_ADVERTISED);
    let mut config = NodeConfig {
        is_console_exposed: false,
        node_id,
        cluster_name: settings.text(&keys::CLUSTER_NAME).to_owned(),
        data_dir: settings.text(&keys::DATA_DIR).into(),
        client_listen: settings.text(&keys::CLIENT).to_owned(),
        client_advertised: settings.optional(&keys::CLIENT_ADVERTISED),
        peer_listen: settings.text(&keys::PEER).to_owned(),
        peer_advertised: settings.optional(&keys::PEER_ADVERTISED),
        kafka_advertised: kafka.or_else(|| settings.optional(&keys::KAFKA)),
        kafka_authentication: settings.methods(&keys::KAFKA_AUTHENTICATION),
        kafka_allows_plain_without_tls: settings.flag(&keys::KAFKA_PLAIN_WITHOUT_TLS),
        named_listeners: listeners::named_listeners(settings),
        http_advertised: http.or_else(|| settings.optional(&keys::HTTP)),
        seeds: seeds(settings),
        possible_members: settings.siblings.clone(),
        bootstrap: bootstrap(settings),
        dropped_log_lines: std::sync::Arc::default(),
        logger: None,
        commit: version::COMMIT,
        rack: settings.optional(&keys::NODE_RACK),
        auto_create_topics: settings.optional_flag(&keys::AUTO_CREATE),
        default_partitions: small(settings, &keys::DEFAULT_PARTITIONS),
        raises_two_replicas: settings.flag(&keys::RAISE_TWO_REPLICAS),
        journal: journal_config(settings),
        remote: super::remote::config(settings),
        // The sources are filled in at startup, because they read their files through the environment.
        mirror: floe_broker::MirrorConfig::default(),
        raft: raft_timings(settings),
        classic_groups: classic_group_limits(settings),
        consumer_groups: ConsumerGroupLimits {
            heartbeat_interval_ms: small(settings, &keys::CONSUMER_HEARTBEAT),
            session_timeout_ms: small(settings, &keys::CONSUMER_SESSION),
        },
        retention_check: time(settings, &keys::RETENTION_CHECK),
        scrub_period: time(settings, &keys::SCRUB_PERIOD),
        compaction_bytes_per_s: settings.number(&keys::COMPACTION_RATE),
        compaction_memory_bytes: settings.number(&keys::COMPACTION_MEMORY) as usize,
        compaction_cleaners: 1,
        state_limits: state_limits(settings),
        offsets_retention: time(settings, &keys::OFFSETS_RETENTION),
        transaction_timeout_max: time(settings, &keys::TRANSACTION_TIMEOUT_MAX),
        transactional_id_expiry: time(settings, &keys::TRANSACTIONAL_ID_EXPIRY),
        memory: MemoryBound::default(),
        socket_budget: None,
        produce_bytes_max: settings.number(&keys::PRODUCE_MEMORY) as usize,
        producer_state_bytes_max: settings.number(&keys::PRODUCER_STATE_MEMORY) as usize,
        share_state_bytes_max: NodeConfig::SHARE_STATE_BYTES_MAX,
        share_open_max: NodeConfig::SHARE_OPEN_MAX,
        producer_idle_min: NodeConfig::PRODUCER_IDLE_MIN,
        aborted_bytes_max: settings.number(&keys::ABORTED_MEMORY) as usize,
        answer_bytes_max: NodeConfig::ANSWER_BYTES_MAX,
        key_map_bytes_max: NodeConfig::KEY_MAP_BYTES_MAX,
        key_summary_bytes_max: NodeConfig::KEY_SUMMARY_BYTES_MAX,
        indexing_delay: Duration::ZERO,
        client_connections_max: settings.number(&keys::CONNECTIONS) as usize,
        client_descriptors: floe_env::ClientDescriptors::default(),
        connections_per_address: Some(settings.number(&keys::CONNECTIONS_PER_ADDRESS) as usize)
            .filter(|&max| max > 0),
        controller: ControllerTimings::default(),
        keeps_rack_spread: settings.flag(&keys::KEEP_RACK_SPREAD),
        level_newest: Level::NEWEST,
        is_upgrade_manual: settings.text(&keys::UPGRADE) == "manual",
        peer_guard: tls::peer_guard(settings)?,
        starts_closed: settings.flag(&keys::ACCESS_CLOSED),
        // The first user is filled in later, because hashing the password needs the random number generator.
        first_user: Vec::new(),
        // Filled in at startup, because the verifier loads its keys through the environment.
        tokens: None,
        outbound_certificates: tokio::sync::watch::Sender::default(),
        schema_parsers: None,
        session_lifetime: Some(time(settings, &keys::SESSION_LIFETIME))
            .filter(|lifetime| !lifetime.is_zero()),
        faults: None,
        settings: Vec::new(),
    };
    memory::fit(settings, &mut config, memory::machine(settings)?);
    super::connections::limit(settings, &mut config, floe_env::open_files_hard_limit());
    config.settings = effective::settings(settings, &config);
    Ok(config)
}

fn classic_group_limits(settings: &Settings) -> ClassicGroupLimits {
    ClassicGroupLimits {
        initial_rebalance_delay_ms: small(settings, &keys::INITIAL_REBALANCE_DELAY),
        session_timeout_ms_min: small(settings, &keys::SESSION_TIMEOUT_MIN),
        session_timeout_ms_max: small(settings, &keys::SESSION_TIMEOUT_MAX),
    }
}

/// Only a node without seeds starts without a delay. Wherever seeds run, other nodes may have joined them.
fn bootstrap(settings: &Settings) -> Bootstrap {
    match settings.text(&keys::BOOTSTRAP) {
        "manual" => Bootstrap::Manual,
        _ if settings.seeds(&keys::CLUSTER_SEEDS).is_empty() => Bootstrap::AtOnce,
        _ => Bootstrap::UnlessContacted,
    }
}

fn seeds(settings: &Settings) -> Vec<Seed> {
    let seeds = settings.seeds(&keys::CLUSTER_SEEDS).iter();
    let seeds = seeds.map(|(id, addr)| Seed {
        node_id: NodeId(*id),
        peer_addr: addr.clone(),
    });
    seeds.collect()
}

fn state_limits(settings: &Settings) -> StateLimits {
    let mut limits = StateLimits::default();
    for (key, limit) in memory::state_keys(&mut limits) {
        *limit = settings.number(&key);
    }
    limits
}

fn raft_timings(settings: &Settings) -> RaftTimings {
    let mut timings = RaftTimings {
        beat_interval: time(settings, &keys::BEAT_INTERVAL),
        suspect_after: time(settings, &keys::SUSPECT_AFTER),
        fence_after: time(settings, &keys::FENCE_AFTER),
        ..RaftTimings::default()
    };

    if !settings.flag(&keys::DIRECT_COMMITS) {
        timings.direct_commit_entries = 0;
    }
    timings
}

fn journal_config(settings: &Settings) -> JournalConfig {
    let segment_age_ms = settings.number(&keys::PARTITION_SEGMENT_AGE);
    JournalConfig {
        dir: settings.text(&keys::DATA_DIR).into(),
        journal_bytes: settings.number(&keys::JOURNAL_SIZE),
        journal_segment_bytes: settings.number(&keys::JOURNAL_SEGMENT_SIZE),
        partition_segment_bytes: settings.number(&keys::PARTITION_SEGMENT_SIZE),
        partition_segment_ms: i64::try_from(segment_age_ms).expect("the key is at most a year"),
        tail_bytes: settings.number(&keys::TAIL_MEMORY),
        uncommitted_group_bytes: settings.number(&keys::UNCOMMITTED),
        write_through_bytes: settings.number(&keys::WRITE_THROUGH_SIZE),
        disk_reserve_bytes: settings.number(&keys::DISK_RESERVE),
        checkpoint_interval_ms: settings.number(&keys::CHECKPOINT_INTERVAL),
        ..JournalConfig::default()
    }
}

fn small(settings: &Settings, key: &Key) -> u32 {
    u32::try_from(settings.number(key)).expect("the key's range fits")
}

fn time(settings: &Settings, key: &Key) -> Duration {
    Duration::from_millis(settings.number(key))
}

#[cfg(test)]
mod tests {
    use super::super::{SettingArgs, load};
    use super::*;

    fn config(set: &[&str]) -> Result<NodeConfig, CommandError> {
        let set = set.iter().map(|&pair| pair.to_owned()).collect();
        let args = SettingArgs {
            set,
            ..SettingArgs::default()
        };
        node_config(&load(&args)?)
    }

    #[test]
    fn defaults_are_those_of_the_broker_and_the_journal() {
        // Without an explicit bound, a cgroup could change the memory limits.
        let ours = config(&["limits.memory=3GiB"]).unwrap();
        let theirs = NodeConfig::single(NodeId(1), ours.data_dir.clone());
        let journal = JournalConfig {
            index_cache_bytes: (3 << 30) / 64,
            ..JournalConfig::new(ours.data_dir.clone())
        };
        assert_eq!(ours.journal, journal);
        assert_eq!(ours.raft, theirs.raft);
        assert_eq!(ours.keeps_rack_spread, theirs.keeps_rack_spread);
        assert_eq!(ours.classic_groups, theirs.classic_groups);
        assert_eq!(ours.consumer_groups, theirs.consumer_groups);
        assert_eq!(ours.auto_create_topics, theirs.auto_create_topics);
        assert_eq!(ours.retention_check, theirs.retention_check);
        assert_eq!(ours.scrub_period, theirs.scrub_period);
        assert_eq!(ours.offsets_retention, theirs.offsets_retention);
        assert_eq!(ours.transaction_timeout_max, theirs.transaction_timeout_max);
        assert_eq!(ours.transactional_id_expiry, theirs.transactional_id_expiry);
        assert_eq!(ours.produce_bytes_max, theirs.produce_bytes_max);
        assert_eq!(ours.default_partitions, theirs.default_partitions);
        assert_eq!(ours.cluster_name, theirs.cluster_name);
        assert_eq!(ours.http_advertised.as_deref(), Some("127.0.0.1:9392"));
        assert_eq!(ours.kafka_advertised.as_deref(), Some("127.0.0.1:9092"));
    }

    #[test]
    fn the_bounds_of_session_timeouts_are_the_configured_ones() {
        let set = [
            "groups.session_timeout_min=3s",
            "groups.session_timeout_max=1m",
        ];
        let limits = config(&set).unwrap().classic_groups;
        let bounds = (limits.session_timeout_ms_min, limits.session_timeout_ms_max);
        assert_eq!(bounds, (3_000, 60_000));
    }

    #[test]
    fn whether_asking_makes_a_topic_may_be_left_open() {
        let made = |set: &[&str]| config(set).unwrap().auto_create_topics;
        assert_eq!(made(&[]), None);
        assert_eq!(made(&["topics.auto_create="]), None);
        assert_eq!(made(&["topics.auto_create=false"]), Some(false));
        assert!(config(&["topics.auto_create=perhaps"]).is_err());
    }

    #[test]
    fn seeds_become_nodes_with_addresses() {
        let set = ["cluster.seeds=2@a:1,1@b:1", "storage.data_dir=/data"];
        let config = config(&set).unwrap();
        let seeds: Vec<_> = config
            .seeds
            .iter()
            .map(|s| (s.node_id.0, &*s.peer_addr))
            .collect();
        assert_eq!(seeds, [(2, "a:1"), (1, "b:1")]);
    }
}
