//! The users, ACLs and quotas of a cluster, and the authorization decisions based on them.
//!
//! A cluster is *open* until it has a superuser. It is then *prepared*: clients can authenticate, but ACLs are not
//! enforced yet. A *closed* cluster requires authentication and enforces ACLs.
//!
//! Invariant: once a superuser with a password exists, at least one always exists.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha512;

use crate::acl_index::{ACLS_MAX, AclIndex, Verdict};
use crate::edit::TooMany;
use crate::quota::Quotas;
use crate::size;
use crate::users::Users;
use crate::{
    AccessChange, AccessEdit, Acl, AclEdit, ClientQuota, EditRefusal, FoundRecord, Mechanism,
    NamePattern, Operation, Principal, QuotaEntity, QuotaKey, QuotaName, QuotaRate,
    RequiredPermission, Resource, ResourceKind, ScramRecord, UserName,
};

/// The maximum number of users in a cluster.
pub const USERS_MAX: usize = 100_000;
/// The maximum number of users while the cluster is below feature level 5. Such a cluster may contain older versions of
/// Floe, and all nodes must enforce the same limit.
pub const USERS_MAX_BEFORE_LEVEL_5: usize = 10_000;
/// The maximum number of entities with quotas.
pub const QUOTAS_MAX: usize = 10_000;
/// The maximum length in bytes of a resource name in an ACL, or of an entity name in a quota.
const NAME_BYTES_MAX: usize = 1024;
/// The salt length of the decoy (fake) credential for an unknown user, if the cluster has no real credential to
/// imitate.
const SALT_BYTES: usize = 16;

/// The stage of access control that a cluster has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No superuser exists, and every client has full access.
    Open,
    /// ACLs are not enforced, but requests that they would deny are counted. Only superusers can change users and
    /// ACLs.
    Prepared,
    /// Clients must authenticate, and ACLs are enforced.
    Closed,
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The SCRAM credentials by mechanism. Empty for a user who authenticates only with a certificate.
    pub records: BTreeMap<Mechanism, ScramRecord>,
    /// Whether the user has full access regardless of ACLs.
    pub is_superuser: bool,
}

/// The access control state of a cluster.
///
/// This struct is a section of the metadata snapshot, so its encoded fields must not change. New state needs a new
/// section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    version: u64,
    is_closed: bool,
    allows_without_rules: bool,
    had_users: bool,
    /// The secret from which decoy credentials for unknown users are derived. It is set once.
    seed: [u8; 32],
    users: Users,
    acls: AclIndex,
    quotas: Quotas,
    /// The estimated memory of the ACLs and quotas. [`Self::with_range_acls`] restores it.
    #[serde(skip)]
    rules_bytes: usize,
}

floe_model::replicated_fields! {
    Access {
        version: Users | Acls | Quotas,
        is_closed: Enforcement,
        allows_without_rules: Enforcement,
        had_users: Users,
        seed: Users,
        users: Users,
        acls: Acls,
        quotas: Quotas,
    }
    derived { rules_bytes }
}

impl Access {
    /// A counter that increases with every change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The cluster's stage of access control: open (no superuser exists), prepared (a superuser exists, but ACLs are
    /// not enforced) or closed (authentication is required and ACLs are enforced).
    #[must_use]
    pub fn phase(&self) -> Phase {
        match () {
            () if self.is_closed => Phase::Closed,
            () if self.users.has_superuser() => Phase::Prepared,
            () => Phase::Open,
        }
    }

    /// Whether the cluster ever had a user.
    #[must_use]
    pub fn had_users(&self) -> bool {
        self.had_users
    }

    /// Whether every authenticated user has full access to resources that no ACL matches.
    #[must_use]
    pub fn allows_without_rules(&self) -> bool {
        self.allows_without_rules
    }

    /// Every user, by name.
    pub fn users(&self) -> impl Iterator<Item = (&UserName, &User)> {
        self.users.iter()
    }

    /// One user.
    #[must_use]
    pub fn user(&self, name: &UserName) -> Option<&User> {
        self.users.get(name)
    }

    /// Every ACL.
    pub fn acls(&self) -> impl Iterator<Item = Acl> {
        self.acls.iter()
    }

    /// The ACLs for address ranges. The serialized form of this state omits them, so a snapshot must store them
    /// separately.
    #[must_use]
    pub fn range_acls(&self) -> Vec<Acl> {
        self.acls.iter_ranges().collect()
    }

    /// The numbers of users, of ACLs, and of entities with quotas.
    #[must_use]
    pub fn counts(&self) -> [usize; 3] {
        [self.users.len(), self.acls.len(), self.quotas.len()]
    }

    /// The estimated memory of all users, ACLs and quotas.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.users.size_bytes() + self.rules_bytes
    }

    /// Completes a deserialized state with the result of [`Self::range_acls`].
    #[must_use]
    pub fn with_range_acls(mut self, acls: Vec<Acl>) -> Self {
        for acl in acls {
            self.acls.add(acl);
        }
        let acls = self.acls().map(|acl| size::of_acl(&acl));
        let quotas = self.quotas().map(|(entity, _)| size::of_quota(entity));
        self.rules_bytes = acls.chain(quotas).sum();
        self
    }

    /// Whether any quota is set.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }

    /// Every quota, by entity.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, QuotaRate>)> {
        self.quotas.iter()
    }

    /// The quota that applies to a client.
    #[must_use]
    pub fn client_quota(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<ClientQuota> {
        self.quotas.of_client(key, user, client_id)
    }

    /// The maximum number of new connections per second from an address.
    #[must_use]
    pub fn connection_rate(&self, address: IpAddr) -> Option<QuotaRate> {
        self.quotas.of_address(address.to_canonical())
    }

    /// Whether the principal is a superuser or the local administrator. A token never makes its holder a superuser,
    /// because the identity provider chooses names without regard to the cluster's own users.
    #[must_use]
    pub fn is_superuser(&self, principal: &Principal) -> bool {
        if principal.token.is_some() {
            return false;
        }
        let user = principal
            .user
            .as_ref()
            .and_then(|name| self.users.get(name));
        principal.is_local_administrator || user.is_some_and(|user| user.is_superuser)
    }

    /// Whether any ACL denies the principal an operation because of its address.
    #[must_use]
    pub fn denies_by_address(&self, principal: &Principal) -> bool {
        !self.is_superuser(principal) && self.acls.denies_by_address(principal)
    }

    /// Whether the ACLs grant the permission, regardless of whether they are enforced yet. An anonymous client has
    /// no permissions.
    #[must_use]
    pub fn grants(&self, principal: &Principal, required: RequiredPermission<'_>) -> bool {
        match required {
            RequiredPermission::On(operation, resource) => self.may(principal, operation, resource),
            RequiredPermission::OnResourceOrCluster(operation, resource) => {
                self.may(principal, operation, resource)
                    || self.may(principal, operation, Resource::Cluster)
            }
            RequiredPermission::DeleteTopic(name) => {
                let on_topic = |operation| self.may(principal, operation, Resource::Topic(name));
                (on_topic(Operation::Delete) && on_topic(Operation::Describe))
                    || self.may(principal, Operation::Delete, Resource::Cluster)
            }
            RequiredPermission::OnAny(operation, kind) => {
                self.may_with_any(principal, operation, kind)
            }
        }
    }

    /// Whether the ACLs allow an operation on a resource.
    #[must_use]
    pub fn may(&self, principal: &Principal, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_allowed(principal, || {
            self.acls.authorize(principal, operation, resource)
        })
    }

    /// Whether a deny ACL forbids an operation on a resource. For a superuser, this is true too although it has no effect.
    #[must_use]
    pub fn denies(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.acls.denies(principal, operation, resource)
    }

    /// Whether the ACLs allow an operation on at least one resource of a type.
    #[must_use]
    pub fn may_with_any(
        &self,
        principal: &Principal,
        operation: Operation,
        kind: ResourceKind,
    ) -> bool {
        self.is_allowed(principal, || {
            self.acls.authorize_any(principal, operation, kind)
        })
    }

    fn is_allowed(&self, principal: &Principal, verdict: impl FnOnce() -> Verdict) -> bool {
        if self.is_superuser(principal) {
            return true;
        }
        principal.user.is_some()
            && match verdict() {
                Verdict::Allowed => true,
                Verdict::Denied => false,
                Verdict::NoAcls => self.allows_without_rules,
            }
    }

    /// Whether the principal may make this change to users, ACLs or quotas.
    ///
    /// Until ACLs are enforced, only superusers can change users and ACLs, so that an anonymous client cannot leave a
    /// back door. Once ACLs are enforced, the Alter permission on the cluster allows changing ACLs, and users other
    /// than superusers.
    ///
    /// Anonymous clients can change quotas only while no superuser exists.
    #[must_use]
    pub fn may_change(&self, principal: &Principal, change: &AccessChange) -> bool {
        if self.is_superuser(principal) {
            return true;
        }
        let is_of_superuser = |name| self.users.get(name).is_some_and(|user| user.is_superuser);
        let is_closed = self.is_closed;
        let may = |operation| self.may(principal, operation, Resource::Cluster);
        let AccessChange::Plain(edit) = change else {
            return is_closed && may(Operation::Alter);
        };
        match edit {
            AccessEdit::SetQuota { .. } if is_closed => may(Operation::AlterConfigs),
            AccessEdit::SetQuota { .. } => principal.user.is_some() || self.phase() == Phase::Open,
            AccessEdit::AddRule(_) | AccessEdit::RemoveRule(_) => {
                is_closed && may(Operation::Alter)
            }
            AccessEdit::SetPassword { user, .. }
            | AccessEdit::RemovePassword { user, .. }
            | AccessEdit::RemoveUser { user } => {
                is_closed && may(Operation::Alter) && !is_of_superuser(user)
            }
            AccessEdit::SetSuperuser { .. }
            | AccessEdit::SetClosed { .. }
            | AccessEdit::SetWithoutRules { .. }
            | AccessEdit::OnlyFirst => false,
        }
    }

    /// The credential against which to verify a password. If the user or the credential does not exist, the result is a
    /// fake credential (a decoy), so that clients cannot discover user names. The decoy for a given name is always the
    /// same, and resembles the real credentials.
    #[must_use]
    pub fn scram_record(&self, name: &str, mechanism: Mechanism) -> FoundRecord {
        let user = UserName::new(name).ok();
        let user = user.and_then(|name| self.users.get(&name));
        match user.and_then(|user| user.records.get(&mechanism)) {
            Some(record) => FoundRecord {
                record: record.clone(),
                is_known: true,
            },
            None => FoundRecord {
                record: self.decoy(name, mechanism),
                is_known: false,
            },
        }
    }

    fn decoy(&self, name: &str, mechanism: Mechanism) -> ScramRecord {
        let usual = self.users.usual_salt(mechanism);
        let (iterations, salt_bytes, is_text) =
            usual.unwrap_or((ScramRecord::ITERATIONS_MIN, SALT_BYTES, false));
        let random = |purpose: u8| {
            let mut mac = <Hmac<Sha512>>::new_from_slice(&self.seed).expect("any length is a key");
            mac.update(&[purpose, mechanism.key_bytes() as u8]);
            mac.update(name.as_bytes());
            mac.finalize().into_bytes().to_vec()
        };
        let letter = |byte: u8| b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(byte) % 36];
        let mut salt = random(0);
        salt.truncate(salt_bytes);
        if is_text {
            salt.iter_mut().for_each(|byte| *byte = letter(*byte));
        }
        let key = |purpose| {
            let mut key = random(purpose);
            key.truncate(mechanism.key_bytes());
            key
        };
        ScramRecord {
            salt,
            iterations,
            stored_key: key(1),
            server_key: key(2),
        }
    }

    /// Returns the users, ACLs and quotas after applying all `edits`. `seed` is random bytes from which decoy
    /// credentials for unknown users are derived. Only the seed of the cluster's first change is kept.
    ///
    /// # Errors
    /// The first edit that is refused.
    pub fn edited<E: Into<AccessChange>>(
        &self,
        edits: Vec<E>,
        seed: [u8; 32],
    ) -> Result<Self, EditRefusal> {
        self.edited_within(edits, seed, USERS_MAX)
    }

    /// Like [`Self::edited`], with a different limit on the number of users.
    ///
    /// # Errors
    /// The first edit that is refused.
    pub fn edited_within<E: Into<AccessChange>>(
        &self,
        edits: Vec<E>,
        seed: [u8; 32],
        users_max: usize,
    ) -> Result<Self, EditRefusal> {
        let mut next = self.clone();
        if next.version == 0 {
            next.seed = seed;
        }
        next.version += 1;
        let mut is_founding = false;
        for edit in edits {
            match edit.into() {
                AccessChange::Plain(edit) => {
                    is_founding |= edit == AccessEdit::OnlyFirst;
                    next.apply(edit)?;
                }
                AccessChange::Range(AclEdit::Add(acl)) => next.add_acl(acl)?,
                AccessChange::Range(AclEdit::Remove(acl)) => next.remove_acl(acl),
            }
        }
        next.had_users |= !next.users.is_empty();
        let too_many = |what, max| Err(EditRefusal::TooMany { what, max });
        match () {
            () if next.users.len() > users_max => too_many(TooMany::Users, users_max),
            () if next.acls.len() > ACLS_MAX => too_many(TooMany::Rules, ACLS_MAX),
            () if next.quotas.len() > QUOTAS_MAX => too_many(TooMany::Quotas, QUOTAS_MAX),
            () if self.has_administrator() && !next.has_administrator() => {
                Err(EditRefusal::LastSuperuser)
            }
            // Enforcing ACLs requires a superuser, except in a new cluster. There, the local administrator (a client
            // with the key from a node's data directory) creates the first superuser afterwards.
            () if next.is_closed
                && !(self.is_closed || is_founding || next.has_administrator()) =>
            {
                Err(EditRefusal::NoSuperuser)
            }
            () => Ok(next),
        }
    }

    fn has_administrator(&self) -> bool {
        self.users.has_superuser_with_password()
    }

    fn add_acl(&mut self, acl: Acl) -> Result<(), EditRefusal> {
        check_resource_name(&acl.name)?;
        let (count, bytes) = (self.acls.len(), size::of_acl(&acl));
        self.acls.add(acl);
        self.rules_bytes += (self.acls.len() - count) * bytes;
        Ok(())
    }

    fn remove_acl(&mut self, acl: Acl) {
        let (count, bytes) = (self.acls.len(), size::of_acl(&acl));
        self.acls.remove(acl);
        self.rules_bytes -= (count - self.acls.len()) * bytes;
    }

    fn apply(&mut self, edit: AccessEdit) -> Result<(), EditRefusal> {
        match edit {
            AccessEdit::SetPassword {
                user,
                mechanism,
                record,
            } => {
                if !record.is_sound(mechanism) {
                    return Err(EditRefusal::UnsoundRecord { user, mechanism });
                }
                self.users.update(user, |user| {
                    user.records.insert(mechanism, record);
                });
            }
            AccessEdit::RemovePassword { user, mechanism } => self.users.update(user, |user| {
                user.records.remove(&mechanism);
            }),
            AccessEdit::RemoveUser { user } => self.users.remove(&user),
            AccessEdit::SetSuperuser { user, is_superuser } => {
                self.users
                    .update(user, |user| user.is_superuser = is_superuser);
            }
            AccessEdit::AddRule(rule) => self.add_acl(rule.into())?,
            AccessEdit::RemoveRule(rule) => self.remove_acl(rule.into()),
            AccessEdit::SetClosed { is_closed } => self.is_closed = is_closed,
            AccessEdit::SetWithoutRules { is_allowed } => self.allows_without_rules = is_allowed,
            AccessEdit::SetQuota { entity, key, rate } => {
                check_quota(&entity, key)?;
                let (count, bytes) = (self.quotas.len(), size::of_quota(&entity));
                self.quotas.set(&entity, key, rate);
                self.rules_bytes = self.rules_bytes + self.quotas.len() * bytes - count * bytes;
            }
            AccessEdit::OnlyFirst if self.had_users => return Err(EditRefusal::HadUsers),
            AccessEdit::OnlyFirst => {}
        }
        Ok(())
    }
}

fn check_resource_name(pattern: &NamePattern) -> Result<(), EditRefusal> {
    match pattern {
        NamePattern::Exactly(name) | NamePattern::Prefix(name)
            if name.is_empty() || name.len() > NAME_BYTES_MAX =>
        {
            let max = NAME_BYTES_MAX;
            Err(EditRefusal::RuleName { max })
        }
        NamePattern::Any | NamePattern::Exactly(_) | NamePattern::Prefix(_) => Ok(()),
    }
}

fn check_quota(entity: &QuotaEntity, key: QuotaKey) -> Result<(), EditRefusal> {
    if !entity.takes(key) {
        return Err(EditRefusal::QuotaOfOthers { key });
    }
    let QuotaEntity::Client { user, client_id } = entity else {
        return Ok(());
    };
    let names = || [user, client_id].into_iter().flatten();
    let is_long =
        |name: &QuotaName| matches!(name, QuotaName::Named(name) if name.len() > NAME_BYTES_MAX);
    match names().next().is_none() || names().any(is_long) {
        true => Err(EditRefusal::QuotaEntity {
            max: NAME_BYTES_MAX,
        }),
        false => Ok(()),
    }
}
