//! `floe apps token`: signs a token for trying a server out.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use floe_apps::{Grant, Permission, SigningKey, sign_token};
use floe_client::{TopicName, UserName};
use floe_model::units::parse_duration;
use floe_process::failure::CommandError;
use floe_process::real_env;
use serde_json::json;

use super::init::SIGNING_KEY_FILE;
use super::settings::AppSettingArgs;
use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// Arguments of `floe apps token`.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    /// The application's user, for limits and for the header floe.app.user
    #[arg(long, value_name = "NAME")]
    user: String,
    #[command(flatten)]
    grants: GrantArgs,
    /// The token's lifetime
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = parse_duration)]
    lifetime: Duration,
    /// The private key [default: signing.pem beside the settings]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    settings: AppSettingArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct GrantArgs {
    /// Allow getting and watching this key. Every grant can be repeated
    #[arg(long, value_name = "TOPIC/KEY", value_parser = parse_scope)]
    read: Vec<Scope>,
    /// Allow writing this key
    #[arg(long, value_name = "TOPIC/KEY", value_parser = parse_scope)]
    write: Vec<Scope>,
    /// Allow deleting this key
    #[arg(long, value_name = "TOPIC/KEY", value_parser = parse_scope)]
    delete: Vec<Scope>,
    /// Allow getting and watching the keys with this prefix
    #[arg(long, value_name = "TOPIC/PREFIX", value_parser = parse_scope)]
    read_prefix: Vec<Scope>,
    /// Allow writing the keys with this prefix
    #[arg(long, value_name = "TOPIC/PREFIX", value_parser = parse_scope)]
    write_prefix: Vec<Scope>,
    /// Allow deleting the keys with this prefix
    #[arg(long, value_name = "TOPIC/PREFIX", value_parser = parse_scope)]
    delete_prefix: Vec<Scope>,
}

/// A key or a prefix of a topic.
#[derive(Clone, Debug)]
struct Scope {
    topic: TopicName,
    text: String,
}

fn parse_scope(text: &str) -> Result<Scope, String> {
    let (topic, text) = text
        .split_once('/')
        .ok_or("expected a topic and a slash first, as in positions/delivery-17")?;
    let topic = TopicName::new(topic).map_err(|fault| format!("invalid topic name: {fault}"))?;

    Ok(Scope {
        topic,
        text: text.to_owned(),
    })
}

impl GrantArgs {
    fn to_grants(&self) -> Vec<Grant> {
        let mut grants = Vec::new();
        for (permission, keys, prefixes) in [
            (Permission::Read, &self.read, &self.read_prefix),
            (Permission::Write, &self.write, &self.write_prefix),
            (Permission::Delete, &self.delete, &self.delete_prefix),
        ] {
            grants.extend(
                keys.iter()
                    .map(|key| Grant::key(key.topic.as_str(), &key.text, &[permission])),
            );
            grants.extend(
                prefixes.iter().map(|prefix| {
                    Grant::prefix(prefix.topic.as_str(), &prefix.text, &[permission])
                }),
            );
        }
        grants
    }
}

pub(super) fn run(args: &TokenArgs) -> Result<(), CommandError> {
    let config = args.settings.load()?;
    UserName::new(args.user.as_str())
        .map_err(|fault| CommandError::usage(format!("invalid --user: {fault}")))?;

    if args.lifetime < Duration::from_secs(1) {
        return Err(CommandError::usage("--for must be at least 1s"));
    }

    let lifetime_max = config.limits.token_lifetime;
    if args.lifetime > lifetime_max {
        let what = format!(
            "the server accepts tokens for at most {} s",
            lifetime_max.as_secs()
        );
        return Err(CommandError::usage(what).next("shorten --for, or raise limits.token_lifetime"));
    }

    let path = args
        .key
        .clone()
        .unwrap_or_else(|| args.settings.file.config.with_file_name(SIGNING_KEY_FILE));
    let unusable = |error: &dyn std::error::Error| {
        CommandError::usage(format!("cannot sign with {}: {error}", path.display()))
            .next("name the private key:  --key FILE")
    };
    let pem = std::fs::read_to_string(&path).map_err(|error| unusable(&error))?;
    let key = SigningKey::from_pem(&pem).map_err(|error| unusable(&error))?;

    // A token expires at a whole second.
    let now = Duration::from_millis(real_env()?.clock.wall_ms().unsigned_abs());
    let expires_at_ms = ((now + args.lifetime).as_secs() as i64).saturating_mul(1000);
    let token = sign_token(
        &key,
        &config.oauth,
        &args.user,
        &args.grants.to_grants(),
        expires_at_ms,
    );
    let token = token.map_err(|error| unusable(&error))?;

    let mut out = Stdout::new();
    if args.output.output == OutputForm::Json {
        out.json(&json!({ "token": token, "expires_at_ms": expires_at_ms }))?;
    } else {
        out.line(&token)?;
    }
    out.flush()
}
