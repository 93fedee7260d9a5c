//! `floe access`: shows and controls whether the cluster requires authentication and enforces ACLs.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand, ValueEnum};
use floe_admin::cluster::access_word;
use floe_admin::gaps::{NO_RESPONSE, Subject};
use floe_broker::WITHOUT_TLS;
use floe_client::{AccessEdit, AccessQuestion, AccessReport};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::typeable;
use floe_process::stderr::say;
use futures::future::join_all;
use serde::Serialize;
use serde_json::json;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::commands::security::user::change;
use crate::connect::connection::Connection;
use crate::ui::gaps::{self, Report};
use crate::ui::output::Stdout;

/// The operation name that marks a row of `would_refuse` as a connection without TLS rather than a request.
const CONNECT: &str = "Connect";

/// Subcommands of `floe access`.
#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Show whether authentication is required, and which requests would be denied if it were
    Status(StatusArgs),
    /// Require authentication and enforce ACLs
    ///
    /// The command lists the clients that will be denied, and asks for confirmation. It must be run as a
    /// superuser. `floe access open` reverts the change.
    Close(ChangeArgs),
    /// Stop requiring authentication and enforcing ACLs; users and ACLs are kept
    Open(ChangeArgs),
    /// Set the default permission for resources that have no ACL
    Set(SetArgs),
}

/// Arguments of `floe access status`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe access close` and `floe access open`.
#[derive(Args, Debug)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe access set`.
#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// Whether authenticated users may access a resource that no ACL matches
    #[arg(long, value_enum, value_name = "PERMISSION")]
    without_rules: WithoutRules,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The default permission for a resource that no ACL matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WithoutRules {
    /// Allow all authenticated users
    Allow,
    /// Allow only superusers
    Deny,
}

/// The output of `floe access status`.
#[derive(Serialize)]
struct AccessDocument {
    state: &'static str,
    superusers: Vec<String>,
    users: usize,
    without_rules: &'static str,
    /// Nodes whose peer port accepts connections without authenticating them.
    unguarded_nodes: Vec<u32>,
    /// The requests that would have been denied if ACLs were enforced.
    would_refuse: Vec<RefusalRow>,
    /// The nodes whose requests are missing from `would_refuse`.
    silent_nodes: Vec<u32>,
    #[serde(skip)]
    down_nodes: Vec<u32>,
}

#[derive(Serialize)]
struct RefusalRow {
    who: String,
    operation: &'static str,
    resource: String,
    count: u64,
    last: Option<String>,
}

/// Runs `floe access`.
pub(crate) async fn run(command: AccessCommand) -> Result<(), CommandError> {
    match command {
        AccessCommand::Status(args) => status(args).await,
        AccessCommand::Close(args) => close(args).await,
        AccessCommand::Open(args) => open(args).await,
        AccessCommand::Set(args) => set(args).await,
    }
}

async fn open(args: ChangeArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    connection
        .confirm(
            args.confirm,
            "admit anonymous clients and stop enforcing ACLs",
        )
        .await?;
    change(
        &connection,
        vec![AccessEdit::SetClosed { is_closed: false }],
    )
    .await?;

    say(format_args!(
        "the cluster accepts anonymous clients and does not enforce ACLs. To revert:  floe access close{}",
        connection.here()
    ));
    args.output.json_only(&json!({ "closed": false }))
}

async fn set(args: SetArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let is_allowed = args.without_rules == WithoutRules::Allow;
    if is_allowed {
        connection
            .confirm(
                args.confirm,
                "open the resources without an ACL to all users",
            )
            .await?;
    }
    change(
        &connection,
        vec![AccessEdit::SetWithoutRules { is_allowed }],
    )
    .await?;

    let permission = if is_allowed { "allow" } else { "deny" };
    say(format_args!(
        "the permission for resources without an ACL is '{permission}'"
    ));
    args.output
        .json_only(&json!({ "without_rules": permission }))
}

async fn status(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let (document, report) = ask(&connection).await?;
    report.print(args.output.output, &document, |out| {
        for line in document.lines(&connection.here()) {
            out.line(&typeable(&line))?;
        }
        document.print_refusals(out)
    })?;

    // This list decides whether it is safe to close the cluster.
    if document.state == "prepared" && !document.silent_nodes.is_empty() {
        let what = "closing the cluster may deny more requests than these, because some nodes have not reported theirs";
        return Err(CommandError::new(ExitStatus::Partial, what).next(connection.see_status()));
    }
    Ok(())
}

async fn close(args: ChangeArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let (document, report) = ask(&connection).await?;
    let here = connection.here();
    if document.state == "closed" {
        say("the cluster is already closed");
        return args.output.json_only(&json!({ "closed": true }));
    }
    // A TLS connection proves that the node has a certificate. Without one, the command cannot tell.
    if !connection.identity.is_tls {
        say(
            "warning: a closed cluster requires HTTPS for /metrics, /stopz, the HTTP API and the console; \
             on a node without a certificate (tls.cert and tls.key), they will answer 403 tls_required",
        );
    }
    for node in &document.down_nodes {
        say(format_args!(
            "warning: node {node} is down or cut off, and may serve anonymous clients until it has reached the \
             controller; stop it, and set access.closed = true on it before you start it"
        ));
    }
    if args.confirm.yes {
        document.plaintext_warning().into_iter().for_each(say);
    } else {
        for line in document.lines(&here) {
            say(line);
        }
        for row in &document.would_refuse {
            let RefusalRow {
                who,
                operation,
                resource,
                count,
                ..
            } = row;
            say(format_args!(
                "will be denied: {who}, {operation} on {resource} ({count} times so far)"
            ));
        }
    }
    gaps::warn(&report.gaps);

    connection
        .confirm_always(args.confirm, "require authentication and enforce ACLs")
        .await?;
    change(&connection, vec![AccessEdit::SetClosed { is_closed: true }]).await?;
    say(format_args!(
        "the cluster is closed: it requires authentication and enforces ACLs. To revert:  floe \
         access open{here}"
    ));
    args.output.json_only(&json!({ "closed": true }))
}

/// Queries every reachable node, because each node records only the requests that it served itself.
async fn ask(connection: &Connection) -> Result<(AccessDocument, Report), CommandError> {
    let admin = connection.admin();
    let question = AccessQuestion::default();
    let first = admin.access(question).await;
    let first = first.map_err(|error| connection.explain(&error))?;
    let cluster = connection.cluster().await?;

    let mut others = Vec::from_iter(&cluster.nodes);
    others.retain(|node| node.alive && node.node != first.answered_by);
    let asked = others
        .iter()
        .map(|node| admin.access_at(&node.client_addr, question));
    let mut answers = vec![first];
    answers.extend(join_all(asked).await.into_iter().flatten());

    let mut report = Report::new(&cluster);
    report.gaps.add_unreachable_nodes(&cluster);

    let mut silent_nodes = Vec::new();
    for node in &cluster.nodes {
        if answers.iter().all(|answer| answer.answered_by != node.node) {
            report.gaps.add(Subject::Node(node.node), NO_RESPONSE);
            silent_nodes.push(node.node.0);
        }
    }

    let down = cluster.nodes.iter().filter(|node| !node.alive);
    let down_nodes = down.map(|node| node.node.0).collect();
    let document = AccessDocument::new(&answers, silent_nodes, down_nodes);
    Ok((document, report))
}

impl AccessDocument {
    fn new(reports: &[AccessReport], silent_nodes: Vec<u32>, down_nodes: Vec<u32>) -> Self {
        let first = &reports[0];
        let mut refused: BTreeMap<_, (u64, i64)> = BTreeMap::new();
        for one in reports.iter().flat_map(|report| &report.let_through) {
            let operation = match one.resource.ends_with(WITHOUT_TLS) {
                true => CONNECT,
                false => one.operation.name(),
            };
            let key = (one.asker.clone(), operation, one.resource.clone());
            let (count, last_ms) = refused.entry(key).or_default();
            *count += one.count;
            *last_ms = one.last_ms.max(*last_ms);
        }
        let row = |((who, operation, resource), (count, last_ms))| RefusalRow {
            who,
            operation,
            resource,
            count,
            last: jiff::Timestamp::from_millisecond(last_ms)
                .ok()
                .map(|at| at.to_string()),
        };
        let superusers = first.users.iter().filter(|user| user.is_superuser);
        Self {
            state: access_word(first.phase),
            superusers: superusers.map(|user| user.name.to_string()).collect(),
            users: first.users.len(),
            without_rules: if first.allows_without_rules {
                "allow"
            } else {
                "deny"
            },
            unguarded_nodes: first.unguarded.iter().map(|node| node.0).collect(),
            would_refuse: refused.into_iter().map(row).collect(),
            silent_nodes,
            down_nodes,
        }
    }

    fn lines(&self, here: &str) -> Vec<String> {
        let numbers = |nodes: &[u32]| {
            let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
            nodes.join(", ")
        };
        let mut lines = vec![match self.state {
            "open" => "open: every client has full access. Create the first superuser on a node's \
             machine:  floe user create NAME --superuser --local DATA_DIR"
                .to_owned(),
            "prepared" => {
                format!(
                    "prepared: clients can authenticate, but anonymous clients are still accepted \
                 and ACLs are not enforced. To enforce them:  floe access close{here}"
                )
            }
            _ => format!(
                "closed: clients must authenticate, and ACLs are enforced:  floe acl list{here}"
            ),
        }];
        if !self.superusers.is_empty() {
            lines.push(format!(
                "superusers: {}; users: {}",
                self.superusers.join(", "),
                self.users
            ));
            lines.push(match self.without_rules {
                "allow" => {
                    "resources without an ACL are accessible to every authenticated user".to_owned()
                }
                _ => "resources without an ACL are accessible only to superusers".to_owned(),
            });
        }
        if !self.unguarded_nodes.is_empty() {
            lines.push(format!(
                "the peer port of node {} does not authenticate other nodes; before you close \
                 the cluster, set tls.cert, tls.key and tls.ca, or tls.peer = 'off'",
                numbers(&self.unguarded_nodes)
            ));
        }
        lines.extend(self.plaintext_warning());
        lines
    }

    /// A warning that names the users who connect without TLS, and who would therefore be disconnected by
    /// `floe access close` (which makes the cluster require authentication).
    fn plaintext_warning(&self) -> Option<String> {
        let rows = self.would_refuse.iter();
        let rows = rows.filter(|row| row.operation == CONNECT);
        let users: BTreeSet<_> = rows.map(|row| row.who.as_str()).collect();
        (!users.is_empty()).then(|| {
            format!(
                "authenticated without TLS, which a closed cluster refuses: {}. Move these clients to TLS, or set tls.kafka and tls.client to 'optional'",
                Vec::from_iter(users).join(", ")
            )
        })
    }

    fn print_refusals(&self, out: &mut Stdout) -> Result<(), CommandError> {
        if self.would_refuse.is_empty() {
            return Ok(());
        }
        out.line("requests that would have been denied if the cluster were closed:")?;
        let cells = self.would_refuse.iter().map(|row| {
            vec![
                row.who.clone(),
                row.operation.to_owned(),
                row.resource.clone(),
                row.count.to_string(),
                row.last.clone().unwrap_or_else(|| "-".to_owned()),
            ]
        });
        out.table(
            &["PRINCIPAL", "OPERATION", "RESOURCE", "COUNT", "LAST"],
            cells,
        )
    }
}
