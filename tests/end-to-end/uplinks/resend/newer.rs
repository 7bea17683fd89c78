//! Newer values stay, also those of which the gateway's log knows nothing.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{sleep, spawn};

use super::*;

const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const RESEND: &str = "uplink resend central --since 1h";

#[test]
fn the_later_values_and_tombstones_of_another_site_stay() {
    let (central, gateway) = with_central(&[COMPACT]);
    let mut others = keyed(0..1, 7);
    others[0].timestamp_ms -= 60_000;
    write(&gateway, &keyed(0..10, 0));
    lacks(&gateway, "central", 0);
    others.extend(keyed(1..4, 1));
    others[3].value = None;
    write(&central, &others);
    for flag in [" --dry-run", ""] {
        let done = gateway.json(&format!("{RESEND}{flag}"));
        assert_eq!([&done["sent"], &done["superseded"]], [7, 3]);
    }
    let again = central.log_from("t", 14).unwrap();
    assert_eq!(
        String::from_iter(again.iter().map(|it| &*it.key)),
        "0456789"
    );
    assert_eq!(gateway.json(&format!("{RESEND} --force"))["sent"], 10);
}

#[test]
fn an_earlier_value_of_the_same_site_is_replaced_whatever_its_timestamp() {
    let central = Gateway::fresh();
    central
        .kafka()
        .create("t", 1, &[COMPACT, ("max.message.bytes", "2000")]);
    let config = to(central.kafka_address()) + "source_headers = true\ncompression = 'none'";
    let gateway = Setup::fresh().config(&config).start();
    gateway.command("topic create t --partitions 1");
    let mut records = [keyed(0..1, 0), keyed(0..1, 1)].concat();
    records[1].value = Some("large".repeat(1000).into());
    records[1].timestamp_ms -= 60_000;
    write(&gateway, &records);
    dead_letters(&gateway, 1);
    lacks(&gateway, "central", 0);
    central.command("topic set t max.message.bytes=100000");
    assert_eq!(
        gateway.json("uplink resend central --dead-letters")["sent"],
        1
    );
}

#[test]
fn values_that_were_forwarded_after_the_backup_stay() {
    let folder = scratch();
    let (central, gateway) = with_central(&[COMPACT]);
    write(&gateway, &keyed(0..10, 0));
    lacks(&gateway, "central", 0);
    let setup = restore_after(gateway, folder.path(), |old| {
        write(old, &keyed(0..4, 1));
        lacks(old, "central", 0);
    });
    let gateway = setup.config(&to(central.kafka_address())).start();
    lacks(&gateway, "central", 0);
    let done = gateway.json(RESEND);
    assert_values_never_fall(&central);
    assert_eq!([&done["sent"], &done["superseded"]], [6, 4]);
}

#[test]
fn a_retained_message_from_before_a_restore_is_sent_only_by_force() {
    let folder = scratch();
    let server = Gateway::fresh();
    let config = mqtt_uplink("up", server.mqtt());
    let retain = |gateway: &Gateway, topic, value: &str| {
        publisher(gateway.mqtt()).retain_acked(topic, value.as_bytes());
        lacks(gateway, "up", 0);
    };
    let valve = || Subscriber::new(server.mqtt(), &["plant/valve"]).receive();
    let gateway = Setup::fresh().config(&config).start();
    publish(&gateway, &["not retained"]);
    retain(&gateway, "plant/valve", "off");
    let setup = restore_after(gateway, folder.path(), |old| {
        retain(old, "plant/valve", "ON")
    });
    let gateway = setup.config(&config).start();
    retain(&gateway, "plant/pump", "on");
    let said = incomplete(&gateway, "uplink resend up --since 1h");
    assert_contains_all(
        &said,
        &["sent 2 messages", "1 left out", "restore", "--force"],
    );
    assert_eq!(valve(), "plant/valve ON (retained)");
    gateway.command("uplink resend up --since 1h --force");
    assert_eq!(valve(), "plant/valve off (retained)");
}

#[test]
fn a_compacted_topic_that_cannot_be_read_back_is_left_out_until_the_right_is_granted() {
    let (central, gateway) = with_central(&[COMPACT]);
    write(&gateway, &keyed(0..10, 0));
    lacks(&gateway, "central", 0);
    central.command("group set anonymous --publish # --subscribe public");
    let said = incomplete(&gateway, RESEND);
    assert_contains_all(&said, &["sent 0", "10 left out", "may not read t"]);
    assert_eq!(gateway.json(&format!("{RESEND} --force"))["sent"], 10);
    let (_, grant) = said.split_once("there: edge-broker ").unwrap();
    central.command(grant.lines().next().unwrap());
    assert_eq!(gateway.json(RESEND)["sent"], 10);
}

/// A request that a proxy has not passed on, with the sockets to the gateway and to the server.
type Held = (Vec<u8>, TcpStream, TcpStream);

/// A proxy that hands each request with the word `outdated` to the test.
fn holding_proxy(address: SocketAddr, server: SocketAddr) -> Receiver<Held> {
    let (hold, held) = channel();
    let listener = TcpListener::bind(address).unwrap();
    let pass = move |mut near: TcpStream| -> io::Result<()> {
        let mut far = TcpStream::connect(server)?;
        let [mut from, mut to] = [far.try_clone()?, near.try_clone()?];
        spawn(move || io::copy(&mut from, &mut to));
        loop {
            let mut size = [0; 4];
            near.read_exact(&mut size)?;
            let mut request = size.to_vec();
            (&near)
                .take(u32::from_be_bytes(size).into())
                .read_to_end(&mut request)?;
            if request.windows(8).any(|it| it == b"outdated") {
                return hold.send((request, near, far)).map_err(io::Error::other);
            }
            far.write_all(&request)?;
        }
    };
    spawn(move || {
        for near in listener.incoming().flatten() {
            let pass = pass.clone();
            spawn(move || pass(near));
        }
    });
    held
}

#[test]
fn a_request_without_an_answer_does_not_arrive_behind_a_new_value() {
    let folder = scratch();
    let data = folder.path().join("data");
    let [front, address] = [reserved_address(), reserved_address()];
    let central = Setup::fresh()
        .config(&listener_behind(front, address))
        .start();
    let held = holding_proxy(front, address);
    let set = |gateway: &Gateway, value: &'static str| {
        write(
            gateway,
            &[Record {
                key: Some("valve".into()),
                ..record(value)
            }],
        );
    };
    let gateway = Gateway::start(&data);
    gateway.command("topic create t --partitions 1 cleanup.policy=compact");
    set(&gateway, "outdated");
    gateway.stop();
    let config = format!("[[uplink]]\nname = 'lake'\nkafka = '{front}'\ncompression = 'none'\n");
    let setup = Setup::on(&data).config(&(config + QUICK));
    let gateway = setup.start();
    lacks(&gateway, "lake", 0);
    let _command = in_background(&data, "uplink resend lake --since 1h");

    // A reset shows that the kernel has discarded whatever it had not sent.
    let (_, mut near, _) = held.recv_timeout(TIME).unwrap();
    gateway.kill9();
    let end = near.read(&mut [0]).map_err(|error| error.kind());

    let gateway = setup.start();
    let (request, near, mut far) = held.recv_timeout(TIME).unwrap();
    set(&gateway, "new");
    near.shutdown(Shutdown::Both).unwrap();
    sleep(Duration::from_secs(3));
    far.write_all(&request).unwrap();
    wait_until("both arrive", TIME, || central.log("t").len() == 2);
    assert_eq!(central.values("t"), ["outdated", "new"]);
    assert_eq!(end, Err(ErrorKind::ConnectionReset));
}
