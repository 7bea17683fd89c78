//! The command lines of the clients that `tests/kafka/install` has put into the folder of tools.
//!
//! Arguments are given as one text, as in a shell; none of them has a space.

use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::kafka::short_lived_jvm;
use test_support::process::{Process, run};
use test_support::tools::installed;

/// The tools of one version of Apache Kafka.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Java(pub &'static str);

pub const JAVA_4: Java = Java("4.4.0");
/// The last release of the generation before, which many sites still run.
pub const JAVA_3: Java = Java("3.9.2");

const JVM_FLAGS: &str = "-Xmx256m -XX:-UsePerfData -Dorg.slf4j.simpleLogger.defaultLogLevel=warn";

impl Java {
    /// A tool by the name of its script in Kafka's folder `bin`, such as `topics`.
    pub fn tool(self, script: &str, address: &str, args: &str) -> Command {
        let mut java = self.program(self.class(script));
        match script {
            // By itself it gives up after 5 s, which a busy machine needs to start it.
            "consumer-groups" => java.args(["--bootstrap-server", address, "--timeout", "60000"]),
            "copier" => java.args(["--broker-list", address]),
            "producer-perf-test" => {
                java.args(["--producer-props", &format!("bootstrap.servers={address}")])
            }
            _ => java.args(["--bootstrap-server", address]),
        };
        java.args(args.split_whitespace());
        java
    }

    /// A class with `main`.
    pub fn program(self, class: &str) -> Command {
        let mut java = short_lived_jvm();
        java.args(JVM_FLAGS.split_whitespace());
        java.arg("-cp").arg(self.class_path()).arg(class);
        java
    }

    fn class(self, script: &str) -> &'static str {
        match (script, self) {
            ("broker-api-versions", JAVA_3) => "kafka.admin.BrokerApiVersionsCommand",
            ("broker-api-versions", _) => "org.apache.kafka.tools.BrokerApiVersionsCommand",
            ("configs", JAVA_3) => "kafka.admin.ConfigCommand",
            ("configs", _) => "org.apache.kafka.tools.ConfigCommand",
            ("console-consumer", _) => "org.apache.kafka.tools.consumer.ConsoleConsumer",
            ("console-producer", JAVA_3) => "kafka.tools.ConsoleProducer",
            ("console-producer", _) => "org.apache.kafka.tools.ConsoleProducer",
            ("consumer-groups", _) => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
            ("copier", _) => "org.apache.kafka.tools.TransactionalMessageCopier",
            ("get-offsets", _) => "org.apache.kafka.tools.GetOffsetShell",
            ("producer-perf-test", _) => "org.apache.kafka.tools.ProducerPerformance",
            ("topics", _) => "org.apache.kafka.tools.TopicCommand",
            ("transactions", _) => "org.apache.kafka.tools.TransactionsCommand",
            ("verifiable-consumer", _) => "org.apache.kafka.tools.VerifiableConsumer",
            ("verifiable-producer", _) => "org.apache.kafka.tools.VerifiableProducer",
            _ => panic!("no such tool: {script}"),
        }
    }

    /// Kafka's jars and ours, with one logger only.
    fn class_path(self) -> std::ffi::OsString {
        let ours = installed("java");
        let folders = [installed(&format!("kafka-{}", self.0)), ours.clone()];
        let files = folders.iter().flat_map(|dir| dir.read_dir().unwrap());
        let jars = files.map(|file| file.unwrap().path()).filter(|path| {
            let name = path.file_name().unwrap().to_str().unwrap();
            let is_logger = name.starts_with("log4j-slf4j") || name.starts_with("slf4j-reload4j");
            name.ends_with(".jar") && !is_logger
        });
        std::env::join_paths(jars.chain([ours])).unwrap()
    }
}

/// A script for Node.js that finds the packages of one client.
pub fn node(client: &str, script: &str) -> Command {
    let mut node = Command::new("node");
    node.env("NODE_PATH", installed(client).join("node_modules"));
    node.arg(in_repository(script));
    node
}

/// A script of the folder `python`.
pub fn python(script: &str) -> Command {
    let mut python = Command::new(installed("python").join("bin/python"));
    python.arg("-u");
    python.arg(in_repository("tests/kafka/python").join(script));
    python
}

/// The program of the folder `go`.
pub fn go() -> Command {
    Command::new(installed("go").join("tour"))
}

/// kcat, with the librdkafka of the system.
pub fn kcat(address: &str, args: &str) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", address]).args(args.split_whitespace());
    kcat
}

/// Produces one record for each line, by kcat.
pub fn produce(address: &str, args: &str, lines: &str) {
    Process::fed(&mut kcat(address, &format!("-P {args}")), lines).finish();
}

/// All committed records of a topic, read by kcat. `format` is kcat's, such as `%o %s`.
pub fn consume(address: &str, topic: &str, format: &str) -> Vec<String> {
    let args = format!("-C -t {topic} -o beginning -e -q -X fetch.wait.max.ms=10");
    run(kcat(address, &args).args(["-f", &format!("{format}\n")]))
}

/// The rest of each line that begins with this word, sorted.
pub fn facts(lines: &[String], word: &str) -> Vec<String> {
    let rests = lines.iter().filter_map(|line| line.split_once(' '));
    let rests = rests.filter(|(first, _)| *first == word);
    sorted(rests.map(|(_, rest)| rest.to_owned()))
}

/// The same things in their order.
pub fn sorted<T: Ord>(things: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut all: Vec<T> = things.into_iter().collect();
    all.sort();
    all
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}
