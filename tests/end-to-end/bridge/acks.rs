//! Windows and packet ids, against a stand-in that sees each packet.

use std::collections::BTreeSet;

use test_support::bridged::{Upstream, dead_letters, publish_numbers};
use test_support::gateway::{Gateway, Setup};
use test_support::process::TIMEOUT;
use test_support::{reserved_address, wait_until};

use super::stand_in::{LENIENT, Service, StandIn};

/// A gateway whose link comes up when so many messages wait.
fn gateway_with_backlog(stand_in: &StandIn, count: usize) -> Gateway {
    let (relay, uplink) = Upstream::at(stand_in.address, "5").relay();
    relay.take_down();
    let gateway = Setup::fresh().config(&uplink).start();
    publish_numbers(gateway.mqtt(), "plant/count", 0..count, 0);
    relay.bring_up();
    gateway
}

/// nanomq#1980 and mosquitto#3002: the window is too small, or larger than the broker allows.
#[test]
fn a_backlog_fills_the_window_of_the_broker_and_no_more() {
    let service = Service {
        in_flight_max: Some(10),
        ..LENIENT
    };
    let stand_in = StandIn::start(service, None);
    let _gateway = gateway_with_backlog(&stand_in, 300);
    stand_in.wait_for("the backlog", |record| record.messages.len() >= 300);
    let record = stand_in.record();
    assert_eq!((record.most_in_flight, record.logins.len()), (10, 1));
}

/// thin-edge.io#4334: a packet id is used again around a reconnect, and the PUBACK of the new
/// message counts for one that never arrived.
#[test]
fn no_puback_counts_for_another_message_when_packet_ids_wrap() {
    const COUNT: usize = 67_000;
    let service = Service {
        loses: |count, id| count == 500 || id == u16::MAX,
        ..LENIENT
    };
    let stand_in = StandIn::start(service, None);
    let gateway = gateway_with_backlog(&stand_in, COUNT);
    stand_in.wait_for("every message", |record| {
        let payloads = || BTreeSet::from_iter(record.messages.iter().map(|(_, it)| it));
        record.messages.len() >= COUNT && payloads().len() == COUNT
    });
    assert!(stand_in.record().losses >= 2);
    assert_eq!(dead_letters(&gateway, 0), []);
}

#[test]
fn an_incoming_message_is_acknowledged_at_the_level_of_its_route() {
    let (stand_in, central) = (
        StandIn::start(LENIENT, None),
        reserved_address().to_string(),
    );
    let config = format!(
        "[central]\nbootstrap = ['{central}']\nretry_ms_max = 500\ndrain_jitter_s = 0\n\
         [[route]]\nfilter = 'order'\ntopic = 'orders'\nack = 'central'\n\
         [[uplink]]\nname = 'up'\nmqtt = 'mqtt://{}'\n\
         [[uplink.out]]\nfilter = 'marker'\n[[uplink.in]]\nfilter = 'order'\n",
        stand_in.address
    );
    let gateway = Setup::fresh().config(&config).start();
    stand_in.wait_for("the subscription", |record| !record.filters.is_empty());
    stand_in.send("order", b"1");
    wait_until("the order is stored", TIMEOUT, || {
        gateway.log_now("orders").is_some_and(|log| log.len() == 1)
    });
    // A PUBACK for the disk would be ahead of the marker.
    gateway.command("publish --mqtt marker x");
    stand_in.wait_for("the marker", |record| !record.messages.is_empty());
    assert_eq!(stand_in.record().acks, 0);
    let central = Setup::fresh().args(&["--kafka", &central]).start();
    stand_in.wait_for("the PUBACK", |record| record.acks == 1);
    assert_eq!(central.values("orders"), ["1"]);
}
