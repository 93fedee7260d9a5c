//! The tree of subcommands, from which `docs/cli.md` is generated.
//!
//! Each command defines its arguments next to its code. Arguments that several commands share are in
//! `arguments`.

pub(crate) mod apply;
pub(crate) mod apps;
pub(crate) mod bench;
pub(crate) mod chaos;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod consume;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod group;
pub(crate) mod health_check;
pub(crate) mod lake;
pub(crate) mod latest;
pub(crate) mod operations;
pub(crate) mod produce;
pub(crate) mod profile;
pub(crate) mod query;
pub(crate) mod queue;
pub(crate) mod schema;
pub(crate) mod security;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod version;

use clap::{CommandFactory as _, Parser, Subcommand};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::serve;

use self::operations::{cluster, doctor, log, node};
use self::security::{access, acl, cert, quota, user};
use crate::arguments::vocabulary::with_synonyms;
use crate::reference;

/// Floe: a Kafka-compatible, Raft-replicated event-streaming broker.
#[derive(Debug, Parser)]
#[command(
    name = "floe",
    disable_version_flag = true,
    max_term_width = 100,
    after_help = "Exit codes: 0 success, 1 failure, 2 invalid usage, 3 not found, 4 unavailable or timed out, \
     5 partial or unknown outcome.\nTo get started, run: floe dev"
)]
pub(crate) struct Cli {
    /// Print the version, the commit, and the disk and wire format versions
    #[arg(short = 'V', long)]
    pub(crate) version: bool,
    /// What to do
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node
    Serve(serve::ServeArgs),
    /// Run a cluster for development or tests in this process
    Dev(dev::DevArgs),
    /// Run the delivery demo, with a live map, on a local cluster
    Demo(demo::DemoArgs),
    /// Create, list, describe, alter and delete topics, and delete old records
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Write records from stdin to a topic, one per line
    ///
    /// Records are retried until --delivery-timeout expires. --timeout applies only to connecting and to
    /// queries.
    Produce(produce::ProduceArgs),
    /// Read records from one or more topics
    Consume(consume::ConsumeArgs),
    /// Print the newest record of keys, or of all keys with a prefix
    ///
    /// The topic needs key.index.enable=true. The exit code is 3 if one of the named keys has no value.
    Get(latest::GetArgs),
    /// Print the newest record of keys, and then their changes
    ///
    /// The topic needs key.index.enable=true. A deletion is printed as a record with a null value. If a key
    /// changes faster than the output is read, only its newest record is printed. If a watch of a prefix falls
    /// so far behind that it may have missed a deletion, it prints all records again. It announces that on standard
    /// error, or with -o json in a line that has "restart": true.
    Watch(latest::WatchArgs),
    /// Answer a SQL query about topics, with the duckdb program as the engine
    ///
    /// Each topic whose table name is a word of the query is read up to its current end. A table has the topic's name,
    /// with underscores for dots and hyphens. Its columns are the fields of the values, and floe_key, floe_timestamp and
    /// others. The answer is complete, or the command fails. docs/analytics.md describes the columns.
    Query(query::QueryArgs),
    /// Keep topics as Iceberg tables in a folder or a bucket
    #[command(subcommand)]
    Lake(lake::LakeCommand),
    /// List, describe and delete consumer groups, and reset their offsets
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Create and inspect queues, process their records, and redrive dead letters
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// List, add, check, delete and import the schemas of the schema registry
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Serve phones and browsers, which write and watch single keys with tokens
    #[command(subcommand)]
    Apps(apps::AppsCommand),
    /// Run the schema parsers for the parent process
    #[command(hide = true)]
    SchemaParser,
    /// Make topics, queues, schemas, ACLs and quotas match TOML files
    ///
    /// All files are checked before anything is changed. Topics, queues and schemas are never deleted. docs/apply.md
    /// describes the format.
    Apply(apply::ApplyArgs),
    /// Print the topics, queues, schemas, ACLs and quotas as a file for floe apply
    Export(apply::export::ExportArgs),
    /// Store and select the connection options of clusters
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Show the cluster's status, elect leaders, rebalance and upgrade
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Diagnose problems in the cluster and suggest fixes
    ///
    /// The command checks every node and lists the most severe findings first. An error means that something
    /// is unavailable or that data is being lost, and results in exit code 1. A warning means that the next
    /// failure could have that effect.
    Doctor(doctor::DoctorArgs),
    /// List, drain and decommission nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Check the node that this container runs, as the image's health check
    #[command(hide = true)]
    HealthCheck,
    /// Manage users and their passwords
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage ACLs for topics, consumer groups, transactional ids and the cluster
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Show or change whether the cluster requires authentication and enforces ACLs
    ///
    /// An open cluster gives every client full access. It becomes prepared when it has a superuser: anonymous
    /// clients are still accepted, and `floe access status` shows which requests would be denied. A closed
    /// cluster requires authentication and enforces ACLs.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Manage client quotas
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Run benchmarks against a cluster or the local disk
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Inject faults into a test cluster under load, and verify its guarantees
    Chaos(chaos::ChaosArgs),
    /// Inspect and repair the data directory of a stopped node
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Copy topics from a Kafka or Floe cluster with identical offsets, and move applications here
    #[command(subcommand)]
    Mirror(operations::mirror::MirrorCommand),
    /// Inspect the backups in the bucket of a running cluster
    #[command(subcommand)]
    Remote(operations::remote::RemoteCommand),
    /// Restore a cluster from the backups in its bucket
    ///
    /// The command takes the settings of the first node of the new cluster, and writes that node's data directory.
    /// It only reads the bucket, so it is safe while the original cluster is running.
    Restore(operations::restore::RestoreArgs),
    /// Create a certificate authority and issue TLS certificates
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Show the configuration of a node
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print the version, the commit, and the disk and wire format versions
    Version(version::VersionArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Print a generated page of the documentation
    #[command(subcommand, hide = true)]
    Reference(reference::ReferenceCommand),
}

/// All commands, with the synonyms of their verbs and flags.
pub(crate) fn tree() -> clap::Command {
    with_synonyms(Cli::command())
}

/// What `floe` alone prints.
pub(crate) fn print_help() -> Result<(), CommandError> {
    let help = Cli::command().render_help();
    say(help);
    Err(CommandError::silent_usage())
}
