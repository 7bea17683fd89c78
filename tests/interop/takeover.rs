//! A pair with a real Kafka as central and as referee: gateways die, and a disk loses records.

use crate::exactly_once::{assert_each_once, final_log};
use crate::forwarding::read_until;
use crate::shared_kafka::shared_kafka;
use test_support::gateways::{AGREED, Network, PICTURES, SMALL, all_may_fail, leads, sees_lead};
use test_support::load::{Load, Plan};
use test_support::mqtt::{Hello, Packet};
use test_support::{proved, wait_until};

const SETTINGS: &str = "[central]\ndrain_jitter_s = 0\n\
                        [[route]]\nfilter = \"orders\"\ntopic = \"orders\"\nack = \"central\"\n";

#[test]
fn the_next_leader_forwards_from_where_the_last_one_was() {
    let network = Network::new();
    let kafka = shared_kafka();
    let start = |number| {
        network
            .setup(number, SETTINGS)
            .central(&kafka.address())
            .start()
    };
    let mut gateways = Vec::from(network.site::<2>(start));
    let plan = Plan {
        rate: 500,
        ..Plan::default()
    };
    let load = Load::start_at(gateways.iter().map(|one| one.mqtt()).collect(), plan);
    for (dies, stays) in [(0, 1), (1, 0)] {
        all_may_fail(&gateways[stays], 2);
        load.wait_for(1500, AGREED);
        let mut till = gateways[stays].connect(&Hello::v5("till"));
        till.publish("orders", b"x", 1, false);
        let Ok(Packet::Puback { properties, .. }) = till.next(AGREED) else {
            panic!("no acknowledgement at the level central");
        };
        assert_eq!(properties.user("edge-ack"), Some("central"));
        assert_eq!(kafka.read("orders").len(), dies + 1, "none is sent again");
        wait_until("the follower knows who forwards", AGREED, || {
            let verdict = gateways[stays].status()["verdict"].to_string();
            verdict.contains("leader forwards them")
        });
        gateways.remove(dies).kill9();
        sees_lead(&gateways[0], &format!("gw{}", stays + 1));
        gateways.insert(dies, start(dies as u8 + 1));
    }
    let devices = load.wind_down(AGREED);
    all_may_fail(&gateways[0], 2);
    let leader = gateways.iter().find(|one| leads(one)).unwrap();
    let counts = assert_each_once(&kafka, &[final_log(leader, &devices)]);
    proved!("a pair forwards, each dies once: {counts}");
}

/// The leader passed over its hole. The records came back to it later, and never to central.
#[test]
fn central_gets_the_records_that_the_disk_of_the_leader_lost() {
    let network = Network::new();
    let settings = format!("referee = \"none\"\n{SMALL}[central]\ndrain_jitter_s = 0\n");
    let [first, second] = network.filled(&format!("{settings}bootstrap = [\"127.0.0.1:1\"]"));
    // The gateway that stops last is the one that can lead alone.
    second.stop();
    first.stop();
    network.lose_slices(1, 2..5);
    let kafka = shared_kafka();
    let setup = |number| network.setup(number, &settings).central(&kafka.address());
    let _first = setup(1).start();
    read_until(&kafka, "mqtt", 1, AGREED);
    let second = setup(2).start();
    read_until(&kafka, "mqtt", PICTURES, AGREED);
    assert_eq!(second.status()["ledger"]["lost"], 0);
}
