//! A site of three gateways loses its leader, while Java clients work at one of the other two.
//!
//! The leader is the coordinator of groups and transactions. The clients know one address only.

use crate::broker::{create_topic, lasting_address};
use crate::clients::{JAVA_4, consume};
use crate::gateways::{AGREED, Network, all_may_fail, invite, join, site_status};
use crate::running::sorted;
use crate::support::gateway::Gateway;
use crate::support::{eventually, proved, scratch};
use crate::verifiable::{Copier, Traffic};

const ORIGINALS: u64 = 1500;

/// Starts a gateway. It will start once more by itself when it joins.
fn start(network: &Network, number: u8) -> Gateway {
    let setup = network.setup(number, "");
    setup.args(&["--kafka", &lasting_address()]).start()
}

/// The number of the gateway that leads.
fn leader(gateway: &Gateway) -> u8 {
    let status = site_status(gateway);
    let mut members = status["members"].as_array().unwrap().iter();
    let name = &members.find(|one| one["leads"] == true).unwrap()["name"];
    name.as_str().unwrap()["gw".len()..].parse().unwrap()
}

/// Waits until a gateway serves the same records as the one at `address`.
fn serves_the_same(gateway: &Gateway, address: &str) {
    let own = gateway.kafka_address().to_string();
    for topic in ["numbers", "copies"] {
        let expected = sorted(consume(address, topic, "%p %o %s"));
        eventually(&format!("the same {topic}"), AGREED, || {
            (sorted(consume(&own, topic, "%p %o %s")) == expected).then_some(())
        });
    }
}

#[test]
fn clients_of_a_follower_go_on_when_the_leader_is_killed() {
    let (network, dir) = (Network::new(), scratch());
    let mut all: Vec<Gateway> = (1..=3).map(|number| start(&network, number)).collect();
    for (number, other) in (2..).zip(&all[1..]) {
        join(other, &invite(&all[0], "gw1"), &format!("gw{number}"), &[]);
    }
    all.iter().for_each(|gateway| all_may_fail(gateway, 3));
    let number = leader(&all[0]);
    let leading = all.remove(usize::from(number) - 1);
    let address = all[0].kafka_address().to_string();
    create_topic(&leading, "numbers", 3);
    let mut traffic = Traffic::start(JAVA_4, &address, dir.path());
    traffic.goes_on();
    let mut copier = Copier::start(JAVA_4, &address, ORIGINALS);
    copier.left();
    assert_eq!(leader(&all[0]), number);
    leading.kill9();
    assert!(copier.left() > 10, "the copier was done before the kill");
    copier.settle(&address);
    traffic.goes_on();
    let numbers = traffic.settle(&address);
    serves_the_same(&all[1], &address);
    serves_the_same(&start(&network, number), &address);
    let what = format!(
        "the leader of three is killed: at a follower {numbers} records are produced and read \
         once, and {ORIGINALS} are copied once in transactions"
    );
    proved("kafka", &what);
}
