//! Messages across a reload of the routes or the uplinks: none is lost, and none comes twice.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use test_support::gateways::found;
use test_support::process::Process;
use test_support::raw_kafka::topics::batch;
use test_support::{eventually, proved, wait_until};

use super::*;

const PUBLISHERS: usize = 4;

/// Each publisher sends so many messages at once, fifty times a second.
const BURST: usize = 10;

/// Publishes `NAME 0`, `NAME 1` and so on until it is told to stop, and gives their number.
fn publish_until(stop: &AtomicBool, gateway: SocketAddr, name: &str) -> usize {
    let mut client = Client::connect(gateway, &Hello::v3(name));
    let (mut sent, mut due) = (0, Instant::now());
    while !stop.load(Ordering::Relaxed) {
        for number in sent..sent + BURST {
            let payload = format!("{name} {number}");
            client.publish(&format!("plant/{name}"), payload.as_bytes(), 1, true);
        }
        // One burst stays in flight.
        (0..sent.min(BURST)).for_each(|_| assert_eq!(client.puback().1, 0));
        (sent, due) = (sent + BURST, due + Duration::from_millis(20));
        sleep(due.saturating_duration_since(Instant::now()));
    }
    (0..sent.min(BURST)).for_each(|_| assert_eq!(client.puback().1, 0));
    sent
}

/// Calls `reloads` under 2,000 messages a second, and gives the count of each publisher.
fn under_load(gateway: &Gateway, reloads: impl FnOnce()) -> Vec<usize> {
    let (stop, address) = (&AtomicBool::new(false), gateway.mqtt());
    scope(|scope| {
        let start = |at| scope.spawn(move || publish_until(stop, address, &format!("p{at}")));
        let publishers: Vec<_> = (0..PUBLISHERS).map(start).collect();
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(reloads));
        stop.store(true, Ordering::Relaxed);
        done.unwrap();
        publishers
            .into_iter()
            .map(|it| it.join().unwrap())
            .collect()
    })
}

/// The numbers of each publisher, in the order in which they are here.
fn numbers(payloads: &[String]) -> Vec<Vec<usize>> {
    let of = |at| {
        let name = format!("p{at} ");
        let own = payloads.iter().filter_map(|it| it.strip_prefix(&name));
        own.map(|number| number.parse().unwrap()).collect()
    };
    (0..PUBLISHERS).map(of).collect()
}

#[track_caller]
fn assert_in_order(who: &str, payloads: &[String], sent: &[usize]) {
    for (numbers, sent) in numbers(payloads).iter().zip(sent) {
        let wrong = numbers
            .iter()
            .enumerate()
            .find(|(at, number)| at != *number);
        assert_eq!((wrong, numbers.len()), (None, *sent), "{who}");
    }
}

#[track_caller]
fn assert_each_once(who: &str, mut payloads: Vec<String>, sent: &[usize]) {
    payloads.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    assert_in_order(who, &payloads, sent);
}

fn take(client: &mut Client, count: usize) -> Vec<String> {
    let next = |_| String::from_utf8(client.receive().1).unwrap();
    (0..count).map(next).collect()
}

fn mosquitto_sub(gateway: &Gateway, id: &str, filter: &str) -> Process {
    let port = gateway.mqtt().port().to_string();
    let mut command = Command::new("mosquitto_sub");
    command.args([
        "-h",
        "127.0.0.1",
        "-p",
        &port,
        "-q",
        "1",
        "-i",
        id,
        "-t",
        filter,
    ]);
    let process = Process::start(&mut command);
    wait_until(id, SOON, || gateway.ask(&["subscriptions"]).contains(id));
    process
}

fn change_routes_under_load(reloads: usize) {
    const TOPICS: [&str; 3] = ["one", "two", "three"];
    let plant = Plant::new();
    let gateway = plant.start(&route("plant/#", TOPICS[0]));
    let away = Hello::v3("away").persistent();
    gateway.subscriber(&away, "plant/#", 1).leave();
    let mut live = mosquitto_sub(&gateway, "live-one", "plant/#");
    let members =
        ["member-a", "member-b"].map(|id| mosquitto_sub(&gateway, id, "$share/g/plant/#"));
    let connections = || gateway.json("clients --gone")["total"].clone();
    let (gone, begun) = (connections(), Instant::now());
    let sent = under_load(&gateway, || {
        for topic in TOPICS.iter().cycle().skip(1).take(reloads) {
            sleep(Duration::from_millis(100));
            plant.reload(&gateway, &route("plant/#", topic));
        }
        sleep(Duration::from_millis(100));
    });
    let (all, seconds) = (sent.iter().sum(), begun.elapsed().as_secs_f64());

    let stored = TOPICS.map(|topic| gateway.values(topic));
    assert!(stored.iter().all(|values| !values.is_empty()));
    assert_each_once("the log", stored.concat(), &sent);
    let heard = live.until("all", |lines| (lines.len() >= all).then(|| lines.to_vec()));
    assert_in_order("mosquitto_sub", &heard, &sent);
    let shared = || Some(members.each_ref().map(Process::printed).concat());
    let shared = eventually("the group", SOON, || shared().filter(|it| it.len() >= all));
    assert_each_once("the group", shared, &sent);
    assert_in_order("a session", &take(&mut gateway.connect(&away), all), &sent);
    let last = format!("p0 {}", sent[0] - 1);
    let mut late = gateway.subscriber(&Hello::v3("late"), "plant/p0", 1);
    late.expect_message("plant/p0", last.as_bytes(), true);
    // Only the publishers and the session have left, by themselves.
    let left = PUBLISHERS as u64 + 1 + gone.as_u64().unwrap();
    wait_until("the departures", SOON, || connections() == left);
    let rate = all as f64 / seconds;
    proved!("{reloads} reloads of routes at {rate:.0} messages/s: 0 closed, 0 lost, 0 twice");
}

#[test]
fn routes_change_under_load_and_every_subscriber_gets_each_message_once() {
    change_routes_under_load(6);
}

#[test]
fn long_routes_change_a_hundred_times_under_load() {
    change_routes_under_load(100);
}

#[test]
fn a_record_of_a_kafka_client_keeps_the_mqtt_topic_that_it_had_when_it_came() {
    let plant = Plant::new();
    let gateway = plant.start(&route("cmd/valve", "commands"));
    let away = Hello::v3("away").persistent();
    gateway.subscriber(&away, "cmd/#", 1).leave();
    let mut kafka = gateway.kafka();
    kafka.produce("commands", &batch(&["before"])).unwrap();
    plant.reload(&gateway, &route("cmd/pump", "commands"));
    kafka.produce("commands", &batch(&["after"])).unwrap();
    let mut back = gateway.connect(&away);
    back.expect_message("cmd/valve", b"before", false);
    back.expect_message("cmd/pump", b"after", false);
}

#[test]
fn a_new_central_starts_at_the_first_message_that_the_old_one_lacks() {
    let (plant, clusters) = (Plant::new(), [Gateway::fresh(), Gateway::fresh()]);
    let central = |at: usize| {
        let server = clusters[at].kafka_address();
        format!("[central]\nbootstrap = ['{server}']\nlinger_ms = 20\ndrain_jitter_s = 0")
    };
    let at = |at: usize| {
        let stored = clusters[at].log_now("mqtt").into_iter().flatten();
        Vec::from_iter(stored.map(|it| it.value))
    };
    let gateway = plant.start("");
    let sent = under_load(&gateway, || {
        assert_contains(&plant.reload(&gateway, &central(0)), "the oldest message");
        wait_until("the first central", SOON, || !at(0).is_empty());
        let lacks = format!("first message that {} lacks", clusters[0].kafka_address());
        assert_contains(&plant.reload(&gateway, &central(1)), &lacks);
        wait_until("the second central", SOON, || !at(1).is_empty());
        // Another key restarts the forwarder, and nothing comes twice.
        plant.reload(&gateway, &(central(1) + "\ncompression = 'lz4'"));
    });
    let both = || Some([at(0), at(1)].concat()).filter(|it| it.len() >= sent.iter().sum());
    assert_in_order("both", &eventually("all", SOON, both), &sent);
    assert_contains(&plant.reload(&gateway, ""), "no longer kept for central");
    assert_eq!(gateway.status()["forward"], Value::Null);
}

#[test]
fn uplinks_come_change_and_go_while_the_others_stay_connected() {
    let (plant, cloud) = (Plant::new(), Gateway::fresh());
    let uplink = |name: &str, prefix: &str| {
        let head = format!(
            "name = '{name}'\nclient_id = '{name}'\nmqtt = 'mqtt://{}'",
            cloud.mqtt()
        );
        format!("[[uplink]]\n{head}\n[[uplink.out]]\nremote_prefix = '{prefix}/'\n")
    };
    let gateway = plant.start(&uplink("steady", "steady"));
    let mut upstream = cloud.subscriber(&Hello::v3("upstream"), "+/news", 1);
    let mut expect = |payload: &str, topics: &[&str]| {
        gateway.ask(&["publish", "--mqtt", "news", payload]);
        let mut heard = Vec::from_iter(topics.iter().map(|_| upstream.receive()));
        heard.sort();
        let message = |topic| (format!("{topic}/news"), payload.into(), false);
        assert_eq!(heard, Vec::from_iter(topics.iter().map(message)));
    };
    expect("1", &["steady"]);
    plant.reload(
        &gateway,
        &(uplink("new", "a") + &uplink("steady", "steady")),
    );
    expect("2", &["a", "steady"]);
    plant.reload(
        &gateway,
        &(uplink("new", "b") + &uplink("steady", "steady")),
    );
    expect("3", &["b", "steady"]);
    let said = plant.reload(&gateway, &uplink("steady", "steady"));
    assert_contains(&said, "edge-broker uplink forget new");
    expect("4", &["steady"]);
    gateway.command("uplink forget new --yes");
    assert!(!cloud.command("clients --gone").contains("steady"));
}

#[test]
fn the_gateways_of_a_site_may_be_reloaded_one_after_the_other() {
    let (network, plants) = (fastrand::u8(2..), [Plant::new(), Plant::new()]);
    let text = |number: usize, topic: &str| {
        let listen = format!("127.{network}.255.{}:4883", number + 1);
        format!(
            "[site]\nname = 'north'\nlisten = '{listen}'\n{}",
            route("plant/#", topic)
        )
    };
    let start = |number: usize| {
        let door = listener(reserved_address());
        let doors = DOORS.replace(&listener("127.0.0.1:0"), &door);
        fs::write(plants[number].file(), doors + &text(number, "old")).unwrap();
        plants[number].setup().start()
    };
    let change = |number: usize, gateway, more: &str| {
        let file = plants[number].file();
        let text = fs::read_to_string(&file).unwrap().replace("'old'", "'new'");
        fs::write(file, text + more).unwrap();
        reload(gateway, &[])
    };
    let (first, second) = (start(0), start(1));
    found([&first, &second]);
    let mut subscriber = first.subscriber(&Hello::v3("s"), "plant/#", 1);
    let sent = under_load(&second, || {
        let (code, said) = change(1, &second, "");
        assert_eq!(code, 0, "{said}");
        assert_contains(&said, "reload them, too");
        wait_until("the new topic", SOON, || {
            first.log_now("new").is_some_and(|it| !it.is_empty())
        });
        assert_eq!(change(0, &first, "").0, 0);
    });
    assert_in_order(
        "the other one",
        &take(&mut subscriber, sent.iter().sum()),
        &sent,
    );
    let central = format!("[central]\nbootstrap = ['{}']", reserved_address());
    let (code, said) = change(0, &first, &central);
    assert_contains_all(&said, &["site.referee", "needs a restart"]);
    assert_eq!(code, 1);
}
