//! The users of a cluster, with the totals that authentication and authorization need.
//!
//! Invariants:
//! - A clone shares the users, and a change costs time logarithmic in their number.
//! - The totals are a function of the users. Only the users are encoded, as a map by name.

use std::collections::BTreeMap;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Mechanism, User, UserName, size};

/// The iterations of a SCRAM credential, the length of its salt, and whether the salt is alphanumeric.
pub(crate) type SaltShape = (u32, usize, bool);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Users {
    by_name: RedBlackTreeMapSync<UserName, User>,
    totals: Totals,
    /// The estimated memory of all users.
    size_bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Totals {
    superusers: usize,
    superusers_with_password: usize,
    /// The number of credentials for each SCRAM mechanism and `SaltShape` (iteration count, salt length and salt
    /// alphabet). No count is zero.
    salts: BTreeMap<(Mechanism, SaltShape), usize>,
}

impl Totals {
    /// Calls `step`, which increments or decrements a counter, on every total that the user contributes to.
    fn adjust(&mut self, user: &User, step: fn(&mut usize)) {
        if user.is_superuser {
            step(&mut self.superusers);
        }
        if user.is_superuser && !user.records.is_empty() {
            step(&mut self.superusers_with_password);
        }
        for (&mechanism, record) in &user.records {
            let is_text = record.salt.iter().all(u8::is_ascii_alphanumeric);
            let key = (mechanism, (record.iterations, record.salt.len(), is_text));
            let count = self.salts.entry(key).or_default();
            step(count);
            if *count == 0 {
                self.salts.remove(&key);
            }
        }
    }
}

impl Users {
    pub(crate) fn get(&self, name: &UserName) -> Option<&User> {
        self.by_name.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&UserName, &User)> {
        self.by_name.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.size()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(crate) fn has_superuser(&self) -> bool {
        self.totals.superusers > 0
    }

    pub(crate) fn has_superuser_with_password(&self) -> bool {
        self.totals.superusers_with_password > 0
    }

    /// The most common combination of iteration count, salt length and salt alphabet among the credentials of a SCRAM
    /// mechanism.
    pub(crate) fn usual_salt(&self, mechanism: Mechanism) -> Option<SaltShape> {
        let salts = self.totals.salts.iter();
        let of_mechanism = salts.filter(|((of, _), _)| *of == mechanism);
        let most = of_mechanism.max_by_key(|&(_, count)| count);
        most.map(|(&(_, shape), _)| shape)
    }

    /// Applies `change` to a user, creating the user if necessary. If the changed user has no password and is not a
    /// superuser, the user is removed.
    pub(crate) fn update(&mut self, name: UserName, change: impl FnOnce(&mut User)) {
        let mut user = self.get(&name).cloned().unwrap_or_default();
        self.remove(&name);
        change(&mut user);
        if user != User::default() {
            self.totals.adjust(&user, |total| *total += 1);
            self.size_bytes += size::of_user(&name, &user);
            self.by_name.insert_mut(name, user);
        }
    }

    pub(crate) fn remove(&mut self, name: &UserName) {
        if let Some(user) = self.by_name.get(name) {
            self.totals.adjust(user, |total| *total -= 1);
            self.size_bytes -= size::of_user(name, user);
            self.by_name.remove_mut(name);
        }
    }
}

impl Serialize for Users {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.by_name.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Users {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let by_name = RedBlackTreeMapSync::<UserName, User>::deserialize(deserializer)?;
        let mut totals = Totals::default();
        for user in by_name.values() {
            totals.adjust(user, |total| *total += 1);
        }
        let sizes = by_name.iter().map(|(name, user)| size::of_user(name, user));
        let size_bytes = sizes.sum();
        Ok(Self {
            by_name,
            totals,
            size_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> UserName {
        UserName::new(format!("user-{number}")).unwrap()
    }

    #[test]
    fn a_change_copies_one_user_and_keeps_the_totals() {
        let mut users = Users::default();
        for number in 0..500 {
            users.update(name(number), |user| user.is_superuser = true);
        }
        let before = users.clone();
        users.update(name(500), |user| user.is_superuser = true);
        let is_shared = |(name, user): &(&UserName, &User)| {
            before.get(name).is_some_and(|old| std::ptr::eq(old, *user))
        };
        assert_eq!(users.iter().filter(is_shared).count(), 500);
        for number in 0..500 {
            users.remove(&name(number));
        }
        assert!(users.has_superuser() && !users.has_superuser_with_password());
        users.update(name(500), |user| user.is_superuser = false);
        assert_eq!(users, Users::default());
    }
}
