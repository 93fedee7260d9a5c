//! Two clients concurrently create and delete topics with the same names.
//!
//! Each name is checked as a linearizable register, which holds [`TAKEN`] while a topic has the name and `null`
//! otherwise. A name is used for only a few seconds, which keeps the linearizability search small.

use std::time::Duration;

use floe_client::{Client, Error, ErrorKind};
use floe_env::{Env, Rng};
use floe_jepsen::{Access, Action, Stage, Value};

use super::Workload;
use crate::book::now;
use crate::signals::Phase;

/// What a name holds while a topic has it.
const TAKEN: Value = 1;
/// How long the clients compete for one name.
const TERM_S: u64 = 4;
const REST: Duration = Duration::from_millis(1_500);

/// Contends until the run is over.
pub async fn contend(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let rival = || async {
        let rng = env.rng.fork();
        if let Some(client) = workload.connect(env).await {
            while !workload.is_over() {
                let name = format!("name-{}", now().as_secs() / TERM_S);
                access(workload, &client, name, &rng).await;
                tokio::time::sleep(rng.jitter(Duration::ZERO, REST)).await;
            }
        }
    };
    tokio::join!(rival(), rival());
}

/// Makes or deletes the topic `name`.
async fn access(workload: &Workload, client: &Client, name: String, rng: &Rng) {
    let makes = rng.chance(0.5);
    let wanted = if makes { taking(true) } else { freeing() };
    let action = |access| {
        let name = name.clone();
        Action::Register { name, access }
    };
    let process = workload.book.new_process();
    let open = workload.book.begin(process, action(wanted.clone()));
    let admin = client.admin();
    let outcome = if makes {
        admin.create_topic(name.as_str()).send().await.map(drop)
    } else {
        admin.delete_topic(name.as_str()).await.map(drop)
    };
    let (stage, seen) = seen(&outcome, wanted);
    let error = outcome.err().map(|error| error.to_string());
    workload.book.end(open, stage, action(seen), error);
}

fn taking(applied: bool) -> Access {
    let (from, to) = (None, Some(TAKEN));
    Access::Cas { from, to, applied }
}

/// A deletion is a plain write, not a compare-and-set: a client that retries after a lost answer is told that
/// the topic is gone, whoever deleted it.
fn freeing() -> Access {
    Access::Write { value: None }
}

/// What an outcome says of the register.
fn seen(outcome: &Result<(), Error>, wanted: Access) -> (Stage, Access) {
    match outcome.as_ref().map_err(Error::kind) {
        Ok(()) => (Stage::Ok, wanted),
        Err(ErrorKind::AlreadyExists) => (Stage::Ok, taking(false)),
        // Made, and deleted before it had leaders.
        Err(ErrorKind::NotFound) if wanted == taking(true) => (Stage::Ok, wanted),
        Err(ErrorKind::NotFound) => (Stage::Ok, Access::Read { value: None }),
        Err(_) => (Stage::Info, wanted),
    }
}
