//! Refuses a copy whose name would give its records more readers than the original has.
//!
//! ACLs belong to names, and a prefix or a wildcard can match the new name before anyone has thought about it.
//!
//! Invariant: where the ACLs do not show the answer, as for the members of a group, the copy is refused.

use floe_access::{Access, Acl, AclHost, Operation, Permission, Phase, ResourceKind, UserName};
use floe_model::TopicName;

use crate::error::Error;

/// The clients to which an ACL applies.
#[derive(Clone)]
struct Clients {
    /// `None` stands for every user.
    user: Option<UserName>,
    host: AclHost,
}

impl Clients {
    fn includes(&self, other: &Self) -> bool {
        let has_user = self.user.is_none() || self.user == other.user;
        has_user && (self.host == AclHost::Any || self.host == other.host)
    }

    /// The clients that may belong to both. The result can be too large, but never too small.
    fn overlap(&self, other: &Self) -> Option<Self> {
        let user = match (&self.user, &other.user) {
            (None, user) | (user, None) => user.clone(),
            (Some(one), Some(two)) if one == two || one.is_group() || two.is_group() => {
                Some(one.clone())
            }
            (Some(_), Some(_)) => return None,
        };

        Some(Self {
            user,
            host: self.host,
        })
    }
}

/// Who may read a topic.
#[derive(Default)]
struct Readers {
    allowed: Vec<Clients>,
    denied: Vec<Clients>,
}

impl Readers {
    fn of(acls: impl Iterator<Item = Acl>, allows_without_acls: bool, topic: &TopicName) -> Self {
        let mut readers = Self::default();
        let mut has_acls = false;

        for acl in acls {
            if acl.kind != ResourceKind::Topic || !acl.name.fits(topic.as_str()) {
                continue;
            }
            has_acls = true;
            if acl.operation.is_some_and(|it| it != Operation::Read) {
                continue;
            }

            let clients = Clients {
                user: acl.user,
                host: acl.host,
            };
            match acl.permission {
                Permission::Allow => readers.allowed.push(clients),
                Permission::Deny => readers.denied.push(clients),
            }
        }

        if allows_without_acls && !has_acls {
            readers.allowed.push(Clients {
                user: None,
                host: AclHost::Any,
            });
        }
        readers
    }

    fn denies(&self, clients: &Clients) -> bool {
        self.denied.iter().any(|it| it.includes(clients))
    }

    /// Some clients that are among these readers, and perhaps not among those of the `original`.
    fn beyond(&self, original: &Self) -> Option<Clients> {
        for allowed in self.allowed.iter().filter(|it| !self.denies(it)) {
            if !original.allowed.iter().any(|it| it.includes(allowed)) {
                return Some(allowed.clone());
            }

            let still_denied = original.denied.iter().filter(|it| !self.denies(it));
            let mut admitted = still_denied.filter_map(|denied| denied.overlap(allowed));
            if let Some(clients) = admitted.find(|it| !self.denies(it)) {
                return Some(clients);
            }
        }
        None
    }
}

/// Fails if the ACLs that are enforced now may let a client read `copy`, but not `original`.
pub(super) fn check(access: &Access, original: &TopicName, copy: &TopicName) -> Result<(), Error> {
    if access.phase() != Phase::Closed {
        return Ok(());
    }

    let readers_of = |topic| Readers::of(access.acls(), access.allows_without_rules(), topic);
    let Some(clients) = readers_of(copy).beyond(&readers_of(original)) else {
        return Ok(());
    };

    let who = match clients.user {
        Some(user) => user.principal(),
        None => "every user".to_owned(),
    };
    Err(Error::invalid_request(format!(
        "the ACLs would let {who} read '{copy}', but not always '{original}'; choose another name, or first deny reading '{copy}'"
    )))
}

#[cfg(test)]
mod tests {
    use floe_access::NamePattern;

    use super::*;

    /// Reads an ACL such as `+ann@10.0.0.1:orders*`. A user in capitals is a group.
    fn acl(text: &str) -> Acl {
        let (who, name) = text[1..].split_once(':').unwrap();
        let (user, host) = who.split_once('@').unwrap_or((who, "*"));

        Acl {
            kind: ResourceKind::Topic,
            name: match name.strip_suffix('*') {
                Some("") => NamePattern::Any,
                Some(prefix) => NamePattern::Prefix(prefix.to_owned()),
                None => NamePattern::Exactly(name.to_owned()),
            },
            user: match user {
                "*" => None,
                "TEAM" => Some(UserName::group(user).unwrap()),
                _ => Some(UserName::new(user).unwrap()),
            },
            permission: match &text[..1] {
                "+" => Permission::Allow,
                _ => Permission::Deny,
            },
            operation: Some(Operation::Read),
            host: host.parse().unwrap(),
        }
    }

    fn is_refused(acls: &str, allows_without_acls: bool) -> bool {
        let readers_of = |name: &str| {
            let topic = TopicName::new(name).unwrap();
            Readers::of(
                acls.split_whitespace().map(acl),
                allows_without_acls,
                &topic,
            )
        };
        readers_of("pay-old").beyond(&readers_of("pay")).is_some()
    }

    #[test]
    fn a_name_with_the_same_or_fewer_readers_is_accepted() {
        for acls in [
            "",
            "+ann:pay",
            "+ann:pay*",
            "+*:pay +ann@10.0.0.1:pay-old",
            "+ann:* -bob:pay",
            "+*:* -bob:pay*",
            "+bob:pay-* -bob:pay-old",
        ] {
            assert!(!is_refused(acls, false), "{acls}");
        }
        assert!(!is_refused("+ann:pay-old", true));
    }

    #[test]
    fn a_name_with_another_reader_is_refused() {
        for acls in [
            "+bob:pay-*",
            "+ann:pay +*:pay-old",
            "+ann@10.0.0.1:pay +ann:pay-old",
            "+*:* -bob:pay",
            "+ann:* -TEAM:pay",
            "+TEAM:* -bob:pay",
            "+*:* -bob:pay -bob@10.0.0.1:pay-old",
        ] {
            assert!(is_refused(acls, false), "{acls}");
        }
        assert!(is_refused("+ann:pay", true));
    }
}
