//! Three nodes with a folder as their bucket, and what an operator sees of them.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;
use std::time::Duration;

use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::process::stdout;

pub(super) struct Site {
    pub(super) cluster: Cluster,
    home: TempDir,
}

impl Site {
    pub(super) fn new() -> Self {
        let home = TempDir::new().unwrap();
        let bucket = home.path().join("bucket");
        fs::create_dir(&bucket).unwrap();

        let settings = [
            format!("remote.url={}", bucket.display()),
            "remote.new_topics=true".to_owned(),
            // No periodic backup may hide the lack of a final one.
            "remote.backup_interval=1h".to_owned(),
            "topics.retention_check=500ms".to_owned(),
        ];
        Self {
            cluster: Cluster::up_set(3, &settings),
            home,
        }
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// Runs a command line whose arguments have no spaces.
    pub(super) fn attempt(&self, line: &str) -> Output {
        self.cluster.floe(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a command that must succeed, and returns all that it has printed.
    pub(super) fn run(&self, line: &str) -> String {
        let output = self.attempt(line);
        let printed = stdout(&output) + &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {printed}");
        printed
    }

    /// The document that a command prints, or null if it fails without one.
    pub(super) fn json(&self, line: &str) -> Value {
        let output = self.attempt(&format!("{line} -o json"));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Writes a backup, and returns its time.
    pub(super) fn back_up(&self) -> String {
        let backup = self.json("remote backup");
        backup["time"].as_str().unwrap().to_owned()
    }

    pub(super) fn values(&self, topic: &str) -> BTreeSet<String> {
        let output = self.attempt(&format!("consume {topic} --until-end"));
        assert!(output.status.success(), "{output:?}");
        stdout(&output).lines().map(str::to_owned).collect()
    }

    /// Runs a command, and returns the new lines of the nodes' logs in which `field` has this `value`.
    pub(super) fn audit(&self, line: &str, field: &str, value: &str) -> Vec<Value> {
        let matching = || {
            let logs = self.cluster.nodes().map(|node| self.cluster.home(node));
            let text =
                String::from_iter(logs.map(|home| fs::read_to_string(home.join("log")).unwrap()));
            let entries = text
                .lines()
                .filter_map(|it| serde_json::from_str::<Value>(it).ok());
            Vec::from_iter(entries.filter(|entry| entry[field] == value))
        };

        let earlier = matching();
        self.run(line);
        eventually_blocking("the audit record", || matching().len() > earlier.len());

        let mut entries = matching();
        entries.retain(|entry| !earlier.contains(entry));
        entries
    }

    /// Sends the Metadata request with which a Kafka client looks for its topic, and so creates it.
    pub(super) fn request_kafka_metadata(&self, topic: &str) {
        // Metadata in version 1, with the correlation id 0 and an empty client id.
        let mut request = vec![0, 3, 0, 1, 0, 0, 0, 0, 0, 0];
        request.extend(1_u32.to_be_bytes());
        request.extend(u16::try_from(topic.len()).unwrap().to_be_bytes());
        request.extend(topic.as_bytes());
        let size = u32::try_from(request.len()).unwrap().to_be_bytes();

        let mut stream = TcpStream::connect(self.cluster.kafka_addr(1)).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        stream.write_all(&[&size[..], &request].concat()).unwrap();
        stream.read_exact(&mut [0; 4]).unwrap();
    }
}
