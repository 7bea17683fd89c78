//! Real gateways under `ulimit -d`, where an allocation beyond the limit ends the process.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use rustix::process::Signal;

use crate::alone;
use crate::clients::{
    TIMEOUT, begin, certify, clean, crowd, deep_filters, dial, filters_of, hello, is_accepted,
    kept, packet,
};
use test_support::gateway::{Gateway, Setup, certificate_lines};
use test_support::mqtt::{Client, Hello, publish};
use test_support::{assert_contains, eventually, proved, scratch, scratch_in_memory, setting};

const MIB: u64 = 1 << 20;
const BUDGET_100_MIB: &str = "[memory]\nbytes_max = \"100MiB\"";

fn under(dir: &Path, limit_mib: u64) -> Setup {
    Setup::on(dir).memory_limit(limit_mib * MIB)
}

fn limited(dir: &Path) -> Setup {
    under(dir, 512)
}

fn figure(gateway: &Gateway, pointer: &str) -> u64 {
    gateway
        .status()
        .pointer(pointer)
        .and_then(|value| value.as_u64())
        .unwrap()
}

/// The message of the alarm, if it is raised.
fn pressure(gateway: &Gateway) -> Option<String> {
    let alarm = gateway.alarm("memory.pressure")?;
    assert!(!gateway.run(&["status"]).status.success(), "status is OK");
    Some(alarm["message"].as_str().unwrap().to_owned())
}

fn connected(
    gateway: &Gateway,
    count: usize,
    client: impl FnMut(usize) -> (Hello, Vec<String>),
) -> Vec<TcpStream> {
    crowd(count, || dial(gateway.mqtt()), client).collect()
}

/// Connects clients one by one until one of them is refused something; gives back the others.
fn until_refused(
    gateway: &Gateway,
    client: impl Fn(usize) -> (Hello, Vec<String>),
) -> impl Iterator<Item = TcpStream> {
    (0..).map_while(move |number| {
        assert!(number < 5000, "nobody is refused");
        let (mut socket, (hello, filters)) = (dial(gateway.mqtt()), client(number));
        begin(&mut socket, &hello, &filters);
        is_accepted(&mut socket, !filters.is_empty()).then_some(socket)
    })
}

/// A persistent session is there, and gets the message that waited for it.
fn comes_back(gateway: &Gateway, id: &str, topic: &str) {
    Client::connect(gateway.mqtt(), &Hello::v3("sender")).publish_acked(topic, b"waited");
    let (mut client, is_present) = Client::resume(gateway.mqtt(), &hello(id, true));
    assert!(is_present, "{id} has no session");
    assert_eq!(client.receive().1, b"waited");
}

#[test]
fn the_default_budget_follows_the_limit_of_the_process() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    for (limit_mib, budget_mib) in [(512, 256), (300, 150), (160, 100)] {
        let gateway = under(dir.path(), limit_mib).start();
        assert_eq!(figure(&gateway, "/memory/bytes_max"), budget_mib * MIB);
    }
}

#[test]
fn sessions_with_thousands_of_deep_filters_abort_neither_the_gateway_nor_its_next_start() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).start();
    for number in 0..12 {
        let client = |_| (kept("deep", number), deep_filters(number, 3400));
        connected(&gateway, 1, client);
    }
    gateway.kill9();
    let gateway = limited(dir.path()).start();
    comes_back(&gateway, "deep-7", &deep_filters(7, 3400)[3399]);
    assert_eq!(pressure(&gateway), None);
}

#[test]
fn sessions_beyond_the_budget_are_refused_and_stored_ones_are_kept_with_the_alarm() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).start();
    let long = |number, at| format!("{number}/{at}/{}", "x".repeat(25_000));
    let client = |number| {
        let filters = (0..10).map(|at| long(number, at));
        (kept("long", number), filters.collect())
    };
    let count = until_refused(&gateway, client).count();
    assert!(count > 100, "only {count} fit");
    assert!(pressure(&gateway).unwrap().contains("no memory for a s"));
    let peak = gateway.peak_bytes() / MIB;
    assert!(
        gateway.stop().0.code().is_some(),
        "its checkpoint aborted it"
    );
    // They take five times what this budget has for them.
    let gateway = limited(dir.path()).config(BUDGET_100_MIB).start();
    assert!(figure(&gateway, "/devices/sessions") >= count as u64);
    assert!(pressure(&gateway).is_some());
    comes_back(&gateway, "long-7", &long(7, 9));
    let code = Client::connack_code(gateway.mqtt(), &hello("new", true));
    assert_eq!(code, 3);
    proved!("{count} sessions of 250 kB fill the budget: {peak} MiB at most");
}

/// Every client sends these bytes at once, and gets so many acknowledgements.
fn all_are_acknowledged(sockets: &mut [TcpStream], bytes: &[u8], count: usize) {
    std::thread::scope(|scope| {
        for socket in &*sockets {
            let (thread, mut socket) = (std::thread::Builder::new().stack_size(64 << 10), socket);
            let send = move || socket.write_all(bytes).expect("the connection is open");
            thread.spawn_scoped(scope, send).unwrap();
        }
    });
    for socket in sockets {
        let mut socket = std::io::BufReader::new(socket);
        (0..count).for_each(|_| assert_eq!(packet(&mut socket).0, 0x40));
    }
}

fn publishers(gateway: &Gateway, count: usize) -> Vec<TcpStream> {
    connected(gateway, count, |number| (clean("p", number), Vec::new()))
}

/// The gateway is stopped while its sockets fill, so that all of it is there at the same moment.
#[test]
fn a_thousand_publishers_with_full_windows_wait_and_stay_connected() {
    let (_alone, dir) = (alone(), scratch());
    let gateway = limited(dir.path()).config(BUDGET_100_MIB).start();
    let idle = gateway.memory_bytes();
    let mut sockets = publishers(&gateway, 1000);
    // Payloads that do not compress, so that the log is slower than the sockets.
    let mut random = fastrand::Rng::with_seed(3);
    let window = (1..=256).flat_map(|id| {
        let mut payload = [0; 256];
        random.fill(&mut payload);
        publish(4, "plant/press/force", &payload, 1, false, id)
    });
    let window: Vec<u8> = window.collect();
    // So much fits into the buffers of any kernel.
    let (first, rest) = window.split_at(60_000);
    gateway.signal(Signal::STOP);
    for socket in &mut sockets {
        socket.write_all(first).unwrap();
    }
    gateway.signal(Signal::CONT);
    all_are_acknowledged(&mut sockets, rest, 256);
    let peak = gateway.peak_bytes();
    let what = "1,000 publishers with 256 messages in flight";
    proved!("{what}: {} MiB at most", peak / MIB);
    assert!(peak - idle <= 100 * MIB, "{peak} bytes, {idle} when idle");
}

#[test]
fn publishers_of_large_packets_wait_and_stay_connected() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).config(BUDGET_100_MIB).start();
    let large = publish(4, "camera", &vec![7; 600_000], 1, false, 1);
    all_are_acknowledged(&mut publishers(&gateway, 200), &large, 1);
}

#[test]
fn one_large_message_reaches_more_subscribers_than_it_fits_into_memory() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).start();
    let client = |number| (clean("s", number), vec!["firmware".into()]);
    let sockets = connected(&gateway, 700, client);
    let mut sender = gateway.connect(&Hello::v3("sender"));
    sender.publish_acked("firmware", &vec![7; 900_000]);
    std::thread::scope(|scope| {
        for mut socket in &sockets {
            let receive = move || assert!(packet(&mut socket).1.len() > 900_000);
            let thread = std::thread::Builder::new().stack_size(64 << 10);
            thread.spawn_scoped(scope, receive).unwrap();
        }
    });
}

fn machine(number: usize) -> (Hello, Vec<String>) {
    (clean("machine", number), filters_of(number, 100))
}

fn qos_0_reaches(gateway: &Gateway, first: &mut TcpStream) {
    let mut sender = gateway.connect(&Hello::v3("sender"));
    sender.publish(&filters_of(0, 1)[0], b"live", 0, false);
    assert!(packet(first).1.ends_with(b"live"));
}

#[test]
fn a_thousand_clients_with_a_hundred_filters_fit_the_defaults() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).start();
    let mut sockets = connected(&gateway, 1000, machine);
    qos_0_reaches(&gateway, &mut sockets[0]);
    assert_eq!(pressure(&gateway), None);
}

#[test]
fn a_refusal_for_lack_of_memory_raises_the_alarm_and_costs_the_others_nothing() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let gateway = limited(dir.path()).config(BUDGET_100_MIB).start();
    let mut sockets: Vec<_> = until_refused(&gateway, machine).collect();
    let alarm = pressure(&gateway).expect("the alarm");
    assert_contains(&alarm, "no memory for a subscription");
    qos_0_reaches(&gateway, &mut sockets[0]);
    let idle = |number| (clean("idle", number), Vec::new());
    sockets.extend(until_refused(&gateway, idle));
    assert!(
        pressure(&gateway)
            .unwrap()
            .contains("no memory for a connection")
    );
}

fn with_tls(setup: Setup, dir: &Path) -> (Gateway, SocketAddr) {
    let plain = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let listeners = [plain, plain, &certificate_lines(dir)].concat();
    let gateway = setup.listeners(&listeners).start();
    let address = gateway.listener("mqtts", 0);
    (gateway, address)
}

/// The process also keeps what it freed, so only a part of its growth has to show in the count.
#[test]
fn absent_sessions_and_tls_clients_show_in_the_count() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let dial_tls = certify(dir.path());
    let (gateway, tls) = with_tls(limited(dir.path()), dir.path());
    let bytes = || {
        (
            figure(&gateway, "/memory/buffers_bytes"),
            gateway.memory_bytes(),
        )
    };
    let check = |what: &str, before: (u64, u64)| {
        let (counted, resident) = (bytes().0 - before.0, bytes().1 - before.1);
        let figures = format!(
            "{what}: {} MiB counted, {} MiB",
            counted / MIB,
            resident / MIB
        );
        assert!(counted >= resident / 2, "{figures}");
        proved!("{figures}");
    };
    let (before, count) = (bytes(), setting("EDGE_ABSENT_SESSIONS", 6000) as usize);
    let client = |number| (kept("away", number), filters_of(number, 5));
    crowd(count, || dial(gateway.mqtt()), client).for_each(drop);
    check(&format!("{count} absent sessions"), before);
    let before = bytes();
    let client = |number| (clean("tls", number), Vec::new());
    let clients = crowd(count / 4, || dial_tls(tls), client);
    let _sockets = Vec::from_iter(clients.map(|one| one.sock));
    check(&format!("{} TLS clients", count / 4), before);
}

/// A machine of 1 GB has about 900 MiB for its programs.
#[test]
fn the_defaults_fit_a_plant() {
    let (_alone, dir) = (alone(), scratch_in_memory());
    let count = setting("EDGE_PLANT_CLIENTS", 2500) as usize;
    let dial_tls = certify(dir.path());
    let (gateway, tls) = with_tls(under(dir.path(), 900), dir.path());
    let state = |number, at| format!("plant/line-{}/machine-{number}/state-{at}", number % 20);
    let client = |number| {
        let hello = kept("machine", number);
        (
            hello.will(&state(number, 0), "gone", 1, true),
            filters_of(number, 20),
        )
    };
    let mut machines = Vec::from_iter(crowd(count, || dial_tls(tls), client));
    for (number, machine) in machines.iter_mut().enumerate() {
        let states = (0..20).flat_map(|at| publish(4, &state(number, at), b"on", 1, true, at + 1));
        machine.write_all(&states.collect::<Vec<_>>()).unwrap();
    }
    for machine in &mut machines {
        (0..20).for_each(|_| assert_eq!(packet(machine).0, 0x40));
    }
    for number in 0..count {
        let command = publish(4, &filters_of(number, 20)[19], b"go", 0, false, 0);
        machines[0].write_all(&command).unwrap();
    }
    for machine in &mut machines {
        assert!(packet(machine).1.ends_with(b"go"));
    }
    machines.pop();
    let (mut late, _) = eventually("a place is free", TIMEOUT, || {
        Client::try_resume(gateway.mqtt(), &Hello::v3("late")).ok()
    });
    late.subscribe(&[("plant/#", 0)]);
    let mut topics = std::collections::HashSet::new();
    while topics.len() < 20 * count {
        topics.insert(late.receive().0);
    }
    assert_eq!(pressure(&gateway), None);
    gateway.ask(&["status"]);
    let (counted, peak) = (
        figure(&gateway, "/memory/buffers_bytes"),
        gateway.peak_bytes(),
    );
    let what = format!("{count} TLS clients with 20 filters and 20 retained topics each");
    proved!(
        "{what}: {} MiB counted, {} MiB at most",
        counted / MIB,
        peak / MIB
    );
}
