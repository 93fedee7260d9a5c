//! Warns of settings with which a node runs, but clients outside its container cannot use it.
//!
//! Invariant: an address that the user has chosen causes no warning.

use std::path::Path;

use floe_process::container;

use super::layers::Source;
use super::{Settings, keys};

/// The variables with which the images of Apache, Confluent and Bitnami set `advertised.listeners`.
const KAFKA_VARIABLES: [&str; 2] = [
    "KAFKA_ADVERTISED_LISTENERS",
    "KAFKA_CFG_ADVERTISED_LISTENERS",
];

/// The value of `listeners.kafka_advertised` in `packaging/container.toml`.
const IMAGE_ADVERTISED: &str = "localhost:9092";

/// The warning for a node in a container that has only the default listeners.
pub fn loopback_warning(settings: &Settings) -> Option<String> {
    let is_chosen = [&keys::KAFKA, &keys::CLIENT]
        .iter()
        .any(|key| settings.setting(key).source != Source::Default);
    if is_chosen || settings.listeners().next().is_some() || !container::is_inside() {
        return None;
    }

    let problem = "this node listens only on the container's loopback interface, which published ports do not reach";
    if settings.args.config.is_some() || !container::is_floe_image() {
        return Some(format!(
            "{problem}; set listeners.kafka and listeners.client, and their advertised addresses"
        ));
    }

    let mut args = settings.args.clone();
    args.config = Some(container::IMAGE_CONFIG.into());

    // The file also sets a directory, which must not replace the one that this start uses.
    let command = args.serve_in(settings.text(&keys::DATA_DIR));
    Some(format!(
        "{problem}; to use the image's listeners:  {command}"
    ))
}

/// The warning for a user who has set Kafka's variable instead of Floe's.
pub fn kafka_variable_warning(settings: &Settings) -> Option<String> {
    if is_advertised_address_chosen(settings) {
        return None;
    }

    let variable = KAFKA_VARIABLES
        .iter()
        .find(|name| std::env::var_os(name).is_some())?;
    Some(format!(
        "environment variable {variable} has no effect; set {}=HOST:PORT instead",
        keys::KAFKA_ADVERTISED.env_name()
    ))
}

fn is_advertised_address_chosen(settings: &Settings) -> bool {
    let mut named = settings.listeners();
    if named.any(|(_, _, keys)| settings.optional(keys.kafka_advertised).is_some()) {
        return true;
    }

    let setting = settings.setting(&keys::KAFKA_ADVERTISED);
    match &setting.source {
        Source::Default => false,
        Source::File(path, _) => {
            path != Path::new(container::IMAGE_CONFIG) || setting.text != IMAGE_ADVERTISED
        }
        Source::Env(_) | Source::Flag | Source::HostName(_) => true,
    }
}
