//! Users, rules and quotas of a cluster, and what follows from them.
//!
//! A cluster is open until it has a superuser: clients may log in then, and nothing is refused yet.
//! Closed, it serves nobody without a login, and the rules hold. Invariant: once there was a superuser with a
//! password, there is one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hmac::{Hmac, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha512;

use crate::acl_index::{RULES_MAX, Rules, Verdict};
use crate::edit::TooMany;
use crate::quota::Quotas;
use crate::users::Users;
use crate::{
    AccessEdit, ClientQuota, EditRefusal, FoundRecord, Mechanism, NamePattern, Operation,
    Principal, QuotaEntity, QuotaKey, QuotaName, QuotaRate, RequiredPermission, Resource,
    ResourceKind, Rule, ScramRecord, UserName,
};

/// Most users of a cluster.
pub const USERS_MAX: usize = 100_000;
/// The same below feature level 5, where older builds must reach the same result.
pub const USERS_MAX_BEFORE_LEVEL_5: usize = 10_000;
/// Most entities with quotas.
const QUOTAS_MAX: usize = 10_000;
/// Longest name in a rule or of an entity with a quota, bytes.
const NAME_BYTES_MAX: usize = 1024;
/// The salt of a made-up record, where nobody has one to copy.
const SALT_BYTES: usize = 16;

/// How far a cluster has come with users and rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// There is no superuser: everybody may do everything.
    Open,
    /// Nothing is refused; what would be is counted. Only superusers change users and rules.
    Prepared,
    /// Nothing without a login, and the rules hold.
    Closed,
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// What the password is checked against, by the way to log in. None, for one who has a certificate.
    pub records: BTreeMap<Mechanism, ScramRecord>,
    /// Whether he may do everything.
    pub is_superuser: bool,
}

/// Who may do what.
///
/// A section of the metadata's snapshot: its fields stay as they are, new ones get a section of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    version: u64,
    is_closed: bool,
    allows_without_rules: bool,
    had_users: bool,
    /// For answers about users that do not exist; made once.
    seed: [u8; 32],
    users: Users,
    rules: Rules,
    quotas: Quotas,
}

impl Access {
    /// Grows with every change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// How far the cluster has come.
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

    /// Whether every user may do everything with what no rule is about.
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

    /// Every rule.
    pub fn rules(&self) -> impl Iterator<Item = Rule> {
        self.rules.iter()
    }

    /// Whether anybody has a quota.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }

    /// Every quota, by entity.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, QuotaRate>)> {
        self.quotas.iter()
    }

    /// The limit that counts for a client.
    #[must_use]
    pub fn client_quota(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<ClientQuota> {
        self.quotas.of_client(key, user, client_id)
    }

    /// How many connections a second may come from an address.
    #[must_use]
    pub fn connection_rate(&self, address: IpAddr) -> Option<QuotaRate> {
        self.quotas.of_address(address.to_canonical())
    }

    /// Whether somebody may do everything.
    #[must_use]
    pub fn is_superuser(&self, principal: &Principal) -> bool {
        let user = principal
            .user
            .as_ref()
            .and_then(|name| self.users.get(name));
        principal.is_local_administrator || user.is_some_and(|user| user.is_superuser)
    }

    /// Whether a rule denies somebody anything because of the address that he comes from.
    #[must_use]
    pub fn denies_by_address(&self, principal: &Principal) -> bool {
        !self.is_superuser(principal) && self.rules.denies_by_address(principal)
    }

    /// What the rules say about a need, however far the cluster has come. A stranger may do nothing.
    #[must_use]
    pub fn meets(&self, principal: &Principal, need: RequiredPermission<'_>) -> bool {
        match need {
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

    /// The same about one operation.
    #[must_use]
    pub fn may(&self, principal: &Principal, operation: Operation, resource: Resource<'_>) -> bool {
        self.judge(principal, || {
            self.rules.judge(principal, operation, resource)
        })
    }

    /// The same about some resource of a kind, whichever.
    #[must_use]
    pub fn may_with_any(
        &self,
        principal: &Principal,
        operation: Operation,
        kind: ResourceKind,
    ) -> bool {
        self.judge(principal, || {
            self.rules.judge_any(principal, operation, kind)
        })
    }

    fn judge(&self, principal: &Principal, rules: impl FnOnce() -> Verdict) -> bool {
        if self.is_superuser(principal) {
            return true;
        }
        principal.user.is_some()
            && match rules() {
                Verdict::Allowed => true,
                Verdict::Denied => false,
                Verdict::NoRules => self.allows_without_rules,
            }
    }

    /// Whether somebody may make a change. Until the cluster is closed only superusers change users and
    /// rules, so that no stranger leaves a back door. In a closed one whoever may alter the cluster changes the
    /// rules and users that are no superusers. Anonymous clients can change quotas only until a superuser exists.
    #[must_use]
    pub fn may_edit(&self, principal: &Principal, edit: &AccessEdit) -> bool {
        if self.is_superuser(principal) {
            return true;
        }
        let is_of_superuser = |name| self.users.get(name).is_some_and(|user| user.is_superuser);
        let is_closed = self.is_closed;
        let may = |operation| self.may(principal, operation, Resource::Cluster);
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

    /// What a login is checked against. For a user who does not exist, or has no such password, it is made
    /// up: always the same for a name, and like those of most others.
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
                record: self.made_up(name, mechanism),
                is_known: false,
            },
        }
    }

    fn made_up(&self, name: &str, mechanism: Mechanism) -> ScramRecord {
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

    /// The state after all these edits. `seed` is random bytes; only the seed of the first change ever is kept.
    ///
    /// # Errors
    /// The first edit that is refused.
    pub fn edited(&self, edits: Vec<AccessEdit>, seed: [u8; 32]) -> Result<Self, EditRefusal> {
        self.edited_within(edits, seed, USERS_MAX)
    }

    /// The same with another limit on the number of users.
    ///
    /// # Errors
    /// The first edit that is refused.
    pub fn edited_within(
        &self,
        edits: Vec<AccessEdit>,
        seed: [u8; 32],
        users_max: usize,
    ) -> Result<Self, EditRefusal> {
        let mut next = self.clone();
        if next.version == 0 {
            next.seed = seed;
        }
        next.version += 1;
        let is_founding = edits.contains(&AccessEdit::OnlyFirst);
        for edit in edits {
            next.apply(edit)?;
        }
        next.had_users |= !next.users.is_empty();
        let too_many = |what, max| Err(EditRefusal::TooMany { what, max });
        match () {
            () if next.users.len() > users_max => too_many(TooMany::Users, users_max),
            () if next.rules.len() > RULES_MAX => too_many(TooMany::Rules, RULES_MAX),
            () if next.quotas.len() > QUOTAS_MAX => too_many(TooMany::Quotas, QUOTAS_MAX),
            () if self.has_administrator() && !next.has_administrator() => {
                Err(EditRefusal::LastSuperuser)
            }
            // A cluster may be founded closed, without a superuser: a local administrator then creates the first.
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
            AccessEdit::AddRule(rule) => {
                check_rule_name(&rule.name)?;
                self.rules.add(rule);
            }
            AccessEdit::RemoveRule(rule) => {
                self.rules.remove(&rule);
            }
            AccessEdit::SetClosed { is_closed } => self.is_closed = is_closed,
            AccessEdit::SetWithoutRules { is_allowed } => self.allows_without_rules = is_allowed,
            AccessEdit::SetQuota { entity, key, rate } => {
                check_quota(&entity, key)?;
                self.quotas.set(&entity, key, rate);
            }
            AccessEdit::OnlyFirst if self.had_users => return Err(EditRefusal::HadUsers),
            AccessEdit::OnlyFirst => {}
        }
        Ok(())
    }
}

fn check_rule_name(pattern: &NamePattern) -> Result<(), EditRefusal> {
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
