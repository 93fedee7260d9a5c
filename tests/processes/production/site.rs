//! The three machines of `docs/production.md` and the operator's own, as directories and ports of this one.
//!
//! Invariants:
//! - Commands and settings come from the page. Only hosts, paths, the bucket, storage sizes and the system user differ.
//! - No command or running node gets a host name, a wildcard address or the URL of a real bucket.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Output;

use floe_env::ReservedPort;
use tempfile::TempDir;

use crate::cluster::binary;
use crate::launcher;
use crate::manual::{Commands, fill};
use crate::process::{Node, SMALL, stdout};

const PAGE: &str = include_str!("../../../docs/production.md");

pub(super) const IDS: [usize; 3] = [1, 2, 3];
pub(super) const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];

pub(super) const KAFKA: u16 = 9092;
pub(super) const CONSOLE: u16 = 9392;
pub(super) const REGISTRY: u16 = 8081;
const PORTS: [u16; 5] = [KAFKA, 9192, 9292, CONSOLE, REGISTRY];

pub(super) struct Site {
    /// The operator's working and home directory, which also holds the other machines' directories.
    home: TempDir,
    /// For each machine, the substitutes for `PORTS`.
    ports: [[ReservedPort; 5]; 3],
}

/// The contents of the page's code blocks in this language.
fn blocks(language: &'static str) -> impl Iterator<Item = &'static str> {
    let fenced = PAGE.split("```").skip(1).step_by(2);
    fenced.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// Every line of the page's shell blocks.
pub(super) fn commands() -> Commands {
    Commands::all(blocks("sh").flat_map(str::lines))
}

/// The page's configuration, with the changes that it prescribes for the other nodes.
fn configuration(id: usize) -> String {
    let mut text = blocks("toml").next().unwrap().to_owned();
    text = fill(&text, "id = 1", &format!("id = {id}"));
    text = fill(&text, ZONES[0], ZONES[id - 1]);
    text = fill(&text, "\"db1:", &format!("\"db{id}:"));
    fill(&text, "node-1.", &format!("node-{id}."))
}

impl Site {
    /// Prepares the machines, and saves the files that the page asks the operator to write.
    pub(super) fn new() -> Self {
        let site = Self {
            home: TempDir::new().unwrap(),
            ports: IDS.map(|_| PORTS.map(|_| ReservedPort::any().unwrap())),
        };

        fs::create_dir(site.path("bin")).unwrap();
        symlink(binary(), site.path("bin/floe")).unwrap();
        fs::create_dir(site.path("bucket")).unwrap();
        fs::write(site.path("s3.keys"), "").unwrap();

        for id in IDS {
            fs::create_dir_all(site.path(&format!("db{id}/config"))).unwrap();
            fs::create_dir_all(site.path(&format!("db{id}/data"))).unwrap();
            fs::write(site.path(&format!("db{id}.toml")), configuration(id)).unwrap();
        }

        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The substitute for one of the page's ports on a machine.
    pub(super) fn port(&self, id: usize, port: u16) -> &ReservedPort {
        let index = PORTS.iter().position(|&known| known == port).unwrap();
        &self.ports[id - 1][index]
    }

    /// Replaces the page's addresses and directories in a command or a file of machine `id`.
    fn localize(&self, id: usize, text: &str) -> String {
        let mut text = text.replace("0.0.0.0:", &format!("db{id}:"));
        for host in IDS {
            for port in PORTS {
                let addr = self.port(host, port).addr().to_string();
                text = text.replace(&format!("db{host}:{port}"), &addr);
            }
            assert!(!text.contains(&format!("db{host}:")), "{text}");
        }

        let root = self.path(&format!("db{id}"));
        let root = root.display();
        text.replace("/etc/floe", &format!("{root}/config"))
            .replace("/var/lib/floe", &format!("{root}/data"))
    }

    fn installed_configuration(&self, id: usize) -> PathBuf {
        self.path(&format!("db{id}/config/floe.toml"))
    }

    /// Makes a machine's installed configuration use this machine's ports, a folder as its bucket, and little space.
    pub(super) fn adapt_configuration(&self, id: usize) {
        let file = self.installed_configuration(id);
        let bucket = self.path("bucket").display().to_string();

        let mut text = fs::read_to_string(&file).unwrap();
        text = fill(&text, "s3://orders-backup/floe", &bucket);
        text = fill(&text, "key_file = \"/etc/floe/s3.keys\"\n", "");
        text = fill(&text, "[storage]\n", &format!("[storage]\n{SMALL}"));
        fs::write(file, self.localize(id, &text)).unwrap();
    }

    /// Does what the systemd unit does.
    pub(super) fn start(&self, id: usize) -> Node {
        Node::start_configured(&self.installed_configuration(id))
    }

    /// Runs a command that the page prints for `db1` on machine `id`, as the test's own user.
    pub(super) fn run_on(&self, id: usize, line: &str) {
        let line = line.strip_prefix("sudo ").expect(line);
        let line = line.trim_start_matches("-u floe ").replace(" -o floe", "");
        let line = line.replace("node-1.", &format!("node-{id}."));
        let line = line.replace("db1.toml", &format!("db{id}.toml"));
        self.run(&self.localize(id, &line));
    }

    /// Runs a line in the operator's shell.
    pub(super) fn attempt(&self, line: &str) -> Output {
        assert!(!line.contains("sudo "), "{line}");
        let inherited = std::env::var("PATH").unwrap();
        let path = format!("{}:{inherited}", self.path("bin").display());

        let output = launcher::command("sh")
            .args(["-ec", &self.localize(1, line)])
            .current_dir(self.home.path())
            .env("HOME", self.home.path())
            .env("PATH", path)
            .output();
        output.unwrap()
    }

    /// Runs a line that must succeed, and returns its standard output.
    pub(super) fn run(&self, line: &str) -> String {
        let output = self.attempt(line);
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output)
    }

    pub(super) fn password(&self, user: &str) -> String {
        let text = fs::read_to_string(self.path(&format!("{user}.password")));
        text.unwrap().trim_end().to_owned()
    }
}
