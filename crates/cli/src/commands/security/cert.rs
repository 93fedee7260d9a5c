//! `floe cert`: creates a certificate authority (CA), issues certificates for nodes and clients, and revokes them.
//!
//! All files are in one directory. Running a command again renews its certificate, and nodes reload renewed
//! files without a restart.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use floe_model::NodeId;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use floe_process::real_env;
use floe_process::stderr::say;
use floe_process::whole_file::replace;
use floe_server::config::value::split_address;
use floe_server::config::{SettingArgs, Settings, keys, listeners, load};
use floe_tls::{Authority, IssueError, IssuedCertificate, Validity};
use serde_json::json;

use crate::arguments::{OutputArgs, OutputForm, parse_count_of};
use crate::ui::output::Stdout;

/// The host names under which a node is reachable from its own machine.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Subcommands of `floe cert`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create the cluster's certificate authority (CA)
    ///
    /// Anyone who has the CA's key, ca.key, can impersonate any node. Do not store it on the nodes.
    Ca(CaArgs),
    /// Issue or renew a node certificate, and print the matching TLS settings
    Node(NodeArgs),
    /// Issue or renew a client certificate
    ///
    /// Client certificates are optional. A node that has tls.ca rejects a client whose certificate is
    /// invalid.
    Client(ClientArgs),
    /// Add a certificate to the CA's revocation list, ca.crl
    ///
    /// Nodes that have the list as tls.crl refuse the certificate within 10 seconds, also on open connections.
    Revoke(RevokeArgs),
}

/// Where the files are.
#[derive(Args, Debug)]
struct CertDir {
    /// Directory that holds the CA and receives the new files
    #[arg(long, default_value = "floe-certs", value_name = "DIR")]
    dir: PathBuf,
}

/// Arguments of `floe cert ca`.
#[derive(Args, Debug)]
pub(crate) struct CaArgs {
    /// Name of the CA
    #[arg(long, default_value = "Floe", value_name = "NAME")]
    name: String,
    /// Validity period, such as 90d; a plain number counts days
    #[arg(long, default_value_t = 3650, value_parser = parse_days, value_name = "TIME")]
    days: u32,
    #[command(flatten)]
    cert_dir: CertDir,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe cert node`.
#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// The node's configuration file, which provides the node id, the cluster name and the host names
    #[arg(
        short = 'c',
        long,
        env = "FLOE_CONFIG",
        hide_env_values = true,
        value_name = "FILE"
    )]
    config: Option<PathBuf>,
    /// ID of the node, or of several nodes that share the certificate [default: node.id from the file]
    #[arg(long, value_delimiter = ',', value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(i32::MAX)))]
    id: Vec<u32>,
    /// Name of the cluster [default: cluster.name from the file]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Additional host names and IP addresses of the node; those in the file and localhost are always
    /// included
    #[arg(long, value_delimiter = ',', value_name = "HOST")]
    host: Vec<String>,
    /// Validity period, such as 90d; a plain number counts days
    #[arg(long, default_value_t = 365, value_parser = parse_days, value_name = "TIME")]
    days: u32,
    #[command(flatten)]
    cert_dir: CertDir,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe cert client`.
#[derive(Args, Debug)]
pub(crate) struct ClientArgs {
    /// Name of the client: letters, digits, '.', '_' and '-'
    name: String,
    /// Validity period, such as 90d; a plain number counts days
    #[arg(long, default_value_t = 365, value_parser = parse_days, value_name = "TIME")]
    days: u32,
    #[command(flatten)]
    cert_dir: CertDir,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe cert revoke`.
#[derive(Args, Debug)]
pub(crate) struct RevokeArgs {
    /// PEM file of the certificate; without it, the list is only created
    #[arg(value_name = "CERTIFICATE")]
    certificate: Option<PathBuf>,
    #[command(flatten)]
    cert_dir: CertDir,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_days(text: &str) -> Result<u32, &'static str> {
    match parse_count_of(Duration::from_secs(86_400), text).map(u32::try_from) {
        Some(Ok(days @ 1..=36_500)) => Ok(days),
        _ => Err("expected whole days, from 1d to 36500d"),
    }
}

/// Runs `floe cert`.
pub(crate) fn run(command: &CertCommand) -> Result<(), CommandError> {
    match command {
        CertCommand::Ca(args) => make_authority(args),
        CertCommand::Node(args) => sign_node(args),
        CertCommand::Client(args) => sign_client(args),
        CertCommand::Revoke(args) => revoke(args),
    }
}

fn make_authority(args: &CaArgs) -> Result<(), CommandError> {
    let dir = &args.cert_dir.dir;
    if ["ca.pem", "ca.key"]
        .iter()
        .any(|name| dir.join(name).exists())
    {
        let what = format!("a CA already exists in {}", dir.display());
        return Err(CommandError::failed(what)
            .at("replacing it would invalidate all certificates that it has issued")
            .next(format!(
                "issue a certificate with it:  floe cert node{}",
                args.cert_dir.flag()
            )));
    }
    let issued = Authority::make(&args.name, validity(args.days)?).map_err(|e| refused(&e))?;
    write_pair(dir, "ca", &issued, args.output)?;
    say(format_args!(
        "next, issue a certificate for each node:  floe cert node --config FILE{}",
        args.cert_dir.flag()
    ));
    Ok(())
}

fn sign_node(args: &NodeArgs) -> Result<(), CommandError> {
    let settings = load(&SettingArgs {
        config: args.config.clone(),
        ..SettingArgs::default()
    })?;
    let ids = match &args.id[..] {
        [] => vec![u32::try_from(settings.number(&keys::NODE_ID)).expect("the key's range fits")],
        ids => ids.to_vec(),
    };
    let cluster = args.cluster.as_deref();
    let cluster = cluster.unwrap_or_else(|| settings.text(&keys::CLUSTER_NAME));
    let hosts = hosts(&settings, &args.host);
    let nodes: Vec<_> = ids.iter().copied().map(NodeId).collect();
    let dir = &args.cert_dir.dir;
    let authority = authority(&args.cert_dir)?;
    let issued = authority.sign_nodes(cluster, &nodes, &hosts, validity(args.days)?);
    let numbers: Vec<_> = ids.iter().map(u32::to_string).collect();
    let name = format!("node-{}", numbers.join("-"));
    write_pair(dir, &name, &issued.map_err(|e| refused(&e))?, args.output)?;
    let (numbers, hosts) = (numbers.join(", "), hosts.join(", "));
    say(format_args!(
        "the certificate is for node {numbers} of cluster '{cluster}', with the hosts {hosts}"
    ));
    if args.output.output == OutputForm::Json {
        return Ok(());
    }

    let path = |file: &str| -> Result<String, CommandError> {
        let path = std::path::absolute(dir.join(file));
        let path = path.map_err(|error| cannot_write(&dir.join(file), &error))?;
        Ok(toml::Value::from(path.display().to_string()).to_string())
    };
    let mut out = Stdout::new();
    out.line("[tls]")?;
    out.line(&format!("cert = {}", path(&format!("{name}.pem"))?))?;
    out.line(&format!("key = {}", path(&format!("{name}.key"))?))?;
    out.line(&format!("ca = {}", path("ca.pem")?))?;
    out.flush()
}

fn sign_client(args: &ClientArgs) -> Result<(), CommandError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if args.name.is_empty() || !args.name.chars().all(is_plain) {
        let what = format!("'{}' is not a valid client name", args.name);
        return Err(CommandError::usage(what)
            .at("a name may contain only letters, digits, '.', '_' and '-'")
            .next("floe cert client NAME"));
    }
    let issued = authority(&args.cert_dir)?.sign_client(&args.name, validity(args.days)?);
    let name = format!("client-{}", args.name);
    write_pair(
        &args.cert_dir.dir,
        &name,
        &issued.map_err(|e| refused(&e))?,
        args.output,
    )
}

fn revoke(args: &RevokeArgs) -> Result<(), CommandError> {
    let authority = authority(&args.cert_dir)?;
    let path = args.cert_dir.dir.join("ca.crl");
    let unusable = |file: &Path, error: &dyn std::error::Error| {
        CommandError::failed(format!("cannot use {}: {error}", file.display()))
            .next("see the options:  floe cert revoke --help")
    };
    let read = |file: &Path| fs::read_to_string(file).map_err(|error| unusable(file, &error));
    let previous = path.exists().then(|| read(&path)).transpose()?;
    let certificate = args.certificate.as_deref().map(read).transpose()?;
    let now_s = real_env()?.clock.wall_ms() / 1000;
    let list = authority.revoke(previous.as_deref(), certificate.as_deref(), now_s);
    let list = list.map_err(|error| match (&error, &args.certificate) {
        (IssueError::ForeignCertificate, Some(file)) => unusable(file, &error),
        _ => unusable(&path, &error),
    })?;
    replace(&path, list.as_bytes(), 0o644).map_err(|error| cannot_write(&path, &error))?;
    say(format_args!(
        "wrote {}; copy it to every node, to the file that tls.crl names",
        path.display()
    ));
    args.output
        .json_only(&json!({ "crl": path.to_string_lossy() }))
}

impl CertDir {
    fn flag(&self) -> String {
        match self.dir.to_str() {
            Some("floe-certs") => String::new(),
            _ => format!(" --dir {}", quoted(&self.dir.to_string_lossy())),
        }
    }
}

/// The host names and IP addresses to put into a node's certificate: the values of `--host`, the node's advertised
/// hosts, and the loopback hosts.
fn hosts(settings: &Settings, named: &[String]) -> Vec<String> {
    let told = [
        [&keys::KAFKA_ADVERTISED, &keys::KAFKA],
        [&keys::CLIENT_ADVERTISED, &keys::CLIENT],
        [&keys::HTTP_ADVERTISED, &keys::HTTP],
    ];
    let host = |key: &&keys::Key| split_address(settings.text(key)).map(|(host, _)| host);
    let told = told.iter().filter_map(|keys| keys.iter().find_map(host));
    let named = named.iter().map(String::as_str);
    let mut hosts: Vec<String> = Vec::new();
    for host in named
        .chain(told)
        .chain(listeners::advertised_hosts(settings))
        .chain(LOCAL_HOSTS)
    {
        let host = host.trim_matches(['[', ']']);
        // Leave wildcard addresses out of the certificate. A node that listens on a wildcard address needs an
        // advertised address in order to start.
        let is_wildcard = matches!(host, "0.0.0.0" | "::" | "*");
        if !is_wildcard && !hosts.iter().any(|known| known == host) {
            hosts.push(host.to_owned());
        }
    }
    hosts
}

fn validity(days: u32) -> Result<Validity, CommandError> {
    let now_s = real_env()?.clock.wall_ms() / 1000;
    Ok(Validity { now_s, days })
}

fn authority(cert_dir: &CertDir) -> Result<Authority, CommandError> {
    let read = |name: &str| {
        let path = cert_dir.dir.join(name);
        fs::read_to_string(&path).map_err(|error| {
            let status = match error.kind() {
                io::ErrorKind::NotFound => ExitStatus::NotFound,
                _ => ExitStatus::Failed,
            };
            let what = format!("cannot read {}: {error}", path.display());
            CommandError::new(status, what)
                .at("a CA is needed to issue node and client certificates")
                .next(format!("create one:  floe cert ca{}", cert_dir.flag()))
        })
    };
    let (certificate, key) = (read("ca.pem")?, read("ca.key")?);
    Authority::read(&certificate, &key).map_err(|error| {
        CommandError::failed(format!(
            "ca.pem and ca.key in {}: {error}",
            cert_dir.dir.display()
        ))
        .next("specify the CA's directory:  --dir DIR")
    })
}

fn refused(error: &IssueError) -> CommandError {
    CommandError::usage(error.to_string()).next("see the options:  floe cert --help")
}

fn write_pair(
    dir: &Path,
    name: &str,
    issued: &IssuedCertificate,
    output: OutputArgs,
) -> Result<(), CommandError> {
    fs::create_dir_all(dir).map_err(|error| cannot_write(dir, &error))?;
    // The key and the certificate are written one after the other. A node that reloads them between the two writes
    // sees that they do not match, and retries later.
    for (end, bytes, mode) in [
        ("key", issued.key.as_bytes(), 0o600),
        ("pem", issued.certificate.as_bytes(), 0o644),
    ] {
        let path = dir.join(format!("{name}.{end}"));
        replace(&path, bytes, mode).map_err(|error| cannot_write(&path, &error))?;
    }
    let pair = dir.join(name);
    let (pair, ends_on) = (pair.display(), &issued.ends_on);
    say(format_args!(
        "wrote {pair}.pem and {pair}.key, valid until {ends_on}"
    ));
    output.json_only(&json!({
        "cert": format!("{pair}.pem"),
        "key": format!("{pair}.key"),
        "ca": dir.join("ca.pem").to_string_lossy(),
        "valid_until": ends_on,
    }))
}

fn cannot_write(path: &Path, error: &io::Error) -> CommandError {
    CommandError::failed(format!("cannot write {}: {error}", path.display()))
        .next("use another directory:  --dir DIR")
}
