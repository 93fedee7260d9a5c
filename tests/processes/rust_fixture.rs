// tests/orders.rs
use std::error::Error;
use std::process::Stdio;

use floe_client::{Client, Record};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// Dropping this value kills the broker and deletes its data, also if a test panics.
pub(crate) struct Floe {
    pub(crate) client: Client,
    _process: Child,
    _data: TempDir,
}

pub(crate) async fn start_floe() -> Result<Floe, Box<dyn Error>> {
    let data = TempDir::new()?;
    let program = std::env::var("FLOE_BIN").unwrap_or_else(|_| "floe".into());
    let mut process = Command::new(program)
        .args(["dev", "--nodes", "1", "--free-ports", "-o", "json", "--dir"])
        .arg(data.path())
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;

    let stdout = process.stdout.as_mut().ok_or("floe has no stdout")?;
    let line = BufReader::new(stdout).lines().next_line().await?;
    let addresses: serde_json::Value = serde_json::from_str(&line.ok_or("floe did not start")?)?;

    Ok(Floe {
        client: Client::connect(addresses["server"].as_str().unwrap_or_default()).await?,
        _process: process,
        _data: data,
    })
}

#[tokio::test]
async fn an_order_arrives() -> Result<(), Box<dyn Error>> {
    let floe = start_floe().await?;
    let producer = floe.client.producer("orders").build().await?;
    producer.send(Record::new("espresso")).await?;

    let kitchen = floe.client.consumer("kitchen").topics(["orders"]);
    let message = kitchen.build().await?.next().await.unwrap()?;
    assert_eq!(message.value.unwrap(), "espresso");
    Ok(())
}
