//! Client quotas, and the choice of the quota that applies to a client by Kafka's eight levels of precedence.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

/// The type of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKey {
    /// Produced bytes per second.
    ProducerByteRate,
    /// Fetched bytes per second.
    ConsumerByteRate,
    /// The CPU time that requests may use, as a percentage of one core.
    RequestPercentage,
    /// New connections per second.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// Every type of quota.
    pub const ALL: [Self; 4] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ConnectionCreationRate,
    ];

    /// The name of the quota in Kafka.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

/// A positive limit. It is stored as the bits of an `f64`, so that it can implement `Eq` and `Hash`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuotaRate(u64);

impl QuotaRate {
    /// Returns `None` unless the rate is finite and positive.
    #[must_use]
    pub fn new(rate: f64) -> Option<Self> {
        (rate.is_finite() && rate > 0.0).then_some(Self(rate.to_bits()))
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl std::fmt::Debug for QuotaRate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.get().fmt(f)
    }
}

/// The user or client id of a quota: a specific name or the default.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaName {
    /// A specific user or client id.
    Named(String),
    /// The default quota. It applies separately to each user or client id that has no quota of its own.
    Default,
}

/// The entity to which a quota applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaEntity {
    /// A user, a client id, or a combination of both. At least one of the two must be set.
    Client {
        /// The user.
        user: Option<QuotaName>,
        /// The client id.
        client_id: Option<QuotaName>,
    },
    /// A client IP address, or `None` for the default of all addresses.
    Address(Option<IpAddr>),
}

impl QuotaEntity {
    /// Whether this type of entity can have this type of quota.
    #[must_use]
    pub fn takes(&self, key: QuotaKey) -> bool {
        let is_address = matches!(self, Self::Address(_));
        is_address == (key == QuotaKey::ConnectionCreationRate)
    }
}

/// Identifies the clients that share one quota. Clients share the quota if they match in each field of this struct that
/// is `Some`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaShare {
    /// The user, if the quota is tracked per user.
    pub user: Option<String>,
    /// The client id, if the quota is tracked per client id.
    pub client_id: Option<String>,
}

/// The quota that applies to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientQuota {
    /// The limit.
    pub rate: QuotaRate,
    /// The clients that share the limit.
    pub share: QuotaShare,
}

/// The quotas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quotas(RedBlackTreeMapSync<QuotaEntity, BTreeMap<QuotaKey, QuotaRate>>);

impl Quotas {
    pub(crate) fn len(&self) -> usize {
        self.0.size()
    }

    /// Sets or removes a quota. Returns whether anything changed.
    pub(crate) fn set(
        &mut self,
        entity: &QuotaEntity,
        key: QuotaKey,
        rate: Option<QuotaRate>,
    ) -> bool {
        let mut of_entity = self.0.get(entity).cloned().unwrap_or_default();
        let before = match rate {
            Some(rate) => of_entity.insert(key, rate),
            None => of_entity.remove(&key),
        };
        if of_entity.is_empty() {
            self.0.remove_mut(entity);
        } else {
            self.0.insert_mut(entity.clone(), of_entity);
        }
        before != rate
    }

    pub(crate) fn iter(
        &self,
    ) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, QuotaRate>)> {
        self.0.iter()
    }

    /// Finds the most specific quota for a client. A user quota takes precedence over a client id quota, and a
    /// specific name over the default.
    pub(crate) fn of_client(
        &self,
        key: QuotaKey,
        user: &str,
        client_id: &str,
    ) -> Option<ClientQuota> {
        if self.0.is_empty() {
            return None;
        }
        let named = |name: &str| Some(QuotaName::Named(name.to_owned()));
        let (this_user, this_id) = (named(user), named(client_id));
        let default = Some(QuotaName::Default);
        let levels = [
            (&this_user, &this_id),
            (&this_user, &default),
            (&this_user, &None),
            (&default, &this_id),
            (&default, &default),
            (&default, &None),
            (&None, &this_id),
            (&None, &default),
        ];
        levels.into_iter().find_map(|(of_user, of_id)| {
            let entity = QuotaEntity::Client {
                user: of_user.clone(),
                client_id: of_id.clone(),
            };
            let &rate = self.0.get(&entity)?.get(&key)?;
            let share = QuotaShare {
                user: of_user.as_ref().map(|_| user.to_owned()),
                client_id: of_id.as_ref().map(|_| client_id.to_owned()),
            };
            Some(ClientQuota { rate, share })
        })
    }

    pub(crate) fn of_address(&self, address: IpAddr) -> Option<QuotaRate> {
        let of = |address| {
            let entity = QuotaEntity::Address(address);
            self.0.get(&entity)?.get(&QuotaKey::ConnectionCreationRate)
        };
        of(Some(address)).or_else(|| of(None)).copied()
    }
}
