//! The one table of configuration keys.

use super::value::Kind;

/// One key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// `section.key`, or only `key` for a top-level key.
    pub path: &'static str,
    /// What it holds.
    pub(crate) kind: Kind,
    /// The default, as one would write it.
    pub(crate) default: &'static str,
    /// One or two sentences for the documentation.
    pub(crate) doc: &'static str,
    /// A second, shorter environment variable.
    pub(crate) short_env: Option<&'static str>,
}

impl Key {
    const fn new(path: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Self {
        Self {
            path,
            kind,
            default,
            doc,
            short_env: None,
        }
    }

    /// The environment variable: `FLOE_SECTION__KEY`.
    pub fn env_name(&self) -> String {
        format!("FLOE_{}", self.path.replace('.', "__").to_uppercase())
    }

    /// The part before the dot.
    pub(crate) fn section(&self) -> &'static str {
        self.path.split_once('.').map_or("", |(section, _)| section)
    }

    /// The part behind the dot.
    pub(crate) fn name(&self) -> &'static str {
        self.path
            .split_once('.')
            .map_or(self.path, |(_, name)| name)
    }
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;
const SECOND: u64 = 1_000;
const DAY: u64 = 86_400 * SECOND;
const BACKUP_INTERVAL_MIN: u64 = floe_model::timeouts::BACKUP_INTERVAL_MIN.as_millis() as u64;

/// What a port does about TLS.
const TLS_MODES: &[&str] = &["auto", "off", "optional", "required"];

macro_rules! keys {
    ($($name:ident = $path:literal, $kind:expr, $default:literal, $doc:literal;)*) => {
        $(#[doc = concat!("The setting `", $path, "`.")] pub const $name: Key = Key::new($path, $kind, $default, $doc);)*
        /// Every key, by section.
        pub(crate) const KEYS: &[Key] = &[CHAOS, $($name,)* LOG_LEVEL];
    };
}

keys! {
    NODE_ID = "node.id", Kind::Integer(1, i32::MAX as u64), "1",
        "The node's unique id in the cluster. It cannot be changed for an existing data directory.";
    FROM_HOST_NAME = "node.from_host_name", Kind::Bool, "false",
        "Whether the node derives its id from a host name that ends in an ordinal, as in a \
         Kubernetes StatefulSet: `floe-0` is node 1. This also enables the \
         [placeholders](#placeholders) in addresses and TLS file names.";
    HOST_NAME = "node.host_name", Kind::OptionalText, "",
        "The host name for node.from_host_name. If empty, the system's host name is used.";
    NODE_RACK = "node.rack", Kind::OptionalText, "",
        "The node's failure domain. The replicas of a partition are spread across racks.";
    THREADS = "node.threads", Kind::Integer(0, 1024), "0",
        "The number of worker threads that handle requests and replication. Disk I/O has \
         additional threads. 0 means one fewer than the available cores, but at least one. The \
         nodes of `floe dev` share their workers, and 0 means one per core there.";
    CLUSTER_NAME = "cluster.name", Kind::Text, "floe",
        "The name of the cluster. It must be the same on all nodes, and keeps nodes from joining \
         the wrong cluster.";
    CLUSTER_SEEDS = "cluster.seeds", Kind::Seeds, "",
        "The nodes that form the new cluster, with their peer addresses. All of them must have \
         the same list. A node that is not in the list joins the cluster. If empty, the node \
         forms a single-node cluster.";
    BOOTSTRAP = "cluster.bootstrap", Kind::Choice(&["auto", "manual"]), "auto",
        "How a new cluster is created. With `auto`, the seed nodes create one as soon as all of \
         them run with empty disks and no member of an existing cluster contacts them. With \
         `manual`, empty nodes only join, and you run `floe cluster init` once. Use `manual` in \
         production, so that seed nodes that lose their disks never create a second cluster.";
    UPGRADE = "cluster.upgrade", Kind::Choice(&["auto", "manual"]), "auto",
        "How a rolling upgrade is finalized. Finalizing raises the cluster's feature level, \
         which enables new features and data formats, and prevents a rollback. With `auto`, the \
         cluster finalizes the upgrade after every node has run the new release for a day. With \
         `manual`, you run `floe cluster upgrade`. If any node is set to `manual`, the whole \
         cluster waits for that command, and a new one starts at level 1.";
    KEEP_RACK_SPREAD = "cluster.keep_rack_spread", Kind::Bool, "true",
        "Whether replicas [wait for an unavailable rack](operations.md#rack-outages) if another \
         rack would otherwise get a majority of them. If false, they are re-created in the other \
         racks, and only `floe cluster balance` spreads them again. Use the same value on all nodes.";
    CLIENT = "listeners.client", Kind::Address, "127.0.0.1:9192",
        "The listen address for native clients, including the `floe` command.";
    CLIENT_ADVERTISED = "listeners.client_advertised", Kind::OptionalAddress, "",
        "The address advertised to native clients. If empty, the listen address is used. \
         Required if the listen address is a wildcard such as 0.0.0.0.";
    PEER = "listeners.peer", Kind::Address, "127.0.0.1:9292",
        "The listen address for other nodes.";
    PEER_ADVERTISED = "listeners.peer_advertised", Kind::OptionalAddress, "",
        "The address advertised to other nodes. If empty, the listen address is used. Required \
         if the listen address is a wildcard such as 0.0.0.0.";
    KAFKA = "listeners.kafka", Kind::OptionalAddress, "127.0.0.1:9092",
        "The listen address for Kafka clients. If empty, the Kafka listener is disabled.";
    KAFKA_ADVERTISED = "listeners.kafka_advertised", Kind::OptionalAddress, "",
        "The address advertised to Kafka clients. If empty, the listen address is used. Required \
         if the listen address is a wildcard such as 0.0.0.0.";
    KAFKA_AUTHENTICATION = "listeners.kafka_authentication", Kind::Authentication, "any",
        "How clients may authenticate on listeners.kafka. A list without `anonymous` requires \
         authentication even in an open cluster. A closed cluster always requires it.";
    KAFKA_PLAIN_WITHOUT_TLS = "listeners.kafka_plain_without_tls", Kind::Bool, "false",
        "Whether listeners.kafka offers SASL PLAIN without TLS. The passwords are then unencrypted, \
         so set it only behind a proxy that terminates TLS.";
    HTTP = "listeners.http", Kind::OptionalAddress, "127.0.0.1:9392",
        "The listen address for the web console, its API, /livez, /readyz, /stopz and /metrics. \
         If empty, the HTTP listener is disabled.";
    HTTP_ADVERTISED = "listeners.http_advertised", Kind::OptionalAddress, "",
        "The advertised HTTP address. If empty, the listen address is used. Required if the \
         listen address is a wildcard such as 0.0.0.0.";
    SCHEMAS = "listeners.schemas", Kind::OptionalAddress, "",
        "The listen address for the REST API of the [schema registry](schemas.md), such as 127.0.0.1:8081. \
         It uses tls.http and http.hosts. If empty, the listener is disabled.";
    HTTP_RECORDS = "http.records", Kind::Bool, "false",
        "Whether the console shows records. Unless the cluster requires authentication, anyone \
         who can reach listeners.http can then read them.";
    HTTP_CHANGES = "http.changes", Kind::Bool, "false",
        "Whether the console can change topics, groups, records, users and ACLs. Unless the cluster requires \
         authentication, anyone who can reach listeners.http can then change topics, groups and records.";
    HTTP_HOSTS = "http.hosts", Kind::OptionalText, "",
        "A comma-separated list of host names under which browsers may open the console. IP \
         addresses, localhost and the host of listeners.http_advertised are always allowed.";
    HTTP_REGISTRY_URL = "http.schema_registry_url", Kind::OptionalText, "",
        "The URL of an external schema registry, with which the console decodes records for all its \
         users. If empty, it uses the cluster's registry.";
    HTTP_REGISTRY_LOGIN_FILE = "http.schema_registry_login_file", Kind::OptionalText, "",
        "A file with USER:PASSWORD for that registry.";
    HTTP_REGISTRY_CA = "http.schema_registry_ca", Kind::OptionalText, "",
        "A PEM file with the CA of that registry. If empty, the system's CAs are trusted.";
    TLS_CERT = "tls.cert", Kind::OptionalText, "",
        "A PEM file with the node's certificate, followed by any intermediate certificates. \
         Renewed files are reloaded within 10 seconds. `floe cert` can issue certificates.";
    TLS_KEY = "tls.key", Kind::OptionalText, "",
        "A PEM file with the unencrypted private key of tls.cert.";
    TLS_CA = "tls.ca", Kind::OptionalText, "",
        "A PEM file with the CA that verifies the certificates of clients and other nodes. \
         Client certificates are optional, but an invalid one is rejected.";
    TLS_CRL = "tls.crl", Kind::OptionalText, "",
        "A PEM or DER file with certificate revocation lists. Changes are reloaded within 10 \
         seconds, and also end open connections.";
    TLS_PEER_CERT = "tls.peer_cert", Kind::OptionalText, "",
        "The certificate that is presented to other nodes instead of tls.cert. Use it if \
         tls.cert is valid only for server authentication.";
    TLS_PEER_KEY = "tls.peer_key", Kind::OptionalText, "",
        "The private key of tls.peer_cert.";
    TLS_PEER_CA = "tls.peer_ca", Kind::OptionalText, "",
        "The CA that verifies the certificates of other nodes. If empty, tls.ca is used.";
    TLS_PRINCIPAL = "tls.principal", Kind::Text, "DEFAULT",
        "How a client certificate maps to a user name: `CN` for the common name, or rules in the \
         syntax of Kafka's ssl.principal.mapping.rules. `DEFAULT` uses the whole distinguished \
         name, in Java's format.";
    TLS_KAFKA = "tls.kafka", Kind::Choice(TLS_MODES), "auto",
        "TLS for Kafka clients. `optional` accepts TLS and plaintext on the same port. `auto` \
         means `off` without a certificate; with one, it means `optional` until the cluster \
         requires authentication, and `required` from then on.";
    TLS_CLIENT = "tls.client", Kind::Choice(TLS_MODES), "auto",
        "TLS for native clients. The values have the same meaning as for tls.kafka.";
    TLS_HTTP = "tls.http", Kind::Choice(TLS_MODES), "auto",
        "TLS for the console, health checks and metrics. The values have the same meaning as for \
         tls.kafka, except that `auto` never becomes `required`, because probes use plain HTTP.";
    TLS_PEER = "tls.peer", Kind::Choice(TLS_MODES), "auto",
        "Mutual TLS between nodes. Each node must present a certificate that identifies it. The \
         values have the same meaning as for tls.kafka, except that `auto` also needs tls.ca, \
         and that `optional` also becomes `required` when the cluster requires authentication.";
    ACCESS_CLOSED = "access.closed", Kind::Bool, "false",
        "Whether a new cluster requires authentication and enforces ACLs from the start. Set it \
         on all seed nodes. It does not close a cluster that has had topics or users; use \
         `floe access` for that. A restarted node with this setting refuses anonymous clients \
         until it has reached the controller.";
    FIRST_USER_FILE = "access.first_user_file", Kind::OptionalText, "",
        "A file that contains NAME:PASSWORD of the first superuser. It is used only if the \
         cluster has never had a user.";
    SESSION_LIFETIME = "access.session_lifetime", Kind::Time(0, 365 * DAY), "0ms",
        "How long a session lasts before the client must authenticate again, which clients do \
         automatically. 0 means no limit. This corresponds to Kafka's connections.max.reauth.ms.";
    OAUTH_ISSUER = "oauth.issuer", Kind::OptionalText, "",
        "The exact `iss` claim of the tokens that the node accepts. Setting it enables \
         [single sign-on](single-sign-on.md).";
    OAUTH_AUDIENCE = "oauth.audience", Kind::OptionalText, "",
        "A comma-separated list of audiences. A token's audience claim must contain one of them.";
    OAUTH_AUDIENCE_CLAIM = "oauth.audience_claim", Kind::Text, "aud",
        "The claim that holds the audience, such as `client_id` if the tokens have no `aud`.";
    OAUTH_PRINCIPAL_CLAIM = "oauth.principal_claim", Kind::OptionalText, "",
        "The claim that holds the user name, such as `sub`. It is required for single sign-on.";
    OAUTH_GROUPS_CLAIM = "oauth.groups_claim", Kind::OptionalText, "",
        "The claim that lists the user's groups, which ACLs name as `Group:NAME`.";
    OAUTH_JWKS_FILE = "oauth.jwks_file", Kind::OptionalText, "",
        "A file with the identity provider's public keys, as a JSON Web Key Set (JWKS).";
    OAUTH_JWKS_URL = "oauth.jwks_url", Kind::OptionalText, "",
        "The URL of the JWKS, instead of a file. It must use HTTPS, except on a loopback address.";
    OAUTH_JWKS_CA = "oauth.jwks_ca", Kind::OptionalText, "",
        "A PEM file with the CA or the self-signed certificate of the server of oauth.jwks_url. \
         If empty, the system's CA bundle is used.";
    OAUTH_JWKS_TOKEN_FILE = "oauth.jwks_token_file", Kind::OptionalText, "",
        "A file with a bearer token that the node sends to oauth.jwks_url. It is read for every download.";
    OAUTH_JWKS_REFRESH = "oauth.jwks_refresh", Kind::Time(SECOND, DAY), "5m",
        "How often the keys are loaded again.";
    OAUTH_JWKS_MAX_AGE = "oauth.jwks_max_age", Kind::Time(SECOND, 365 * DAY), "7d",
        "How long the last good keys stay in use while the keys cannot be loaded.";
    OAUTH_ALLOW_ID_TOKENS = "oauth.allow_id_tokens", Kind::Bool, "false",
        "Whether OpenID Connect ID tokens are accepted in addition to access tokens.";
    OAUTH_ALLOW_PLAINTEXT = "oauth.allow_plaintext", Kind::Bool, "false",
        "Whether tokens are accepted on connections without TLS, where others can read and \
         reuse them.";
    DATA_DIR = "storage.data_dir", Kind::Text, "./floe-data",
        "The directory for all of the node's data. A relative path starts at the working \
         directory. It is required if cluster.name or cluster.seeds is set, or if the \
         configuration file sets node.id.";
    JOURNAL_SIZE = "storage.journal_size", Kind::Bytes(64 * MIB, TIB), "1 GiB",
        "The total size of the write-ahead journal. The journal always has at least four segments. \
         Unless it is set, it [grows](limits.md#derived-limits) to 1.5 GiB on a large machine.";
    JOURNAL_SEGMENT_SIZE = "storage.journal_segment_size", Kind::Bytes(16 * MIB, GIB), "64 MiB",
        "The size of one journal segment. It must be a multiple of 4 KiB, and large enough for \
         the largest record batch.";
    PARTITION_SEGMENT_SIZE = "storage.partition_segment_size", Kind::Bytes(64 * KIB, 2 * GIB),
        "128 MiB", "A partition starts a new segment when the current one reaches this size.";
    PARTITION_SEGMENT_AGE = "storage.partition_segment_age", Kind::Time(SECOND, 365 * DAY), "7d",
        "A partition starts a new segment when the records of the current one span this much time.";
    CHECKPOINT_INTERVAL = "storage.checkpoint_interval", Kind::Time(100, 3600 * SECOND), "30s",
        "The longest time before committed records are copied from the journal to partition \
         segments and synced, as long as the disk keeps up.";
    WRITE_THROUGH_SIZE = "storage.write_through_size", Kind::Bytes(0, TIB), "256 KiB",
        "If a partition appends this much during one journal write, these records are written \
         only to its segment, which halves the bytes but adds a sync. Batches of at least a \
         quarter of this size count together, whatever their partitions. On a saturated disk, an \
         eighth is enough. With 1 GiB or more, all records pass through the journal.";
    DISK_RESERVE = "storage.disk_reserve", Kind::Bytes(0, TIB), "256 MiB",
        "Produce requests are refused while the disk has less free space than this.";
    SCRUB_PERIOD = "storage.scrub_period", Kind::Time(SECOND, 3650 * DAY), "7d",
        "The time within which the background scrub verifies every file of every replica. Damage \
         that it finds is healed from the other replicas.";
    COMPACTION_RATE = "storage.compaction_rate", Kind::Bytes(MIB, TIB), "16 MiB",
        "The bytes per second that all log cleaners together may write. Bytes that they read count a quarter. \
         Compaction exceeds the limit if producers would otherwise outrun it.";
    REMOTE_URL = "remote.url", Kind::OptionalText, "",
        "The bucket of [tiered storage](tiered-storage.md): `s3://BUCKET/PREFIX`, or the absolute \
         path of a folder that all nodes share. It must be the same on all nodes.";
    REMOTE_ENDPOINT = "remote.endpoint", Kind::OptionalText, "",
        "The URL of an S3-compatible store. If empty, Amazon S3 is used.";
    REMOTE_VIRTUAL_HOSTED = "remote.virtual_hosted", Kind::Bool, "false",
        "Whether requests go to `BUCKET.HOST` instead of `HOST/BUCKET`. Leave the bucket's name \
         out of remote.endpoint in both cases. With Amazon's certificate, a name with a dot always \
         goes into the path.";
    REMOTE_KMS_KEY = "remote.kms_key", Kind::OptionalText, "",
        "The id, alias or ARN of the KMS key with which the store encrypts new objects (SSE-KMS). \
         If empty, the bucket's default encryption applies.";
    REMOTE_REGION = "remote.region", Kind::Text, "us-east-1",
        "The region of the bucket.";
    REMOTE_CA = "remote.ca", Kind::OptionalText, "",
        "A PEM file with the CA or the self-signed certificate of remote.endpoint. If empty, the \
         system's CAs are used.";
    REMOTE_CREDENTIALS = "remote.credentials", Kind::Choice(&["file", "web-identity", "container", "instance"]), "file",
        "The source of the access keys: remote.key_file, the IAM role of a Kubernetes service \
         account, that of an ECS task or EKS pod, or that of an EC2 instance. No other source is tried.";
    REMOTE_KEY_FILE = "remote.key_file", Kind::OptionalText, "",
        "A file with the lines `aws_access_key_id = ...` and `aws_secret_access_key = ...`. \
         Changes are reloaded within 10 seconds.";
    REMOTE_NEW_TOPICS = "remote.new_topics", Kind::Bool, "false",
        "Whether new topics get `remote.storage.enable=true`, unless they are compacted, have a \
         key index or set it themselves.";
    REMOTE_UPLOAD_INTERVAL = "remote.upload_interval", Kind::Time(SECOND, DAY), "10m",
        "How long records wait for their upload if they do not fill an object of 32 MiB.";
    REMOTE_BACKUP_INTERVAL = "remote.backup_interval", Kind::Time(BACKUP_INTERVAL_MIN, DAY), "5m",
        "How often the controller writes a backup of the cluster to the bucket.";
    REMOTE_DELETE_DELAY = "remote.delete_delay", Kind::Time(10 * SECOND, 365 * DAY), "1d",
        "How far back a cluster can be restored. Backups and deleted records stay in the bucket \
         for at least this long. It must be at least four times remote.backup_interval.";
    MIRROR_SOURCES = "mirror.sources", Kind::OptionalText, "",
        "A directory with one file `NAME.toml` for each cluster that [mirrors](mirroring.md) may copy from. \
         All nodes need the same files. If empty, this node mirrors nothing.";
    MEMORY = "limits.memory", Kind::Bytes(0, TIB), "0",
        "The memory that the node may use in total, at least 256 MiB. The other memory limits \
         shrink and grow with it unless they are set. 0 means the memory limit of the process's \
         cgroup, if there is one. See [Memory](operations.md#memory).";
    TAIL_MEMORY = "limits.tail_memory", Kind::Bytes(MIB, TIB), "256 MiB",
        "The memory limit for the recent records of all partitions. Up to a quarter of it caches \
         records that are already on disk.";
    UNCOMMITTED = "limits.uncommitted_per_partition", Kind::Bytes(MIB, 64 * GIB), "8 MiB",
        "The limit for one partition's accepted but uncommitted bytes. Further batches wait.";
    PRODUCE_MEMORY = "limits.produce_memory", Kind::Bytes(16 * MIB, TIB), "64 MiB",
        "The memory limit for produce requests in progress on this node. Further requests wait \
         for memory until they time out.";
    PRODUCER_STATE_MEMORY = "limits.producer_state_memory", Kind::Bytes(1024, TIB), "512 MiB",
        "The memory limit for the state of idempotent producers, which takes 256 bytes per \
         producer and partition replica. Near the limit, idle producers are evicted and new ones \
         wait.";
    ABORTED_MEMORY = "limits.aborted_transactions_memory", Kind::Bytes(1024, TIB), "128 MiB",
        "The memory limit for aborted transactions, which take 24 bytes per partition replica \
         until their records are deleted. Near the limit, new transactions wait.";
    COMPACTION_MEMORY = "limits.compaction_memory", Kind::Bytes(MIB, 2 * GIB), "64 MiB",
        "The memory limit for the keys that the log cleaners handle. One pass can use all of it, \
         and more keys take more passes.";
    CONNECTIONS = "limits.connections", Kind::Integer(0, super::connections::CONNECTIONS_MAX), "0",
        "The maximum number of Kafka connections to this node, and separately of native \
         connections. Further connections are closed immediately. 0 derives it from the limit on \
         open files and from limits.memory.";
    REPLICAS_PER_NODE = "limits.replicas_per_node", Kind::Integer(1, 10_000_000), "100000",
        "The number of partition replicas on one node, beyond which new topics and partitions are \
         refused. See [Limits](limits.md).";
    SEGMENTS_PER_NODE = "limits.segments_per_node", Kind::Integer(1, 100_000_000), "1000000",
        "The number of segments on one node, beyond which the partitions with the most segments \
         ignore a small segment.ms or segment.bytes.";
    TOPICS_MEMORY = "limits.topics_memory", Kind::Bytes(KIB, 2 * GIB), "128 MiB",
        "The budget for the metadata of all topics and partitions.";
    ACCESS_MEMORY = "limits.access_memory", Kind::Bytes(KIB, 2 * GIB), "256 MiB",
        "The budget for all users, ACLs and quotas.";
    GROUPS_MEMORY = "limits.groups_memory", Kind::Bytes(KIB, 8 * GIB), "512 MiB",
        "The budget for all consumer groups with their members and assignments. Each of the \
         eight coordinators gets an eighth.";
    OFFSETS_MEMORY = "limits.offsets_memory", Kind::Bytes(KIB, 8 * GIB), "512 MiB",
        "The budget for all committed offsets. Each of the eight coordinators gets an eighth.";
    TRANSACTIONS_MEMORY = "limits.transactions_memory", Kind::Bytes(KIB, 8 * GIB), "256 MiB",
        "The budget for all transactional ids. Each of the eight coordinators gets an eighth.";
    CONNECTIONS_PER_ADDRESS = "limits.connections_per_address", Kind::Integer(0, 1_000_000), "0",
        "The maximum number of Kafka connections from one IP address. Further connections are \
         closed immediately. 0 means no limit.";
    AUTO_CREATE = "topics.auto_create", Kind::OptionalBool, "",
        "Whether a request for an unknown topic creates it. If empty, topics are created for \
         Kafka clients, as in Kafka, but not for native clients. `floe dev` sets it to true.";
    DEFAULT_PARTITIONS = "topics.default_partitions", Kind::Integer(1, 10_000), "1",
        "The number of partitions of an automatically created topic.";
    RAISE_TWO_REPLICAS = "topics.raise_two_replicas", Kind::Bool, "false",
        "Whether a topic that a Kafka client creates with a replication factor of 2 gets three replicas, \
         because two tolerate no failure. Explicit replica assignments stay as they are.";
    RETENTION_CHECK = "topics.retention_check", Kind::Time(100, DAY), "30s",
        "How often the node checks for expired records, offsets, consumer groups and \
         transactional ids.";
    OFFSETS_RETENTION = "groups.offsets_retention", Kind::Time(SECOND, 3650 * DAY), "7d",
        "How long a group's offsets are kept after its last member has left. For a group that \
         has no members, the time counts from the commit.";
    INITIAL_REBALANCE_DELAY = "groups.initial_rebalance_delay", Kind::Time(0, 60 * SECOND), "3s",
        "How long the first rebalance of an empty Kafka consumer group waits for more members. \
         `floe dev` sets it to 0.";
    SESSION_TIMEOUT_MIN = "groups.session_timeout_min", Kind::Time(1, 86_400 * SECOND), "6s",
        "The shortest session.timeout.ms that a Kafka consumer may request. This corresponds to \
         Kafka's group.min.session.timeout.ms.";
    SESSION_TIMEOUT_MAX = "groups.session_timeout_max", Kind::Time(1, 86_400 * SECOND), "30m",
        "The longest session.timeout.ms that a Kafka consumer may request. This corresponds to \
         Kafka's group.max.session.timeout.ms.";
    CONSUMER_HEARTBEAT = "groups.consumer_heartbeat_interval", Kind::Time(100, 60 * SECOND), "5s",
        "The heartbeat interval of Kafka consumers that use broker-side assignment \
         (group.protocol=consumer).";
    CONSUMER_SESSION = "groups.consumer_session_timeout", Kind::Time(SECOND, 1800 * SECOND), "45s",
        "A consumer with group.protocol=consumer is removed from its group after this time \
         without a heartbeat. It must be at least twice the heartbeat interval.";
    TRANSACTION_TIMEOUT_MAX = "transactions.timeout_max", Kind::Time(SECOND, 20 * DAY), "15m",
        "The longest transaction timeout that a producer may request. This corresponds to Kafka's \
         transaction.max.timeout.ms.";
    TRANSACTIONAL_ID_EXPIRY = "transactions.id_expiry", Kind::Time(SECOND, 3650 * DAY), "7d",
        "How long an unused transactional id is kept. This corresponds to Kafka's \
         transactional.id.expiration.ms.";
    BEAT_INTERVAL = "raft.beat_interval", Kind::Time(10, 10 * SECOND), "150ms",
        "The interval between the heartbeats that nodes send to each other.";
    SUSPECT_AFTER = "raft.suspect_after", Kind::Time(50, 60 * SECOND), "500ms",
        "A node is considered failed after this time without a heartbeat, and its partitions \
         elect new leaders. It must be at least twice raft.beat_interval.";
    FENCE_AFTER = "raft.fence_after", Kind::Time(50, 60 * SECOND), "600ms",
        "A leader stops serving after this time without contact with a majority. It must be at \
         least twice raft.beat_interval.";
    DIRECT_COMMITS = "raft.direct_commits", Kind::Bool, "true",
        "Whether the leaders of busy partitions take a shorter path to commit records, which saves CPU time. \
         The guarantees are the same, and nodes may differ in this setting.";
}

/// The keys of a named listener, in which `NAME` stands for the listener's name.
pub(crate) const LISTENER_KEYS: [Key; 7] = [
    Key::new(
        "listeners.NAME.kafka",
        Kind::OptionalAddress,
        "",
        "The listen address for Kafka clients. If empty, the listener has no Kafka port.",
    ),
    Key::new(
        "listeners.NAME.kafka_advertised",
        Kind::OptionalAddress,
        "",
        "The address advertised to the listener's Kafka clients. If empty, the listen address is \
         used. Required if the listen address is a wildcard such as 0.0.0.0.",
    ),
    Key::new(
        "listeners.NAME.client",
        Kind::OptionalAddress,
        "",
        "The listen address for native clients. If empty, the listener has no native port.",
    ),
    Key::new(
        "listeners.NAME.client_advertised",
        Kind::OptionalAddress,
        "",
        "The address advertised to the listener's native clients. If empty, the listen address is \
         used. Required if the listen address is a wildcard such as 0.0.0.0.",
    ),
    Key::new(
        "listeners.NAME.tls",
        Kind::Choice(TLS_MODES),
        "auto",
        "TLS for both ports, with the certificate in tls.cert. The values have the same meaning \
         as for tls.kafka.",
    ),
    Key::new(
        "listeners.NAME.authentication",
        Kind::Authentication,
        "any",
        "How clients may authenticate on both ports. The values have the same meaning as for \
         listeners.kafka_authentication.",
    ),
    Key::new(
        "listeners.NAME.plain_without_tls",
        Kind::Bool,
        "false",
        "The same as listeners.kafka_plain_without_tls, for the listener's Kafka port.",
    ),
];

/// The setting that enables fault injection. It belongs to no section, because it affects the whole node and should
/// be easy to spot in a configuration file.
pub const CHAOS: Key = Key {
    short_env: Some("FLOE_CHAOS"),
    ..Key::new(
        "chaos",
        Kind::Bool,
        "false",
        "Whether clients may inject faults into this node, as `floe chaos` does: killing and \
         pausing the process, cutting connections, failing the disk and shifting the clock. \
         Never enable it in production.",
    )
};

/// The log level setting, which can also be set with the variable `FLOE_LOG`, by analogy with `RUST_LOG`.
pub const LOG_LEVEL: Key = Key {
    short_env: Some("FLOE_LOG"),
    ..Key::new(
        "log.level",
        Kind::LogFilter,
        "info",
        "The log level. Logs go to stderr, as text on a terminal and as JSON otherwise.",
    )
};

/// The key with this path.
pub(crate) fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_a_legal_value_and_sections_are_contiguous() {
        let mut sections: Vec<&str> = Vec::new();
        for key in KEYS {
            assert!(key.kind.parse(key.default).is_ok(), "{}", key.path);
            assert!(key.doc.ends_with('.'), "{}", key.path);
            let parts = format!("{}.{}", key.section(), key.name());
            assert_eq!(key.path, parts.trim_start_matches('.'));
            if sections.last() != Some(&key.section()) {
                assert!(!sections.contains(&key.section()), "{}", key.path);
                sections.push(key.section());
            }
        }
        for key in LISTENER_KEYS {
            assert!(key.kind.parse(key.default).is_ok(), "{}", key.path);
        }
        let env = find("storage.data_dir").map(Key::env_name);
        assert_eq!(env.as_deref(), Some("FLOE_STORAGE__DATA_DIR"));
    }
}
