//! A real Apache Kafka in its own process (KRaft), more brokers for it, and kcat to read it back.
//!
//! `tests/run` fetches the jars from Maven Central. Leaves to the tests what should be in it. Used
//! by the group `interop` and by the benchmarks.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use kafka_wire::{Bytes, RecordBatch};
use rustix::process::Signal;

use super::process::Process;
use super::relay::{Link, Relay};
use super::{eventually, reserved_address, tools};

/// One broker on one folder; ports stay the same over restarts.
pub struct Kafka {
    dir: PathBuf,
    libs: PathBuf,
    cluster_id: String,
    /// The usual door.
    pub door: SocketAddr,
    /// The address of a relay, and the door behind it, whose clients are sent to the relay.
    relayed: (SocketAddr, SocketAddr),
    /// The relay that listens there.
    relay: Mutex<Option<Relay>>,
    process: Option<Process>,
}

/// A record as kcat read it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Read {
    pub topic: String,
    pub partition: u64,
    pub offset: u64,
    pub timestamp_ms: i64,
    pub key: Option<String>,
    pub headers: Vec<(String, String)>,
    pub payload: String,
}

/// The user that may log in at a [`GuardedDoor`].
pub const USER: &str = "edge";
pub const PASSWORD: &str = "sesame";

/// A door of Kafka that asks for TLS and a login.
pub struct GuardedDoor {
    pub address: String,
    /// Its certificate, as PEM.
    pub certificate: PathBuf,
}

impl Kafka {
    /// Formats a folder and starts a Kafka on it. `version` names a folder of jars.
    pub fn start(dir: &Path, version: &str) -> Kafka {
        Kafka::start_with(dir, version, "")
    }

    /// The same with lines that override the usual settings.
    pub fn start_with(dir: &Path, version: &str, more: &str) -> Kafka {
        let mut kafka = Kafka::new(dir, &jars(version), "", more, &[]);
        kafka.resume();
        kafka
    }

    /// The same with one more door, which asks for TLS and a login.
    pub fn start_guarded(dir: &Path, version: &str) -> (Kafka, GuardedDoor) {
        Kafka::start_guarded_with(dir, version, "")
    }

    /// The same, but the login is a token for the audience `kafka` that one of these keys signed.
    pub fn start_with_tokens(dir: &Path, version: &str, key_set: &str) -> (Kafka, GuardedDoor) {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(KEY_SET), key_set).unwrap();
        let url = key_set_url(&dir.canonicalize().unwrap());
        Kafka::start_guarded_with(dir, version, &TOKENS.replace("URL", &url))
    }

    fn start_guarded_with(dir: &Path, version: &str, more: &str) -> (Kafka, GuardedDoor) {
        let address = reserved_address().to_string();
        let (listener, more) = (
            format!("GUARDED://{address},"),
            GUARDED.replace("PASSWORD", PASSWORD) + more,
        );
        let user = |bits| format!("--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]");
        let mut kafka = Kafka::new(dir, &jars(version), &listener, &more, &[256, 512].map(user));
        make_certificate(&kafka.dir);
        kafka.resume();
        let certificate = kafka.dir.join("server.pem");
        (
            kafka,
            GuardedDoor {
                address,
                certificate,
            },
        )
    }

    /// Formats a folder for a new cluster, and starts nothing. `listener` is one more listener with
    /// a comma behind it, `more` has lines that override the usual settings, and `flags` are for
    /// the storage tool.
    pub fn new(dir: &Path, libs: &Path, listener: &str, more: &str, flags: &[String]) -> Kafka {
        fs::create_dir_all(dir).unwrap();
        let kafka = Kafka {
            dir: dir.canonicalize().unwrap(),
            libs: libs.canonicalize().unwrap(),
            cluster_id: cluster_id(),
            door: reserved_address(),
            relayed: (reserved_address(), reserved_address()),
            relay: Mutex::default(),
            process: None,
        };
        kafka.format(&(properties(&kafka, listener) + more), flags);
        kafka
    }

    /// Starts broker number `node` of the same cluster. This one stays the only controller.
    pub fn follower(&self, node: u16, dir: &Path) -> Kafka {
        fs::create_dir_all(dir).unwrap();
        let mut follower = Kafka {
            dir: dir.canonicalize().unwrap(),
            libs: self.libs.clone(),
            cluster_id: self.cluster_id.clone(),
            door: reserved_address(),
            relayed: self.relayed,
            relay: Mutex::default(),
            process: None,
        };
        let (door, dir) = (follower.door, follower.dir.display());
        let own = format!(
            "process.roles=broker\nnode.id={node}\nlog.dirs={dir}/data\n\
             listeners=PLAINTEXT://{door}\nadvertised.listeners=PLAINTEXT://{door}\n"
        );
        // The last line of a key counts.
        follower.format(&(fs::read_to_string(self.config()).unwrap() + &own), &[]);
        follower.spawn();
        follower
    }

    fn format(&self, properties: &str, flags: &[String]) {
        fs::write(self.config(), properties).unwrap();
        let mut tool = self.jvm("kafka.tools.StorageTool");
        tool.args(["format", "-t", &self.cluster_id, "-c"]);
        tools::stdout_of(tool.arg(self.config()).args(flags));
    }

    /// Its configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("server.properties")
    }

    /// The address for clients.
    pub fn address(&self) -> String {
        self.door.to_string()
    }

    /// Puts a link in front of it, for the clients that call the relay. It replaces an earlier one.
    pub fn relay(&self, link: Link) -> Relay {
        let mut relay = self.relay.lock().unwrap();
        relay.iter().for_each(Relay::stop);
        relay
            .insert(Relay::start(self.relayed.0, self.relayed.1, link))
            .clone()
    }

    /// The id of its process.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().pid()
    }

    /// Starts it, also again on the same folder; it answers later.
    pub fn spawn(&mut self) {
        let (mut java, log) = (self.jvm("kafka.Kafka"), self.dir.join("kafka.log"));
        self.process = Some(Process::logged(java.arg(self.config()), &log));
    }

    /// The same, and waits until it answers.
    pub fn resume(&mut self) {
        self.spawn();
        eventually("Kafka answers", Duration::from_secs(90), || {
            let out = tools::run("kcat", &["-L", "-b", &self.address(), "-m", "2"]);
            out.status.success().then_some(())
        });
    }

    /// Kills it; its data stays.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills it, and formats its folder anew under the same addresses.
    pub fn format_anew(&mut self, keeps_cluster_id: bool) {
        self.kill();
        fs::remove_dir_all(self.data()).unwrap();
        if !keeps_cluster_id {
            self.cluster_id = cluster_id();
        }
        self.format(&fs::read_to_string(self.config()).unwrap(), &[]);
    }

    /// The folder of its logs.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Stops its process. Its connections stay open, and nothing is read from them.
    pub fn pause(&self) {
        self.process.as_ref().unwrap().signal(Signal::STOP);
    }

    /// Lets its process go on.
    pub fn unpause(&self) {
        self.process.as_ref().unwrap().signal(Signal::CONT);
    }

    /// The batches in this broker's first segment of partition 0, whether committed or not.
    pub fn stored(&self, topic: &str) -> Vec<RecordBatch> {
        let file = self.dir.join(format!("data/{topic}-0/{:020}.log", 0));
        let mut bytes = Bytes::from(fs::read(file).unwrap_or_default());
        std::iter::from_fn(|| RecordBatch::split_first(&mut bytes).ok()?).collect()
    }

    /// Runs a tool of Kafka against this broker. None of the arguments has a space.
    pub fn tool(&self, class: &str, args: &str) -> String {
        let mut tool = self.jvm(class);
        tool.args(["--bootstrap-server", &self.address()]);
        tools::stdout_of(tool.args(args.split_whitespace()))
    }

    /// Runs `kafka-topics`.
    pub fn topic_tool(&self, args: &str) -> String {
        self.tool("org.apache.kafka.tools.TopicCommand", args)
    }

    /// Makes a topic with settings.
    pub fn create_topic(&self, name: &str, partitions: u32, settings: &[&str]) {
        let settings: String = settings.iter().flat_map(|it| [" --config ", it]).collect();
        self.topic_tool(&format!(
            "--create --topic {name} --partitions {partitions}{settings}"
        ));
    }

    /// Makes many topics with the defaults, by one admin call each but one start of Java.
    pub fn create_topics(&self, names: &[String]) {
        let script = self.dir.join("Topics.java");
        fs::write(&script, CREATE_TOPICS).unwrap();
        let mut java = Command::new("java");
        java.arg("-cp").arg(self.class_path()).arg(script);
        tools::stdout_of(java.arg(self.address()).args(names));
    }

    /// Changes a setting of a topic.
    pub fn alter_topic(&self, name: &str, setting: &str) {
        let args =
            format!("--alter --entity-type topics --entity-name {name} --add-config {setting}");
        self.tool("org.apache.kafka.tools.ConfigCommand", &args);
    }

    /// Every record of a topic, in offset order per partition, read by kcat.
    pub fn read(&self, topic: &str) -> Vec<Read> {
        let args = format!("-C -b {} -t {topic} -o beginning -e -q -J", self.door);
        let text = tools::stdout_of(Command::new("kcat").args(args.split(' ')));
        let mut records: Vec<Read> = text.lines().map(Read::parse).collect();
        records.sort_by_key(|r| (r.partition, r.offset));
        records
    }

    /// The names of all topics.
    pub fn topics(&self) -> Vec<String> {
        let names = self.listed("topics").into_iter();
        names
            .filter_map(|it| it["topic"].as_str().map(str::to_owned))
            .collect()
    }

    /// Replicas in sync of the worst partition of these topics.
    pub fn in_sync(&self, topics: &[&str]) -> usize {
        let all = self.listed("topics");
        let ours = all
            .iter()
            .filter(|it| topics.iter().any(|name| it["topic"] == *name));
        let partitions = ours.flat_map(|it| it["partitions"].as_array().into_iter().flatten());
        let in_sync = partitions.map(|it| it["isrs"].as_array().map_or(0, Vec::len));
        in_sync.min().unwrap_or(0)
    }

    /// Waits until so many brokers belong to the cluster.
    pub fn wait_for_brokers(&self, count: usize) {
        eventually("the brokers answer", Duration::from_secs(90), || {
            (self.listed("brokers").len() == count).then_some(())
        });
    }

    /// One list of the cluster's metadata.
    fn listed(&self, key: &str) -> Vec<serde_json::Value> {
        let text = tools::output_of("kcat", &["-L", "-J", "-b", &self.address()]);
        let json: serde_json::Value = serde_json::from_str(&text).expect("kcat's JSON");
        json[key].as_array().cloned().unwrap_or_default()
    }

    /// One of Kafka's programs, to be started in its folder.
    fn jvm(&self, class: &str) -> Command {
        let mut java = short_lived_jvm();
        let url = key_set_url(&self.dir);
        java.arg(format!(
            "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"
        ));
        java.args(["-Xms128m", "-Xmx384m", "-cp"]);
        java.arg(self.class_path())
            .arg(class)
            .current_dir(&self.dir);
        java
    }

    fn class_path(&self) -> String {
        format!("{}/*", self.libs.display())
    }
}

/// The command `java` for a program whose quick start counts, and whose top speed does not.
pub fn short_lived_jvm() -> Command {
    let mut java = Command::new("java");
    java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
    // Verifying the classes would take a tenth of each start.
    java.arg("-XX:+UnlockDiagnosticVMOptions");
    java.arg("-XX:-BytecodeVerificationRemote");
    java
}

/// A UUID in base64, whose last letter has four spare bits.
fn cluster_id() -> String {
    (0..21)
        .map(|_| fastrand::alphanumeric())
        .chain(['A'])
        .collect()
}

fn jars(version: &str) -> PathBuf {
    tools::installed(&format!("kafka-{version}"))
}

impl Read {
    fn parse(line: &str) -> Read {
        let json: serde_json::Value = serde_json::from_str(line).expect("kcat's JSON");
        let text = |v: &serde_json::Value| v.as_str().map(str::to_owned);
        let flat: Vec<String> = json["headers"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(text)
            .collect();
        Read {
            topic: text(&json["topic"]).unwrap_or_default(),
            partition: json["partition"].as_u64().unwrap_or_default(),
            offset: json["offset"].as_u64().unwrap_or_default(),
            timestamp_ms: json["ts"].as_i64().unwrap_or_default(),
            key: text(&json["key"]),
            headers: flat
                .chunks(2)
                .map(|h| (h[0].clone(), h[1].clone()))
                .collect(),
            payload: text(&json["payload"]).unwrap_or_default(),
        }
    }
}

/// A key for `localhost` in `server.p12`, and its certificate in `server.pem`.
fn make_certificate(dir: &Path) {
    let key = "-genkeypair -keyalg EC -dname CN=localhost -ext san=ip:127.0.0.1,dns:localhost";
    for action in [key, "-exportcert -rfc -file server.pem"] {
        let args = format!("{action} -keystore server.p12 -storepass secret -alias kafka");
        tools::stdout_of(
            Command::new("keytool")
                .args(args.split(' '))
                .current_dir(dir),
        );
    }
}

/// Settings of the door that asks for a login.
const GUARDED: &str = r#"
ssl.keystore.type=PKCS12
ssl.keystore.location=server.p12
ssl.keystore.password=secret
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.guarded.plain.sasl.jaas.config=\
  org.apache.kafka.common.security.plain.PlainLoginModule required user_edge="PASSWORD";
listener.name.guarded.scram-sha-256.sasl.jaas.config=\
  org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.guarded.scram-sha-512.sasl.jaas.config=\
  org.apache.kafka.common.security.scram.ScramLoginModule required;
"#;

/// The file with the keys that sign tokens.
const KEY_SET: &str = "jwks.json";

fn key_set_url(dir: &Path) -> String {
    format!("file://{}", dir.join(KEY_SET).display())
}

/// Settings with which that door takes tokens.
const TOKENS: &str = r#"
sasl.enabled.mechanisms=OAUTHBEARER
sasl.oauthbearer.jwks.endpoint.url=URL
sasl.oauthbearer.expected.audience=kafka
sasl.oauthbearer.expected.issuer=tests
sasl.oauthbearer.clock.skew.seconds=0
listener.name.guarded.oauthbearer.sasl.jaas.config=\
  org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
listener.name.guarded.oauthbearer.sasl.server.callback.handler.class=\
  org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
"#;

fn properties(kafka: &Kafka, guarded: &str) -> String {
    let (door, (relay, behind), controller) = (kafka.door, kafka.relayed, reserved_address());
    format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.voters=1@{controller}\n\
         listeners={guarded}PLAINTEXT://{door},RELAY://{behind},\
         CONTROLLER://{controller}\n\
         advertised.listeners={guarded}PLAINTEXT://{door},RELAY://{relay}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
         RELAY:PLAINTEXT,GUARDED:SASL_SSL\n\
         inter.broker.listener.name=PLAINTEXT\n\
         log.dirs={}/data\n\
         auto.create.topics.enable=false\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         group.initial.rebalance.delay.ms=0\n\
         offsets.topic.num.partitions=4\n\
         transaction.state.log.num.partitions=4\n",
        kafka.dir.display()
    )
}

const CREATE_TOPICS: &str = r#"
import java.util.*;
import org.apache.kafka.clients.admin.*;
public class Topics {
  public static void main(String[] a) throws Exception {
    Properties p = new Properties();
    p.put("bootstrap.servers", a[0]);
    List<NewTopic> topics = new ArrayList<>();
    for (int i = 1; i < a.length; i++) topics.add(new NewTopic(a[i], 1, (short) 1));
    try (Admin admin = Admin.create(p)) { admin.createTopics(topics).all().get(); }
  }
}
"#;
