//! The MQTT bridge with a real Mosquitto upstream, in MQTT 3.1.1 and 5. The cases mostly wait, so
//! they run side by side, each with a Mosquitto of its own.

mod unseen;

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use test_support::bridged::{
    IN, OUT, Subscriber, Upstream, cases, numbered, publish_numbers, publisher,
};
use test_support::gateway::Setup;
use test_support::mosquitto::Mosquitto;
use test_support::relay::Relay;
use test_support::{proved, scratch};

/// A narrow window and a size limit. Its queues are unlimited, so that a slow subscriber of the
/// test loses nothing.
const LIMITS: &str = "\
allow_anonymous true\nmax_inflight_messages 10\nmax_packet_size 100000\n\
message_size_limit 50000\nmax_queued_messages 0\nset_tcp_nodelay true\n";

const DEFAULTS: &str = "allow_anonymous true\n";

const ACCESS: &str = "topic readwrite #\ntopic deny north/plant/secret\n";

type Case = (&'static str, fn(Upstream));

fn with_mosquitto<T>(version: &'static str, case: impl FnOnce(Upstream) -> T) -> T {
    with_settings(LIMITS, version, case)
}

fn with_settings<T>(settings: &str, version: &'static str, case: impl FnOnce(Upstream) -> T) -> T {
    let dir = scratch();
    let access = dir.path().join("acl");
    std::fs::write(&access, ACCESS).unwrap();
    let lines = format!("{settings}acl_file {}\nlog_type error\n", access.display());
    let mosquitto = Mosquitto::without_accounts(dir.path(), &lines);
    case(Upstream::at(mosquitto.address, version))
}

fn side_by_side(runs: impl Iterator<Item = (&'static str, Case)>) {
    thread::scope(|scope| {
        for (version, (name, case)) in runs {
            let thread = thread::Builder::new().name(format!("{name} in MQTT {version}"));
            let run = move || with_mosquitto(version, case);
            thread.spawn_scoped(scope, run).unwrap();
        }
    });
}

fn refused(upstream: Upstream, keys: &str, topic: &str, bytes: usize) {
    cases::refused_message_is_one_dead_letter(upstream, keys, topic, bytes);
}

#[test]
fn the_faults_of_other_bridges_do_not_occur_with_mosquitto() {
    let in_both: [Case; 10] = [
        (
            "from upstream",
            cases::retained_messages_from_upstream_are_not_missed,
        ),
        (
            "new route",
            cases::newer_retained_message_stays_after_a_new_route,
        ),
        ("new line", cases::new_out_line_sends_its_retained_messages),
        ("silent cut", cases::silent_cut_while_draining),
        ("backlog", cases::backlog_drains_by_itself),
        ("outages", cases::outages_do_not_multiply_retained_messages),
        (
            "retained",
            cases::retained_messages_are_set_and_cleared_both_ways,
        ),
        ("bursts", cases::bursts_in_both_directions_do_not_circle),
        ("large in", |it| drop(cases::too_large_message_comes_in(it))),
        ("large packet", |it| refused(it, "", "plant/x", 120_000)),
    ];
    // In 3.1.1 Mosquitto acknowledges these two and drops them. Only a key can save the first.
    let in_one: [(&str, Case); 3] = [
        ("5", ("payload", |it| refused(it, "", "plant/x", 60_000))),
        ("5", ("denied", |it| refused(it, "", "plant/secret", 1))),
        (
            "3.1.1",
            ("payload", |it| {
                refused(it, "packet_bytes_max = 50000\n", "plant/x", 60_000);
            }),
        ),
    ];
    let runs = ["3.1.1", "5"].map(|version| in_both.map(|case| (version, case)));
    side_by_side(runs.into_iter().flatten().chain(in_one));
    proved!("the bridge to Mosquitto: cuts, backlogs, retained messages, loops and refusals");
}

/// Runs a case with Mosquitto's own bridge as the control, and with a gateway. The case gets the
/// addresses here and upstream, and the link between them, which is up.
fn as_mosquittos_bridge(case: fn(SocketAddr, SocketAddr, &Relay)) {
    let run = |here, there, relay: &Relay| {
        publisher(there).retain_acked("north/plant/goal", b"old");
        Subscriber::new(here, &["plant/goal"]).receive();
        case(here, there, relay);
    };
    with_settings(DEFAULTS, "5", |upstream| {
        let (relay, _) = upstream.relay();
        let lines = format!(
            "allow_anonymous true\nlog_type error\nconnection up\naddress {}\n\
             notifications false\nrestart_timeout 1\n\
             topic plant/# both 1 \"\" north/\n",
            relay.address
        );
        let dir = scratch();
        let control = Mosquitto::without_accounts(dir.path(), &lines);
        run(control.address, upstream.address, &relay);
    });
    with_settings(DEFAULTS, "5", |upstream| {
        let (relay, uplink) = upstream.relay();
        let gateway = Setup::fresh().config(&format!("{uplink}{OUT}{IN}")).start();
        run(gateway.mqtt(), upstream.address, &relay);
    });
}

#[test]
fn an_unchanged_retained_message_is_told_from_mosquittos_replay() {
    with_mosquitto("5", cases::unchanged_retained_message_is_no_replay);
}

#[test]
fn allowed_messages_pass_denied_ones_as_with_mosquittos_bridge() {
    as_mosquittos_bridge(|here, there, _| {
        let mut office = Subscriber::new(there, &["north/plant/count"]);
        publish_numbers(here, "plant/secret", 0..150, 0);
        publish_numbers(here, "plant/count", 0..10, 0);
        assert_eq!(office.take(10), numbered("north/plant/count", 0..10));
    });
}

#[test]
fn a_value_that_changed_at_qos_0_comes_in_as_with_mosquittos_bridge() {
    as_mosquittos_bridge(|here, there, relay| {
        let mut office = publisher(there);
        relay.take_down();
        office.publish("north/plant/goal", b"new", 0, true);
        office.publish_acked("done", b"");
        relay.bring_up();
        Subscriber::new(here, &["plant/goal"]).until("plant/goal new (retained)");
    });
}

#[test]
fn a_repeated_retained_message_comes_in_each_time_as_with_mosquittos_bridge() {
    as_mosquittos_bridge(|here, there, _| {
        let mut device = Subscriber::new(here, &["plant/light"]);
        let mut office = publisher(there);
        for _ in 0..3 {
            office.retain_acked("north/plant/light", b"ON");
            office.publish_acked("north/plant/light", b"end");
            assert_eq!(
                device.until("plant/light end"),
                ["plant/light ON (retained)"]
            );
        }
    });
}

/// With unlimited queues, Mosquitto 2.0.11 closes the connection after each denial.
#[test]
fn a_run_of_denials_with_closes_does_not_hold_up_allowed_messages() {
    with_mosquitto("5", |upstream| {
        let address = upstream.address;
        let mut office = Subscriber::new(address, &["north/plant/count"]);
        let uplink = format!("[[uplink]]\nname = 'up'\nmqtt = 'mqtt://{address}'");
        let gateway = Setup::fresh()
            .config(&uplink)
            .config("retry_ms_min = 20")
            .config(OUT)
            .start();
        publish_numbers(gateway.mqtt(), "plant/secret", 0..150, 0);
        publish_numbers(gateway.mqtt(), "plant/count", 0..10, 0);
        office.expect_numbers("north/plant/count", 0..10);
    });
}

#[test]
fn long_backlog_of_100_000_messages_survives_kills_and_silent_cuts() {
    for (version, round_trip_ms) in [("5", 0), ("3.1.1", 2)] {
        let (repeats, growth) = with_mosquitto(version, |mut upstream| {
            upstream.round_trip = Duration::from_millis(round_trip_ms);
            cases::backlog_survives_kills(upstream, 100_000, 100)
        });
        proved!(
            "MQTT {version}: 100,000 waiting messages over 2 kills and 2 silent cuts: 0 lost, \
             {repeats} twice, {} kB more memory",
            growth / 1000
        );
    }
}
