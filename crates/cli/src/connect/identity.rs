//! Records how a command connects and authenticates, for messages that depend on it.

use floe_access::UserName;
use floe_client::{AccessReport, Phase};

use crate::connect::target::{Login, Trust};

/// The principal of a command, as far as the command knows it.
pub(crate) enum Caller {
    Anonymous,
    /// The local administrator.
    Local,
    /// A user with a password.
    User(UserName),
    /// The holder of a certificate or a token, from which the nodes derive the name.
    Unnamed,
}

/// How a command connects and authenticates. It holds no secrets.
#[derive(Clone)]
pub(crate) struct Identity {
    /// Whether the connection uses TLS.
    pub(crate) is_tls: bool,
    /// The user who authenticates with a password.
    user: Option<String>,
    /// Whether the command presents a client certificate or a token, either of which names the user.
    has_certificate_or_token: bool,
    is_local: bool,
}

impl Identity {
    pub(super) fn of(trust: Option<&Trust>, login: Option<&Login>) -> Self {
        Self {
            is_tls: trust.is_some(),
            user: match login {
                Some(Login::User(user, _)) => Some(user.clone()),
                Some(Login::Local(_) | Login::Token(_)) | None => None,
            },
            has_certificate_or_token: matches!(trust, Some(Trust::Authority { own: Some(_), .. }))
                || matches!(login, Some(Login::Token(_))),
            is_local: matches!(login, Some(Login::Local(_))),
        }
    }

    pub(crate) fn caller(&self) -> Caller {
        let user = self.user.as_deref().and_then(|it| UserName::new(it).ok());
        match user {
            Some(user) => Caller::User(user),
            None if self.is_local => Caller::Local,
            None if self.has_certificate_or_token => Caller::Unnamed,
            None => Caller::Anonymous,
        }
    }

    /// Whether ACLs may hide topics from this principal. They never apply to the local administrator, and an anonymous
    /// client can connect only if they are not enforced. `report` rules out more cases, but requesting it needs the
    /// Describe permission on the cluster, and a denial appears in the audit log.
    pub(crate) fn may_miss_topics(&self, report: Option<&AccessReport>) -> bool {
        let is_exempt = report.is_some_and(|report| {
            let mut superusers = report.users.iter().filter(|user| user.is_superuser);
            report.phase != Phase::Closed
                || superusers.any(|user| self.user.as_deref() == Some(user.name.as_str()))
        });
        (self.user.is_some() || self.has_certificate_or_token) && !is_exempt
    }
}

#[cfg(test)]
mod tests {
    use floe_client::NodeId;

    use super::*;

    #[test]
    fn topics_are_hidden_only_from_users_and_only_if_acls_are_enforced() {
        let report = |phase| AccessReport {
            answered_by: NodeId(1),
            phase,
            allows_without_rules: false,
            users: Vec::new(),
            rules: Vec::new(),
            quotas: Vec::new(),
            let_through: Vec::new(),
            unguarded: Vec::new(),
        };
        let mut identity = Identity::of(None, None);
        assert!(!identity.may_miss_topics(None));
        identity.user = Some("bob".to_owned());
        assert!(identity.may_miss_topics(None));
        assert!(identity.may_miss_topics(Some(&report(Phase::Closed))));
        assert!(!identity.may_miss_topics(Some(&report(Phase::Prepared))));
    }
}
