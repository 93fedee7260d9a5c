//! Makes `floe dev` reachable through the published ports of a container, or tells the user how to do that.
//!
//! Invariant: the peer ports always stay on the loopback interface.

use floe_process::container;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::config::{SettingArgs, keys, load, reachability};

use super::DevArgs;
use super::ports::{PortPlan, Ports};

/// The settings for `--all-interfaces`. Advertised addresses from the environment stay in effect.
pub(super) fn open_listeners(ports: Ports) -> Result<Vec<String>, CommandError> {
    let environment = load(&SettingArgs::default())?;
    let mut set = Vec::new();

    for (listen, advertised, port) in [
        (keys::CLIENT, keys::CLIENT_ADVERTISED, ports.client),
        (keys::KAFKA, keys::KAFKA_ADVERTISED, ports.kafka),
        (keys::HTTP, keys::HTTP_ADVERTISED, ports.http),
    ] {
        set.push(format!("{}=0.0.0.0:{port}", listen.path));
        if environment.optional(&advertised).is_none() {
            set.push(format!("{}=127.0.0.1:{port}", advertised.path));
        }
    }

    Ok(set)
}

pub(super) fn warn_if_unreachable(args: &DevArgs, plan: &PortPlan) -> Result<(), CommandError> {
    // Test fixtures use these flags, and know how they connect.
    if args.free_ports || args.kafka_advertised_file.is_some() {
        return Ok(());
    }

    if let Some(warning) = reachability::kafka_variable_warning(&load(&SettingArgs::default())?) {
        say(format_args!("warning: {warning}"));
    }

    if container::is_inside() && !args.all_interfaces {
        let ports: Vec<_> = plan
            .nodes
            .iter()
            .map(|ports| ports.kafka.to_string())
            .collect();
        say(format_args!(
            "note: the addresses work only inside this container; to connect from its host, add --all-interfaces, \
             and publish the ports of every node (for Kafka: {})",
            ports.join(", ")
        ));
    }

    Ok(())
}
