//! A cluster of three brokers, two of which die: what it can take arrives meanwhile, `status` says
//! which topics wait, and everything is there within seconds of the replicas' return.

use std::time::{Duration, Instant};

use crate::forwarding::{read_until, versions};
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::mqtt::Hello;
use test_support::tools::output_of;
use test_support::{proved, scratch, wait_until};

/// Parking would begin after five seconds.
const CONFIG: &str = "[storage]\nwear_gb_per_day = 0\n\
                      [central]\npark_after_s = 5\ndrain_jitter_s = 0\nlinger_ms = 50\n\
                      [[route]]\nfilter = \"fleet/+\"\ntopic = \"{1}\"\n";
/// With a copy at each broker; records need two of them.
const TOPICS: [&str; 2] = ["alarms", "states"];
const EACH: usize = 20;

fn publish(gateway: &Gateway, from: usize) {
    let mut device = gateway.connect(&Hello::v3("device"));
    for n in from..from + EACH {
        for topic in TOPICS {
            device.publish_acked(&format!("fleet/{topic}"), n.to_string().as_bytes());
        }
    }
}

fn create(kafka: &Kafka, name: &str, replicas: &str, needed: u32) {
    let replicas = format!("--replica-assignment {replicas} --config min.insync.replicas={needed}");
    kafka.topic_tool(&format!("--create --topic {name} {replicas}"));
}

fn says_held_up(gateway: &Gateway) -> bool {
    let text = gateway.run(&["status"]).stdout;
    let text = String::from_utf8_lossy(&text);
    let rows = TOPICS.map(|topic| text.lines().find(|line| line.starts_with(topic)));
    let held_up = rows.iter().flatten().filter(|row| row.contains("held-up"));
    held_up.count() == TOPICS.len() && text.contains("central.degraded")
}

#[test]
fn two_of_three_brokers_die_and_return() {
    let scratch = scratch();
    let kafka = Kafka::start(&scratch.path().join("kafka"), &versions()[0]);
    let mut others = [2, 3].map(|node| {
        let dir = scratch.path().join(format!("kafka-{node}"));
        kafka.follower(node, &dir)
    });
    kafka.wait_for_brokers(3);
    for topic in TOPICS {
        create(&kafka, topic, "1:2:3", 2);
    }
    // Partition 1 will have no leader, partition 0 always has one.
    create(&kafka, "orders", "1,3", 1);
    let setup = Setup::on(&scratch.path().join("data"));
    let addresses = [kafka.address(), others[0].address(), others[1].address()];
    let gateway = setup.central(&addresses.join(",")).config(CONFIG).start();
    gateway.ask(&["topic", "create", "orders", "--partitions", "2"]);
    publish(&gateway, 0);
    for topic in TOPICS {
        read_until(&kafka, topic, EACH, Duration::from_secs(30));
    }

    others.iter_mut().for_each(Kafka::kill);
    publish(&gateway, EACH);
    for n in 0..EACH / 2 {
        gateway.ask(&["publish", "orders", "x", "--key", &format!("order-{n}")]);
    }
    wait_until("status names them", Duration::from_secs(40), || {
        says_held_up(&gateway)
    });
    let orders = gateway.log("orders");
    let led = orders.iter().filter(|r| r.partition == 0).count();
    assert!((1..orders.len()).contains(&led), "orders are in both");
    // A partition with a leader goes on.
    wait_for_orders(&kafka, led);

    others.iter_mut().for_each(Kafka::spawn);
    wait_until("replicas are back", Duration::from_secs(60), || {
        kafka.in_sync(&TOPICS) >= 2
    });
    let back = Instant::now();
    for topic in TOPICS {
        let got = read_until(&kafka, topic, 2 * EACH, Duration::from_secs(12));
        let got: Vec<_> = got.into_iter().map(|record| record.payload).collect();
        let expected: Vec<_> = (0..2 * EACH).map(|n| n.to_string()).collect();
        assert_eq!(got, expected, "{topic}: once each, in order");
    }
    proved!(
        "two of three brokers killed: topics that lacked replicas complete and in order {:.1} s \
         after those were back, a partition with a leader went on meanwhile",
        back.elapsed().as_secs_f64()
    );
}

/// Waits for records of `orders` in partition 0; the other one cannot be read now.
fn wait_for_orders(kafka: &Kafka, count: usize) {
    let args = format!("-C -b {} -t orders -p 0 -o beginning -e -q", kafka.door);
    let args: Vec<&str> = args.split(' ').collect();
    wait_until("orders arrive", Duration::from_secs(15), || {
        let text = output_of("kcat", &args);
        text.lines().count() == count
    });
}
