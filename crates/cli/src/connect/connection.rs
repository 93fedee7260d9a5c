//! A connection to the cluster that `--server` names, and what its errors mean for people.

use std::convert::Infallible;
use std::time::Duration;

use floe_client::{
    AccessFault, Admin, CertificateFault, Client, ClientBuilder, Error, ErrorCode, ErrorKind,
    TlsError, TopicName,
};
use floe_console::documents::{Diagnosis, FindingRow};
use floe_env::Env;
use futures::future::select_ok;

use crate::arguments::{ConnectArgs, DEFAULT_SERVER, here};
use crate::commands::security::acl;
use crate::connect::target::{self, Login, Target, Trust};
use crate::process::real_env;
use crate::ui::failure::{CommandError, ExitStatus, advice};
use crate::ui::nearest::nearest;
use crate::ui::program::quoted;
use crate::ui::stderr::say;

/// For questions, and for finding a node at all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// For work that the cluster has to do.
const WORK_TIMEOUT: Duration = Duration::from_secs(30);
/// A name that has resolved before resolves again within this time, even if DNS is down.
const RESOLVED_TIMEOUT: Duration = Duration::from_millis(500);
/// For what only improves an error message.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a command that has found no cluster yet checks whether the nodes are waiting for a seed.
const SEED_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A cluster to talk to.
pub(crate) struct Connection {
    /// The client.
    pub(crate) client: Client,
    /// The nodes that were named.
    pub(crate) server: String,
    timeout: Option<Duration>,
}

/// The client that the command line describes, before it connects.
#[derive(Clone)]
pub(crate) struct Unconnected {
    pub(crate) client: ClientBuilder,
    /// The nodes that were named.
    pub(crate) server: String,
    /// Holds the client's DNS lookups.
    env: Env,
}

impl Unconnected {
    /// The findings of the given nodes, if they are waiting for a seed before they can form a cluster.
    pub(crate) async fn diagnose_unformed(&self) -> Option<Diagnosis> {
        let server = &self.server;
        let admin = self.client.clone().connect_lazily(server).ok()?.admin();
        let addrs: Vec<&str> = server.split(',').map(str::trim).collect();
        Diagnosis::ask_unformed(&admin, &addrs, &here(server)).await
    }

    /// Keeps `missing_seed` up to date, and reports it at once. The command continues to wait, because scripts
    /// run it while their nodes are still starting.
    async fn watch_seeds(
        &self,
        pause: Duration,
        missing_seed: &mut Option<FindingRow>,
    ) -> Infallible {
        loop {
            tokio::time::sleep(pause).await;
            let findings = self.diagnose_unformed().await.map(|found| found.findings);
            let mut findings = findings.into_iter().flatten();
            let found = findings.find(|row| row.finding == "waiting_for_seed");
            if let (Some(finding), None) = (&found, &missing_seed) {
                say(&finding.what);
            }
            *missing_seed = found;
        }
    }
}

impl Connection {
    /// Finds the cluster, within the time that the command line allows.
    pub(crate) async fn open(args: &ConnectArgs) -> Result<Self, CommandError> {
        Self::open_within(args, Duration::MAX).await
    }

    /// The same for a command that has no more time than `limit`.
    pub(crate) async fn open_within(
        args: &ConnectArgs,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        Self::connect(args, Self::prepare(args)?, limit).await
    }

    /// Reads the credentials that the command line names.
    pub(crate) fn prepare(args: &ConnectArgs) -> Result<Unconnected, CommandError> {
        let Target {
            server,
            trust,
            login,
        } = target::find(args)?;
        let env = real_env()?;
        let mut client = Client::builder().from_env(env.clone());
        client = match trust {
            Some(Trust::Authority { ca, own }) => {
                let trusting = match own {
                    Some(own) => client.certificate_files(ca, &own, own.with_extension("key")),
                    None => client.ca_file(ca),
                };
                trusting.map_err(|error| {
                    CommandError::usage(error.to_string()).next(
                        "name the certificate of the authority that signed the nodes':  --ca FILE",
                    )
                })?
            }
            Some(Trust::Certificate(certificate)) => client
                .certificate(&certificate)
                .map_err(|error| CommandError::failed(error.to_string()))?,
            None => client,
        };
        client = match &login {
            Some(Login::User(user, password)) => client.login(user.as_str(), password.expose()),
            Some(Login::Local(password)) => client.local_login(password.expose()),
            None => client,
        };
        Ok(Unconnected {
            client,
            server,
            env,
        })
    }

    /// Finds the cluster with what [`Self::prepare`] returned.
    pub(crate) async fn connect(
        args: &ConnectArgs,
        unconnected: Unconnected,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        let Unconnected { server, env, .. } = &unconnected;
        let limit = limit.min(args.timeout.unwrap_or(ANSWER_TIMEOUT));
        let connecting = tokio::time::timeout(limit, unconnected.client.clone().connect(server));
        let mut missing_seed = None;
        let pause = SEED_POLL_INTERVAL.min(limit / 2);
        let connected = tokio::select! {
            connected = connecting => connected,
            never = Box::pin(unconnected.watch_seeds(pause, &mut missing_seed)) => match never {},
        };
        let client = match (connected, missing_seed) {
            (Ok(Ok(client)), _) => client,
            (Ok(Err(error)), Some(finding)) if error.is_retriable() => {
                return Err(not_formed(finding, server));
            }
            (Err(_), Some(finding)) => return Err(not_formed(finding, server)),
            (Ok(Err(error)), _) => return Err(not_connected(&error, server)),
            (Err(_), None) => return Err(timed_out(env, server, limit).await),
        };
        let server = unconnected.server;
        Ok(Self {
            client,
            server,
            timeout: args.timeout,
        })
    }

    /// Administration, for questions.
    pub(crate) fn admin(&self) -> Admin {
        self.client
            .admin()
            .timeout(self.timeout.unwrap_or(ANSWER_TIMEOUT))
    }

    /// Administration, for work.
    pub(crate) fn working_admin(&self) -> Admin {
        self.client
            .admin()
            .timeout(self.timeout.unwrap_or(WORK_TIMEOUT))
    }

    /// What a suggested command needs at its end to mean this cluster.
    pub(crate) fn here(&self) -> String {
        here(&self.server)
    }

    /// The command that tells what the cluster lacks.
    pub(crate) fn see_status(&self) -> String {
        see_status(&self.server)
    }

    /// What to show for `error`.
    pub(crate) fn explain(&self, error: &Error) -> CommandError {
        describe(error, &self.server, ExitStatus::Failed)
    }

    /// What to show for an `error` about `topic`; a missing topic gets a suggestion.
    pub(crate) async fn explain_topic(&self, error: &Error, topic: &str) -> CommandError {
        if error.kind() != ErrorKind::NotFound || error.partition().is_some() {
            return self.explain(error);
        }
        self.no_such_topic(topic).await.next(format!(
            "create it:  floe topic create {topic}{}",
            self.here()
        ))
    }

    /// The same for a command that wants a topic gone or changed: making it would be no help.
    pub(crate) async fn explain_existing_topic(&self, error: &Error, topic: &str) -> CommandError {
        if error.kind() != ErrorKind::NotFound || error.partition().is_some() {
            return self.explain(error);
        }
        self.no_such_topic(topic)
            .await
            .next(all_topics(&self.server))
    }

    /// Refuses partitions that `topic` does not have.
    pub(crate) async fn check_partitions(
        &self,
        topic: &str,
        wanted: &[u32],
    ) -> Result<(), CommandError> {
        let Some(&highest) = wanted.iter().max() else {
            return Ok(());
        };
        match self.admin().describe_topic(topic).await {
            Ok(info) if (highest as usize) < info.partitions.len() => Ok(()),
            Ok(info) => Err(self.no_such_partition(topic, info.partitions.len())),
            Err(error) => Err(self.explain_topic(&error, topic).await),
        }
    }

    /// What to show for a partition beyond the `count` that `topic` has.
    pub(crate) fn no_such_partition(&self, topic: &str, count: usize) -> CommandError {
        let what = match count {
            1 => format!("topic '{topic}' has partition 0 only"),
            _ => format!("topic '{topic}' has partitions 0 to {}", count - 1),
        };
        let here = self.here();
        CommandError::new(ExitStatus::NotFound, what)
            .next(format!("see them:  floe topic describe {topic}{here}"))
    }

    async fn no_such_topic(&self, topic: &str) -> CommandError {
        let admin = self.client.admin().timeout(HINT_TIMEOUT);
        let topics = admin.topics().await.unwrap_or_default();
        let names = topics.iter().map(|info| info.name.as_str());
        self.not_found("topic", topic, nearest(topic, names)).await
    }

    /// What to show for an `error` about `group`; a missing group gets a suggestion.
    pub(crate) async fn explain_group(&self, error: &Error, group: &str) -> CommandError {
        let here = self.here();
        match error.kind() {
            ErrorKind::NotFound if error.topic().is_none() => {
                let meant = self.similar_group(group).await;
                self.not_found("group", group, meant.as_deref())
                    .await
                    .next(format!("all groups:  floe group list{here}"))
            }
            ErrorKind::GroupNotEmpty | ErrorKind::Fenced => {
                CommandError::failed(format!("group '{group}' has members; stop them first"))
                    .at(format!("on {}", self.server))
                    .next(format!(
                        "see its members:  floe group describe {group}{here}"
                    ))
            }
            ErrorKind::InvalidInput => self
                .explain(error)
                .or_next(&format!("all groups:  floe group list{here}")),
            _ => self.explain(error),
        }
    }

    /// Another group that somebody who typed `group` may have meant.
    pub(crate) async fn similar_group(&self, group: &str) -> Option<String> {
        let admin = self.client.admin().timeout(HINT_TIMEOUT);
        let groups = admin.groups().await.ok()?.groups;
        let names = groups.iter().map(|listing| listing.group.as_str());
        nearest(group, names.filter(|name| *name != group)).map(str::to_owned)
    }

    async fn not_found(&self, what: &str, name: &str, meant: Option<&str>) -> CommandError {
        let admin = self.client.admin().timeout(HINT_TIMEOUT);
        let cluster = match admin.cluster().await {
            Ok(cluster) => format!("cluster '{}' ({})", cluster.name, self.server),
            Err(_) => self.server.clone(),
        };
        let what = format!("{what} '{name}' not found on {cluster}");
        let error = CommandError::new(ExitStatus::NotFound, what);
        match meant {
            Some(meant) => error.at(format!("did you mean '{meant}'?")),
            None => error,
        }
    }
}

/// The exit code for a kind of error; `other` for what has none of its own.
pub(crate) fn status_of(kind: ErrorKind, other: ExitStatus) -> ExitStatus {
    match kind {
        ErrorKind::NotFound => ExitStatus::NotFound,
        ErrorKind::InvalidInput | ErrorKind::TooLarge => ExitStatus::Usage,
        ErrorKind::Unavailable | ErrorKind::TimedOut => ExitStatus::Unavailable,
        ErrorKind::AlreadyExists
        | ErrorKind::Fenced
        | ErrorKind::OutOfRange
        | ErrorKind::Corrupt
        | ErrorKind::GroupNotEmpty
        | ErrorKind::Incompatible => ExitStatus::Failed,
        ErrorKind::Closed | ErrorKind::Internal => other,
    }
}

fn describe(error: &Error, server: &str, other: ExitStatus) -> CommandError {
    let status = match error.access() {
        Some(_) => ExitStatus::Failed,
        None => status_of(error.kind(), other),
    };
    let shown = CommandError::new(status, with_sources(error));
    let topic = error.topic().map(TopicName::as_str);
    if let Some(next) = error
        .detail()
        .and_then(|detail| advice(detail, topic, &here(server)))
    {
        return shown.at(format!("on {server}")).next(next);
    }
    if error.code() == Some(ErrorCode::DiskFull) {
        let next = format!(
            "free some space, see where:  floe cluster status{}",
            here(server)
        );
        return shown.at(format!("asked {server}")).next(next);
    }
    if let Some(next) = error
        .access()
        .and_then(|fault| access_advice(fault, error, server))
    {
        return shown.at(format!("asked {server}")).next(next);
    }
    match error.kind() {
        ErrorKind::Unavailable | ErrorKind::TimedOut => {
            let shown = shown.at(format!("asked {server}"));
            shown.next(see_status(server))
        }
        ErrorKind::Incompatible => shown
            .at(format!("asked {server}"))
            .next("see yours:  floe --version"),
        ErrorKind::NotFound => shown.at(format!("on {server}")).next(all_topics(server)),
        _ => shown.at(format!("on {server}")),
    }
}

/// The message with its causes, where they add anything.
fn with_sources(error: &Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(source) = cause {
        let more = source.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = source.source();
    }
    text
}

fn see_status(server: &str) -> String {
    format!("see what is missing:  floe cluster status{}", here(server))
}

fn all_topics(server: &str) -> String {
    format!("all topics:  floe topic list{}", here(server))
}

/// What to do about a login or right that is missing.
fn access_advice(fault: AccessFault, error: &Error, server: &str) -> Option<String> {
    match fault {
        AccessFault::LoginRequired => Some(format!(
            "log in:  --user NAME --password-file FILE{}",
            here(server)
        )),
        AccessFault::LoginFailed => Some(
            "a superuser gives a new password:  floe user passwd NAME,  and so does the owner of a node:  --local DATA_DIR"
                .to_owned(),
        ),
        AccessFault::Denied => rule_advice(&error.detail()?.to_string()),
        _ => None,
    }
}

/// The command that allows what a node has denied with this sentence.
fn rule_advice(denial: &str) -> Option<String> {
    let (user, need) = denial
        .split_once("User:")?
        .1
        .split_once(" is not allowed: ")?;
    let (operation, resource) = need.split_once(" on ")?;
    // A long sentence is cut off, and some denials take more than one rule.
    let is_whole = matches!(resource, "the cluster" | "any topic") || resource.ends_with('\'');
    is_whole.then(|| {
        let (user, resource) = (quoted(user), acl::flag_of(resource));
        format!("a superuser can allow it:  floe acl add --allow {user} --operation {operation} {resource}")
    })
}

/// What to do about a node that cannot be met over TLS.
fn tls_advice(error: &TlsError) -> &'static str {
    match error {
        TlsError::NotTls | TlsError::Io(_) => {
            "does that port speak TLS? turn it on in the node's file (tls.client), or leave out --ca"
        }
        TlsError::Certificate(CertificateFault::Expired { .. }) => {
            "renew it where the authority is:  floe cert node --help"
        }
        TlsError::Certificate(CertificateFault::NotYetValid { .. }) => {
            "is a clock wrong? see yours:  timedatectl"
        }
        TlsError::Certificate(CertificateFault::UnknownAuthority) => {
            "name the certificate of the authority that signed it:  --ca FILE"
        }
        TlsError::Certificate(CertificateFault::WrongName { .. }) => {
            "use a name that it is for:  --server NAME:PORT,  or make one for this name:  floe cert node --help"
        }
        TlsError::Certificate(CertificateFault::Other { .. }) => {
            "issue a new certificate for the node:  floe cert node --help"
        }
        TlsError::Timeout | TlsError::Refused { .. } | TlsError::Protocol { .. } => {
            "see the node's log; clients have a port of their own: listeners.client, 9192 by default"
        }
    }
}

/// What to show when no cluster was found.
fn not_connected(error: &Error, server: &str) -> CommandError {
    if error.is_tls_required() {
        return describe(error, server, ExitStatus::Failed)
            .next("name the certificate of the authority that signed the nodes':  --ca FILE");
    }
    if let Some(fault) = error.tls() {
        return describe(error, server, ExitStatus::Failed).next(tls_advice(fault));
    }
    if error.access().is_some() {
        return describe(error, server, ExitStatus::Failed);
    }
    match error.kind() {
        _ if error.is_wrong_port() => describe(error, server, ExitStatus::Unavailable).next(
            "clients have a port of their own: listeners.client of the node, 9192 by default",
        ),
        // Nothing was asked yet: only the address can be wrong.
        ErrorKind::InvalidInput => CommandError::usage(with_sources(error))
            .next("name a node:  floe cluster status --server HOST:PORT"),
        // With a code a node is there but cannot help now.
        ErrorKind::Unavailable if error.code().is_none() => nobody_at(server, with_sources(error)),
        _ => describe(error, server, ExitStatus::Unavailable),
    }
}

/// The error for a cluster that was not found within `limit`.
async fn timed_out(env: &Env, server: &str, limit: Duration) -> CommandError {
    let limit_s = limit.as_secs_f32();
    let seeds = server
        .split(',')
        .map(str::trim)
        .filter(|seed| !seed.is_empty());
    let lookups: Vec<_> = seeds.map(|seed| env.net.resolve(seed)).collect();
    let is_resolved = !lookups.is_empty()
        && matches!(
            tokio::time::timeout(RESOLVED_TIMEOUT, select_ok(lookups)).await,
            Ok(Ok(_))
        );
    if is_resolved {
        return nobody_at(server, format!("no node answered within {limit_s} s"));
    }
    let what = format!("the DNS lookup of {server} did not succeed within {limit_s} s");
    CommandError::new(ExitStatus::Unavailable, what)
        .next("check this machine's DNS servers, or wait longer:  --timeout 60s")
}

fn not_formed(finding: FindingRow, server: &str) -> CommandError {
    let error = CommandError::new(ExitStatus::Unavailable, finding.what);
    error.at(format!("asked {server}")).next(finding.advice)
}

fn nobody_at(server: &str, what: String) -> CommandError {
    let error = CommandError::new(ExitStatus::Unavailable, what).at(format!("asked {server}"));
    match server {
        DEFAULT_SERVER => error.next("start one:  floe dev,  or name yours:  --server HOST:PORT"),
        _ => error.next(
            "is a node running there? ask another one:  floe cluster status --server HOST:PORT",
        ),
    }
}

/// Checks a topic name before anything is sent to `server`.
pub(crate) fn topic_name(topic: &str, server: &str) -> Result<TopicName, CommandError> {
    TopicName::new(topic).map_err(|fault| {
        CommandError::usage(format!("'{topic}' is not a topic name: {fault}"))
            .next(all_topics(server))
    })
}
