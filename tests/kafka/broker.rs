//! A gateway as the tests of this folder see it: an address for Kafka clients, and a folder.

use std::path::PathBuf;

use crate::clients::Java;
use test_support::gateway::{Gateway, Setup};
use test_support::process::run;
use test_support::scratch;

/// A running gateway with the default settings, on a free port.
pub struct Broker {
    pub gateway: Gateway,
    pub address: String,
    folder: tempfile::TempDir,
}

impl Broker {
    pub fn start() -> Broker {
        let folder = scratch();
        let gateway = Setup::on(&folder.path().join("data"))
            .local_anonymous()
            .start();
        Broker {
            address: gateway.kafka_address().to_string(),
            gateway,
            folder,
        }
    }

    /// Runs a tool of Kafka to its end, and gives what it printed, with one space between words.
    pub fn tool(&self, java: Java, script: &str, args: &str) -> String {
        let lines = run(&mut java.tool(script, &self.address, args));
        let squeezed = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        lines.iter().map(|line| squeezed(line) + "\n").collect()
    }

    /// A place for a file of a client.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file for a client, and gives its path.
    pub fn file(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name).display().to_string()
    }
}

/// An address for a door that is the same after a restart, and that nobody takes in between.
pub fn lasting_address() -> String {
    let (second, third) = (fastrand::u8(1..), fastrand::u8(..));
    format!("127.{second}.{third}.{}:9092", fastrand::u8(1..255))
}

/// Makes a topic by the gateway's own command.
pub fn create_topic(gateway: &Gateway, name: &str, partitions: u32) {
    let partitions = partitions.to_string();
    gateway.ask(&["topic", "create", name, "--partitions", &partitions]);
}

/// The sum of a metric over all its lines with these labels, such as `topic="orders"`.
pub fn metric(gateway: &Gateway, name: &str, labels: &[&str]) -> Option<i64> {
    let (_, page) = gateway.get("/metrics");
    let lines = page.lines().filter_map(|line| line.strip_prefix(name));
    let lines = lines.filter(|rest| rest.starts_with('{'));
    let lines = lines.filter(|rest| labels.iter().all(|label| rest.contains(label)));
    let values = lines.map(|rest| rest.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    values.reduce(|a, b| a + b).map(|sum| sum as i64)
}
