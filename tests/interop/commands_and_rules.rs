//! Commands from a real Kafka, and rules, while the gateways of a site are killed and take over.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;

use crate::forwarding::read_until;
use crate::shared_kafka::shared_kafka;
use test_support::clock::wall_ms;
use test_support::commands::{command, status_of};
use test_support::gateway::Gateway;
use test_support::gateways::{Network, all_may_fail, found, leads};
use test_support::kafka::Kafka;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{eventually, proved, raw_kafka, seed, wait_until};

const TIME: Duration = Duration::from_secs(120);
const TOPIC: &str = "plant-north.commands";
const SET: &str = "dev/press1/set";

/// The rules read the commands, which are in the log once. So their output is known beforehand.
const CONFIG: &str = "\
    [storage]\nwear_gb_per_day = 0\n\
    [central]\ndrain_jitter_s = 0\nretry_ms_max = 500\n\
    [central.commands]\nallow = ['dev/+/set']\nexpiry_s = 3600\n\
    [[rule]]\nname = 'tens'\nfrom = 'commands'\nto = 'tens'\ndeadband = { 'payload.n' = 9.5 }\n\
    heartbeat_s = 0\nselect = 'payload.n'\nwhere = 'payload.brief IS NULL'\n\
    [[rule]]\nname = 'sums'\nfrom = 'commands'\nto = 'sums'\nwindow_s = 1\n\
    select = 'count(*) AS count, sum(payload.n) AS sum'\nwhere = 'payload.brief IS NULL'\n";

/// Sends pairs of commands, of which the second expires within two seconds. Returns their number.
fn send_until(kafka: &Kafka, is_over: &AtomicBool) -> u64 {
    let (mut client, mut n) = (raw_kafka::Client::connect(kafka.door), 0);
    while !is_over.load(Ordering::Relaxed) {
        client
            .produce(TOPIC, &command(SET, &format!("{{\"n\":{n}}}"), 0, &[]))
            .unwrap();
        let brief = format!("{{\"n\":{n},\"brief\":{}}}", wall_ms() + 2000);
        client
            .produce(TOPIC, &command(SET, &brief, 0, &[("mqtt.expiry_s", "2")]))
            .unwrap();
        n += 1;
        std::thread::sleep(Duration::from_millis(40));
    }
    n
}

/// A device with a session that comes and goes. It gets no brief command that was first sent to it
/// after its time; one that it has not acknowledged may be repeated.
fn visit(gateway: &Gateway, seen: &mut BTreeSet<u64>) {
    let (hello, came_ms) = (Hello::v3("press1").persistent(), wall_ms());
    let Ok((mut device, _)) = Client::try_resume(gateway.mqtt(), &hello) else {
        return;
    };
    while wall_ms() < came_ms + 300
        && let Ok(packet) = device.next(Duration::from_millis(100))
    {
        let Packet::Publish {
            payload, id, dup, ..
        } = packet
        else {
            continue;
        };
        let json: serde_json::Value = serde_json::from_slice(&payload).unwrap();
        match json["brief"].as_i64() {
            Some(end_ms) => assert!(dup || came_ms <= end_ms, "{} ms late", came_ms - end_ms),
            None => drop(seen.insert(json["n"].as_u64().unwrap())),
        }
        device.ack(0x40, id);
    }
}

fn leader_but(gateways: &[Gateway], but: Option<usize>) -> usize {
    let mut others = (0..gateways.len()).filter(|at| Some(*at) != but).cycle();
    eventually("a leader", TIME, || {
        others.next().filter(|at| leads(&gateways[*at]))
    })
}

/// Kills a lone gateway so often, and then lets the leader of three be replaced so often.
fn survive(kills: u32, takeovers: u32) -> String {
    let network = Network::new();
    let mut random = fastrand::Rng::with_seed(seed());
    let kafka = shared_kafka();
    kafka.create_topic(TOPIC, 1, &[]);
    let start = |at: usize| {
        network
            .setup(at as u8 + 1, CONFIG)
            .central(&kafka.address())
            .start()
    };
    let (mut gateways, mut seen, is_over) =
        (vec![start(0)], BTreeSet::new(), AtomicBool::new(false));
    gateways[0]
        .subscriber(&Hello::v3("press1").persistent(), SET, 1)
        .disconnect();
    let count = std::thread::scope(|scope| {
        let sender = scope.spawn(|| send_until(&kafka, &is_over));
        let _stop = Raise(&is_over);
        for kill in 0..kills {
            if kill % 4 == 3 {
                visit(&gateways[0], &mut seen);
            }
            std::thread::sleep(Duration::from_millis(random.u64(..900)));
            gateways.remove(0).kill9();
            gateways.push(start(0));
        }
        // Alone, the others would fetch the commands for themselves, and write receipts.
        gateways.extend([2, 3].map(|number| network.start(number, "")));
        found(&gateways);
        all_may_fail(&gateways[0], 3);
        for at in [1, 2] {
            gateways.remove(at).stop();
            gateways.insert(at, start(at));
        }
        (0..takeovers).for_each(|number| take_over(&mut gateways, number, &start, &mut seen));
        is_over.store(true, Ordering::Relaxed);
        sender.join().unwrap()
    });
    let leader = &gateways[leader_but(&gateways, None)];
    let expired = assert_once(&kafka, leader, count);
    wait_until("the device has every command", TIME, || {
        visit(leader, &mut seen);
        seen.len() as u64 == count
    });
    format!(
        "{kills} kills, {takeovers} takeovers: {} commands ({expired} expired)",
        2 * count
    )
}

/// Ends the sender also when the test fails.
struct Raise<'a>(&'a AtomicBool);

impl Drop for Raise<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A leader that was frozen wakes up with a step in its hands.
fn take_over(
    gateways: &mut Vec<Gateway>,
    number: u32,
    start: &dyn Fn(usize) -> Gateway,
    seen: &mut BTreeSet<u64>,
) {
    let leader = leader_but(gateways, None);
    all_may_fail(&gateways[leader], 3);
    visit(&gateways[(leader + 1) % 3], seen);
    if number.is_multiple_of(2) {
        gateways[leader].signal(Signal::STOP);
        leader_but(gateways, Some(leader));
        std::thread::sleep(Duration::from_millis(500));
        gateways[leader].signal(Signal::CONT);
        wait_until("it steps down", TIME, || !leads(&gateways[leader]));
    } else {
        gateways.remove(leader).kill9();
        leader_but(gateways, None);
        gateways.insert(leader, start(leader));
    }
}

/// Returns the number of commands that had expired when they were fetched.
fn assert_once(kafka: &Kafka, leader: &Gateway, count: u64) -> usize {
    let receipts = read_until(kafka, "replies", 2 * count as usize, TIME);
    let keys: BTreeSet<_> = receipts.iter().map(|it| &it.key).collect();
    assert_eq!(
        (receipts.len(), keys.len()),
        (2 * count as usize, 2 * count as usize)
    );
    let stored = receipts
        .iter()
        .filter(|it| status_of(&it.payload) == "stored");
    let stored: Vec<_> = stored.map(|it| it.key.clone().unwrap()).collect();
    assert_eq!(leader.values("commands"), stored);
    assert_eq!(
        stored.iter().filter(|it| !it.contains("brief")).count() as u64,
        count
    );
    wait_until("the rules are through", TIME, || {
        leader
            .json("rule list")
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["waiting"] == 0)
    });
    let tens: Vec<_> = (0..count)
        .step_by(10)
        .map(|n| format!("{{\"n\":{n}}}"))
        .collect();
    assert_eq!(leader.values("tens"), tens);
    let rows: Vec<serde_json::Value> = leader
        .values("sums")
        .iter()
        .map(|it| it.parse().unwrap())
        .collect();
    let total = |field| {
        rows.iter()
            .map(|row| row[field].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!([total("count"), total("sum")], [count, (0..count).sum()]);
    receipts.len() - stored.len()
}

#[test]
fn each_command_and_each_output_is_stored_once() {
    proved!("commands and rules, each once: {}", survive(6, 2));
}

#[test]
fn long_commands_and_rules_under_100_kills_and_10_takeovers() {
    proved!("commands and rules, each once: {}", survive(100, 10));
}
