//! Binds the port of the schema registry for `floe dev`.
//!
//! Invariant: a taken port never keeps the cluster from starting, unless the user has asked for that port.

use floe_env::{Env, Listener};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::DevArgs;

/// The port that serializers and tools expect.
const USUAL_PORT: u16 = 8081;

pub(super) async fn listen(args: &DevArgs, env: &Env) -> Result<Box<dyn Listener>, CommandError> {
    let is_exposed = args.all_interfaces || args.kafka_advertised_file.is_some();
    let host = if is_exposed { "0.0.0.0" } else { "127.0.0.1" };

    if args.schemas_port.is_none() && args.base_port.is_none() && !args.free_ports {
        match env.net.listen(&format!("{host}:{USUAL_PORT}")).await {
            Ok(listener) => return Ok(listener),
            Err(error) => say(format_args!(
                "warning: the schema registry uses a free port instead of {USUAL_PORT}: {error}"
            )),
        }
    }
    let addr = format!("{host}:{}", args.schemas_port.unwrap_or(0));
    env.net.listen(&addr).await.map_err(|error| {
        CommandError::failed(format!("cannot listen on {addr}: {error}"))
            .next("choose another --schemas-port, or omit it")
    })
}
