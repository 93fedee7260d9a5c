//! `floe user`: manages the users that can authenticate.

use clap::{Args, Subcommand};
use floe_access::Secret;
use floe_admin::security::UserRow;
use floe_client::{
    AccessEdit, AccessFault, AccessQuestion, AccessReport, Phase, UserInfo, UserName,
};
use floe_model::to_hex;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::nearest::nearest;
use floe_process::program::quoted;
use floe_process::real_env;
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::connect::target::read_new_password;
use crate::ui::output::Stdout;

/// Subcommands of `floe user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user; a generated password is printed only once
    ///
    /// The first user must be a superuser and be created on a node's machine: --superuser --local DATA_DIR.
    Create(CreateArgs),
    /// Change a user's password
    ///
    /// Users can change their own password. Existing connections stay open, so that the new password can be
    /// rolled out.
    Passwd(PasswdArgs),
    /// Grant or revoke superuser status
    ///
    /// Pass --superuser or --no-superuser. For compatibility with existing scripts, passing neither
    /// revokes the status and prints a warning.
    Alter(AlterArgs),
    /// Delete a user, end all of its sessions, and remove the ACLs that grant it access
    Delete(DeleteArgs),
    /// List users
    List(ListArgs),
}

/// Arguments of `floe user create`.
#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Name of the user; any characters are allowed
    name: String,
    /// Make the user a superuser, who bypasses all ACLs
    #[arg(long)]
    superuser: bool,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Succeed without a change if the user exists
    #[arg(long)]
    if_not_exists: bool,
}

/// Arguments of `floe user passwd`.
#[derive(Args, Debug)]
pub(crate) struct PasswdArgs {
    /// Name of the user
    name: String,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Where a new password is from.
#[derive(Args, Debug)]
struct PasswordArgs {
    /// File that contains the new password, or - for stdin [default: generate a password and print it]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

/// Arguments of `floe user alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterArgs {
    /// Name of the user
    name: String,
    /// Make the user a superuser, who bypasses all ACLs
    #[arg(long)]
    superuser: bool,
    /// Revoke the user's superuser status
    #[arg(long, conflicts_with = "superuser")]
    no_superuser: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe user delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Name of the user
    name: String,
    /// Succeed if the user does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe user list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct MadeUser {
    user: String,
    superuser: bool,
    /// The user's password. It is included only if this command generated the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
}

/// Runs `floe user`.
pub(crate) async fn run(command: UserCommand) -> Result<(), CommandError> {
    match command {
        UserCommand::Create(args) => create(args).await,
        UserCommand::Passwd(args) => passwd(args).await,
        UserCommand::Alter(args) => alter(args).await,
        UserCommand::Delete(args) => delete(args).await,
        UserCommand::List(args) => list(args).await,
    }
}

async fn create(args: CreateArgs) -> Result<(), CommandError> {
    let name = user_name(&args.name)?;
    let (password, shown) = args.password.get()?;
    let connection = Connection::open(&args.connect).await?;
    let before = access_of(&connection, &name).await?;
    if let Some(found) = find(&before, &args.name) {
        if args.if_not_exists {
            say(format_args!(
                "user '{name}' already exists, and keeps its password and status"
            ));
            return show(&args.output, &name, found.is_superuser, None);
        }

        let here = connection.here();
        return Err(
            CommandError::failed(format!("user '{name}' already exists")).next(format!(
                "change the password:  floe user passwd {name}{here}"
            )),
        );
    }
    let mut edits = password_edits(&connection, &args.name, &password).await?;
    if args.superuser {
        edits.push(AccessEdit::SetSuperuser {
            user: name.clone(),
            is_superuser: true,
        });
    }
    change(&connection, edits).await?;
    if before.phase == Phase::Open && args.superuser {
        say(format_args!(
            "authentication is not required yet. See which requests would be denied:  floe \
             access status{}",
            connection.here()
        ));
    }
    show(&args.output, &name, args.superuser, shown)
}

async fn passwd(args: PasswdArgs) -> Result<(), CommandError> {
    let name = user_name(&args.name)?;
    let (password, shown) = args.password.get()?;
    let connection = Connection::open(&args.connect).await?;
    let is_superuser = match connection.admin().access_of(&name).await {
        Ok(report) => {
            existing_in(&report, &connection, &args.name)
                .await?
                .is_superuser
        }
        // Continue although the lookup was denied, because users who may not list users can still change their own
        // password. The cluster refuses their attempts to change another user's password.
        Err(error) if error.access() == Some(AccessFault::Denied) => false,
        Err(error) => return Err(connection.explain(&error)),
    };
    let edits = password_edits(&connection, &args.name, &password).await?;
    change(&connection, edits).await?;
    show(&args.output, &name, is_superuser, shown)
}

async fn alter(args: AlterArgs) -> Result<(), CommandError> {
    let user = user_name(&args.name)?;
    let connection = Connection::open(&args.connect).await?;
    let was_superuser = existing(&connection, &args.name).await?.is_superuser;
    let is_superuser = args.superuser;
    let edit = AccessEdit::SetSuperuser { user, is_superuser };
    change(&connection, vec![edit]).await?;
    // With neither `--superuser` nor `--no-superuser`, the command revokes superuser status and prints a warning.
    // This behavior must stay, because released versions have no other way to revoke the status.
    if !args.superuser && !args.no_superuser {
        let name = &args.name;
        say(match was_superuser {
            true => format!(
                "warning: user '{name}' is no longer a superuser, because no flag means --no-superuser\n  \
                 a superuser can undo this:  floe user alter {} --superuser{}",
                quoted(name),
                connection.here()
            ),
            false => format!(
                "warning: nothing changed: user '{name}' is not a superuser, and no flag means --no-superuser"
            ),
        });
    }
    args.output
        .json_only(&json!({ "user": args.name, "superuser": is_superuser }))
}

async fn delete(args: DeleteArgs) -> Result<(), CommandError> {
    let user = user_name(&args.name)?;
    let connection = Connection::open(&args.connect).await?;
    match existing(&connection, &args.name).await {
        Err(error) if error.status() == ExitStatus::NotFound && args.if_exists => {
            return args
                .output
                .json_only(&json!({ "user": args.name, "deleted": false }));
        }
        found => found?,
    };

    connection
        .confirm(args.confirm, &format!("delete user '{user}'"))
        .await?;
    change(&connection, vec![AccessEdit::RemoveUser { user }]).await?;

    say(format_args!("deleted user '{}'", args.name));
    args.output
        .json_only(&json!({ "user": args.name, "deleted": true }))
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let report = connection.report().await?;
    let access = access(&connection).await?;
    let rows: Vec<_> = access.users.iter().map(UserRow::new).collect();
    if rows.is_empty() {
        say(
            "no users exist, and every client has full access. Create the first user on a node's \
             machine:  floe user create NAME --superuser --local DATA_DIR",
        );
    }
    let header = ["USER", "SUPERUSER", "MECHANISMS"];
    report.print_table(args.output.output, &rows, &header, |row| {
        let superuser = if row.superuser { "yes" } else { "no" };
        vec![
            row.user.clone(),
            superuser.to_owned(),
            row.mechanisms.join(", "),
        ]
    })
}

impl PasswordArgs {
    /// Returns the new password. If the password was generated rather than read from a file, also returns it as text
    /// to show to the user.
    fn get(&self) -> Result<(Secret, Option<String>), CommandError> {
        match &self.new_password_file {
            Some(file) => Ok((read_new_password(file)?, None)),
            None => {
                let made_up = to_hex(&real_env()?.rng.bytes16());
                Ok((Secret::new(made_up.as_str()), Some(made_up)))
            }
        }
    }
}

fn show(
    output: &OutputArgs,
    name: &UserName,
    superuser: bool,
    password: Option<String>,
) -> Result<(), CommandError> {
    let made = MadeUser {
        user: name.to_string(),
        superuser,
        password,
    };
    Stdout::new().document(output.output, &made, |made| {
        let password = made.password.iter().map(|text| ("password", text.clone()));
        std::iter::once(("user", made.user.clone()))
            .chain(password)
            .collect()
    })
}

async fn password_edits(
    connection: &Connection,
    name: &str,
    password: &Secret,
) -> Result<Vec<AccessEdit>, CommandError> {
    let admin = connection.admin();
    let edits = admin.password_edits(name, password.expose());
    edits.await.map_err(|error| connection.explain(&error))
}

/// Validates a user name before any request is sent.
pub(crate) fn user_name(name: &str) -> Result<UserName, CommandError> {
    UserName::new(name).map_err(|fault| {
        CommandError::usage(fault.to_string()).next("list the users:  floe user list")
    })
}

/// Fetches all users, and the cluster's access phase (whether authentication and ACLs are enforced).
async fn access(connection: &Connection) -> Result<AccessReport, CommandError> {
    let report = connection.admin().access(AccessQuestion::default()).await;
    report.map_err(|error| connection.explain(&error))
}

/// Fetches one user, and the cluster's access phase (whether authentication and ACLs are enforced).
async fn access_of(connection: &Connection, name: &UserName) -> Result<AccessReport, CommandError> {
    let report = connection.admin().access_of(name).await;
    report.map_err(|error| connection.explain(&error))
}

fn find(report: &AccessReport, name: &str) -> Option<UserInfo> {
    let mut users = report.users.iter();
    users.find(|user| user.name.as_str() == name).cloned()
}

async fn existing(connection: &Connection, name: &str) -> Result<UserInfo, CommandError> {
    let report = match UserName::new(name) {
        Ok(valid) => access_of(connection, &valid).await?,
        Err(_) => access(connection).await?,
    };
    existing_in(&report, connection, name).await
}

async fn existing_in(
    report: &AccessReport,
    connection: &Connection,
    name: &str,
) -> Result<UserInfo, CommandError> {
    if let Some(user) = find(report, name) {
        return Ok(user);
    }
    let missing = CommandError::new(ExitStatus::NotFound, format!("user '{name}' not found"));
    let all = access(connection).await?;
    let names = all.users.iter().map(|user| user.name.as_str());
    Err(match nearest(name, names) {
        Some(meant) => missing.at(match meant.contains('\u{feff}') {
            true => format!(
                "did you mean '{}'? Its name has a byte order mark; in bash, write it as $'{}'",
                meant.escape_debug(),
                meant.replace('\u{feff}', "\\xef\\xbb\\xbf")
            ),
            false => format!("did you mean '{meant}'?"),
        }),
        None => missing.next(format!(
            "list the users:  floe user list{}",
            connection.here()
        )),
    })
}

/// Applies the edits atomically.
pub(crate) async fn change(
    connection: &Connection,
    edits: Vec<AccessEdit>,
) -> Result<(), CommandError> {
    let changed = connection.working_admin().alter_access(edits).await;
    changed.map_err(|error| {
        let unknown = error.is_outcome_unknown();
        connection.explain(&error).unknown_if(unknown)
    })
}
