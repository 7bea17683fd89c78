//! The MQTT bridge as clients see it, with a second gateway upstream. `clouds` has the hosted
//! services, and `tests/interop/bridge.rs` has the same cases with Mosquitto.

mod acks;
mod age;
mod clouds;
mod links;
mod sas;
mod stand_in;

use test_support::bridged::{
    Bridged, OUT, Subscriber, Upstream, cases, publish_numbers, publisher,
};
use test_support::gateway::{Gateway, Setup};
use test_support::process::TIMEOUT;
use test_support::transaction::Job;
use test_support::{reserved_address, wait_until};

/// Runs a case with a new gateway upstream that has these settings.
fn with_gateway<T>(version: &'static str, settings: &str, case: impl Fn(Upstream) -> T) -> T {
    let upstream = Setup::fresh().config(settings).start();
    case(Upstream::at(upstream.mqtt(), version))
}

#[test]
fn one_flag_sends_everything_upstream() {
    let upstream = Gateway::fresh();
    let mut there = Subscriber::new(upstream.mqtt(), &["#"]);
    let url = format!("mqtt://{}", upstream.mqtt());
    let gateway = Setup::fresh().args(&["--uplink", &url]).start();
    let mut device = publisher(gateway.mqtt());
    device.publish("plant/press1/temp", b"71", 0, false);
    device.publish_acked("hall", b"dark");
    assert_eq!(there.take(2), ["plant/press1/temp 71", "hall dark"]);
}

#[test]
fn a_silent_cut_while_draining_loses_nothing() {
    with_gateway("5", "", cases::silent_cut_while_draining);
}

#[test]
fn a_backlog_drains_by_itself_over_one_connection() {
    let narrow = "[mqtt]\nin_flight_max = 10";
    with_gateway("5", narrow, cases::backlog_drains_by_itself);
}

#[test]
fn a_backlog_survives_kills_and_is_not_read_into_memory() {
    let (count, bytes) = (800, 60_000);
    let case = |upstream| cases::backlog_survives_kills(upstream, count, bytes);
    let (_, growth) = with_gateway("5", "", case);
    assert!(growth < (count * bytes / 2) as u64, "{growth} bytes more");
}

#[test]
fn outages_do_not_multiply_retained_messages() {
    with_gateway("5", "", cases::outages_do_not_multiply_retained_messages);
}

#[test]
fn retained_messages_are_set_and_cleared_both_ways() {
    let case = cases::retained_messages_are_set_and_cleared_both_ways;
    with_gateway("5", "", case);
    with_gateway("3.1.1", "", case);
}

#[test]
fn retained_messages_from_upstream_are_not_missed() {
    let case = cases::retained_messages_from_upstream_are_not_missed;
    with_gateway("5", "", case);
    with_gateway("3.1.1", "", case);
}

#[test]
fn the_newer_retained_message_stays_after_a_new_route() {
    with_gateway(
        "5",
        "",
        cases::newer_retained_message_stays_after_a_new_route,
    );
}

#[test]
fn a_new_out_line_sends_its_retained_messages() {
    with_gateway("5", "", cases::new_out_line_sends_its_retained_messages);
}

#[test]
fn status_says_that_an_open_transaction_waits() {
    with_gateway("5", "", |upstream| {
        let mut bridged = Bridged::start(upstream, OUT);
        let mut job = Job::new(&bridged.gateway, "job");
        job.send("plant/order", &["open"]);
        publish_numbers(bridged.gateway.mqtt(), "plant/count", 0..50, 0);
        bridged.there.expect_numbers("north/plant/count", 0..50);
        wait_until("status names the transaction", TIMEOUT, || {
            bridged
                .gateway
                .status()
                .to_string()
                .contains("open Kafka transaction")
        });
        job.end(true);
        assert_eq!(bridged.settle().there, ["north/plant/order open"]);
    });
}

#[test]
fn bursts_in_both_directions_do_not_circle() {
    with_gateway("5", "", cases::bursts_in_both_directions_do_not_circle);
    with_gateway("3.1.1", "", cases::bursts_in_both_directions_do_not_circle);
}

#[test]
fn a_message_that_is_too_large_to_come_in_is_counted_and_passed() {
    with_gateway("3.1.1", "", |upstream| {
        let Bridged { gateway, .. } = cases::too_large_message_comes_in(upstream);
        gateway.expect_counted("too_large", 1);
    });
}

#[test]
fn a_message_that_is_too_large_to_go_out_is_one_dead_letter() {
    let small = "[mqtt]\npacket_bytes_max = 10000\nhold_s_max = 1";
    let case =
        |upstream| cases::refused_message_is_one_dead_letter(upstream, "", "plant/x", 20_000);
    // MQTT 5 announces the limit. In 3.1.1 the broker can only close the connection.
    assert_eq!(with_gateway("5", small, case).relay.connections(), 2);
    with_gateway("3.1.1", small, case);
}

#[test]
fn long_delays_of_each_close_do_not_hide_a_message_that_is_too_large() {
    with_gateway("3.1.1", "[mqtt]\npacket_bytes_max = 10000", |upstream| {
        cases::refused_message_is_one_dead_letter(upstream, "", "plant/x", 20_000)
    });
}

#[test]
fn a_message_goes_round_a_ring_of_gateways_once() {
    let addresses = [(); 3].map(|()| reserved_address());
    let gateways = [0, 1, 2].map(|number| {
        let (own, next) = (addresses[number], addresses[(number + 1) % 3]);
        let settings = format!(
            "[site]\nname = \"site-{number}\"\n[[mqtt.listener]]\naddress = \"{own}\"\n\
             [[uplink]]\nname = \"next\"\nmqtt = \"mqtt://{next}\"\n"
        );
        Setup::fresh().listeners(&settings).start()
    });
    let mut subscribers = addresses.map(|address| Subscriber::new(address, &["#"]));
    // A message ends where it began. If it went on, the next round would find it in its way.
    for (round, gateway) in gateways.iter().cycle().take(6).enumerate() {
        publisher(gateway.mqtt()).publish_acked("ring", round.to_string().as_bytes());
        for hop in 0..=3 {
            let subscriber = &mut subscribers[(round + hop) % 3];
            assert_eq!(subscriber.receive(), format!("ring {round}"));
        }
    }
}

#[test]
fn the_prefix_of_basic_ingest_does_not_count_towards_the_length_of_a_topic() {
    let hub = Gateway::fresh();
    let uplink = format!(
        "[[uplink]]\nname = 'aws'\nprofile = 'aws-iot'\nmqtt = 'mqtt://{}'\n\
         out = [{{ filter = '#', remote_prefix = '$aws/rules/store/' }}]",
        hub.mqtt()
    );
    let gateway = Setup::fresh().config(&uplink).start();
    for bytes in [257, 256] {
        gateway.command(&format!("publish --mqtt {} {bytes}", "x".repeat(bytes)));
    }
    let count = |name: &str| gateway.status()["uplinks"][0]["forward"][name].as_u64();
    wait_until("one message is forwarded", TIMEOUT, || {
        count("forwarded") == Some(1)
    });
    assert_eq!(gateway.values("_dead_letter"), ["257"]);
}

#[test]
fn an_unchanged_retained_message_is_told_from_the_replay() {
    with_gateway("5", "", cases::unchanged_retained_message_is_no_replay);
}
