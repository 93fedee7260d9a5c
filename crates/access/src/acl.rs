//! An ACL whose host can be an address range in CIDR notation, as in Kafka's KIP-1276.
//!
//! [`Rule`] and [`AccessEdit`] are part of the released client API and of the metadata log, so they cannot be extended
//! to hold a range. The types in this file can describe every ACL. They convert to those two older types whenever no
//! range is involved.
//!
//! Invariants:
//! - The address of a range has no bits set beyond its prefix, so each range has exactly one representation.
//! - A range matches only addresses of its own family. IPv4 clients always have IPv4 addresses, even on an IPv6
//!   socket.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{AccessEdit, Grant, NamePattern, Operation, Permission, ResourceKind, Rule, UserName};

/// Why a text is not a valid host of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidHost {
    /// The text is neither `*`, an IP address nor a range.
    #[error(
        "'{0}' is not an IP address or a CIDR range; an ACL with a host name could never match"
    )]
    NotAnAddress(String),
    /// The prefix length is not a number, or is too large for the address family.
    #[error("the prefix length of an address range must be 0 to 32 for IPv4, or 0 to 128 for IPv6")]
    PrefixLength,
    /// The address has bits set beyond the prefix. The value is the range that was probably meant.
    #[error("an address range must start at its network address: write {0}")]
    HostBits(AddressRange),
    /// The range consists of IPv4-mapped IPv6 addresses, which no client has.
    #[error("an IPv4-mapped IPv6 range could never match: write the range in IPv4 notation")]
    Ipv4Mapped,
}

/// A range of IP addresses, such as `10.0.0.0/8` or `2001:db8::/32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "(IpAddr, u8)", into = "(IpAddr, u8)")]
pub struct AddressRange {
    network: IpAddr,
    prefix_bits: u8,
}

impl TryFrom<(IpAddr, u8)> for AddressRange {
    type Error = InvalidHost;

    fn try_from((address, prefix_bits): (IpAddr, u8)) -> Result<Self, InvalidHost> {
        let range = Self {
            network: network_of(address, prefix_bits),
            prefix_bits,
        };
        if prefix_bits > if address.is_ipv4() { 32 } else { 128 } {
            Err(InvalidHost::PrefixLength)
        } else if address != address.to_canonical() {
            Err(InvalidHost::Ipv4Mapped)
        } else if address == range.network {
            Ok(range)
        } else {
            Err(InvalidHost::HostBits(range))
        }
    }
}

impl From<AddressRange> for (IpAddr, u8) {
    fn from(range: AddressRange) -> Self {
        (range.network, range.prefix_bits)
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix_bits)
    }
}

/// Clears all but the first `prefix_bits` bits of an address.
pub(crate) fn network_of(address: IpAddr, prefix_bits: u8) -> IpAddr {
    let bits = u32::from(prefix_bits);
    match address {
        IpAddr::V4(address) => {
            let host_mask = u32::MAX.checked_shr(bits).unwrap_or(0);
            Ipv4Addr::from_bits(address.to_bits() & !host_mask).into()
        }
        IpAddr::V6(address) => {
            let host_mask = u128::MAX.checked_shr(bits).unwrap_or(0);
            Ipv6Addr::from_bits(address.to_bits() & !host_mask).into()
        }
    }
}

/// The client addresses to which an ACL applies. Its text form is `*`, an IP address or a CIDR range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AclHost {
    /// Every address.
    Any,
    /// One address.
    Address(IpAddr),
    /// A range of addresses. It requires feature level 6.
    Range(AddressRange),
}

impl FromStr for AclHost {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        let parse = |address: &str| {
            let address = address.parse::<IpAddr>();
            address.map_err(|_| InvalidHost::NotAnAddress(text.to_owned()))
        };
        match text.split_once('/') {
            None if text == "*" => Ok(Self::Any),
            None => Ok(Self::Address(parse(text)?.to_canonical())),
            Some((address, bits)) => {
                let address = parse(address)?;
                let bits = bits.parse().map_err(|_| InvalidHost::PrefixLength)?;
                AddressRange::try_from((address, bits)).map(Self::Range)
            }
        }
    }
}

impl fmt::Display for AclHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Address(address) => address.fmt(f),
            Self::Range(range) => range.fmt(f),
        }
    }
}

/// An access control list entry. Unlike a [`Rule`], it can apply to an address range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// The resource type.
    pub kind: ResourceKind,
    /// The resource names.
    pub name: NamePattern,
    /// The user or [group](UserName::group), or `None` for every user.
    pub user: Option<UserName>,
    /// Whether the ACL allows or denies the operation.
    pub permission: Permission,
    /// The operation, or `None` for every operation.
    pub operation: Option<Operation>,
    /// The client addresses.
    pub host: AclHost,
}

impl Acl {
    /// The same ACL as a [`Rule`], or `None` if its host is an address range.
    #[must_use]
    pub fn into_rule(self) -> Option<Rule> {
        let (rule, prefix_bits) = self.into_parts();
        prefix_bits.is_none().then_some(rule)
    }

    /// Checks that a topic pattern does not use `*` like a glob.
    ///
    /// # Errors
    /// The pattern contains `*`, so no topic could match it.
    pub fn check_wildcard(&self) -> Result<(), crate::ImpossibleTopic> {
        self.name.check_wildcard(self.kind)
    }

    /// Converts the ACL to a `Rule` and an optional prefix length. For an address range, the `Rule` holds the range's
    /// network address, and the prefix length is set.
    pub(crate) fn into_parts(self) -> (Rule, Option<u8>) {
        let (address, prefix_bits) = match self.host {
            AclHost::Any => (None, None),
            AclHost::Address(address) => (Some(address), None),
            AclHost::Range(range) => (Some(range.network), Some(range.prefix_bits)),
        };
        let rule = Rule {
            kind: self.kind,
            name: self.name,
            user: self.user,
            grant: Grant {
                permission: self.permission,
                operation: self.operation,
                address,
            },
        };
        (rule, prefix_bits)
    }

    /// The inverse of `into_parts`.
    pub(crate) fn from_parts(rule: Rule, prefix_bits: Option<u8>) -> Self {
        let host = match (rule.grant.address, prefix_bits) {
            (None, _) => AclHost::Any,
            (Some(address), None) => AclHost::Address(address),
            (Some(network), Some(prefix_bits)) => AclHost::Range(AddressRange {
                network,
                prefix_bits,
            }),
        };
        Self {
            kind: rule.kind,
            name: rule.name,
            user: rule.user,
            permission: rule.grant.permission,
            operation: rule.grant.operation,
            host,
        }
    }
}

impl From<Rule> for Acl {
    fn from(rule: Rule) -> Self {
        Self::from_parts(rule, None)
    }
}

/// Adds or removes one ACL. Adding an existing ACL or removing a missing one succeeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclEdit {
    /// Adds the ACL.
    Add(Acl),
    /// Removes the ACL.
    Remove(Acl),
}

/// Any change of users, ACLs or quotas. The enum is stored in the metadata log, so variants can only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// A change that nodes below feature level 6 can apply too.
    Plain(AccessEdit),
    /// A change of an ACL for an address range.
    Range(AclEdit),
}

impl AccessChange {
    /// The changes in the form that older nodes understand, or `None` if one of them involves an address range.
    #[must_use]
    pub fn all_plain(changes: &[Self]) -> Option<Vec<AccessEdit>> {
        let edits = changes.iter().map(|change| change.plain().cloned());
        edits.collect()
    }

    /// The change as an [`AccessEdit`], unless it involves an address range.
    #[must_use]
    pub fn plain(&self) -> Option<&AccessEdit> {
        match self {
            Self::Plain(edit) => Some(edit),
            Self::Range(_) => None,
        }
    }

    /// The ACL that the change adds, if any.
    #[must_use]
    pub fn added_acl(&self) -> Option<Acl> {
        match self {
            Self::Plain(AccessEdit::AddRule(rule)) => Some(rule.clone().into()),
            Self::Range(AclEdit::Add(acl)) => Some(acl.clone()),
            Self::Plain(_) | Self::Range(AclEdit::Remove(_)) => None,
        }
    }
}

impl From<AccessEdit> for AccessChange {
    fn from(edit: AccessEdit) -> Self {
        Self::Plain(edit)
    }
}

impl From<AclEdit> for AccessChange {
    fn from(edit: AclEdit) -> Self {
        let plain = match edit.clone() {
            AclEdit::Add(acl) => acl.into_rule().map(AccessEdit::AddRule),
            AclEdit::Remove(acl) => acl.into_rule().map(AccessEdit::RemoveRule),
        };
        plain.map_or(Self::Range(edit), Self::Plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_host_is_listed_as_it_was_written() {
        let hosts = "* 10.0.0.1 ::1 10.0.0.0/8 10.0.0.1/32 0.0.0.0/0 ::/0 2001:db8::/32 ::1/128";
        for text in hosts.split(' ') {
            assert_eq!(text.parse::<AclHost>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_host_that_is_ambiguous_or_could_never_match_is_refused() {
        for (text, reason) in [
            ("db1.example", "host name"),
            ("db1.example/8", "host name"),
            ("10.0.0.0/33", "prefix length"),
            ("10.0.0.0/", "prefix length"),
            ("10.0.0.0/8/8", "prefix length"),
            ("::/129", "prefix length"),
            ("10.1.2.3/8", "write 10.0.0.0/8"),
            ("::ffff:10.0.0.0/104", "IPv4 notation"),
        ] {
            let error = text.parse::<AclHost>().unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
