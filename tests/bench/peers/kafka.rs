//! Apache Kafka from Maven Central: one broker in KRaft mode, and its own producer test.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_wire::protocol::ApiVersionsRequest;
use tempfile::TempDir;
use test_support::process::{Process, under};
use test_support::raw_kafka::Client;
use test_support::tools::stdout_of;
use test_support::{eventually, kafka};

use crate::Options;
use crate::syncs::Syncs;

const VERSION: &str = "4.4.0";
const START_MAX: Duration = Duration::from_secs(60);

/// Records in one round of the warm-up. Kafka's rate still rises in its third round of this size.
const WARM_UP_RECORDS: u64 = 1_500_000;
const WARM_UP_ROUNDS_MIN: u32 = 4;
const WARM_UP_ROUNDS_MAX: u32 = 8;
/// A round that beats the best one before it by this factor shows that Kafka is not warm yet.
const STILL_RISING: f64 = 1.05;

/// The settings in which it differs from the Kafka of the tests.
const SETTINGS: &str = "auto.create.topics.enable=true\n\
    share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n";

/// A running Kafka.
pub struct Kafka {
    /// Its usual door.
    pub address: SocketAddr,
    /// From starting the process to its first answer.
    pub ready_after: Duration,
    pub server: Process,
    /// Its folder, its ports and its tools.
    pub broker: kafka::Kafka,
    libs: PathBuf,
    _folder: TempDir,
}

/// Starts an empty one.
pub fn start(options: &Options) -> io::Result<Kafka> {
    start_with(options, &Syncs::Plain)
}

/// The same with its syncs treated so.
pub fn start_with(options: &Options, syncs: &Syncs) -> io::Result<Kafka> {
    let (libs, folder) = (install(options)?, super::folder(options, "kafka")?);
    let broker = kafka::Kafka::new(folder.path(), &libs, "", SETTINGS, &[]);
    // The tests start Java with flags that cost speed.
    let mut java = under(&syncs.wrapper(), "java");
    java.args(["-Xms256m", "-Xmx1g", "-cp"]).arg(libs.join("*"));
    java.arg("kafka.Kafka").arg(broker.config());
    let (begun, address) = (Instant::now(), broker.door);
    let server = Process::logged(&mut java, &folder.path().join("log"));
    eventually("Kafka answers", START_MAX, || {
        answers(address).then_some(())
    });
    let ready_after = begun.elapsed();
    // Answering a tool is being ready; an open port is not.
    broker.topic_tool("--list");
    Ok(Kafka {
        address,
        ready_after,
        server,
        broker,
        libs,
        _folder: folder,
    })
}

fn answers(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_ok() && {
        let mut client = Client::connect(address);
        client.send(0, &ApiVersionsRequest::default());
        client.frame(START_MAX).is_ok()
    }
}

impl Kafka {
    /// Loads Kafka in rounds until its rate stops rising, so that the JVM has compiled the hot code
    /// before anything is measured.
    pub fn warm_up(&self) -> io::Result<()> {
        self.broker.create_topic("warm-up", 16, &[]);
        let mut best = 0.0;
        for round in 1..=WARM_UP_ROUNDS_MAX {
            let rate = self.producer_perf(self.address, "warm-up", WARM_UP_RECORDS, 200)?;
            eprintln!("   warming Kafka up, round {round}: {rate:.0} records/s");
            if round >= WARM_UP_ROUNDS_MIN && rate < best * STILL_RISING {
                break;
            }
            best = rate.max(best);
        }
        self.broker.topic_tool("--delete --topic warm-up");
        rustix::fs::sync();
        Ok(())
    }

    /// Records in a topic, by the ends of its partitions.
    pub fn records(&self, topic: &str) -> u64 {
        let args = format!("--topic {topic}");
        let text = self
            .broker
            .tool("org.apache.kafka.tools.GetOffsetShell", &args);
        let end = |line: &str| line.rsplit(':').next()?.trim().parse::<u64>().ok();
        text.lines().filter_map(end).sum()
    }

    /// Records a second of Kafka's own producer at acks=all, through that door.
    pub fn producer_perf(
        &self,
        bootstrap: SocketAddr,
        topic: &str,
        records: u64,
        bytes: usize,
    ) -> io::Result<f64> {
        let args = format!(
            "org.apache.kafka.tools.ProducerPerformance --topic {topic} --num-records {records} \
             --record-size {bytes} --throughput -1 --producer-props acks=all \
             bootstrap.servers={bootstrap}"
        );
        let text = stdout_of(java(&self.libs).args(args.split(' ')));
        let line = text.lines().rev().find(|line| line.contains("records/sec"));
        let rate = line.and_then(|line| {
            let word = line.split("records sent, ").nth(1)?.split(' ').next()?;
            word.parse().ok()
        });
        rate.ok_or_else(|| io::Error::other(format!("not understood: {text}")))
    }
}

/// Java for a measuring tool of Kafka.
pub(super) fn java(libs: &Path) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx512m", "-cp"]).arg(libs.join("*"));
    command
}

/// The folder of the jars, which come from Maven Central when they are missing.
pub fn install(options: &Options) -> io::Result<PathBuf> {
    let folder = options.peers.join(format!("kafka-{VERSION}"));
    let libs = folder.join("libs");
    if !libs.join(format!("kafka-tools-{VERSION}.jar")).exists() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests");
        stdout_of(Command::new(tests.join("require")).args(["java", "mvn"]));
        eprintln!("   fetching Kafka {VERSION} from Maven Central into {libs:?}");
        let mut mvn = Command::new("mvn");
        mvn.args("-q -B validate dependency:copy-dependencies -DincludeScope=runtime".split(' '));
        mvn.arg(format!("-Dkafka.version={VERSION}"));
        let to = std::path::absolute(&libs)?;
        mvn.arg(format!("-DoutputDirectory={}", to.display()));
        stdout_of(mvn.arg("-f").arg(tests.join("interop/kafka.xml")));
    }
    Ok(libs)
}
