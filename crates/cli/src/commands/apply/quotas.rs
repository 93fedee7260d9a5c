//! The `[[quota]]` entries of `floe apply`.
//!
//! Invariants:
//! - `user` is read as in `floe quota`, so `default` stands for all users. `user.named` is taken literally.
//! - An entry for `NAME` overrides one for `User:NAME`. Earlier releases stored both, and only the first had an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use floe_access::Access;
use floe_client::{AccessEdit, QuotaEntity, QuotaKey, QuotaName, QuotaRate};
use floe_process::failure::CommandError;

use super::entry::Entry;
use super::export::Section;
use super::plan::{Action, Change, Plan, Relevance, Step};
use super::removals::Removals;
use crate::commands::security::principal::{self, DEFAULT};
use crate::commands::security::quota::parse_rate;
use crate::commands::security::user;
use crate::connect::connection::Connection;

type Limits = BTreeMap<QuotaKey, QuotaRate>;
pub(super) type Quotas = BTreeMap<QuotaEntity, Limits>;

#[derive(Debug)]
pub(super) struct Quota {
    pub(super) entity: QuotaEntity,
    pub(super) limits: Limits,
    /// The entity under which earlier releases stored this entry, if that is another one.
    former: Option<QuotaEntity>,
}

/// Of two quotas for the same entity, the effective one is returned last.
pub(super) fn read(
    entries: Vec<Entry>,
    warnings: &mut BTreeSet<String>,
) -> Result<Vec<Quota>, CommandError> {
    let mut quotas = Vec::new();
    let mut plain = BTreeMap::new();
    let mut prefixed = BTreeMap::new();

    for mut entry in entries {
        let user = entry.optional::<String>("user")?;
        let entity = read_entity(&mut entry, user.as_deref())?;
        let mut limits = BTreeMap::new();
        for key in QuotaKey::ALL {
            if let Some(text) = entry.optional::<String>(key.name())? {
                let rate = parse_rate(key, &text)
                    .map_err(|error| error.located(entry.origin.place(key.name())))?;
                limits.insert(key, rate);
            }
        }

        let origin = entry.finish()?;
        let former = user.and_then(|text| principal::former_entity(&entity, &text));
        let seen = if former.is_some() {
            &mut prefixed
        } else {
            &mut plain
        };
        origin.check_unique(seen, entity.clone(), "quota")?;
        if limits.is_empty() {
            return Err(origin.fault("", "a quota needs a limit, such as producer_byte_rate"));
        }

        // The cluster's state machine applies the same rules.
        for (&key, &rate) in &limits {
            let edits = vec![edit(&entity, key, Some(rate))];
            Access::default()
                .edited(edits, [0; 32])
                .map_err(|why| origin.fault(key.name(), why))?;
        }

        if let Some(warning) = principal::quota_warning(&entity) {
            warnings.insert(format!("{}: {warning}", origin.place("")));
        }
        quotas.push(Quota {
            entity,
            limits,
            former,
        });
    }

    for (entity, origin) in &prefixed {
        if let Some(effective) = plain.get(entity) {
            warnings.insert(format!(
                "{}: the limits of this entry are ignored, because {} describes the same quota without 'User:'; delete one of them",
                origin.place(""),
                effective.place("")
            ));
        }
    }
    quotas.sort_by_key(|it| it.former.is_none());

    Ok(quotas)
}

fn read_entity(entry: &mut Entry, user: Option<&str>) -> Result<QuotaEntity, CommandError> {
    let user = match user {
        Some(text) => Some(principal::of_quota(text)),
        None => entry.optional("user.named")?.map(QuotaName::Named),
    };
    let client_id = match entry.optional::<String>("client_id")? {
        Some(id) if id == DEFAULT => Some(QuotaName::Default),
        Some(id) => Some(QuotaName::Named(id)),
        None => entry.optional("client_id.named")?.map(QuotaName::Named),
    };
    let Some(address) = entry.optional::<String>("address")? else {
        return Ok(QuotaEntity::Client { user, client_id });
    };

    if user.is_some() || client_id.is_some() {
        return Err(entry.origin.fault(
            "address",
            "the quota of an address cannot name a user or a client id",
        ));
    }
    match address.parse::<IpAddr>() {
        Ok(address) => Ok(QuotaEntity::Address(Some(address.to_canonical()))),
        Err(_) if address == DEFAULT => Ok(QuotaEntity::Address(None)),
        Err(_) => Err(entry.origin.fault(
            "address",
            format!("'{address}' is neither an IP address nor '{DEFAULT}'"),
        )),
    }
}

/// The keys and values that name an entity in a file.
fn names_of(entity: &QuotaEntity) -> Vec<(String, String)> {
    let named = |key: &str, name: &Option<QuotaName>| {
        Some(match name.clone()? {
            QuotaName::Default => (key.to_owned(), DEFAULT.to_owned()),
            QuotaName::Named(name) if is_special(key, &name) => (format!("{key}.named"), name),
            QuotaName::Named(name) => (key.to_owned(), name),
        })
    };

    match entity {
        QuotaEntity::Client { user, client_id } => named("user", user)
            .into_iter()
            .chain(named("client_id", client_id))
            .collect(),
        QuotaEntity::Address(address) => vec![(
            "address".to_owned(),
            address.map_or_else(|| DEFAULT.to_owned(), |it| it.to_string()),
        )],
    }
}

/// Whether `key` would read a name as something else.
fn is_special(key: &str, name: &str) -> bool {
    name == DEFAULT || (key == "user" && principal::spelled(name) != name)
}

fn in_words(entity: &QuotaEntity) -> String {
    Vec::from_iter(
        names_of(entity)
            .iter()
            .map(|(key, name)| format!("{key}={name}")),
    )
    .join(" ")
}

fn edit(entity: &QuotaEntity, key: QuotaKey, rate: Option<QuotaRate>) -> AccessEdit {
    AccessEdit::SetQuota {
        entity: entity.clone(),
        key,
        rate,
    }
}

async fn stored(connection: &Connection) -> Result<Quotas, CommandError> {
    let listed = connection.admin().quotas().await;

    let mut quotas = Quotas::new();
    for quota in listed.map_err(|error| connection.explain(&error))? {
        quotas
            .entry(quota.entity)
            .or_default()
            .insert(quota.key, quota.rate);
    }
    Ok(quotas)
}

/// The limits that the files ask for. An entry also clears the quota that an earlier release has stored for it.
fn wanted(quotas: &[Quota], stored: &Quotas) -> Quotas {
    let mut wanted = Quotas::new();
    for former in quotas.iter().filter_map(|it| it.former.as_ref()) {
        if stored.contains_key(former) {
            wanted.insert(former.clone(), Limits::new());
        }
    }

    for quota in quotas {
        wanted.insert(quota.entity.clone(), quota.limits.clone());
    }
    wanted
}

pub(super) async fn plan(
    plan: &mut Plan<'_>,
    quotas: &[Quota],
    removals: &Removals,
) -> Result<(), CommandError> {
    if quotas.is_empty() && !removals.remove_quotas {
        return Ok(());
    }
    let connection = plan.connection;
    let stored = stored(connection).await?;
    let wanted = wanted(quotas, &stored);
    let relevance = if removals.is_limited() {
        Relevance::OwnResource
    } else {
        Relevance::Unrelated
    };

    let mut changes = Vec::new();
    let mut edits = Vec::new();
    for entity in wanted
        .keys()
        .chain(stored.keys().filter(|it| !wanted.contains_key(it)))
    {
        let action = match (stored.get(entity), wanted.get(entity)) {
            (from, to) if from == to => continue,
            (None, _) => Action::Create,
            (_, Some(_)) => Action::Alter,
            (_, None) if !removals.covers_quota(entity) => continue,
            (_, None) if removals.remove_quotas => Action::Remove,
            (_, None) => {
                let sentence = format!(
                    "not in the file, but kept without --remove-quotas: {}",
                    in_words(entity)
                );
                plan.keep(relevance, sentence);
                continue;
            }
        };

        let mut change = Change::new(action, "quota", in_words(entity));
        for key in QuotaKey::ALL {
            let rate = |quotas: &Quotas| quotas.get(entity)?.get(&key).copied();
            if change.compare(
                key.name(),
                rate(&stored).map(QuotaRate::get),
                rate(&wanted).map(QuotaRate::get),
            ) {
                edits.push(edit(entity, key, rate(&wanted)));
            }
        }
        changes.push(change);
    }

    if !changes.is_empty() {
        plan.steps
            .push(Step::new(None, changes, user::change(connection, edits)));
    }
    Ok(())
}

pub(super) async fn export(connection: &Connection) -> Result<Vec<Section>, CommandError> {
    Ok(sections(&stored(connection).await?))
}

pub(super) fn sections(quotas: &Quotas) -> Vec<Section> {
    let mut sections = Vec::new();

    for (entity, limits) in quotas {
        let mut section = Section::new("quota");
        for (key, name) in names_of(entity) {
            section.put(&key, name);
        }
        for (key, rate) in limits {
            section.put_setting(key.name(), &rate.get().to_string());
        }
        sections.push(section);
    }

    sections
}
