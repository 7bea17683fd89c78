//! The servers outside of the plant: central, the ERP's webhook, and the bucket.
//!
//! They run at the switch, so the caller has to have entered that.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use test_support::gateway::ask_on;
use test_support::kafka::Kafka;
use test_support::lan::{Lan, SWITCH};
use test_support::process::Process;
use test_support::relay::{Link, Relay};
use test_support::s3::S3;
use test_support::{scratch, tools};

use crate::guide::Guide;

const KAFKA_PASSWORD: &str = "made-up-for-central";
const ERP_LOGIN: &str = "Bearer made-up-for-the-erp";

/// The settings of Kafka's listener for the plant, which asks for TLS and a login.
const LISTENER: &str = "\
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,RELAY:PLAINTEXT,\
PLANT:SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location=../server.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.plant.scram-sha-512.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
";

pub struct Company {
    pub kafka: Kafka,
    /// It prints each order that it has stored.
    pub erp: Process,
    bucket: S3,
    folder: TempDir,
}

impl Company {
    /// Starts the servers, and puts their addresses into the guide.
    pub fn start(guide: &Guide) -> Company {
        let host = Lan::address(SWITCH).to_string();
        let folder = scratch();
        ask_on(folder.path(), &["certificate", "--name", &host]);
        let kafka = start_kafka(folder.path(), &host);
        guide.replace("kafka.example.com", &host);

        let mut python = Command::new(tools::python());
        python.args([&super::script("erp.py"), &host, "8443"]);
        let mut erp = Process::start(python.arg(folder.path().join("tls")).arg(ERP_LOGIN));
        erp.until("the ERP listens", |lines| lines.first().map(drop));
        guide.replace("erp.example.com", &format!("{host}:8443"));

        let bucket = S3::start();
        let outside = SocketAddr::from((Lan::address(SWITCH), 9000));
        Relay::start(outside, bucket.address, Link::Far(Duration::ZERO));
        let url = format!("http://{outside}/plants");
        guide.replace("https://plants.s3.eu-west-1.amazonaws.com", &url);
        Company {
            kafka,
            erp,
            bucket,
            folder,
        }
    }

    /// Puts the four files that the guide asks for into a folder.
    pub fn hand_over_files(&self, to: &Path) {
        let authority = self.folder.path().join("tls/ca.crt");
        fs::copy(authority, to.join("company.crt")).unwrap();
        fs::write(to.join("central.password"), KAFKA_PASSWORD).unwrap();
        let header = format!("Authorization: {ERP_LOGIN}\n");
        fs::write(to.join("hook.headers"), header).unwrap();
        let keys = self.bucket.keys_at(self.bucket.address);
        let key_file = keys.split('"').nth(1).unwrap();
        fs::copy(key_file, to.join("aws.credentials")).unwrap();
    }

    /// The values of a topic at central, which may not exist yet.
    pub fn at_central(&self, topic: &str) -> Vec<String> {
        if !self.kafka.topics().iter().any(|it| it == topic) {
            return Vec::new();
        }
        let records = self.kafka.read(topic);
        records.into_iter().map(|it| it.payload).collect()
    }
}

fn start_kafka(folder: &Path, host: &str) -> Kafka {
    let read = |name| fs::read_to_string(folder.join("tls").join(name)).unwrap();
    let key_store = read("server.key") + &read("server.crt");
    fs::write(folder.join("server.pem"), key_store).unwrap();
    let user = format!("--add-scram=SCRAM-SHA-512=[name=plant-north,password={KAFKA_PASSWORD}]");
    let listener = format!("PLANT://{host}:9093,");
    let jars = tools::installed("kafka-4.4.0");
    let mut kafka = Kafka::new(&folder.join("kafka"), &jars, &listener, LISTENER, &[user]);
    kafka.resume();
    kafka
}
