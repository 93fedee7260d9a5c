//! Turns client errors into messages with an exit code and advice for the user.

use std::time::Duration;

use floe_admin::health::FindingRow;
use floe_client::{Error, ErrorCode, ErrorKind, FailureDetail, TopicName};
use floe_env::Env;
use floe_process::failure::{CommandError, ExitStatus};
use futures::future::select_ok;

use crate::arguments::{DEFAULT_SERVER, here};
use crate::connect::acl_advice::{access_advice, tls_advice};

/// The timeout for checking whether a host name resolves. The timeout is short because the results of earlier lookups
/// are cached.
const RESOLVED_TIMEOUT: Duration = Duration::from_millis(500);

/// The exit code for a kind of error. `other` is used for kinds that have no specific code.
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

pub(super) fn describe(error: &Error, server: &str, other: ExitStatus) -> CommandError {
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
            "free some space; find the full disk:  floe cluster status{}",
            here(server)
        );
        return shown.at(format!("asked {server}")).next(next);
    }
    if error.code() == Some(ErrorCode::StorageFailed) {
        let next = format!(
            "pass more nodes with --server, and check this one:  floe doctor{}",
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
            .next("check this program's version:  floe --version"),
        ErrorKind::NotFound => shown.at(format!("on {server}")).next(all_topics(server)),
        _ => shown.at(format!("on {server}")),
    }
}

/// The error's message, followed by the message of each source error whose text is not already included.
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

pub(super) fn see_status(server: &str) -> String {
    format!("check the cluster:  floe cluster status{}", here(server))
}

pub(super) fn all_topics(server: &str) -> String {
    format!("list the topics:  floe topic list{}", here(server))
}

/// Explains why the connection to the cluster failed.
pub(crate) fn not_connected(error: &Error, server: &str) -> CommandError {
    if error.is_tls_required() {
        return describe(error, server, ExitStatus::Failed)
            .next("pass the CA that issued the nodes' certificates:  --ca FILE");
    }
    if let Some(fault) = error.tls() {
        return describe(error, server, ExitStatus::Failed).next(tls_advice(fault));
    }
    if error.access().is_some() {
        return describe(error, server, ExitStatus::Failed);
    }
    match error.kind() {
        _ if error.is_wrong_port() => describe(error, server, ExitStatus::Unavailable)
            .next("use the node's client port (listeners.client, 9192 by default)"),
        // No request has been sent yet, so the invalid input must be the address.
        ErrorKind::InvalidInput => CommandError::usage(with_sources(error))
            .next("pass the address of a node:  floe cluster status --server HOST:PORT"),
        // An `Unavailable` error that carries no error code means that no node answered at all.
        ErrorKind::Unavailable if error.code().is_none() => nobody_at(server, with_sources(error)),
        _ => describe(error, server, ExitStatus::Unavailable),
    }
}

/// The error for a cluster that was not found within `limit`.
pub(super) async fn timed_out(env: &Env, server: &str, limit: Duration) -> CommandError {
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

pub(super) fn not_formed(finding: FindingRow, server: &str) -> CommandError {
    let error = CommandError::new(ExitStatus::Unavailable, finding.what);
    error.at(format!("asked {server}")).next(finding.advice)
}

fn nobody_at(server: &str, what: String) -> CommandError {
    let error = CommandError::new(ExitStatus::Unavailable, what).at(format!("asked {server}"));
    match server {
        DEFAULT_SERVER => error.next("start a local cluster:  floe dev,  or connect to yours:  --server HOST:PORT"),
        _ => error.next(
            "check that the node is running, or try another one:  floe cluster status --server HOST:PORT",
        ),
    }
}

/// The suggested next step for a refused request. `here` holds the connection flags to append to a command.
fn advice(detail: &FailureDetail, topic: Option<&str>, here: &str) -> Option<String> {
    let topic = topic.unwrap_or("TOPIC");
    match detail {
        FailureDetail::BatchSize { limit_bytes, .. } if *limit_bytes == 8 << 20 => Some(
            "send smaller records; more than 8 MiB needs a higher max.message.bytes, and nodes with a limits.memory \
             of at least 512 MiB".to_owned(),
        ),
        FailureDetail::BatchSize { size_bytes, .. } => Some(format!(
            "send smaller records, or raise the limit:  floe topic alter {topic} --set \
             max.message.bytes={size_bytes}{here}"
        )),
        FailureDetail::Replication { .. } => {
            Some(format!("see the nodes:  floe cluster nodes{here}"))
        }
        FailureDetail::OffsetRange { .. } => Some(format!(
            "see the valid offsets:  floe topic describe {topic}{here}"
        )),
        FailureDetail::ProduceInProgress { .. } => {
            Some("try again, or send more slowly".to_owned())
        }
        // The message itself explains these failures.
        FailureDetail::Batch { .. }
        | FailureDetail::Records { .. }
        | FailureDetail::UnknownSetting { .. }
        | FailureDetail::SettingNotANumber { .. }
        | FailureDetail::SettingOutOfRange { .. }
        | FailureDetail::SettingNotAChoice { .. }
        | FailureDetail::Partitions { .. }
        | FailureDetail::Token { .. }
        | FailureDetail::Generation { .. }
        | FailureDetail::Member { .. }
        | FailureDetail::Members { .. }
        | FailureDetail::Waited { .. }
        | FailureDetail::Reason(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_too_large_batch_is_answered_with_the_command_that_allows_it() {
        let detail = FailureDetail::BatchSize {
            size_bytes: 2_000_000,
            limit_bytes: 1_048_576,
        };
        let expected = "send smaller records, or raise the limit:  floe topic alter orders --set \
         max.message.bytes=2000000 --server db1:9192";
        let advised = advice(&detail, Some("orders"), " --server db1:9192");
        assert_eq!(advised.as_deref(), Some(expected));
    }
}
