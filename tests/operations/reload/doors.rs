//! Listeners, serial lines, limits and rights after a reload, as clients see them.

use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

use firmware_client::{Event, Level};
use test_support::gateway::{certificate_lines, get, make_certificates};
use test_support::mqtt::Packet;
use test_support::raw_kafka::{self, topics::batch, topics::metadata_of};
use test_support::sensor::{KEY_HEX, Sensor, serial_line};
use test_support::wait_until;

use super::*;

fn is_closed(client: &mut Client) -> bool {
    client.until_closed(SOON).is_ok()
}

#[test]
fn only_the_connections_of_a_listener_that_has_gone_or_moved_close() {
    let plant = Plant::new();
    let doors = |[mqtt, kafka, device]: [SocketAddr; 3], host: &str| {
        let at = |address: SocketAddr| format!("{host}:{}", address.port());
        let (kafka, device) = (at(kafka), at(device));
        listener(at(mqtt))
            + &format!("[[kafka.listener]]\naddress = '{kafka}'\n[device]\nlistener = '{device}'")
    };
    let gateway = plant.start("");
    let (mut steady, mut steady_kafka) = (gateway.connect(&Hello::v3("steady")), gateway.kafka());
    let first = [(); 3].map(|()| reserved_address());
    let second = [(); 3].map(|()| reserved_address());
    let mut earlier: Option<(Client, raw_kafka::Client, TcpStream)> = None;
    // The last step widens the addresses, so the old sockets are in the way of the new ones.
    for (addresses, host) in [
        (first, "127.0.0.1"),
        (second, "127.0.0.1"),
        (second, "localhost"),
    ] {
        plant.reload(&gateway, &doors(addresses, host));
        if let Some((mut mqtt, mut kafka, mut device)) = earlier {
            assert!(is_closed(&mut mqtt));
            assert_eq!(kafka.frame(SOON).err(), Some(raw_kafka::End::Closed));
            assert_eq!(device.read(&mut [0]).unwrap(), 0);
        }
        let device = TcpStream::connect(addresses[2]).unwrap();
        device.set_read_timeout(Some(SOON)).unwrap();
        let mut kafka = raw_kafka::Client::connect(addresses[1]);
        kafka.produce("mqtt", &batch(&["x"])).unwrap();
        earlier = Some((
            Client::connect(addresses[0], &Hello::v3("moves")),
            kafka,
            device,
        ));
        assert_eq!(
            gateway.status()["doors"]["device"][0],
            addresses[2].to_string()
        );
    }
    assert!(first.iter().all(|address| Client::dial(*address).is_err()));
    assert!(TcpListener::bind(second[0]).is_err());
    assert!(steady.is_alive());
    steady_kafka.produce("mqtt", &batch(&["x"])).unwrap();
    assert_contains(&gateway.command("clients --gone"), "its listener");
}

#[test]
fn a_listener_that_stays_takes_its_new_settings() {
    let plant = Plant::new();
    let socket = plant.path("mqtt.sock");
    let on_socket =
        |mode| format!("[[mqtt.listener]]\nsocket = {socket:?}\nsocket_mode = '{mode}'");
    let gateway = plant.start(&on_socket("0600"));
    let (mut mqtt, mut kafka) = (gateway.connect(&Hello::v3("c")), gateway.kafka());
    make_certificates(&plant.path("data"), &[]);
    let http = reserved_address();
    let text = DOORS.replacen("127.0.0.1:0", &http.to_string(), 1).replace(
        "[[mqtt.listener]]",
        "advertised = 'gateway.example.com:1'\n[[mqtt.listener]]",
    );
    let tls = certificate_lines(&plant.path("data"));
    fs::write(plant.file(), text + &tls + &on_socket("0666")).unwrap();
    gateway.ask(&["reload"]);
    assert!(mqtt.is_alive());
    assert!(Client::try_resume(gateway.mqtt(), &Hello::v3("plain")).is_err());
    let brokers = kafka.ask(12, &metadata_of("mqtt")).brokers;
    assert_eq!(brokers[0].host.as_str(), "gateway.example.com");
    assert_eq!(
        fs::metadata(&socket).unwrap().permissions().mode() & 0o777,
        0o666
    );
    assert_eq!(get(http, "/health").unwrap().0, 200);
    plant.reload(&gateway, "");
    assert!(!socket.exists() && gateway.connect(&Hello::v3("plain")).is_alive());
}

#[test]
fn connected_clients_get_the_rights_of_the_new_files_or_go() {
    let plant = Plant::new();
    let gateway = plant.start("");
    let open = DOORS.replace("address =", "allow_anonymous = 'loopback'\naddress =");
    let reload = |text: &str| {
        fs::write(plant.file(), text).unwrap();
        gateway.ask(&["reload"]);
    };
    reload(&open);
    let password = gateway.add_user("anna", "--publish # --subscribe #");
    let mut anna = gateway.connect(&Hello::v3("anna").login("anna", &password));
    let mut nameless = gateway.subscriber(&Hello::v5("nameless"), "$share/g/open/#", 1);
    let mut kafka = gateway.kafka();
    kafka.produce("mqtt", &batch(&["x"])).unwrap();
    for (name, filter) in [("first", "open/#"), ("second", "open/b")] {
        let acl = plant.path(name);
        fs::write(&acl, format!("topic readwrite {filter}\n")).unwrap();
        reload(&format!("{open}acl_file = {acl:?}"));
        let id = nameless.publish("secret", b"x", 1, false);
        assert_eq!(nameless.reason_of(id, SOON), Ok(0x87));
        anna.publish_acked("open/b", name.as_bytes());
        nameless.expect_message("open/b", name.as_bytes(), false);
    }
    reload(&open.replace("loopback", "no"));
    assert!(is_closed(&mut nameless) && anna.is_alive());
    kafka.send(12, &metadata_of("mqtt"));
    assert_eq!(kafka.frame(SOON).err(), Some(raw_kafka::End::Closed));
}

#[test]
fn limits_and_the_defaults_of_topics_follow() {
    let plant = Plant::new();
    let gateway = plant.start("");
    let mut old = gateway.connect(&Hello::v5("old"));
    let mut kafka = gateway.kafka();
    kafka.produce("mqtt", &batch(&["x"])).unwrap();
    let limits = "[mqtt]\nconnections_max = 2\nin_flight_max = 7\npacket_bytes_max = 2000\n\
                  keep_alive_s_max = 9\nsubscriptions_max = 1\ntopic_levels_max = 2\n\
                  [kafka]\nconnections_max = 1\n\
                  [topics]\npartitions = 3\n'retention.ms' = 5000\ncount_max = 2\n\
                  [storage]\nbytes_max = '100MiB'\nwear_gb_per_day = 7\nwhen_full = 'refuse'\n\
                  [log]\nformat = 'json'";
    plant.reload(&gateway, limits);
    let (_second, connack) = Client::try_connect(gateway.mqtt(), &Hello::v5("second"));
    let Ok(Packet::Connack { properties, .. }) = connack else {
        panic!("{connack:?}")
    };
    assert_eq!(
        [0x21, 0x27, 0x13].map(|id| properties.number(id)),
        [7, 2000, 9].map(Some)
    );
    assert_eq!(
        Client::connack_code(gateway.mqtt(), &Hello::v5("third")),
        0x89
    );
    // It was told that it may send this much.
    old.publish_acked("a", &[0; 3000]);
    let granted = old.subscribe(&[("a/b/c", 1), ("a", 1), ("b", 1)]);
    assert_eq!(
        Vec::from_iter(granted.iter().map(|it| *it == 1)),
        [false, true, false]
    );
    assert!(gateway.kafka().frame(SOON).is_err());
    let created = gateway.json("topic create fresh").to_string();
    assert_contains_all(&created, &["5000", r#""partition":2"#]);
    assert_contains(&gateway.refusal(&["topic", "create", "third"]), "count_max");
    wait_until("the limit", SOON, || {
        gateway.status()["log"]["bytes_max"] == 100 << 20
    });
    assert_eq!(
        gateway.status()["disk"]["written_bytes_per_day_max"],
        7_000_000_000_u64
    );
    gateway.wait_for_line(r#""level":"warn""#, SOON);
}

#[test]
fn a_store_that_is_full_takes_messages_again_with_a_higher_limit() {
    let plant = Plant::new();
    let storage = |size| format!("[storage]\nslice_bytes = '1MiB'\nbytes_max = '{size}'\n");
    let gateway = plant.start(&storage("1GiB"));
    let mut client = gateway.connect(&Hello::v5("c"));
    let payload = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(100_000));
    let mut is_taken = || {
        let id = client.publish("a", &payload, 1, false);
        matches!(client.reason_of(id, SOON).unwrap(), 0 | 0x10)
    };
    let central = format!("[central]\nbootstrap = ['{}']", reserved_address());
    let refusing = |size| storage(size) + "when_full = 'refuse'\n" + &central;
    assert_contains(
        &plant.reload(&gateway, &refusing("4MiB")),
        "nothing has to be deleted",
    );
    assert!((0..100).any(|_| !is_taken()));
    plant.reload(&gateway, &refusing("1GiB"));
    wait_until("room", SOON, &mut is_taken);
    assert!((0..50).all(|_| is_taken()));
}

#[test]
fn serial_lines_come_and_go_and_devices_learn_of_a_new_central() {
    let plant = Plant::new();
    let ((end, port), (_other_end, other)) = (serial_line(), serial_line());
    let line = |path: &str| format!("[[device.serial]]\npath = '{path}'\n");
    let gateway = plant.start(&line("/nowhere/tty"));
    gateway.ask(&["device", "add", "press", "--key", KEY_HEX]);
    plant.reload(&gateway, &line(&port));
    assert_eq!(gateway.alarm("device.port"), None);
    let (mut sensor, nowhere) = (Sensor::on("press", end), reserved_address());
    sensor.client.connect(0);
    let topic = sensor.client.topic("dev/press/n").unwrap();
    sensor.publish(nowhere, topic, "1");
    sensor.drive_until(nowhere, |it| {
        it.events.contains(&Event::Reached(0, Level::Disk))
    });

    let cluster = Gateway::fresh();
    let central = format!("[central]\nbootstrap = ['{}']", cluster.kafka_address());
    plant.reload(&gateway, &(line(&other) + &line(&port) + &central));
    let now_ms = sensor.now_ms();
    sensor
        .client
        .publish(topic, b"", b"2", Level::Central, now_ms)
        .unwrap();
    sensor.drive_until(nowhere, |it| {
        it.events.contains(&Event::Reached(1, Level::Central))
    });
    assert_eq!(cluster.values("mqtt"), ["1", "2"]);
    let opened = format!("serial line {port} is open");
    assert_eq!(
        gateway
            .said()
            .iter()
            .filter(|it| it.contains(&opened))
            .count(),
        1
    );
    plant.reload(&gateway, &(line(&port) + "baud = 9600"));
    gateway.wait_for_line("9600 baud", SOON);
    assert_eq!(
        gateway.status()["serial_lines"].as_array().unwrap().len(),
        1
    );
}
