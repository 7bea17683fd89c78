//! More brokers for a Kafka that runs: together a cluster, of which these may die and return.
//!
//! The first one stays the only controller. Used by the group `peers`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use super::kafka::Kafka;
use super::tools;

/// One broker beside the first; its port stays the same over restarts.
pub struct Follower {
    dir: PathBuf,
    port: u16,
    process: Option<Child>,
}

impl Follower {
    /// Formats a folder for the cluster of `first` and starts broker number `node` on it.
    pub fn join(first: &Kafka, node: u16, dir: &Path) -> Follower {
        fs::create_dir_all(dir).unwrap();
        let dir = dir.canonicalize().unwrap();
        let port = super::reserved_address().port();
        let first_properties = fs::read_to_string(first.dir().join("server.properties")).unwrap();
        let config = dir.join("server.properties");
        let text = properties(&first_properties, node, &dir, port);
        fs::write(&config, text).unwrap();
        let meta = fs::read_to_string(first.dir().join("data/meta.properties")).unwrap();
        let id = meta
            .lines()
            .find_map(|line| line.strip_prefix("cluster.id="));
        let config = config.to_str().unwrap();
        let format = ["format", "-t", id.expect("its id"), "-c", config];
        first.java("kafka.tools.StorageTool", &format);
        let mut follower = Follower {
            dir,
            port,
            process: None,
        };
        follower.spawn(first);
        follower
    }

    /// Host and port for clients.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Starts it, again on the same folder; it answers later.
    pub fn spawn(&mut self, first: &Kafka) {
        let log = fs::File::create(self.dir.join("kafka.log")).unwrap();
        let mut java = first.jvm("kafka.Kafka");
        java.arg(self.dir.join("server.properties"))
            .stdin(Stdio::null());
        java.stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(java.spawn().expect("java; tests/run installs it"));
    }

    /// Kills it; its data stays.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The first broker's, with what must be a follower's own.
fn properties(first: &str, node: u16, dir: &Path, port: u16) -> String {
    let own = [
        ("process.roles", "broker".to_owned()),
        ("node.id", node.to_string()),
        ("listeners", format!("PLAINTEXT://127.0.0.1:{port}")),
        (
            "advertised.listeners",
            format!("PLAINTEXT://127.0.0.1:{port}"),
        ),
        ("log.dirs", format!("{}/data", dir.display())),
    ];
    let name = |line: &str| line.split('=').next().unwrap_or_default().to_owned();
    let shared = first
        .lines()
        .filter(|line| own.iter().all(|(key, _)| *key != name(line)));
    let mut text: String = shared.map(|line| format!("{line}\n")).collect();
    for (key, value) in &own {
        text += &format!("{key}={value}\n");
    }
    text
}

/// Replicas in sync of the worst partition of these topics, as the broker at `address` says.
pub fn in_sync(address: &str, topics: &[&str]) -> usize {
    let text = tools::output_of("kcat", &["-L", "-J", "-b", address]);
    let json: serde_json::Value = serde_json::from_str(&text).expect("kcat's JSON");
    let all = json["topics"].as_array().expect("topics").iter();
    let ours = all.filter(|t| topics.contains(&t["topic"].as_str().unwrap_or_default()));
    let partitions = ours.flat_map(|t| t["partitions"].as_array().into_iter().flatten());
    let in_sync = partitions.map(|p| p["isrs"].as_array().map_or(0, Vec::len));
    in_sync.min().unwrap_or(0)
}

/// Waits until so many brokers belong to the cluster.
pub fn wait_for_brokers(address: &str, count: usize) {
    super::eventually("the brokers answer", Duration::from_secs(90), || {
        let text = tools::output_of("kcat", &["-L", "-J", "-b", address]);
        let json: serde_json::Value = serde_json::from_str(&text).expect("kcat's JSON");
        (json["brokers"].as_array().map_or(0, Vec::len) == count).then_some(())
    });
}
