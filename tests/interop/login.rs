//! Kafka behind TLS and a login, as most clusters are.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::forwarding::{read_until, versions};
use test_support::gateway::Setup;
use test_support::kafka::{Kafka, PASSWORD, USER};
use test_support::{proved, scratch};

#[test]
fn a_gateway_logs_in_to_kafka_by_every_mechanism() {
    let scratch = scratch();
    let (kafka, door) = Kafka::start_guarded(&scratch.path().join("kafka"), &versions()[0]);
    let password = scratch.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    std::fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).unwrap();
    let mechanisms = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
    for (arrived, mechanism) in mechanisms.iter().enumerate() {
        let config = format!(
            "[central]\ndrain_jitter_s = 0\n\
             [central.tls]\nenabled = true\nca_file = {:?}\n\
             [central.sasl]\nmechanism = {mechanism:?}\nuser = {USER:?}\n\
             password_file = {password:?}\n",
            door.certificate
        );
        let setup = Setup::on(&scratch.path().join(mechanism)).central(&door.address);
        let gateway = setup.config(&config).start();
        gateway.ask(&["publish", "plant/login", mechanism]);
        let records = read_until(&kafka, "mqtt", arrived + 1, Duration::from_secs(60));
        assert_eq!(records[arrived].payload, *mechanism);
    }
    proved!("TLS, and a login by PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512");
}
