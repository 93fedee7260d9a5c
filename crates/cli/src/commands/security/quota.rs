//! `floe quota`: manages per-node client quotas, with Kafka's quota names and precedence.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use floe_admin::security::QuotaRow;
use floe_client::{AccessEdit, QuotaEntity, QuotaInfo, QuotaKey, QuotaName, QuotaRate};
use floe_model::units::parse_bytes;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde_json::json;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::commands::security::principal;
use crate::commands::security::user::change;
use crate::connect::connection::Connection;

/// Subcommands of `floe quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set quotas for a user, client id or IP address
    #[command(
        after_help = "Quotas, each enforced per node:\n  producer_byte_rate        bytes produced per second\n  \
     consumer_byte_rate        bytes consumed per second\n  request_percentage        CPU time, \
     in percent of one core\n  connection_creation_rate  new connections per second; for IP \
     addresses only"
    )]
    Set(SetArgs),
    /// Remove quotas
    Remove(RemoveArgs),
    /// List quotas
    List(ListArgs),
}

/// Whose quota it is.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct EntityArgs {
    /// Apply to this user; 'default' applies to all users without their own quota
    #[arg(long, value_name = "USER")]
    for_user: Option<String>,
    /// Apply to clients with this client id; 'default' applies to all ids without their own quota
    #[arg(long, value_name = "ID")]
    for_client_id: Option<String>,
    /// Apply to this IP address; 'default' applies to all addresses without their own quota
    #[arg(long, value_name = "IP", conflicts_with_all = ["for_user", "for_client_id"])]
    for_address: Option<String>,
}

/// Arguments of `floe quota set`.
#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// Quotas and their limits, such as producer_byte_rate=1MiB
    #[arg(required = true, value_name = "QUOTA=NUMBER")]
    limits: Vec<String>,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe quota remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// Quotas to remove [default: all]
    #[arg(value_name = "QUOTA")]
    quotas: Vec<String>,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe quota list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe quota`.
pub(crate) async fn run(command: QuotaCommand) -> Result<(), CommandError> {
    match command {
        QuotaCommand::Set(args) => set(args).await,
        QuotaCommand::Remove(args) => remove(args).await,
        QuotaCommand::List(args) => list(args).await,
    }
}

async fn set(args: SetArgs) -> Result<(), CommandError> {
    let entity = args.entity.entity()?;
    let former = args.entity.former(&entity);
    if let Some(warning) = principal::quota_warning(&entity) {
        say(format_args!("warning: {warning}"));
    }

    let mut edits = Vec::new();
    let mut rows = Vec::new();
    for pair in &args.limits {
        let (name, limit) = pair.split_once('=').ok_or_else(|| {
            CommandError::usage(format!("'{pair}': expected QUOTA=NUMBER"))
                .next("see the quotas:  floe quota set --help")
        })?;
        let key = key_of(name)?;
        let rate = parse_rate(key, limit)
            .map_err(|error| error.next("to remove a limit:  floe quota remove --help"))?;

        rows.push(QuotaRow::new(&QuotaInfo {
            entity: entity.clone(),
            key,
            rate,
        }));
        edits.push(AccessEdit::SetQuota {
            entity: entity.clone(),
            key,
            rate: Some(rate),
        });
        edits.extend(former.clone().map(|entity| AccessEdit::SetQuota {
            entity,
            key,
            rate: None,
        }));
    }

    let connection = Connection::open(&args.connect).await?;
    change(&connection, edits).await?;
    args.output.json_only(&rows)
}

pub(crate) fn is_byte_rate(key: QuotaKey) -> bool {
    matches!(key, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate)
}

/// Parses a limit, which may be a size if it counts bytes.
pub(crate) fn parse_rate(key: QuotaKey, text: &str) -> Result<QuotaRate, CommandError> {
    let number = match parse_bytes(text) {
        Ok(bytes) if is_byte_rate(key) => Some(bytes as f64),
        _ => text.trim().parse().ok(),
    };

    number.and_then(QuotaRate::new).ok_or_else(|| {
        let or_size = if is_byte_rate(key) {
            ", or a size such as 1MiB"
        } else {
            ""
        };
        CommandError::usage(format!(
            "invalid limit '{text}': expected a number above 0{or_size}"
        ))
    })
}

async fn remove(args: RemoveArgs) -> Result<(), CommandError> {
    let entity = args.entity.entity()?;
    let keys: Vec<_> = match args.quotas.is_empty() {
        true => {
            let all = QuotaKey::ALL.into_iter();
            all.filter(|&key| entity.takes(key)).collect()
        }
        false => args
            .quotas
            .iter()
            .map(|name| key_of(name))
            .collect::<Result<Vec<_>, _>>()?,
    };
    let connection = Connection::open(&args.connect).await?;
    let former = args.entity.former(&entity);

    let mut edits = Vec::new();
    for entity in entities_to_clear(&connection, entity, former, &keys).await {
        edits.extend(keys.iter().map(|&key| AccessEdit::SetQuota {
            entity: entity.clone(),
            key,
            rate: None,
        }));
    }
    connection.confirm(args.confirm, "remove quotas").await?;
    change(&connection, edits).await?;

    let names = Vec::from_iter(keys.into_iter().map(QuotaKey::name));
    args.output.json_only(&json!({ "removed": names }))
}

/// If the name as typed has quotas, only those are removed. Cleaning them up must not lift the user's working quotas.
async fn entities_to_clear(
    connection: &Connection,
    entity: QuotaEntity,
    former: Option<QuotaEntity>,
    keys: &[QuotaKey],
) -> Vec<QuotaEntity> {
    let Some(former) = former else {
        return vec![entity];
    };
    let Ok(quotas) = connection.admin().quotas().await else {
        return vec![entity, former];
    };

    let is_former = |it: &QuotaInfo| it.entity == former && keys.contains(&it.key);
    if !quotas.iter().any(is_former) {
        return vec![entity];
    }
    say(
        "this removes only the quotas whose user is stored with the prefix 'User:'; see the others:  floe quota list",
    );
    vec![former]
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let report = connection.report().await?;
    let quotas = connection.admin().quotas().await;
    let quotas = quotas.map_err(|error| connection.explain(&error))?;
    let rows: Vec<_> = quotas.iter().map(QuotaRow::new).collect();
    if rows.is_empty() {
        say("no quotas are set, so clients are not throttled. To set one:  floe quota set --help");
    }
    let header = ["USER", "CLIENT ID", "ADDRESS", "QUOTA", "LIMIT"];
    report.print_table(args.output.output, &rows, &header, |row| {
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
        vec![
            text(&row.user),
            text(&row.client_id),
            text(&row.address),
            row.quota.to_owned(),
            row.limit.to_string(),
        ]
    })
}

impl EntityArgs {
    /// See [`principal::former_entity`].
    fn former(&self, entity: &QuotaEntity) -> Option<QuotaEntity> {
        principal::former_entity(entity, self.for_user.as_deref()?)
    }

    fn entity(&self) -> Result<QuotaEntity, CommandError> {
        let client_id = self.for_client_id.as_deref().map(|id| match id {
            principal::DEFAULT => QuotaName::Default,
            id => QuotaName::Named(id.to_owned()),
        });
        match self.for_address.as_deref() {
            None => Ok(QuotaEntity::Client {
                user: self.for_user.as_deref().map(principal::of_quota),
                client_id,
            }),
            Some("default") => Ok(QuotaEntity::Address(None)),
            Some(text) => {
                let address: IpAddr = text.parse().map_err(|_| {
                    CommandError::usage(format!("'{text}' is not an IP address"))
                        .next("for all addresses without their own quota:  --for-address default")
                })?;
                Ok(QuotaEntity::Address(Some(address.to_canonical())))
            }
        }
    }
}

fn key_of(name: &str) -> Result<QuotaKey, CommandError> {
    let found = QuotaKey::ALL.into_iter().find(|key| key.name() == name);
    found.ok_or_else(|| {
        CommandError::usage(format!("unknown quota '{name}'"))
            .next("see the quotas:  floe quota set --help")
    })
}
