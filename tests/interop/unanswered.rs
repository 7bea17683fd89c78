//! Exactly once into a real Kafka whose leaders change, and into one with ACLs.
//!
//! A broker is stopped by a signal so that a batch gets no answer. The gateway then cannot know
//! whether central has it.

use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use crate::forwarding::{read_until, versions};
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::{Kafka, PASSWORD, USER};
use test_support::mqtt::Hello;
use test_support::process::Process;
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, eventually, proved, scratch, wait_until};

const TIME: Duration = Duration::from_secs(180);
const PERHAPS_TWICE: &str = "central.perhaps_twice";
const CONFIG: &str = "[storage]\nwear_gb_per_day = 0\n\
                      [[route]]\nfilter = \"fleet/+\"\ntopic = \"{1}\"\n\
                      [central]\ndrain_jitter_s = 0\nlinger_ms = 50\nretry_ms_max = 2000\n";
/// The payload of a record that another producer has written.
const FOREIGN: &str = "foreign";

fn publish(gateway: &Gateway, topic: &str, numbers: Range<usize>) {
    let numbers = numbers.map(|n| n.to_string());
    gateway.publish_each(&Hello::v3("device"), &format!("fleet/{topic}"), numbers);
}

/// Waits until the gateway knows that central has so many records; gives the numbers there.
fn delivered(gateway: &Gateway, kafka: &Kafka, topic: &str, count: usize) -> Vec<usize> {
    wait_until("central has all", TIME, || {
        std::thread::sleep(Duration::from_millis(300));
        let status = gateway.status();
        let mut topics = status["topics"].as_array().unwrap().iter();
        topics.any(|it| it["name"] == topic && it["partitions"][0]["forwarded"] == count)
    });
    let records = read_until(kafka, topic, count, TIME).into_iter();
    let ours = records.filter(|record| record.payload != FOREIGN);
    ours.map(|record| record.payload.parse().unwrap()).collect()
}

#[track_caller]
fn assert_once(gateway: &Gateway, kafka: &Kafka, topic: &str, count: usize) {
    let expected: Vec<_> = (0..count).collect();
    assert_eq!(delivered(gateway, kafka, topic, count), expected);
    assert_eq!(gateway.alarm(PERHAPS_TWICE), None);
}

/// Publishes while a replica stands still, and waits until another one has copied a batch. The
/// leader cannot answer for it yet.
fn publish_without_answer(gateway: &Gateway, topic: &str, stopped: &Kafka, copying: &Kafka) {
    let before = copying.stored(topic).len();
    stopped.pause();
    publish(gateway, topic, 50..100);
    wait_until("a replica has a batch", TIME, || {
        copying.stored(topic).len() > before
    });
}

#[test]
fn long_records_arrive_once_when_the_leader_dies_before_it_answers() {
    let scratch = scratch();
    let kafka = Kafka::start(&scratch.path().join("kafka"), &versions()[0]);
    let dir = |node| scratch.path().join(format!("kafka-{node}"));
    let [mut second, mut third] = [2, 3].map(|node| kafka.follower(node, &dir(node)));
    kafka.wait_for_brokers(3);
    for (topic, replicas) in [("a", "2:1:3"), ("b", "3:1:2")] {
        let replicas = format!("--replica-assignment {replicas} --config min.insync.replicas=2");
        kafka.topic_tool(&format!("--create --topic {topic} {replicas}"));
    }
    let addresses = [kafka.address(), second.address(), third.address()];
    let setup = Setup::on(&scratch.path().join("data")).central(&addresses.join(","));
    let setup = setup.config(CONFIG);
    let gateway = setup.start();
    for topic in ["a", "b"] {
        publish(&gateway, topic, 0..50);
        assert_once(&gateway, &kafka, topic, 50);
    }

    // The gateway dies together with the leader, so its successor has only the plan.
    publish_without_answer(&gateway, "a", &third, &kafka);
    gateway.kill9();
    second.kill();
    third.unpause();
    let gateway = setup.start();
    publish(&gateway, "a", 100..150);
    assert_once(&gateway, &kafka, "a", 150);

    second.spawn();
    wait_until("the replicas are back", TIME, || {
        std::thread::sleep(Duration::from_millis(500));
        kafka.in_sync(&["a", "b"]) == 3
    });
    // Only the leader dies.
    publish_without_answer(&gateway, "b", &second, &kafka);
    third.kill();
    second.unpause();
    publish(&gateway, "b", 100..150);
    assert_once(&gateway, &kafka, "b", 150);
    proved!(
        "three brokers: a leader killed before it answered, with and without the gateway; each \
         record arrived once and in order"
    );
}

/// Kafka's own tools and kcat may do everything. The gateway logs in behind the relay.
fn with_acls() -> String {
    format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
         RELAY:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\n\
         listener.name.relay.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_{USER}=\"{PASSWORD}\";\n"
    )
}

fn grant(kafka: &Kafka, operations: &str) {
    let args = format!("--add --allow-principal User:{USER} --topic a {operations}");
    kafka.tool("org.apache.kafka.tools.AclCommand", &args);
}

/// Kills the gateway while a batch is on its way, behind a record of another producer. So the
/// batch's offset does not prove that it is the first copy.
fn kill_in_doubt(gateway: Gateway, kafka: &Kafka, relay: &Relay, numbers: Range<usize>) {
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &kafka.address(), "-t", "a"]);
    Process::fed(&mut kcat, FOREIGN).finish();
    kafka.pause();
    let before = relay.bytes();
    publish(&gateway, "a", numbers);
    wait_until("a batch has left", TIME, || relay.bytes() > before);
    gateway.kill9();
    kafka.unpause();
}

#[test]
fn long_without_the_right_to_read_a_doubt_is_shown_and_nothing_is_lost() {
    let scratch = scratch();
    let kafka = Kafka::start_with(&scratch.path().join("kafka"), &versions()[0], &with_acls());
    let relay = kafka.relay(Link::Far(Duration::from_millis(20)));
    let password = scratch.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    std::fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).unwrap();
    let login = format!("mechanism = \"PLAIN\"\nuser = {USER:?}\npassword_file = {password:?}\n");
    let setup = Setup::on(&scratch.path().join("data")).central(&relay.address.to_string());
    let setup = setup.config(&format!("{CONFIG}[central.sasl]\n{login}"));
    let gateway = setup.start();
    publish(&gateway, "a", 0..50);
    let parked = eventually("the topic parks", TIME, || gateway.alarm("topic.parked"));
    assert_contains(&parked.to_string(), "Write or Describe on a");
    grant(&kafka, "--operation Write --operation Create");
    gateway.command("central retry a");
    assert_once(&gateway, &kafka, "a", 50);

    kill_in_doubt(gateway, &kafka, &relay, 50..100);
    let gateway = setup.start();
    // Kafka still remembers the producer, although the gateway may not ask whether it does.
    assert_eq!(
        delivered(&gateway, &kafka, "a", 100),
        Vec::from_iter(0..100)
    );
    let alarm = eventually("the doubt is shown", TIME, || gateway.alarm(PERHAPS_TWICE));
    assert_contains(&alarm.to_string(), "grant the user Read");

    grant(&kafka, "--operation Read");
    publish(&gateway, "a", 100..110);
    delivered(&gateway, &kafka, "a", 110);
    kill_in_doubt(gateway, &kafka, &relay, 110..150);
    assert_once(&setup.start(), &kafka, "a", 150);
    proved!(
        "ACLs: a kill -9 before an answer lost nothing and raised {PERHAPS_TWICE} without Read, \
         and was exactly once with it"
    );
}
