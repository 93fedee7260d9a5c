//! Two clusters of one node each, which require authentication, have a bucket, and can mirror each other.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use floe_env::ReservedPort;
use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Node, stdout};

const PASSWORD: &str = "correct-horse-battery";

/// One cluster, whose superuser is `admin`. All users have the same password.
pub(super) struct Site {
    pub(super) name: &'static str,
    node: Option<Node>,
    home: TempDir,
    kafka: ReservedPort,
}

/// What a command has said on stderr.
pub(super) fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

impl Site {
    pub(super) fn new(name: &'static str) -> Self {
        let mut site = Self {
            name,
            node: None,
            home: TempDir::new().unwrap(),
            kafka: ReservedPort::any().unwrap(),
        };

        for folder in ["sources", "bucket"] {
            fs::create_dir(site.path(folder)).unwrap();
        }
        fs::write(site.path("sources/password"), PASSWORD).unwrap();
        fs::set_permissions(site.path("sources/password"), Permissions::from_mode(0o600)).unwrap();
        fs::write(site.path("first"), format!("admin:{PASSWORD}")).unwrap();

        site.start();
        site
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    pub(super) fn start(&mut self) {
        let settings = [
            "tls.peer=off".to_owned(),
            "access.closed=true".to_owned(),
            format!("access.first_user_file={}", self.path("first")),
            format!("listeners.kafka={}", self.kafka.addr()),
            format!("mirror.sources={}", self.path("sources")),
            format!("remote.url={}", self.path("bucket")),
        ];

        self.node = Some(Node::start_set(self.home.path(), &settings));
        eventually_blocking("a ready node", || {
            self.attempt("node ready").status.success()
        });
    }

    pub(super) fn kill(&mut self) {
        self.node = None;
    }

    /// Lets this cluster read `source` as `user`.
    pub(super) fn define(&self, source: &Self, user: &str) {
        let file = format!(
            "bootstrap = [\"{}\"]\nmechanism = \"SCRAM-SHA-512\"\nuser = \"{user}\"\npassword_file = \"password\"\n",
            source.kafka.addr()
        );
        fs::write(self.path(&format!("sources/{}.toml", source.name)), file).unwrap();
    }

    pub(super) fn create_user(&self, name: &str) {
        let file = self.path("sources/password");
        self.run(&format!("user create {name} --new-password-file {file}"));
    }

    /// Runs a command line whose arguments have no spaces.
    pub(super) fn attempt_as(&self, user: &str, line: &str, input: &str) -> Output {
        let file = self.path("sources/password");
        let mut arguments = Vec::from_iter(line.split(' ').map(|word| word.trim_matches('\'')));

        let end = arguments.iter().position(|word| *word == "--");
        let end = end.unwrap_or(arguments.len());
        let rest = arguments.split_off(end);
        arguments.extend(["--user", user, "--password-file", &file]);
        arguments.extend(rest);

        let node = self.node.as_ref().unwrap();
        node.floe(&arguments, input.as_bytes())
    }

    pub(super) fn attempt(&self, line: &str) -> Output {
        self.attempt_as("admin", line, "")
    }

    pub(super) fn run(&self, line: &str) -> Output {
        let output = self.attempt(line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        output
    }

    pub(super) fn lines(&self, line: &str) -> Vec<String> {
        stdout(&self.run(line)).lines().map(str::to_owned).collect()
    }

    /// The document that a command prints, or null if it fails without one.
    pub(super) fn json(&self, line: &str) -> Value {
        let output = self.attempt(&format!("{line} -o json"));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    pub(super) fn can_read(&self, user: &str) -> bool {
        let output = self.attempt_as(user, "consume orders -n 1", "");
        let complaint = said(&output);

        let is_refusal = ["access denied", "authentication failed"]
            .iter()
            .any(|word| complaint.contains(word));
        assert!(output.status.success() || is_refusal, "{complaint}");
        output.status.success()
    }
}
