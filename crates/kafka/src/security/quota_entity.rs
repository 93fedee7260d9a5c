//! Converts quota entities, keys and values between Kafka's messages and Floe's types.

use std::net::IpAddr;

use floe_access::{QuotaEntity, QuotaKey, QuotaName, QuotaRate};
use floe_kafka_codec::messages::ClientQuotaEntity;

use crate::errors::admin::AdminError;

/// The entity types.
pub(crate) const USER: &str = "user";
pub(crate) const CLIENT_ID: &str = "client-id";
pub(crate) const IP: &str = "ip";

/// The entity that a client names.
pub(crate) fn entity(parts: &[ClientQuotaEntity]) -> Result<QuotaEntity, AdminError> {
    let mut user = None;
    let mut client_id = None;
    let mut address = None;
    for part in parts {
        let name = part.entity_name.clone();
        let named = name.clone().map_or(QuotaName::Default, QuotaName::Named);
        let before = match part.entity_type.as_str() {
            USER => user.replace(named).is_some(),
            CLIENT_ID => client_id.replace(named).is_some(),
            IP => address
                .replace(name.map(|name| ip(&name)).transpose()?)
                .is_some(),
            other => {
                let text = format!(
                    "unknown quota entity type '{other}'; the types are {USER}, {CLIENT_ID} and {IP}"
                );
                return Err(AdminError::invalid(text));
            }
        };
        if before {
            return Err(AdminError::duplicate("an entity type"));
        }
    }

    match (user, client_id, address) {
        (None, None, Some(address)) => Ok(QuotaEntity::Address(address)),
        (None, None, None) => Err(AdminError::invalid("the quota entity is empty")),
        (user, client_id, None) => Ok(QuotaEntity::Client { user, client_id }),
        _ => Err(AdminError::invalid(
            "an IP address cannot be combined with a user or client id",
        )),
    }
}

/// An address in an entity.
pub(crate) fn ip(name: &str) -> Result<IpAddr, AdminError> {
    let address: Result<IpAddr, _> = name.parse();
    let address =
        address.map_err(|_| AdminError::invalid(format!("'{name}' is not an IP address")));
    address.map(|address| address.to_canonical())
}

/// Converts an entity for a response. A component without a name stands for the default.
pub(crate) fn parts(entity: &QuotaEntity) -> Vec<ClientQuotaEntity> {
    let part = |entity_type: &str, entity_name| ClientQuotaEntity {
        entity_type: entity_type.to_owned(),
        entity_name,
    };
    let named = |name: &QuotaName| match name {
        QuotaName::Named(name) => Some(name.clone()),
        QuotaName::Default => None,
    };
    match entity {
        QuotaEntity::Client { user, client_id } => {
            let user = user.iter().map(|name| part(USER, named(name)));
            let client_id = client_id.iter().map(|name| part(CLIENT_ID, named(name)));
            user.chain(client_id).collect()
        }
        QuotaEntity::Address(address) => vec![part(IP, address.map(|one| one.to_string()))],
    }
}

/// The quota with Kafka's name.
pub(crate) fn key(name: &str) -> Result<QuotaKey, AdminError> {
    let mut keys = QuotaKey::ALL.into_iter();
    let known = keys.find(|key| key.name() == name);
    known.ok_or_else(|| {
        let names = QuotaKey::ALL.map(QuotaKey::name).join(", ");
        AdminError::invalid(format!("unknown quota '{name}'; the quotas are {names}"))
    })
}

/// Validates a quota value. Only `request_percentage` may be fractional.
pub(crate) fn rate(key: QuotaKey, value: f64) -> Result<QuotaRate, AdminError> {
    let is_whole = value.fract() == 0.0 || key == QuotaKey::RequestPercentage;
    let rate = QuotaRate::new(value).filter(|_| is_whole);
    rate.ok_or_else(|| {
        let name = key.name();
        AdminError::invalid(format!(
            "quota {name} cannot be {value}; it must be positive, and only request_percentage can be fractional"
        ))
    })
}
