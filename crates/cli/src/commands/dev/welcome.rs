//! Prints the addresses of a ready `floe dev`, as text or as one line of JSON.

use std::path::Path;

use floe_process::failure::CommandError;
use floe_process::program;
use serde::Serialize;

use super::DevArgs;
use super::apps::DevApps;
use super::ports::{PortPlan, Ports};
use crate::arguments::OutputForm;
use crate::connect::profiles;
use crate::ui::output::Stdout;

#[derive(Serialize)]
struct Addresses<'a> {
    /// The value for `bootstrap.servers`.
    kafka: String,
    /// The value for `--server`.
    server: String,
    console: &'a str,
    /// The value for `schema.registry.url`.
    schema_registry: &'a str,
    /// The value for `--local`.
    local: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    apps_url: Option<&'a str>,
    /// The value for `floe apps token --config`.
    #[serde(skip_serializing_if = "Option::is_none")]
    apps_config: Option<&'a str>,
}

pub(super) fn print(
    args: &DevArgs,
    plan: &PortPlan,
    advertised: Option<&str>,
    registry_port: u16,
    apps: Option<&DevApps>,
    data_dir: &Path,
) -> Result<(), CommandError> {
    let all = |port: fn(&Ports) -> u16| -> Vec<String> {
        let ports = plan.nodes.iter().map(port);
        ports.map(|port| format!("127.0.0.1:{port}")).collect()
    };
    let native = all(|ports| ports.client);
    let kafka = advertised.map_or_else(|| all(|ports| ports.kafka), |addr| vec![addr.to_owned()]);
    let first = plan.nodes[0];
    let console = format!("http://127.0.0.1:{}", first.http);
    let registry = format!("http://127.0.0.1:{registry_port}");
    let local = data_dir.to_string_lossy();
    let mut out = Stdout::new();
    if args.output.output == OutputForm::Json {
        out.json(&Addresses {
            kafka: kafka.join(","),
            server: native.join(","),
            console: &console,
            schema_registry: &registry,
            local: &local,
            apps_url: apps.map(|apps| apps.url.as_str()),
            apps_config: apps.map(|apps| apps.config.as_str()),
        })?;
        return out.flush();
    }
    out.line(match args.nodes {
        1 => "one node is running; press Ctrl-C to stop it",
        2 => "two nodes are running; press Ctrl-C to stop them",
        _ => "three nodes are running; press Ctrl-C to stop them",
    })?;
    for (index, (native, kafka)) in native.iter().zip(&kafka).enumerate() {
        out.line(&format!(
            "  node {}  {native}  Kafka clients: {kafka}",
            index + 1
        ))?;
    }
    out.line(&format!("web console:  {console}"))?;
    out.line(&format!("schema registry:  {registry}"))?;
    if let Some(apps) = apps {
        out.line(&format!("app server:  {}", apps.url))?;
        out.line(&format!(
            "  sign a token:  {} apps token --config {} --user ann --write TOPIC/KEY",
            program::name(),
            program::quoted(&apps.config)
        ))?;
    }
    out.line(&format!(
        "to change ACLs or users, pass:  --local {}",
        program::quoted(&local)
    ))?;
    if args.dir.is_none() {
        out.line("the data is temporary and is deleted on exit; to keep it, start with --dir DIR")?;
    }

    let server = match args.free_ports || args.base_port.is_some() || profiles::is_any_selected() {
        true => format!(" --server localhost:{}", first.client),
        false => String::new(),
    };
    out.line("try this in another terminal:")?;
    let floe = program::name();
    out.line(&format!("  echo hello | {floe} produce greetings{server}"))?;
    out.line(&format!("  {floe} consume greetings -n 1{server}"))?;
    out.flush()
}
