//! A command's connection to the cluster.

use std::convert::Infallible;
use std::time::Duration;

use floe_admin::health::{Diagnosis, FindingRow};
use floe_client::{Admin, Client, ClientBuilder, ClusterInfo, Error, ErrorKind, TopicName};
use floe_env::Env;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::nearest::nearest;
use floe_process::real_env;
use floe_process::stderr::say;

use crate::arguments::{ConnectArgs, OutputForm, here};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::errors::{
    all_topics, describe, not_connected, not_formed, see_status, timed_out,
};
use crate::connect::identity::Identity;
use crate::connect::target::{self, Login, Target, Trust, UsedProfile};
use crate::ui::gaps::Report;

/// The default timeout for connecting and for read-only requests.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The default timeout for requests that change the cluster.
const WORK_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for requests that only add a hint to an error message.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);
/// While a command cannot find a cluster, it checks at this interval whether the nodes are still waiting for a seed
/// node.
const SEED_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A cluster to talk to.
pub(crate) struct Connection {
    /// The client.
    pub(crate) client: Client,
    /// The bootstrap addresses.
    pub(crate) server: String,
    pub(crate) identity: Identity,
    pub(super) profile: Option<UsedProfile>,
    timeout: Option<Duration>,
    env: Env,
    /// The ACLs to suggest if a request is denied, instead of the one permission that the denial names.
    needed_acls: Option<NeededAcls>,
}

/// The client that the command line describes, before it connects.
#[derive(Clone)]
pub(crate) struct Unconnected {
    pub(crate) client: ClientBuilder,
    /// The bootstrap addresses.
    pub(crate) server: String,
    pub(crate) identity: Identity,
    profile: Option<UsedProfile>,
    /// Holds the client's DNS lookups.
    env: Env,
}

impl Unconnected {
    /// Diagnoses the nodes at the addresses in `server`. Returns a diagnosis only if it explains why they
    /// serve no metadata.
    pub(crate) async fn diagnose_without_metadata(&self) -> Option<Diagnosis> {
        let server = &self.server;
        let admin = self.client.clone().connect_lazily(server).ok()?.admin();
        let addrs: Vec<&str> = server.split(',').map(str::trim).collect();
        Diagnosis::ask_without_metadata(&admin, &addrs, &here(server)).await
    }

    /// Checks periodically whether the nodes are waiting for a seed node (one of the cluster's initial members). If
    /// so, stores the problem in `missing_seed` and tells the user immediately. The command keeps waiting for the
    /// cluster, because scripts run commands while the nodes are still starting.
    async fn watch_seeds(
        &self,
        pause: Duration,
        missing_seed: &mut Option<FindingRow>,
    ) -> Infallible {
        loop {
            tokio::time::sleep(pause).await;
            let findings = self
                .diagnose_without_metadata()
                .await
                .map(|found| found.findings);
            let mut findings = findings.into_iter().flatten();
            let found = findings
                .find(|row| matches!(&*row.finding, "waiting_for_seed" | "waiting_for_init"));
            if let (Some(finding), None) = (&found, &missing_seed) {
                say(&finding.what);
            }
            *missing_seed = found;
        }
    }
}

impl Connection {
    /// Connects to the cluster within the timeout from the command line.
    pub(crate) async fn open(args: &ConnectArgs) -> Result<Self, CommandError> {
        Self::open_within(args, Duration::MAX).await
    }

    /// Like [`Self::open`], but waits at most `limit`.
    pub(crate) async fn open_within(
        args: &ConnectArgs,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        Self::connect(args, Self::prepare(args)?, limit).await
    }

    /// Loads the TLS settings and credentials that the command line selects.
    pub(crate) fn prepare(args: &ConnectArgs) -> Result<Unconnected, CommandError> {
        let Target {
            server,
            trust,
            login,
            profile,
        } = target::find(args)?;
        let identity = Identity::of(trust.as_ref(), login.as_ref());
        let env = real_env()?;
        let mut client = Client::builder().from_env(env.clone());
        client = match trust {
            Some(Trust::Authority { ca, own }) => {
                let trusting = match own {
                    Some(own) => client.certificate_files(ca, &own, own.with_extension("key")),
                    None => client.ca_file(ca),
                };
                trusting.map_err(|error| {
                    CommandError::usage(error.to_string())
                        .next("pass the CA that issued the nodes' certificates:  --ca FILE")
                })?
            }
            Some(Trust::Certificate(certificate)) => client
                .certificate(&certificate)
                .map_err(|error| CommandError::failed(error.to_string()))?,
            None => client,
        };
        client = match &login {
            Some(Login::User(user, password)) => match &password.verbatim {
                // The verbatim form comes first, so that a password of an earlier release works without a failed attempt.
                Some(verbatim) => {
                    client.login_with_either(user, [verbatim.expose(), password.clean.expose()])
                }
                None => client.login(user.as_str(), password.clean.expose()),
            },
            Some(Login::Local(password)) => client.local_login(password.expose()),
            Some(Login::Token(token)) => token.apply(client),
            None => client,
        };
        Ok(Unconnected {
            client,
            server,
            identity,
            profile,
            env,
        })
    }

    /// Connects with the client that [`Self::prepare`] returned.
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
            identity: unconnected.identity,
            profile: unconnected.profile,
            timeout: args.timeout,
            env: unconnected.env,
            needed_acls: None,
        })
    }

    /// Like [`Self::connect`], but connects only on the first request and needs no metadata from the node.
    pub(crate) fn lazy(args: &ConnectArgs, unconnected: Unconnected) -> Result<Self, CommandError> {
        let server = unconnected.server;
        let client = unconnected.client.connect_lazily(&server);
        Ok(Self {
            client: client.map_err(|error| not_connected(&error, &server))?,
            server,
            identity: unconnected.identity,
            profile: unconnected.profile,
            timeout: args.timeout,
            env: unconnected.env,
            needed_acls: None,
        })
    }

    /// Sets the ACLs to suggest if a request is denied.
    pub(crate) fn needing(mut self, acls: NeededAcls) -> Self {
        self.needed_acls = Some(acls);
        self
    }

    /// An admin client with the timeout for read-only requests.
    pub(crate) fn admin(&self) -> Admin {
        self.client
            .admin()
            .timeout(self.timeout.unwrap_or(ANSWER_TIMEOUT))
    }

    /// An admin client with the longer timeout for changes.
    pub(crate) fn working_admin(&self) -> Admin {
        self.admin_with_default_timeout(WORK_TIMEOUT)
    }

    /// An admin client with this timeout, unless `--timeout` names another.
    pub(crate) fn admin_with_default_timeout(&self, timeout: Duration) -> Admin {
        self.client.admin().timeout(self.timeout.unwrap_or(timeout))
    }

    /// The nodes, the controller and the coordinators, as one node sees them.
    pub(crate) async fn cluster(&self) -> Result<ClusterInfo, CommandError> {
        let admin = self.admin();
        let cluster = Box::pin(admin.cluster()).await;
        cluster.map_err(|error| self.explain(&error))
    }

    /// Begins a report, which knows whether the cluster has a controller. Do this first, because a client whose request
    /// has failed turns to other nodes, which may hang.
    pub(crate) async fn report(&self) -> Result<Report, CommandError> {
        Ok(Report::new(&self.cluster().await?))
    }

    /// This machine's time, in milliseconds since the epoch.
    pub(crate) fn now_ms(&self) -> i64 {
        self.env.clock.wall_ms()
    }

    /// The connection flags to append to suggested commands.
    pub(crate) fn here(&self) -> String {
        here(&self.server)
    }

    /// Whether ACLs may hide something from this command's principal. If no node can tell, they may.
    pub(crate) async fn is_restricted(&self) -> bool {
        if !self.identity.may_miss_topics(None) {
            return false;
        }

        let admin = self.client.admin().timeout(HINT_TIMEOUT);
        !Box::pin(admin.bypasses_acls()).await.unwrap_or(false)
    }

    /// Tells the reader of a table that ACLs may have hidden topics from it.
    pub(crate) async fn note_hidden_topics(&self, form: OutputForm) {
        self.note_hidden(form, "topics").await;
    }

    /// Tells the reader of a table that ACLs may have hidden some of the `resources` from it.
    pub(crate) async fn note_hidden(&self, form: OutputForm, resources: &str) {
        if form == OutputForm::Table && self.is_restricted().await {
            say(format_args!(
                "if ACLs are enforced, this list covers only the {resources} that you may describe"
            ));
        }
    }

    /// The advice to check the cluster's status.
    pub(crate) fn see_status(&self) -> String {
        see_status(&self.server)
    }

    /// What to show for `error`.
    pub(crate) fn explain(&self, error: &Error) -> CommandError {
        let shown = describe(error, &self.server, ExitStatus::Failed);
        match self
            .needed_acls
            .as_ref()
            .and_then(|acls| acls.advice(error))
        {
            Some(next) => shown.next(next),
            None => shown,
        }
    }

    /// Explains an error about `topic`. If the topic does not exist, suggests creating it.
    pub(crate) async fn explain_topic(&self, error: &Error, topic: &str) -> CommandError {
        if error.kind() != ErrorKind::NotFound || error.partition().is_some() {
            return self.explain(error);
        }
        self.no_such_topic(topic).await.next(format!(
            "create it:  floe topic create {topic}{}",
            self.here()
        ))
    }

    /// Like [`Self::explain_topic`], for commands such as delete and alter, where creating the topic would
    /// not help.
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

    /// The error for a partition that does not exist in a topic with `count` partitions.
    pub(crate) fn no_such_partition(&self, topic: &str, count: usize) -> CommandError {
        let what = match count {
            1 => format!("topic '{topic}' has only partition 0"),
            _ => format!("topic '{topic}' has partitions 0 to {}", count - 1),
        };
        let here = self.here();
        CommandError::new(ExitStatus::NotFound, what).next(format!(
            "see the partitions:  floe topic describe {topic}{here}"
        ))
    }

    async fn no_such_topic(&self, topic: &str) -> CommandError {
        let admin = self.client.admin().timeout(HINT_TIMEOUT);
        let topics = admin.topics().await.unwrap_or_default();
        let names = topics.iter().map(|info| info.name.as_str());
        self.not_found("topic", topic, nearest(topic, names)).await
    }

    /// Explains an error about `group`. If the group does not exist, suggests a similar name.
    pub(crate) async fn explain_group(&self, error: &Error, group: &str) -> CommandError {
        let here = self.here();
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::InvalidInput if self.is_queue(group).await => {
                CommandError::new(
                    self.explain(error).status(),
                    format!("'{group}' is a queue, not a consumer group"),
                )
                .next(format!("describe it:  floe queue describe {group}{here}"))
            }
            ErrorKind::NotFound if error.topic().is_none() => {
                let meant = self.similar_group(group).await;
                self.not_found("group", group, meant.as_deref())
                    .await
                    .next(format!("list the groups:  floe group list{here}"))
            }
            ErrorKind::GroupNotEmpty | ErrorKind::Fenced => CommandError::failed(format!(
                "group '{group}' has active members; stop them first"
            ))
            .at(format!("on {}", self.server))
            .next(format!(
                "see its members:  floe group describe {group}{here}"
            )),
            ErrorKind::InvalidInput => self
                .explain(error)
                .or_next(&format!("list the groups:  floe group list{here}")),
            _ => self.explain(error),
        }
    }

    pub(crate) async fn is_queue(&self, name: &str) -> bool {
        let queues = self.client.admin().timeout(HINT_TIMEOUT).queues().await;
        queues.is_ok_and(|all| all.iter().any(|it| it.as_str() == name))
    }

    /// The existing group whose name is closest to `group`, to suggest after a typo.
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

/// Validates a topic name locally, before any request is sent to `server`.
pub(crate) fn topic_name(topic: &str, server: &str) -> Result<TopicName, CommandError> {
    TopicName::new(topic).map_err(|fault| {
        CommandError::usage(format!("'{topic}' is not a valid topic name: {fault}"))
            .next(all_topics(server))
    })
}
