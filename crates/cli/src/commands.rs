//! The tree of commands. `docs/cli.md` is generated from it.
//!
//! Every command's own arguments stand beside its code, and those that several share in `arguments`. Only
//! `main` knows this tree.

pub(crate) mod bench;
pub(crate) mod chaos;
pub(crate) mod completions;
pub(crate) mod consume;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod group;
pub(crate) mod operations;
pub(crate) mod produce;
pub(crate) mod security;
pub(crate) mod serve;
pub(crate) mod topic;
pub(crate) mod version;

use clap::{CommandFactory as _, Parser, Subcommand};

use self::operations::{cluster, doctor, log, node};
use self::security::{access, acl, cert, quota, user};
use crate::reference;
use crate::server::config;
use crate::ui::failure::CommandError;
use crate::ui::stderr::say;

/// Floe: an event-streaming broker whose partitions are Raft groups.
#[derive(Debug, Parser)]
#[command(
    name = "floe",
    disable_version_flag = true,
    max_term_width = 100,
    after_help = "Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 unavailable or timed out, \
                  5 partial or unknown.\nStart here: floe dev"
)]
pub(crate) struct Cli {
    /// Print version, commit, disk format and wire format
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
    /// Run a three-node cluster in this process, to try things
    Dev(dev::DevArgs),
    /// Run the delivery story on a cluster of real processes
    Demo(demo::DemoArgs),
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Write records from stdin, one a line
    Produce(produce::ProduceArgs),
    /// Read records
    Consume(consume::ConsumeArgs),
    /// Consumer groups: who reads what, and how far
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// State of the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Say what is wrong with the cluster, and what to type next
    ///
    /// Asks every node and shows the worst first. An error, which ends in exit code 1, is that something
    /// does not work or is being lost; a warning, that the next failure would do that.
    Doctor(doctor::DoctorArgs),
    /// Nodes that come and go
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Who can log in
    #[command(subcommand)]
    User(user::UserCommand),
    /// Who may do what: rules for users, topics, groups and the cluster
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Whether logins are needed and rules hold
    ///
    /// An open cluster serves everybody. It is prepared as soon as it has a superuser: nothing is refused
    /// yet, and `floe access status` shows what would be. Closed, it serves only users, as far as rules allow.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// How much clients may take of each node
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Measure
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Break a cluster that allows it, under load, and judge what clients saw
    Chaos(chaos::ChaosArgs),
    /// Look into the data directory of a stopped node
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Make certificates for TLS
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Configuration of a node
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print version, commit, disk format and wire format
    Version(version::VersionArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Print a generated page of the documentation
    #[command(subcommand, hide = true)]
    Reference(reference::ReferenceCommand),
}

/// What `floe` alone prints.
pub(crate) fn print_help() -> Result<(), CommandError> {
    let help = Cli::command().render_help();
    say(help);
    Err(CommandError::silent_usage())
}
