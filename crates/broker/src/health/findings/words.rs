//! Findings as people read them: what is wrong, what helps, and the command for it.

use floe_model::{Level, NodeId};

use super::finding::{Finding, MetadataVotes, Names, Reason, Shortage, choose, listed};
use crate::core::{ClockDifference, UnresolvedName};
use crate::lifecycle::seeds::AwaitedSeed;

/// A finding in words.
pub(super) struct Words {
    /// What is wrong.
    pub(super) what: String,
    /// What helps.
    pub(super) advice: String,
    /// The command that helps or shows more.
    pub(super) command: Option<String>,
}

impl Words {
    fn new(what: String, advice: impl Into<String>) -> Self {
        Self {
            what,
            advice: advice.into(),
            command: None,
        }
    }

    fn command(self, command: impl Into<String>) -> Self {
        Self {
            command: Some(command.into()),
            ..self
        }
    }
}

/// The words for a finding.
pub(super) fn of(finding: &Finding) -> Words {
    match finding {
        Finding::WithoutController(votes) => without_controller(votes),
        Finding::WithoutLeader(shortage) => without_leader(shortage),
        Finding::CannotCommit(shortage) => cannot_commit(shortage),
        Finding::WaitingForSeed { node, awaited } => waiting_for_seed(*node, awaited),
        Finding::PeerUnresolved { node, peer, name } => peer_unresolved(*node, *peer, name),
        Finding::LinkDown(one, other) => link_down(*one, *other),
        Finding::ControllerUnreachable { node, controller } => {
            controller_unreachable(*node, *controller)
        }
        Finding::OffsetsBeyondEnd { groups, .. } => offsets_beyond_end(groups),
        Finding::BackPressure(node) => back_pressure(*node),
        Finding::QuorumInOneRack {
            rack,
            groups,
            rack_count,
        } => quorum_in_one_rack(rack, groups, *rack_count),
        Finding::DuplicateAddress {
            listener,
            address,
            nodes,
        } => duplicate_address(listener, address, nodes),
        Finding::PeerUnencrypted(node) => peer_unencrypted(*node),
        Finding::DataInMemory(node) => data_in_memory(*node),
        Finding::AtRisk(Shortage { groups, reason }) => {
            let stops = format!("one more failure stops {groups}");
            lacking(&stops, groups, reason)
        }
        Finding::ReplicasMissing(Shortage { groups, reason }) => {
            let lacks = groups.choose("lacks copies", "lack copies");
            lacking(&format!("{groups} {lacks}"), groups, reason)
        }
        Finding::MetadataAtRisk(votes) => metadata_at_risk(votes),
        Finding::NodesSilent(nodes) => nodes_silent(nodes),
        Finding::FewReplicas {
            topics,
            replicas,
            possible,
        } => few_replicas(topics, *replicas, *possible),
        Finding::StoreFailed(node) => store_failed(*node),
        Finding::DiskFull { node, leads } => disk_full(*node, *leads),
        Finding::JournalFull { node, leads } => journal_full(*node, *leads),
        Finding::ReplicasDamaged { node, replicas } => replicas_damaged(*node, *replicas),
        Finding::RecordsLost { node, groups } => records_lost(*node, groups),
        Finding::DatedAhead(topics) => dated_ahead(topics),
        Finding::DiskFilling {
            node,
            used_percent,
            free_bytes,
        } => disk_filling(*node, *used_percent, *free_bytes),
        Finding::ClockOff { node, difference } => clock_off(*node, *difference),
        Finding::CertificateEnds {
            node,
            file,
            days_left,
        } => certificate_ends(*node, file, *days_left),
        Finding::CertificateKept { node, fault } => Words::new(
            format!(
                "node {node} keeps its old certificate on at least one port, because the new one cannot be used: {fault}"
            ),
            "put a pair there that fits; the node uses it at once",
        ),
        Finding::ConsoleExposed(node) => console_exposed(*node),
        Finding::OldBuilds { nodes, level } => old_builds(nodes, *level),
    }
}

fn console_exposed(node: NodeId) -> Words {
    Words::new(
        format!("whoever reaches the console of node {node} can change topics, groups and records"),
        "close the cluster, turn http.changes off there, or let listeners.http listen on 127.0.0.1",
    )
    .command("floe access status")
}

fn cannot_commit(Shortage { groups, reason }: &Shortage) -> Words {
    let what = format!("{groups} cannot commit writes until a majority of replicas is in sync");
    Words {
        advice: "writes resume when a lagging replica has caught up or an unreachable node returns"
            .to_owned(),
        ..lacking(&what, groups, reason).command("floe cluster partitions --unhealthy")
    }
}

fn waiting_for_seed(node: NodeId, AwaitedSeed { seed, address, why }: &AwaitedSeed) -> Words {
    Words::new(
        format!("node {node} is waiting for seed {seed} at {address}: {why}"),
        "founding a cluster needs every node in cluster.seeds; start that node, or correct its address",
    )
}

fn peer_unresolved(node: NodeId, peer: NodeId, name: &UnresolvedName) -> Words {
    let UnresolvedName { address, cause } = name;
    Words::new(
        format!("node {node} cannot resolve {address}, the address of node {peer}: {cause}"),
        "check the DNS record and this node's resolver, or correct the address in the configuration",
    )
}

fn link_down(one: NodeId, other: NodeId) -> Words {
    Words::new(
        format!("the link between nodes {one} and {other} is down, although both are running"),
        "check routes, firewalls and name resolution between their peer addresses; their logs name the cause",
    )
}

fn controller_unreachable(node: NodeId, controller: NodeId) -> Words {
    Words::new(
        format!(
            "node {node} cannot reach the controller, node {controller}, so its metadata is stale"
        ),
        "repair the link between the two nodes",
    )
}

fn offsets_beyond_end(groups: &Names) -> Words {
    let (group, has) = (
        groups.choose("group", "groups"),
        groups.choose("has", "have"),
    );
    Words::new(
        format!("consumer {group} {groups} {has} committed an offset beyond the end of the log and may skip new records"),
        "stop the consumers and reset the offset with floe group seek; see which partitions are affected",
    )
    .command("floe group describe GROUP")
}

fn back_pressure(node: NodeId) -> Words {
    Words::new(
        format!(
            "node {node} is slowing producers down: they send more than it can write and replicate"
        ),
        "reduce the load, use faster disks, or add nodes and move partitions to them",
    )
    .command("floe cluster balance --dry-run")
}

fn quorum_in_one_rack(rack: &str, groups: &Names, rack_count: usize) -> Words {
    let what =
        format!("the failure of rack '{rack}' would leave {groups} without a majority of replicas");
    match rack_count {
        ..3 => Words::new(
            what,
            "tolerating the loss of a rack needs nodes in at least three racks; add them, then move replicas",
        ),
        _ => Words::new(
            what,
            "spread the replicas over the racks; a metadata vote moves when its node is drained",
        ),
    }
    .command("floe cluster balance")
}

fn duplicate_address(listener: &str, address: &str, sharing: &[NodeId]) -> Words {
    Words::new(
        format!(
            "{} advertise the same address, {address}, so clients reach only one of them",
            nodes(sharing)
        ),
        format!("give each node its own listeners.{listener}_advertised and restart it"),
    )
    .command("floe cluster nodes")
}

fn peer_unencrypted(node: NodeId) -> Words {
    Words::new(
        format!("node {node}'s peer connections are unencrypted: its certificate has expired or does not name the node"),
        "issue a new certificate and copy it to the node, which uses it at once",
    )
    .command("floe cert node --config FILE")
}

fn data_in_memory(node: NodeId) -> Words {
    Words::new(
        format!(
            "node {node}'s data directory is on tmpfs or ramfs, so a reboot erases its replicas"
        ),
        "set storage.data_dir to a directory on a disk",
    )
}

fn without_controller(votes: &MetadataVotes) -> Words {
    let MetadataVotes { voters, silent } = votes;
    if silent.is_empty() {
        let what = "the metadata has no leader: topics, groups and nodes cannot change".to_owned();
        return Words::new(what, "one is elected within seconds; if not, see the nodes")
            .command("floe cluster nodes");
    }
    let what = format!(
        "the metadata has no leader: {} {} {} of its {} votes and {} silent",
        nodes(silent),
        choose(silent.len(), "has", "have"),
        silent.len(),
        voters.len(),
        choose(silent.len(), "is", "are"),
    );
    let needed = (voters.len() / 2 + 1).saturating_sub(voters.len() - silent.len());
    to_start(what, needed, silent.len())
}

fn without_leader(Shortage { groups, reason }: &Shortage) -> Words {
    let what = format!("{groups} {} no leader", groups.choose("has", "have"));
    if reason.missing() == 0 {
        return Words::new(what, "one is elected within seconds; if not, see its nodes")
            .command("floe cluster partitions --unhealthy");
    }
    lacking(&what, groups, reason)
}

/// What groups suffer that lack replicas, and because of whom.
fn lacking(what: &str, groups: &Names, reason: &Reason) -> Words {
    let its = groups.choose("its", "their");
    let mut why = Vec::new();
    let silent = reason.silent.len();
    if silent > 0 {
        let copies = match reason.replicas {
            1 => format!("{its} only {}", groups.choose("copy", "copies")),
            replicas => format!("{silent} of {its} {replicas} copies"),
        };
        why.push(format!(
            "{} {} {copies} and {} silent",
            nodes(&reason.silent),
            choose(silent, "has", "have"),
            choose(silent, "is", "are"),
        ));
    }
    if !reason.incomplete.is_empty() {
        why.push(format!(
            "what {} {} is not complete",
            nodes(&reason.incomplete),
            choose(reason.incomplete.len(), "has", "have"),
        ));
    }
    if !reason.lagging.is_empty() {
        why.push(format!(
            "{} {} lagging behind the leader",
            nodes(&reason.lagging),
            choose(reason.lagging.len(), "is", "are"),
        ));
    }
    let what = format!("{what}: {}", why.join("; "));
    match silent {
        0 => Words::new(
            what,
            "wait until replica recovery has finished; see which partitions are affected",
        )
        .command("floe cluster partitions --unhealthy"),
        _ => to_start(what, reason.needed(), silent),
    }
}

/// What is wrong until `needed` of some silent nodes run again.
fn to_start(what: String, needed: usize, silent: usize) -> Words {
    let they = choose(silent, "it", "they");
    let advice = format!("{}; see where {they} ran", start(needed, silent));
    Words::new(what, advice).command("floe cluster nodes")
}

/// To start `needed` of some silent nodes, or all of them where none is needed at once.
fn start(needed: usize, silent: usize) -> String {
    match (needed, silent) {
        (_, 1) => "start it".to_owned(),
        (1, _) => "start one of them".to_owned(),
        (2.., _) if needed < silent => format!("start {needed} of them"),
        _ => "start them".to_owned(),
    }
}

fn metadata_at_risk(votes: &MetadataVotes) -> Words {
    let MetadataVotes { voters, silent } = votes;
    if silent.is_empty() {
        let what = format!(
            "the metadata rests on {}: without it nothing about the cluster can change",
            nodes(voters)
        );
        return Words::new(what, "run three nodes or more; three of them vote then")
            .command("floe cluster nodes");
    }
    let more = votes.failures_tolerated();
    let what = format!(
        "{} {} on the metadata and {} silent; the metadata bears {} more {}",
        nodes(silent),
        choose(silent.len(), "votes", "vote"),
        choose(silent.len(), "is", "are"),
        if more == 0 {
            "no".to_owned()
        } else {
            more.to_string()
        },
        choose(more, "failure", "failures"),
    );
    to_start(what, 0, silent.len())
}

fn nodes_silent(silent: &[NodeId]) -> Words {
    let is = choose(silent.len(), "is", "are");
    let what = format!("{} {is} silent", nodes(silent));
    let advice = format!(
        "{}; a machine that is gone for good is replaced by one with its node.id, or forgotten",
        start(0, silent.len())
    );
    let words = Words::new(what, advice);
    match silent.first() {
        Some(first) => words.command(format!("floe node remove {first}")),
        None => words,
    }
}

fn few_replicas(topics: &Names, replicas: u32, possible: u32) -> Words {
    let what = format!(
        "{topics} {} only {replicas} {}: one failure stops {}",
        topics.choose("has", "have"),
        if replicas == 1 { "copy" } else { "copies" },
        topics.choose("it", "them"),
    );
    Words::new(what, format!("there are nodes for {possible}")).command(format!(
        "floe topic alter {} --replication {possible}",
        topics.or("TOPIC")
    ))
}

fn store_failed(node: NodeId) -> Words {
    Words::new(
        format!("node {node} could not write to its disk and has stopped serving"),
        "mend the disk, then restart the node; its log names the file",
    )
}

fn disk_full(node: NodeId, leads: bool) -> Words {
    Words::new(
        format!("node {node}'s disk is full{}", refusing(leads)),
        "free some space, or keep less; the node goes on by itself",
    )
    .command("floe topic alter TOPIC --set retention.ms=MS")
}

fn disk_filling(node: NodeId, used_percent: u64, free_bytes: u64) -> Words {
    let free = match free_bytes >> 30 {
        0 => format!("{} MiB", free_bytes >> 20),
        gib => format!("{gib} GiB"),
    };
    Words::new(
        format!("node {node}'s disk is {used_percent} % full, {free} are free"),
        "keep less, add space, or let nodes with more room take some",
    )
    .command("floe cluster balance")
}

fn clock_off(node: NodeId, difference: ClockDifference) -> Words {
    let by = span(difference.ahead_ms.unsigned_abs());
    let way = match difference.ahead_ms > 0 {
        true => "ahead",
        false => "behind",
    };
    let what = match difference.is_disputed {
        true => format!(
            "node {node}'s clock is {by} {way} of another node's, and nobody can tell which is wrong"
        ),
        false => format!("node {node}'s clock is {by} {way}: the other nodes' time counts"),
    };
    Words::new(what, "set the clock:  timedatectl set-ntp true")
}

fn certificate_ends(node: NodeId, file: &str, days_left: i64) -> Words {
    let ends = match days_left {
        ..0 => "is over: clients and other nodes refuse it".to_owned(),
        0 => "ends today".to_owned(),
        1 => "ends in a day".to_owned(),
        days => format!("ends in {days} days"),
    };
    Words::new(
        format!("node {node}'s certificate {file} {ends}"),
        "renew it where it was made, and copy it to the node, which uses it at once",
    )
    .command("floe cert node --config FILE")
}

fn old_builds(older: &[NodeId], level: Level) -> Words {
    let (run, it) = (
        choose(older.len(), "runs", "run"),
        choose(older.len(), "it", "them"),
    );
    Words::new(
        format!(
            "{} {run} an older build, so the cluster stays at level {level}",
            nodes(older)
        ),
        format!("update {it}; see what each node runs"),
    )
    .command("floe cluster upgrade --dry-run")
}

/// A length of time in its largest unit.
fn span(ms: u64) -> String {
    let units = [
        ("days", 86_400_000),
        ("hours", 3_600_000),
        ("minutes", 60_000),
    ];
    let unit = units.iter().find(|(_, unit_ms)| ms >= 2 * unit_ms);
    match unit {
        Some((name, unit_ms)) => format!("{} {name}", ms / unit_ms),
        None => format!("{} s", ms / 1000),
    }
}

fn journal_full(node: NodeId, leads: bool) -> Words {
    let refusing = refusing(leads);
    Words::new(
        format!("node {node}'s journal is full, though its disk has room{refusing}"),
        "wait, it is sent more than its disk can write and catches up by itself; if this comes back, \
         raise storage.journal_size",
    )
}

fn replicas_damaged(node: NodeId, replicas: usize) -> Words {
    let copies = choose(replicas, "copy", "copies");
    Words::new(
        format!("node {node} has {replicas} damaged {copies}"),
        "wait, the other nodes replace what is damaged; look at the disk if this comes back",
    )
    .command("floe cluster partitions --unhealthy")
}

fn records_lost(node: NodeId, groups: &Names) -> Words {
    Words::new(
        format!(
            "node {node}'s copy of {groups} is damaged, and too few others are whole to replace it"
        ),
        "start the nodes that have others; if there are none, stop this one and keep what can be read:  \
         floe log repair DIR --accept-loss",
    )
}

fn dated_ahead(topics: &Names) -> Words {
    let have = topics.choose("has", "have");
    Words::new(
        format!("{topics} {have} records that are dated in the future"),
        "set the clocks of the producers, or refuse such records",
    )
    .command(format!(
        "floe topic alter {} --set message.timestamp.after.max.ms=3600000",
        topics.or("TOPIC")
    ))
}

/// What a store that takes nothing means to producers.
fn refusing(leads: bool) -> &'static str {
    match leads {
        true => ": nothing can be produced to what it leads",
        false => "",
    }
}

fn nodes(ids: &[NodeId]) -> String {
    let numbers: Vec<_> = ids.iter().map(NodeId::to_string).collect();
    let word = choose(ids.len(), "node", "nodes");
    format!("{word} {}", listed(&numbers))
}
