//! AlterUserScramCredentials: sets and deletes the passwords of users.
//!
//! The client sends a salted password, which would be enough to authenticate as the user. This node therefore
//! derives the SCRAM verification keys from the salted password, and replicates only those keys.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::{Access, AccessEdit, Mechanism, ScramRecord, Secret, UserName};
use floe_kafka_codec::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::ordering::CollectMap as _;

use super::describe_user_scram_credentials::mechanism_code;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text};
use crate::security::permissions::denied;

/// For each user, the edits to apply or the error.
type Outcomes = BTreeMap<String, Result<Vec<AccessEdit>, AdminError>>;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|one| one.name.clone());
    let set = request.upsertions.iter().map(|one| one.name.clone());
    let users: BTreeSet<String> = deleted.chain(set).collect();

    let outcomes = match alter(cx, request).await {
        Ok(outcomes) => outcomes,
        Err(error) => users
            .into_iter()
            .map(|user| (user, Err(error.clone())))
            .collect_map(),
    };

    let result = |(user, outcome)| {
        let (error_code, error_message) = code_and_text(&outcome);
        AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message,
        }
    };
    AlterUserScramCredentialsResponse {
        results: outcomes.into_iter().map(result).collect(),
        ..AlterUserScramCredentialsResponse::default()
    }
}

/// Applies the valid changes atomically. Each invalid change gets its own error.
async fn alter(
    cx: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> Result<Outcomes, AdminError> {
    let api = ApiKey::AlterUserScramCredentials;
    if !is_own_password(cx, &request) {
        cx.may_use(api).await.map_err(denied)?;
    }

    // Only a deletion depends on the stored credentials, so only a deletion waits for their newest version.
    let access = if request.deletions.is_empty() {
        cx.broker().access()
    } else {
        cx.broker().newest_access().await?
    };

    let mut outcomes = Outcomes::new();
    let mut seen = BTreeSet::new();
    let deletions = request.deletions.iter().map(|one| {
        let edit = deletion(&access, one);
        (one.name.clone(), one.mechanism, edit)
    });
    let upsertions = request.upsertions.iter().map(|one| {
        let edit = upsertion(one);
        (one.name.clone(), one.mechanism, edit)
    });

    for (name, mechanism, edit) in deletions.chain(upsertions) {
        let is_first = seen.insert((name.clone(), mechanism));
        let edit = if is_first {
            edit
        } else {
            Err(AdminError::new(
                KafkaError::DUPLICATE_RESOURCE,
                "a password cannot be altered twice in one request",
            ))
        };
        let outcome = outcomes.entry(name).or_insert_with(|| Ok(Vec::new()));
        match (outcome, edit) {
            (Ok(edits), Ok(edit)) => edits.push(edit),
            (outcome @ Ok(_), Err(error)) => *outcome = Err(error),
            (Err(_), _) => {}
        }
    }

    let with_upsertion: BTreeSet<_> = request.upsertions.iter().map(|one| &one.name).collect();
    for (name, outcome) in &outcomes {
        if let Err(error) = outcome {
            let is_set = with_upsertion.contains(name);
            let action = if is_set {
                "set_password"
            } else {
                "delete_credential"
            };
            cx.audit_refusal(action, format!("user '{name}'"), error);
        }
    }

    let edits: Vec<_> = outcomes.values().flatten().flatten().cloned().collect();
    if !edits.is_empty() {
        cx.broker().alter_access(&cx.principal, edits).await?;
    }
    Ok(outcomes)
}

/// Whether the request does nothing but set the password of the user who sent it. The broker decides whether
/// users may change their own password.
fn is_own_password(cx: &RequestContext, request: &AlterUserScramCredentialsRequest) -> bool {
    let mut names = request.upsertions.iter().map(|one| one.name.as_str());
    let own = cx.principal.user.as_ref();
    request.deletions.is_empty() && own.is_some_and(|own| names.all(|name| name == own.as_str()))
}

fn deletion(access: &Access, wanted: &ScramCredentialDeletion) -> Result<AccessEdit, AdminError> {
    let (user, mechanism) = (user(&wanted.name)?, mechanism(wanted.mechanism)?);
    let known = access.user(&user);
    if !known.is_some_and(|known| known.records.contains_key(&mechanism)) {
        let text = format!("user '{user}' has no password for {mechanism}");
        return Err(AdminError::new(KafkaError::RESOURCE_NOT_FOUND, text));
    }
    Ok(AccessEdit::RemovePassword { user, mechanism })
}

fn upsertion(wanted: &ScramCredentialUpsertion) -> Result<AccessEdit, AdminError> {
    let (user, mechanism) = (user(&wanted.name)?, mechanism(wanted.mechanism)?);
    let salted = Secret::new(&wanted.salted_password.0[..]);
    let iterations = u32::try_from(wanted.iterations).unwrap_or(0);
    let record = ScramRecord::from_salted(mechanism, &salted, &wanted.salt.0, iterations);
    if !record.is_sound(mechanism) || salted.len() != mechanism.key_bytes() {
        let text = format!(
            "a credential requires a salt and {} to {} iterations, not {}",
            ScramRecord::ITERATIONS_MIN,
            ScramRecord::ITERATIONS_MAX,
            wanted.iterations
        );
        return Err(unacceptable(text));
    }
    Ok(AccessEdit::SetPassword {
        user,
        mechanism,
        record,
    })
}

fn unacceptable(text: String) -> AdminError {
    AdminError::new(KafkaError::UNACCEPTABLE_CREDENTIAL, text)
}

fn user(name: &str) -> Result<UserName, AdminError> {
    UserName::new(name).map_err(|error| unacceptable(error.to_string()))
}

fn mechanism(code: i8) -> Result<Mechanism, AdminError> {
    let mut known = Mechanism::ALL.into_iter();
    let unknown = || {
        let text = format!("unknown SCRAM mechanism {code}");
        AdminError::new(KafkaError::UNSUPPORTED_SASL_MECHANISM, text)
    };
    known
        .find(|&one| mechanism_code(one) == code)
        .ok_or_else(unknown)
}
