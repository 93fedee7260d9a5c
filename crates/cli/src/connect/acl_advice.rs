//! The advice for TLS, authentication and authorization failures.
//!
//! A denial names only the first missing permission. Commands such as `floe produce` and `floe consume` know
//! all the permissions that they need, so they suggest one `floe acl add` command that grants them all.

use floe_access::RequiredPermission;
use floe_broker::ReceivedDenial;
use floe_client::{AccessFault, CertificateFault, Error, TlsError};
use floe_process::program::quoted;

use crate::arguments::{here, typed};
use crate::commands::security::acl;

const REVOKED_ADVICE: &str = "issue a new client certificate:  floe cert client --help";
const TOKEN_ADVICE: &str = "connect over TLS with a current token:  --ca FILE --token-file FILE,  or check the \
                            node's oauth settings:  floe config show";

/// The options of `floe acl add` that grant everything a command needs.
#[derive(Clone)]
pub(crate) struct NeededAcls(String);

impl NeededAcls {
    /// The ACLs for producing to `topic`.
    pub(crate) fn to_produce(topic: &str) -> Self {
        Self(format!("--producer --topic {}", quoted(topic)))
    }

    /// The ACLs for consuming from `topics`, as a member of `group` if one is given.
    pub(crate) fn to_consume(topics: &[impl AsRef<str>], group: Option<&str>) -> Self {
        let topics = topics.iter().map(|topic| quoted(topic.as_ref()));
        let topics = topics.collect::<Vec<_>>().join(" --topic ");
        Self(match group {
            Some(group) => format!("--consumer --topic {topics} --group {}", quoted(group)),
            // `--consumer` requires a group, and Read implies Describe.
            None => format!("--operation Read --topic {topics}"),
        })
    }

    /// The ACLs for aborting the transaction of `id`, or the orphaned ones. Write and Alter imply Describe.
    pub(crate) fn to_abort(id: Option<&str>) -> Self {
        Self(match id {
            Some(id) => format!("--operation Write --transactional-id {}", quoted(id)),
            None => "--operation Alter --cluster".to_owned(),
        })
    }

    /// The ACLs for claiming a node's turn to stop. Alter implies Describe.
    pub(crate) fn to_stop() -> Self {
        Self("--operation Alter --cluster".to_owned())
    }

    /// The advice for `error`, if it reports that a user lacks a permission or that a token or certificate was rejected.
    pub(crate) fn advice(&self, error: &Error) -> Option<String> {
        if error.is_token_rejected() {
            return Some(TOKEN_ADVICE.to_owned());
        }
        if error
            .tls()
            .is_some_and(TlsError::is_own_certificate_revoked)
        {
            return Some(REVOKED_ADVICE.to_owned());
        }
        if error.access() != Some(AccessFault::Denied) {
            return None;
        }
        self.advice_for(&error.detail()?.to_string())
    }

    fn advice_for(&self, denial: &str) -> Option<String> {
        let denial = ReceivedDenial::from_wire(denial)?;
        Some(allow(denial.user, &self.0))
    }
}

/// The advice for an authentication or authorization failure.
pub(super) fn access_advice(fault: AccessFault, error: &Error, server: &str) -> Option<String> {
    match fault {
        AccessFault::LoginRequired if typed("--user").is_some() || std::env::var_os("FLOE_USER").is_some() => Some(
            "this listener may not accept passwords; use a certificate:  --cert FILE,  or single sign-on:  --token-file FILE"
                .to_owned(),
        ),
        AccessFault::LoginRequired => Some(format!(
            "authenticate:  --user NAME --password-file FILE{},  or with single sign-on:  --token-file FILE",
            here(server)
        )),
        AccessFault::LoginFailed if error.is_token_rejected() => Some(TOKEN_ADVICE.to_owned()),
        AccessFault::LoginFailed if typed("--local").is_some() => Some(
            "only the node that owns the directory accepts --local; for a command that contacts other nodes, use:  \
             --server HOST:PORT --user NAME"
                .to_owned(),
        ),
        AccessFault::LoginFailed => Some(
            "a superuser can reset the password:  floe user passwd NAME,  and so can a node's \
             local administrator:  --local DATA_DIR"
                .to_owned(),
        ),
        AccessFault::Denied => rule_advice(&error.detail()?.to_string()),
        _ => None,
    }
}

/// Builds the `floe acl add` command that would allow the operation named in a denial message.
fn rule_advice(denial: &str) -> Option<String> {
    let denial = ReceivedDenial::from_wire(denial)?;
    let permission = denial.permission?;

    let operation = permission.operation();
    let resource = match permission {
        RequiredPermission::On(_, resource) => acl::flag_of(resource),
        _ => "--topic NAME".to_owned(),
    };
    Some(allow(
        denial.user,
        &format!("--operation {operation} {resource}"),
    ))
}

/// The advice for a failed TLS connection.
pub(super) fn tls_advice(error: &TlsError) -> &'static str {
    match error {
        _ if error.is_own_certificate_revoked() => REVOKED_ADVICE,
        TlsError::NotTls | TlsError::Io(_) => {
            "this port may not use TLS; enable it on the node (tls.client), or omit --ca"
        }
        TlsError::Certificate(CertificateFault::Expired { .. }) => {
            "renew the certificate on the machine that has the CA:  floe cert node --help"
        }
        TlsError::Certificate(CertificateFault::NotYetValid { .. }) => {
            "a clock may be wrong; check this machine's:  timedatectl"
        }
        TlsError::Certificate(CertificateFault::UnknownAuthority) => {
            "pass the CA that issued the certificate:  --ca FILE"
        }
        TlsError::Certificate(CertificateFault::WrongName { .. }) => {
            "connect with a name in the certificate:  --server NAME:PORT,  or issue a \
             certificate for this name:  floe cert node --help"
        }
        TlsError::Certificate(CertificateFault::Other { .. }) => {
            "issue a new certificate for the node:  floe cert node --help"
        }
        TlsError::Timeout | TlsError::Refused { .. } | TlsError::Protocol { .. } => {
            "check the node's log, and that this is its client port (listeners.client, 9192 by default)"
        }
    }
}

/// The advice to run `floe acl add` with `options` for `user`.
fn allow(user: &str, options: &str) -> String {
    format!(
        "unless a deny ACL matches, a superuser can allow it:  floe acl add --allow {} {options}",
        quoted(user)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_denial_suggests_all_needed_acls() {
        let denial = "User:bob is not allowed: Describe on topic 'u'";
        let cases = [
            (
                NeededAcls::to_abort(Some("p")),
                "--operation Write --transactional-id p",
            ),
            (NeededAcls::to_abort(None), "--operation Alter --cluster"),
            (NeededAcls::to_produce("u"), "--producer --topic u"),
            (
                NeededAcls::to_consume(&["u", "v"], None),
                "--operation Read --topic u --topic v",
            ),
            (
                NeededAcls::to_consume(&["u"], Some("g")),
                "--consumer --topic u --group g",
            ),
        ];
        for (needed, options) in cases {
            let advice = needed.advice_for(denial).unwrap();
            let command = format!("floe acl add --allow bob {options}");
            assert!(advice.ends_with(&command), "{advice}");
        }
    }
}
