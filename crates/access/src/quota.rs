//! How much clients may take of a node: which limit counts for whom, with Kafka's eight levels.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKey {
    /// Bytes of records a second that are written.
    ProducerByteRate,
    /// Bytes of records a second that are read.
    ConsumerByteRate,
    /// Time that requests take on a processor, in percent of one.
    RequestPercentage,
    /// New connections a second.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All of them.
    pub const ALL: [Self; 4] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ConnectionCreationRate,
    ];

    /// Kafka's name.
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

/// A limit, more than 0. Kept as the bits of a number, so that it can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuotaRate(u64);

impl QuotaRate {
    /// A limit, if the number is one.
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

/// One, or all that have no quota of their own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaName {
    /// The one of this name.
    Named(String),
    /// Every other, each by itself.
    Default,
}

/// Whose quota it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaEntity {
    /// A user, a client id, or a client id of a user; at least one of them.
    Client {
        /// The user.
        user: Option<QuotaName>,
        /// What the client calls itself.
        client_id: Option<QuotaName>,
    },
    /// An address that connects; `None` is every other.
    Address(Option<IpAddr>),
}

impl QuotaEntity {
    /// Whether this can be limited for it.
    #[must_use]
    pub fn takes(&self, key: QuotaKey) -> bool {
        let is_address = matches!(self, Self::Address(_));
        is_address == (key == QuotaKey::ConnectionCreationRate)
    }
}

/// Who counts together: everybody with the same user and client id, as far as they are named.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaShare {
    /// The user, if it is told apart.
    pub user: Option<String>,
    /// The client id, if it is told apart.
    pub client_id: Option<String>,
}

/// The limit that counts for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientQuota {
    /// The limit.
    pub rate: QuotaRate,
    /// With whom the client shares it.
    pub share: QuotaShare,
}

/// The quotas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quotas(RedBlackTreeMapSync<QuotaEntity, BTreeMap<QuotaKey, QuotaRate>>);

impl Quotas {
    pub(crate) fn len(&self) -> usize {
        self.0.size()
    }

    /// Sets a quota or takes it away; tells whether that changed anything.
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

    /// The first of the eight levels that says something: the user counts before the client id, a name
    /// before the default.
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
