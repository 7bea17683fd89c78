//! The jobs whose cost is compared. Each one checks what its clients get.

use test_support::gateway::Gateway;
use test_support::mqtt::Hello;
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch, fetching};

use super::surroundings::{publish_all, quiet};

/// 2,000 subscriptions get ten retained messages each.
pub fn subscribe(gateway: &Gateway) {
    for n in 0..2000 {
        let filter = format!("+/dev{n}/#");
        let mut client = gateway.subscriber(&Hello::v3("panel"), &filter, 0);
        (0..10).for_each(|_| assert!(client.receive().2, "a retained message"));
        client.disconnect();
    }
}

/// 300 times, one client adds a filter, and another publishes a message that nobody wants.
pub fn add_filters(gateway: &Gateway) {
    let mut publisher = gateway.connect(&Hello::v3("worker"));
    let mut panel = gateway.connect(&Hello::v3("panel"));
    for n in 0..300 {
        panel.subscribe(&[(&format!("panel/{n}"), 1)]);
        publisher.publish_acked("work/1", b"21.5");
    }
    publisher.publish_acked("panel/299", b"on");
    assert_eq!(panel.receive().0, "panel/299");
}

/// 100 clients come back to 1,000 messages each.
pub fn fetch(gateway: &Gateway) {
    for n in 0..100 {
        let mut client = gateway.connect(&quiet(n).persistent());
        (0..1000).for_each(|n| assert_eq!(client.receive().0, format!("news/{n}")));
        client.disconnect();
    }
}

/// One client publishes 50,000 messages.
pub fn publish(gateway: &Gateway) {
    let topics = (0..50_000).map(|n| format!("work/{}", n % 100));
    publish_all(&mut gateway.connect(&Hello::v3("worker")), topics, false);
}

/// 300 times: a client subscribes in a persistent session, gets messages, and ends the session, and
/// a Kafka client produces, fetches and commits.
pub fn mix(gateway: &Gateway) {
    let (mut publisher, mut kafka) = (gateway.connect(&Hello::v3("worker")), gateway.kafka());
    kafka.create("work", 1, &[]);
    for round in 0..300 {
        let (hello, topic) = (Hello::v3("panel"), format!("work/{round}"));
        let mut panel = gateway.subscriber(&hello.clone().persistent(), &topic, 1);
        for retain in [false, false, true] {
            publisher.publish(&topic, b"21.5", 1, retain);
            publisher.puback();
            assert_eq!(panel.receive().0, topic);
        }
        panel.leave();
        gateway.connect(&hello).leave();
        assert_eq!(kafka.produce("work", &batch(&["order"])), Ok(round));
        assert_eq!(kafka.fetched(&fetching("work", round)).error_code, 0);
        kafka.commit(&Member::outside("workers").committing("work", round + 1, ""));
    }
}
