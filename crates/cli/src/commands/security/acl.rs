//! `floe acl`: adds, removes and lists ACLs, using Kafka's names for operations and resources.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args, Subcommand};
use floe_access::{IneffectiveAcl, Resource};
use floe_admin::security::{AclRow, acl_warnings};
use floe_client::{Acl, AclEdit, AclHost, NamePattern, Operation, Permission, ResourceKind};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use floe_process::stderr::say;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::commands::security::principal;
use crate::commands::topic::counted;
use crate::connect::connection::Connection;

/// Subcommands of `floe acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Add ACLs
    ///
    /// An operation is permitted if an ACL allows it and no ACL denies it. Superusers bypass ACLs. ACLs are
    /// enforced only after `floe access close`.
    Add(EditArgs),
    /// Remove ACLs; pass the same options that added them
    Remove(RemoveArgs),
    /// List all ACLs, or those that apply to a user, topic or group
    List(ListArgs),
}

/// A set of ACLs, as flags or an entry of `floe apply` describe it.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("who").required(true).args(["allow", "deny"]))]
#[command(group = ArgGroup::new("what").required(true).multiple(true).args(["operation", "producer", "consumer"]))]
#[command(group = ArgGroup::new("resources").required(true).multiple(true)
    .args(["topic", "topic_prefix", "group", "group_prefix", "cluster", "transactional_id", "transactional_id_prefix"]))]
pub(crate) struct RuleArgs {
    /// Allow the operations for this user, or for Group:NAME from a token's groups; '*' matches all users; can be repeated
    #[arg(long, value_name = "USER")]
    pub(crate) allow: Vec<String>,
    /// Deny the operations to this user or Group:NAME, overriding any allow; '*' matches all users; can be repeated
    #[arg(long, value_name = "USER")]
    pub(crate) deny: Vec<String>,
    /// Comma-separated operations: all, read, write, create, delete, alter, describe, cluster-action,
    /// describe-configs, alter-configs, idempotent-write
    #[arg(long, value_delimiter = ',', value_name = "OPERATION,...")]
    pub(crate) operation: Vec<String>,
    /// The operations that a producer needs: write, describe and create on the topics
    #[arg(long)]
    pub(crate) producer: bool,
    /// The operations that a consumer needs: read and describe on the topics, and read on the groups
    #[arg(long)]
    pub(crate) consumer: bool,
    /// Apply to this topic; '*' matches all topics; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) topic: Vec<String>,
    /// Apply to topics with this name prefix; can be repeated
    #[arg(long, value_name = "PREFIX")]
    pub(crate) topic_prefix: Vec<String>,
    /// Apply to this consumer group; '*' matches all groups; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Vec<String>,
    /// Apply to consumer groups with this name prefix; can be repeated
    #[arg(long, value_name = "PREFIX")]
    pub(crate) group_prefix: Vec<String>,
    /// Apply to the cluster resource
    #[arg(long)]
    pub(crate) cluster: bool,
    /// Apply to this transactional id; '*' matches all ids; can be repeated
    #[arg(long, value_name = "ID")]
    pub(crate) transactional_id: Vec<String>,
    /// Apply to transactional ids with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX")]
    pub(crate) transactional_id_prefix: Vec<String>,
    /// Apply only to connections from this IP address or CIDR range, such as 10.0.0.0/8
    #[arg(long, value_name = "IP[/BITS]")]
    pub(crate) from: Option<AclHost>,
}

/// Arguments of `floe acl add`.
#[derive(Args, Debug)]
pub(crate) struct EditArgs {
    #[command(flatten)]
    acls: RuleArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe acl remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    edit: EditArgs,
    /// Skip the ACLs that do not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Arguments of `floe acl list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// List only ACLs that apply to this user
    #[arg(long, value_name = "USER")]
    of: Option<String>,
    /// List only ACLs that apply to this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// List only ACLs that apply to this consumer group
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe acl`.
pub(crate) async fn run(command: AclCommand) -> Result<(), CommandError> {
    match command {
        AclCommand::Add(args) => add(args).await,
        AclCommand::Remove(args) => remove(args).await,
        AclCommand::List(args) => list(args).await,
    }
}

async fn add(args: EditArgs) -> Result<(), CommandError> {
    let rules = effective(args.acls.rules()?)?;
    for warning in acl_warnings(&rules) {
        say(format_args!("warning: {warning}"));
    }
    warn_of_ignored(&args.acls, &rules);

    let connection = Connection::open(&args.connect).await?;
    edit(&connection, rules, AclEdit::Add, args.output).await
}

async fn remove(args: RemoveArgs) -> Result<(), CommandError> {
    let mut rules = args.edit.acls.rules()?;
    warn_of_ignored(&args.edit.acls, &rules);
    let connection = Connection::open(&args.edit.connect).await?;
    let known = all_rules(&connection).await?;

    // `floe acl add` skips these combinations, but earlier releases stored them.
    if rules.iter().any(|rule| !is_inapplicable(rule)) {
        rules.retain(|rule| !is_inapplicable(rule) || known.contains(rule));
    }

    if args.if_exists {
        rules.retain(|rule| known.contains(rule));
    } else if let Some(unknown) = rules.iter().find(|rule| !known.contains(rule)) {
        let what = format!("no such ACL: {}", in_words(unknown));
        return Err(CommandError::new(ExitStatus::NotFound, what).next(format!(
            "list the ACLs:  floe acl list{}",
            connection.here()
        )));
    }

    connection
        .confirm(
            args.confirm,
            &format!("remove {}", counted(rules.len(), "ACL")),
        )
        .await?;
    edit(&connection, rules, AclEdit::Remove, args.edit.output).await
}

fn warn_of_ignored(args: &RuleArgs, rules: &[Acl]) {
    for what in args.ignored(rules) {
        say(format_args!(
            "warning: {what} is ignored, because no given operation applies to it"
        ));
    }
}

async fn edit(
    connection: &Connection,
    rules: Vec<Acl>,
    edit: fn(Acl) -> AclEdit,
    output: OutputArgs,
) -> Result<(), CommandError> {
    let rows = Vec::from_iter(rules.iter().map(AclRow::new));
    let edits = rules.into_iter().map(edit).collect();
    let changed = connection.working_admin().alter_acls(edits).await;
    changed.map_err(|error| {
        connection
            .explain(&error)
            .unknown_if(error.is_outcome_unknown())
    })?;

    say(format_args!("{} changed", counted(rows.len(), "ACL")));
    output.json_only(&rows)
}

/// Describes an ACL in one line.
pub(crate) fn in_words(acl: &Acl) -> String {
    let row = AclRow::new(acl);
    format!(
        "{} {} {} on {} {} from host {}",
        row.permission,
        row.user,
        row.operation,
        row.resource,
        pattern_in_words(&row),
        row.from
    )
}

fn pattern_in_words(row: &AclRow) -> String {
    match row.pattern {
        "prefixed" => format!("{} (prefix)", row.name),
        _ => row.name.clone(),
    }
}

/// Whether an ACL denies an operation that does not apply to its type of resource.
fn is_inapplicable(rule: &Acl) -> bool {
    matches!(
        rule.check_effective(),
        Err(IneffectiveAcl::Operation { .. })
    )
}

/// Refuses ACLs that can never match. `--operation read,write --topic t --group g` also yields Write on the group, so
/// such a combination is skipped if both its operation and its resource are part of another ACL.
pub(crate) fn effective(rules: Vec<Acl>) -> Result<Vec<Acl>, CommandError> {
    let (skipped, kept): (Vec<Acl>, Vec<Acl>) = rules.into_iter().partition(is_inapplicable);
    let is_covered = |rule: &&Acl| {
        kept.iter().any(|other| other.kind == rule.kind)
            && kept.iter().any(|other| other.operation == rule.operation)
    };
    for rule in kept
        .iter()
        .chain(skipped.iter().filter(|rule| !is_covered(rule)))
    {
        rule.check_effective().map_err(|error| {
            CommandError::usage(error.to_string()).next(match (&error, rule.kind) {
                (IneffectiveAcl::Glob(_), _) => {
                    "match all topics:  --topic '*',  or match a prefix:  --topic-prefix orders"
                }
                (IneffectiveAcl::Name { .. }, ResourceKind::Topic) => {
                    "repeat the option for several topics:  --topic orders --topic payments"
                }
                _ => "see the options:  floe acl add --help",
            })
        })?;
    }
    Ok(kept)
}

impl RuleArgs {
    /// Every combination of users, operations and resources.
    pub(crate) fn rules(&self) -> Result<Vec<Acl>, CommandError> {
        let (permission, users) = match self.deny.is_empty() {
            true => (Permission::Allow, &self.allow),
            false => (Permission::Deny, &self.deny),
        };
        let mut rules = Vec::new();
        for user in users {
            let user = principal::of_acl(user)?;
            for (kind, name, operation) in self.subjects()? {
                rules.push(Acl {
                    kind,
                    name,
                    user: user.clone(),
                    permission,
                    operation,
                    host: self.from.unwrap_or(AclHost::Any),
                });
            }
        }
        Ok(rules)
    }

    /// The given resources that none of `rules` covers, because `--producer` or `--consumer` does not apply to them.
    pub(crate) fn ignored(&self, rules: &[Acl]) -> BTreeSet<&'static str> {
        let kinds = self.resources().into_iter().map(|(kind, _)| kind);
        let ignored = kinds.filter(|kind| rules.iter().all(|rule| rule.kind != *kind));
        let name = |kind| match kind {
            ResourceKind::Group => "the group",
            ResourceKind::TransactionalId => "the transactional id",
            // Every operation applies to topics.
            _ => "the cluster",
        };
        ignored.map(name).collect()
    }

    fn subjects(
        &self,
    ) -> Result<Vec<(ResourceKind, NamePattern, Option<Operation>)>, CommandError> {
        use Operation::{Create, Describe, Read, Write};
        let operations = self.operation.iter().map(|word| operation_of(word));
        let operations = operations.collect::<Result<Vec<_>, _>>()?;
        let mut subjects = Vec::new();
        for (kind, name) in self.resources() {
            let mut wanted = operations.clone();
            // `--producer` and `--consumer` expand to the same operations as in Kafka's ACL tool.
            match kind {
                ResourceKind::Topic if self.producer => {
                    wanted.extend([Some(Write), Some(Describe), Some(Create)]);
                }
                ResourceKind::TransactionalId if self.producer => {
                    wanted.extend([Some(Write), Some(Describe)]);
                }
                _ => {}
            }
            match kind {
                ResourceKind::Topic if self.consumer => wanted.extend([Some(Read), Some(Describe)]),
                ResourceKind::Group if self.consumer => wanted.push(Some(Read)),
                _ => {}
            }
            subjects.extend(
                wanted
                    .into_iter()
                    .map(|operation| (kind, name.clone(), operation)),
            );
        }
        let has = |wanted| subjects.iter().any(|(kind, _, _)| *kind == wanted);
        if self.consumer && !(has(ResourceKind::Topic) && has(ResourceKind::Group)) {
            return Err(
                CommandError::usage("a consumer requires both a topic and a group")
                    .next("floe acl add --allow USER --consumer --topic NAME --group NAME"),
            );
        }
        match subjects.is_empty() {
            true => Err(CommandError::usage("a producer requires a topic")
                .next("floe acl add --allow USER --producer --topic NAME")),
            false => Ok(subjects),
        }
    }

    pub(crate) fn resources(&self) -> Vec<(ResourceKind, NamePattern)> {
        let exactly = |name: &String| match name.as_str() {
            "*" => NamePattern::Any,
            name => NamePattern::Exactly(name.to_owned()),
        };
        let prefix = |name: &String| NamePattern::Prefix(name.clone());
        let of = |kind, names: Vec<NamePattern>| names.into_iter().map(move |name| (kind, name));
        let cluster = self
            .cluster
            .then(|| NamePattern::Exactly("kafka-cluster".to_owned()));
        of(
            ResourceKind::Topic,
            self.topic.iter().map(exactly).collect(),
        )
        .chain(of(
            ResourceKind::Topic,
            self.topic_prefix.iter().map(prefix).collect(),
        ))
        .chain(of(
            ResourceKind::Group,
            self.group.iter().map(exactly).collect(),
        ))
        .chain(of(
            ResourceKind::Group,
            self.group_prefix.iter().map(prefix).collect(),
        ))
        .chain(of(ResourceKind::Cluster, cluster.into_iter().collect()))
        .chain(of(
            ResourceKind::TransactionalId,
            self.transactional_id.iter().map(exactly).collect(),
        ))
        .chain(of(
            ResourceKind::TransactionalId,
            self.transactional_id_prefix.iter().map(prefix).collect(),
        ))
        .collect()
    }
}

/// Parses a Kafka operation name, ignoring case, hyphens and underscores. `None` means all operations.
fn operation_of(word: &str) -> Result<Option<Operation>, CommandError> {
    let plain = |text: &str| text.replace(['-', '_'], "").to_lowercase();
    if plain(word) == "all" {
        return Ok(None);
    }
    let found = Operation::ALL
        .into_iter()
        .find(|one| plain(one.name()) == plain(word));
    found.map(Some).ok_or_else(|| {
        CommandError::usage(format!("unknown ACL operation '{word}'"))
            .next("see the operations:  floe acl add --help")
    })
}

/// The flag that selects a resource in `floe acl add`.
pub(crate) fn flag_of(resource: Resource<'_>) -> String {
    match resource {
        Resource::Topic(name) => format!("--topic {}", quoted(name)),
        Resource::Group(name) => format!("--group {}", quoted(name)),
        Resource::TransactionalId(id) => format!("--transactional-id {}", quoted(id)),
        Resource::Cluster => "--cluster".to_owned(),
    }
}

pub(crate) async fn all_rules(connection: &Connection) -> Result<Vec<Acl>, CommandError> {
    let acls = connection.admin().acls().await;
    acls.map_err(|error| connection.explain(&error))
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let report = connection.report().await?;
    let mut rules = all_rules(&connection).await?;
    let is_about = |rule: &Acl, kind, name: &Option<String>| {
        name.as_ref()
            .is_none_or(|name| rule.kind == kind && rule.name.fits(name))
    };
    rules.retain(|rule| {
        let user = rule.user.as_ref().map(|user| user.as_str());
        let is_of = args
            .of
            .as_deref()
            .is_none_or(|of| user.is_none_or(|user| user == of));
        is_of
            && (args.topic.is_none() && args.group.is_none()
                || args.topic.is_some() && is_about(rule, ResourceKind::Topic, &args.topic)
                || args.group.is_some() && is_about(rule, ResourceKind::Group, &args.group))
    });
    let rows: Vec<_> = rules.iter().map(AclRow::new).collect();
    if rows.is_empty() {
        say(format_args!(
            "no ACLs found; to add one:  floe acl add --help"
        ));
    }
    report.print_table(args.output.output, &rows, &ACL_COLUMNS, acl_cells)
}

/// The header of a table of ACLs.
pub(crate) const ACL_COLUMNS: [&str; 6] = [
    "USER",
    "PERMISSION",
    "OPERATION",
    "RESOURCE",
    "NAME",
    "HOST",
];

/// One row of that table.
pub(crate) fn acl_cells(row: &AclRow) -> Vec<String> {
    vec![
        row.user.clone(),
        row.permission.to_owned(),
        row.operation.to_owned(),
        row.resource.to_owned(),
        pattern_in_words(row),
        row.from.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::isolated;

    #[test]
    fn operations_are_known_by_kafkas_names_however_they_are_written() {
        let known = |word| operation_of(word).ok();
        assert_eq!(known("All"), Some(None));
        assert_eq!(
            known("DescribeConfigs"),
            Some(Some(Operation::DescribeConfigs))
        );
        assert_eq!(
            known("describe-configs"),
            Some(Some(Operation::DescribeConfigs))
        );
        assert_eq!(known("READ"), Some(Some(Operation::Read)));
        assert_eq!(known("reed"), None);
    }

    #[test]
    fn only_a_producer_gets_write_and_describe_on_transactional_ids() {
        use crate::commands::{Cli, Command};

        let words = "floe acl add --allow billing --producer --transactional-id-prefix billing-";
        let cli: Cli = isolated::parse(words.split(' '));
        let Some(Command::Acl(AclCommand::Add(EditArgs { acls: args, .. }))) = cli.command else {
            panic!("the command is acl add");
        };
        let prefix = NamePattern::Prefix("billing-".to_owned());
        let expected = [Operation::Write, Operation::Describe].map(|operation| {
            (
                ResourceKind::TransactionalId,
                prefix.clone(),
                Some(operation),
            )
        });
        assert_eq!(args.subjects().ok(), Some(expected.to_vec()));
        assert!(args.ignored(&args.rules().ok().unwrap()).is_empty());

        let words = "floe acl add --allow a --consumer --topic t --group g --transactional-id x";
        let cli: Cli = isolated::parse(words.split(' '));
        let Some(Command::Acl(AclCommand::Add(EditArgs { acls: args, .. }))) = cli.command else {
            panic!("the command is acl add");
        };
        let ignored = args.ignored(&args.rules().ok().unwrap());
        assert_eq!(ignored, BTreeSet::from(["the transactional id"]));
    }

    #[test]
    fn a_refusal_names_the_flag_that_allows_it() {
        assert_eq!(flag_of(Resource::Topic("orders")), "--topic orders");
        assert_eq!(flag_of(Resource::Group("a b")), "--group 'a b'");
        assert_eq!(flag_of(Resource::Cluster), "--cluster");
    }
}
