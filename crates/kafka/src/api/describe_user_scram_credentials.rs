//! DescribeUserScramCredentials: lists the SCRAM mechanisms and iteration counts of users, without
//! any secrets.

use std::collections::BTreeSet;

use floe_access::{Access, Mechanism, User, UserName};
use floe_kafka_codec::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, ScramCredentialInfo,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, repeated};
use crate::security::permissions::denied;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    match describe(cx, request).await {
        Ok(results) => DescribeUserScramCredentialsResponse {
            results,
            ..DescribeUserScramCredentialsResponse::default()
        },
        Err(AdminError { code, message }) => DescribeUserScramCredentialsResponse {
            error_code: code,
            error_message: Some(message),
            ..DescribeUserScramCredentialsResponse::default()
        },
    }
}

async fn describe(
    cx: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> Result<Vec<DescribeUserScramCredentialsResult>, AdminError> {
    let api = ApiKey::DescribeUserScramCredentials;
    cx.may_use(api).await.map_err(denied)?;

    let access = if cx.is_open() {
        cx.broker().access()
    } else {
        cx.broker().newest_access().await?
    };

    let Some(named) = request.users.filter(|users| !users.is_empty()) else {
        let with_password = access.users().filter(|(_, user)| !user.records.is_empty());
        return Ok(with_password
            .map(|(name, user)| found(name.as_str(), user))
            .collect());
    };

    let repeated = repeated(named.iter().map(|user| user.name.clone()));
    let names: BTreeSet<String> = named.into_iter().map(|user| user.name).collect();
    let named = names.into_iter().map(|name| {
        if repeated.contains(&name) {
            let text = format!("user '{name}' is named more than once");
            return failed(name, KafkaError::DUPLICATE_RESOURCE, text);
        }
        one(&access, name)
    });
    Ok(named.collect())
}

fn one(access: &Access, name: String) -> DescribeUserScramCredentialsResult {
    let known = UserName::new(name.as_str()).ok();
    let known = known.and_then(|name| access.user(&name));
    match known.filter(|user| !user.records.is_empty()) {
        Some(user) => found(&name, user),
        None => {
            let text = format!("there is no user '{name}'");
            failed(name, KafkaError::RESOURCE_NOT_FOUND, text)
        }
    }
}

fn failed(user: String, error_code: KafkaError, why: String) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult {
        user,
        error_code,
        error_message: Some(why),
        ..DescribeUserScramCredentialsResult::default()
    }
}

fn found(name: &str, user: &User) -> DescribeUserScramCredentialsResult {
    let info =
        |(&mechanism, record): (&Mechanism, &floe_access::ScramRecord)| ScramCredentialInfo {
            mechanism: mechanism_code(mechanism),
            iterations: i32::try_from(record.iterations).unwrap_or(i32::MAX),
        };
    DescribeUserScramCredentialsResult {
        user: name.to_owned(),
        credential_infos: user.records.iter().map(info).collect(),
        ..DescribeUserScramCredentialsResult::default()
    }
}

/// Kafka's number of a mechanism.
pub(super) fn mechanism_code(mechanism: Mechanism) -> i8 {
    match mechanism {
        Mechanism::ScramSha256 => 1,
        Mechanism::ScramSha512 => 2,
    }
}
