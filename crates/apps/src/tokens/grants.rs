//! The claim `floe_grants`, which decides what a token may do.
//!
//! Invariants:
//! - Topics, keys and prefixes are compared as bytes. No byte is a wildcard or a separator.
//! - Anything unknown or ambiguous invalidates the token, so that a mistake never widens a grant.

use floe_model::bytes_from_hex;
use floe_web::StatusCode;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::refusal::Refusal;

/// What a grant allows. None implies another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Gets and watches.
    Read,
    /// Records with a value.
    Write,
    /// Tombstones.
    Delete,
}

impl Permission {
    const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Delete];

    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete => "delete",
        }
    }
}

/// Permissions on one key, a list of keys or one prefix of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    topic: String,
    scope: Scope,
    allowed: Vec<Permission>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Scope {
    Key(Vec<u8>),
    Keys(Vec<String>),
    Prefix(Vec<u8>),
}

/// What a request wants to use.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target<'a> {
    Key(&'a [u8]),
    Prefix(&'a [u8]),
    /// A record without a key.
    Keyless,
}

impl Grant {
    /// A grant for exactly this key.
    pub fn key(topic: &str, key: impl AsRef<[u8]>, allowed: &[Permission]) -> Self {
        Self {
            topic: topic.to_owned(),
            scope: Scope::Key(key.as_ref().to_vec()),
            allowed: allowed.to_vec(),
        }
    }

    /// A grant for all keys that start with this prefix.
    pub fn prefix(topic: &str, prefix: impl AsRef<[u8]>, allowed: &[Permission]) -> Self {
        Self {
            topic: topic.to_owned(),
            scope: Scope::Prefix(prefix.as_ref().to_vec()),
            allowed: allowed.to_vec(),
        }
    }

    fn covers(&self, target: Target<'_>) -> bool {
        match (&self.scope, target) {
            (Scope::Key(granted), Target::Key(key)) => key == granted.as_slice(),
            (Scope::Keys(granted), Target::Key(key)) => {
                granted.iter().any(|one| one.as_bytes() == key)
            }
            (Scope::Key(_) | Scope::Keys(_), Target::Prefix(_) | Target::Keyless) => false,
            (Scope::Prefix(granted), Target::Key(bytes) | Target::Prefix(bytes)) => {
                bytes.starts_with(granted)
            }
            (Scope::Prefix(granted), Target::Keyless) => granted.is_empty(),
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let allowed: Vec<_> = self
            .allowed
            .iter()
            .map(|permission| permission.name())
            .collect();
        let mut grant = json!({ "topic": self.topic, "allow": allowed });

        let (field, bytes) = match &self.scope {
            Scope::Key(key) => ("key", key),
            Scope::Prefix(prefix) => ("prefix", prefix),
            Scope::Keys(keys) => {
                grant["keys"] = json!(keys);
                return grant;
            }
        };
        match str::from_utf8(bytes) {
            Ok(text) => grant[field] = json!(text),
            Err(_) => grant[format!("{field}_hex")] = json!(floe_model::to_hex(bytes)),
        }
        grant
    }

    fn parse(grant: &Value) -> Result<Self, String> {
        let fields = grant.as_object().ok_or("is not an object")?;
        let topic = grant["topic"].as_str().ok_or("needs a string as 'topic'")?;

        let names = grant["allow"]
            .as_array()
            .ok_or("needs an array as 'allow'")?;
        let named = |name: &Value| {
            Permission::ALL
                .into_iter()
                .find(|known| name.as_str() == Some(known.name()))
        };
        let allowed: Option<Vec<_>> = names.iter().map(named).collect();
        let allowed = allowed.ok_or("can allow only 'read', 'write' and 'delete'")?;

        let mut scopes = Vec::new();
        for (name, value) in fields {
            let text = value.as_str();
            let scope = match name.as_str() {
                "topic" | "allow" => continue,
                "key" => text.map(Vec::from).map(Scope::Key),
                "keys" => {
                    let keys = Vec::<String>::deserialize(value);
                    Some(Scope::Keys(
                        keys.map_err(|_| "needs an array of strings as 'keys'")?,
                    ))
                }
                "prefix" => text.map(Vec::from).map(Scope::Prefix),
                "key_hex" => text.and_then(bytes_from_hex).map(Scope::Key),
                "prefix_hex" => text.and_then(bytes_from_hex).map(Scope::Prefix),
                _ => return Err(format!("has the unknown field '{name}'")),
            };
            scopes.push(scope.ok_or_else(|| format!("needs a valid string as '{name}'"))?);
        }
        let [scope] = <[Scope; 1]>::try_from(scopes)
            .map_err(|_| "needs exactly one of 'key', 'keys' and 'prefix'")?;

        Ok(Self {
            topic: topic.to_owned(),
            scope,
            allowed,
        })
    }
}

/// The grants of one token.
#[derive(Debug)]
pub(crate) struct Grants(Box<[Grant]>);

impl Grants {
    pub(crate) fn parse(claim: &Value) -> Result<Self, Refusal> {
        let Some(grants) = claim.as_array() else {
            return Err(Refusal::invalid_token(
                "the token's claim 'floe_grants' is not an array",
            ));
        };

        let parsed: Result<Box<[Grant]>, String> = grants.iter().map(Grant::parse).collect();
        parsed.map(Self).map_err(|fault| {
            Refusal::invalid_token(format!(
                "a grant in the token's claim 'floe_grants' {fault}"
            ))
        })
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.0.iter().all(only_reads)
    }

    pub(crate) fn check(
        &self,
        permission: Permission,
        topic: &str,
        target: Target<'_>,
    ) -> Result<(), Refusal> {
        let allows = |grant: &Grant| {
            grant.topic == topic && grant.allowed.contains(&permission) && grant.covers(target)
        };
        if self.0.iter().any(allows) {
            return Ok(());
        }

        let what = match target {
            Target::Key(key) => format!("the key '{}'", String::from_utf8_lossy(key)),
            Target::Prefix(prefix) => format!("the prefix '{}'", String::from_utf8_lossy(prefix)),
            Target::Keyless => "records without a key".to_owned(),
        };
        Err(denied(permission, &what, topic))
    }

    /// Refuses a post before its body is read, if no record could be allowed.
    pub(crate) fn check_any_write(&self, topic: &str) -> Result<(), Refusal> {
        let allows_changes = |grant: &Grant| grant.topic == topic && !only_reads(grant);
        if self.0.iter().any(allows_changes) {
            return Ok(());
        }

        Err(denied(Permission::Write, "any key", topic))
    }
}

fn only_reads(grant: &Grant) -> bool {
    grant
        .allowed
        .iter()
        .all(|&permission| permission == Permission::Read)
}

fn denied(permission: Permission, what: &str, topic: &str) -> Refusal {
    let reason = format!(
        "the token does not allow '{}' on {what} of the topic '{topic}'",
        permission.name()
    );
    Refusal::new(StatusCode::FORBIDDEN, "denied", reason)
}
