//! The office that the guide assumes: Kafka with TLS, logins and ACLs, PostgreSQL, and their tools.
//!
//! All of it runs in the network of the calling thread, at the usual ports.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use test_support::clock::Clocks;
use test_support::kafka::{Kafka, short_lived_jvm};
use test_support::process::Process;
use test_support::tools::{self, installed};
use test_support::wait_until;

use crate::guide::Guide;
use crate::machine::Machine;
use crate::owner;

/// The port of the listener for gateways.
pub const SITES_PORT: u16 = 9093;

/// The gateways reach Kafka through a relay at their own `localhost`.
const KAFKA: &str = r"
listeners=PLAINTEXT://127.0.0.1:9092,SITES://0.0.0.0:9093,CONTROLLER://127.0.0.1:9094
advertised.listeners=PLAINTEXT://127.0.0.1:9092,SITES://localhost:9093
controller.quorum.voters=1@127.0.0.1:9094
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SITES:SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location=kafka.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sites.scram-sha-512.sasl.jaas.config=\
  org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
log.cleaner.dedupe.buffer.size=4000000
";

const CERTIFICATE: &str = "edge-broker certificate --out tls
    cat tls/server.key tls/server.crt > kafka.pem
    cp tls/ca.crt kafka-ca.crt";

/// Maven Central has Kafka's classes, but not the scripts that start them.
const SCRIPTS: [(&str, &str); 5] = [
    ("kafka-server-start.sh", "kafka.Kafka"),
    ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    (
        "connect-standalone.sh",
        "org.apache.kafka.connect.cli.ConnectStandalone",
    ),
];

const CONNECTOR: &str = "debezium-connector-jdbc-3.6.0.Final-plugin.tar.gz";

/// Kafka and Kafka Connect each need some ten seconds of a core to start, and cores may be busy.
const START_MAX: Duration = Duration::from_secs(300);

pub struct Office {
    connect: Option<Process>,
    postgres: Option<Postgres>,
    broker: Option<Process>,
    /// Its files, and kcat to read it. The office runs the process, on its own clock.
    pub kafka: Kafka,
    pub machine: Machine,
}

/// A server on a folder of the test. Dropped, it stops together with its children.
struct Postgres(Process);

impl Office {
    pub fn start(guide: &Arc<Guide>, clocks: &Clocks) -> Office {
        let mut machine = Machine::new(guide, &[]);
        let home = machine.path("/home");
        fs::write(machine.path(crate::machine::CONFIG), "").unwrap();
        machine.environment = clocks.environment();
        for (name, value) in [("PGHOST", home.to_str().unwrap()), ("PGUSER", "postgres")] {
            let variable = (name.to_owned(), value.to_owned());
            machine.environment.push(variable);
        }
        let jars = installed("kafka-4.4.0");
        for (name, class) in SCRIPTS {
            machine.add_program(name, &script(&jars, class));
        }
        symlink(installed(CONNECTOR), home.join(CONNECTOR)).unwrap();
        machine.run(CERTIFICATE);
        let mut kafka = Kafka::new(&home.join("kafka"), &jars, "", KAFKA, &[]);
        kafka.door.set_port(9092);
        let mut initdb = Postgres::command("initdb", &home);
        initdb.args(["--no-sync", "--username=postgres", "--encoding=UTF8"]);
        tools::stdout_of(initdb.args(["--no-locale", "--auth-host=scram-sha-256"]));
        let mut office = Office {
            connect: None,
            postgres: None,
            broker: None,
            kafka,
            machine,
        };
        office.start_kafka();
        office.start_postgres();
        office
    }

    pub fn start_kafka(&mut self) {
        let start = "exec kafka-server-start.sh kafka/server.properties";
        self.broker = Some(Process::merged(&mut self.machine.shell(start)));
        let ask = "kcat -L -m 5 -b localhost:9092 | grep 'broker 1 at'";
        wait_until("Kafka answers", START_MAX, || self.try_run(ask).is_ok());
    }

    pub fn stop_kafka(&mut self, signal: Signal) {
        self.broker.take().unwrap().stop(signal);
    }

    pub fn start_postgres(&mut self) {
        let home = self.machine.path("/home");
        let mut server = Postgres::command("postgres", &home);
        server.args(["-F", "-h", "127.0.0.1", "-k"]).arg(&home);
        self.postgres = Some(Postgres(Process::merged(&mut server)));
        owner::sees("PostgreSQL answers", || self.try_run("pg_isready"));
    }

    pub fn stop_postgres(&mut self) {
        self.postgres = None;
    }

    pub fn stop_connect(&mut self) {
        if let Some(mut worker) = self.connect.take() {
            worker.stop(Signal::TERM);
        }
    }

    /// Runs the guide's commands that end with Kafka Connect. An earlier worker is stopped first.
    pub fn start_connect(&mut self, commands: &str) {
        self.stop_connect();
        // The last command takes the place of the shell, so that it ends with the test.
        let commands = commands.replace("connect-standalone.sh", "exec connect-standalone.sh");
        let mut shell = self.machine.shell(&commands);
        // A step of the date would only make its consumer leave the group. Its time zone is not
        // that of the database, which must not change the time of a row.
        shell.env_remove("LD_PRELOAD").env("TZ", "Asia/Tokyo");
        self.connect = Some(Process::merged(&mut shell));
    }

    /// Waits until the connector has added a row.
    pub fn wait_for_new_rows(&self) {
        let count = || self.query("SELECT count(*) FROM readings");
        let before = count();
        wait_until("a new row", START_MAX, || {
            sleep(Duration::from_secs(2));
            count() != before
        });
    }

    /// The rows of a query, each as an object.
    pub fn query(&self, query: &str) -> Vec<Value> {
        let mut psql = self.machine.shell("psql -XAt fleet -c \"$0\"");
        let rows = tools::stdout_of(psql.arg(format!("SELECT to_json(r) FROM ({query}) r")));
        rows.lines().map(|row| row.parse().unwrap()).collect()
    }

    /// What some commands print, as an error if they fail.
    pub fn try_run(&self, commands: &str) -> Result<String, String> {
        let output = self.machine.shell(commands).output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed).into_owned();
        match output.status.success() {
            true => Ok(printed),
            false => Err(printed),
        }
    }
}

fn script(jars: &Path, class: &str) -> String {
    let java = short_lived_jvm();
    let flags = Vec::from_iter(java.get_args().map(|flag| flag.to_string_lossy())).join(" ");
    let jars = jars.display();
    format!("#!/bin/sh\nexec java {flags} -Xmx384m -cp '{jars}/*' {class} \"$@\"\n")
}

impl Postgres {
    /// PostgreSQL does not run as root, so its programs are another user in a namespace.
    fn command(program: &str, home: &Path) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--map-user=65534", "--map-group=65534"]);
        command.arg(Postgres::programs().join(program));
        command.arg("-D").arg(home.join("postgres"));
        command
    }

    /// Debian keeps the programs of the server out of the `PATH`.
    fn programs() -> PathBuf {
        let versions = fs::read_dir("/usr/lib/postgresql").expect("tests/run installs PostgreSQL");
        let folders = versions.map(|version| version.unwrap().path().join("bin"));
        let servers = folders.filter(|folder| folder.join("initdb").exists());
        servers.max().expect("tests/run installs PostgreSQL")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if !self.0.has_ended() {
            self.0.interrupt();
        }
    }
}
