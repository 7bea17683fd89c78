//! Large messages beside other traffic: they cost neither small messages nor connections.

use std::net::TcpListener;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON, publish, subscribe};
use test_support::{picture, proved, wait_until};

use super::CEILING;

/// How many small messages a door sends meanwhile.
const DOOR_MESSAGES: usize = 100;

fn with_budget(budget: &str) -> Gateway {
    let config = format!("{CEILING}[memory]\nbytes_max = '{budget}'\n");
    Setup::fresh().config(&config).start()
}

fn hello(number: usize) -> Hello {
    Hello {
        keep_alive_s: 0,
        ..Hello::v3(&format!("device-{number}"))
    }
}

/// Sends the door's messages, slowly enough for the gateway to begin every download meanwhile.
fn open_and_shut(gateway: &Gateway) {
    let mut door = gateway.connect(&Hello::v3("door"));
    for number in 0..DOOR_MESSAGES {
        door.publish("door", number.to_string().as_bytes(), 0, false);
        std::thread::sleep(Duration::from_millis(30));
    }
}

/// Insists that a device gets its firmware and all messages of the door, and is still connected.
fn expect_all(device: &mut Client, firmware: &[u8]) {
    let is_firmware = |it: &Packet| matches!(it, Packet::Publish { topic, .. } if topic != "door");
    match device.try_wait(6 * SOON, is_firmware) {
        Ok(Packet::Publish { payload, .. }) => assert!(payload == firmware),
        other => panic!("no firmware: {other:?}"),
    }
    for number in 0..DOOR_MESSAGES {
        device.expect_message("door", number.to_string().as_bytes(), false);
    }
    assert!(device.is_alive());
}

#[test]
fn a_viewer_gets_the_pictures_that_eight_cameras_send_at_the_same_moment() {
    let gateway = Gateway::fresh();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "cam/#", 0);
    let mut cameras = Vec::from_iter((0..8).map(|number| gateway.connect(&hello(number))));
    let sent = picture(400_000);
    let packet_of = |number| publish(4, &format!("cam/{number}"), &sent, 0, false, 0);
    let packets = Vec::from_iter((0..8).map(packet_of));
    let end = packets[0].len() - 1;
    for _ in 0..4 {
        // The last bytes come together, so that the pictures do.
        for range in [0..end, end..end + 1] {
            std::thread::sleep(Duration::from_millis(100));
            for (camera, packet) in cameras.iter_mut().zip(&packets) {
                camera.send(&packet[range.clone()]);
            }
        }
        assert!((0..8).all(|_| viewer.receive().1 == sent));
    }
}

#[test]
fn a_firmware_reaches_fifty_slow_devices_and_so_do_the_small_messages() {
    let gateway = with_budget("256MiB");
    let subscribe = |number| gateway.subscriber(&hello(number), "#", 1);
    let devices = Vec::from_iter((0..50).map(subscribe));
    // The kernel's buffers can take 4 MB for a device that does not read.
    let firmware = picture(7_000_000);
    let mut server = gateway.connect(&Hello::v3("server"));
    server.publish_acked("firmware", &firmware);
    open_and_shut(&gateway);
    // The last device reads only when all others have finished, so none may wait for another.
    for mut device in devices {
        expect_all(&mut device, &firmware);
    }
}

#[test]
fn a_firmware_from_the_log_reaches_slow_devices_that_return_or_subscribe_later() {
    let gateway = with_budget("128MiB");
    let kept = |number| hello(number).persistent();
    (0..15).for_each(|number| gateway.subscriber(&kept(number), "#", 1).leave());
    let firmware = picture(6_000_000);
    let mut server = gateway.connect(&Hello::v3("server"));
    server.retain_acked("firmware", &firmware);
    let returned = (0..15).map(|number| gateway.connect(&kept(number)));
    let new = (15..30).map(|number| gateway.subscriber(&hello(number), "#", 1));
    let mut devices = Vec::from_iter(returned.chain(new));
    open_and_shut(&gateway);
    for device in &mut devices {
        expect_all(device, &firmware);
    }
}

#[test]
fn a_retained_firmware_is_shared_by_fifty_slow_devices_that_subscribe_together() {
    let gateway = with_budget("256MiB");
    let firmware = picture(4_000_000);
    let mut server = gateway.connect(&Hello::v3("server"));
    server.retain_acked("firmware", &firmware);
    let mut devices = Vec::from_iter((0..50).map(|number| gateway.connect(&hello(number))));
    for device in &mut devices {
        device.send(&subscribe(4, 1, &[("firmware", 1)]));
    }
    for device in &mut devices {
        assert!(device.receive().1 == firmware);
    }
    let peak_bytes = gateway.peak_bytes();
    assert!(peak_bytes <= 100_000_000, "{peak_bytes} bytes at the peak");
    proved!("a retained firmware of 4 MB for 50 devices takes {peak_bytes} bytes at the peak");
}

#[test]
fn different_firmwares_take_turns_and_only_a_device_that_stops_reading_is_disconnected() {
    let gateway = with_budget("112MiB");
    let mut server = gateway.connect(&Hello::v3("server"));
    let firmware = |number: usize| picture(7_900_000 + number);
    let mut devices = Vec::new();
    for number in 0..9 {
        let topic = format!("firmware/{number}");
        // The first device never reads, and no second firmware fits beside its own. Half of the
        // others wait for a retained message.
        let is_retained = number > 4;
        if is_retained {
            server.retain_acked(&topic, &firmware(number));
        }
        let mut device = gateway.connect(&hello(number));
        device.subscribe(&[(&topic, 1), ("door", 0)]);
        if !is_retained {
            server.publish_acked(&topic, &firmware(number));
        }
        devices.push(device);
    }
    open_and_shut(&gateway);
    std::thread::scope(|scope| {
        for (number, device) in devices.iter_mut().enumerate().skip(1) {
            scope.spawn(move || expect_all(device, &firmware(number)));
        }
    });
    gateway.wait_for_line("it has stopped reading a large message", SOON);
    assert!(devices[0].until_closed(SOON).is_ok());
}

/// Starts a gateway with these storage settings, whose central never answers.
fn cut_off(storage: &str) -> (Gateway, TcpListener) {
    let central = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = central.local_addr().unwrap().to_string();
    let setup = Setup::fresh().config(&format!("[storage]\n{storage}"));
    (setup.central(&address).start(), central)
}

/// Retains pictures of 256 kB that replace each other, each after a reading.
fn watch(gateway: &Gateway, count: usize, pause: Duration) {
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for number in 0..count {
        camera.publish_acked("meter", b"reading");
        camera.retain_acked("cam/door", &picture(256_000 + number));
        std::thread::sleep(pause);
    }
}

#[test]
fn replaced_retained_pictures_cost_no_unsent_reading() {
    // These are the proportions of a log of 256 MiB with the default slices.
    let (gateway, _central) = cut_off("bytes_max = '64MiB'\nslice_bytes = '4MiB'\n");
    watch(&gateway, 150, Duration::from_millis(100));
    assert_eq!(gateway.status()["ledger"]["entries"], serde_json::json!([]));
    let keys = gateway.command(r"tail mqtt --from-beginning -e --format %k\n");
    assert_eq!(keys.lines().filter(|key| *key == "meter").count(), 150);

    // More is written than the log holds. Each picture is appended twice, and copied about once.
    let written = || gateway.figure("io", "wchar:").unwrap();
    let before = written();
    watch(&gateway, 100, Duration::ZERO);
    assert!(
        written() - before < 100 * 256_000 * 5,
        "slices are rewritten repeatedly"
    );
}

#[test]
fn a_half_full_log_is_rid_of_replaced_pictures_long_before_it_deletes_anything() {
    let storage = "bytes_max = '96MiB'\nslice_bytes = '2MiB'\nraft_window_bytes = '16MiB'\n";
    let (gateway, _central) = cut_off(storage);
    watch(&gateway, 130, Duration::ZERO);
    wait_until("most replaced pictures are gone", SOON, || {
        let keys = gateway.command(r"tail _retained --from-beginning -e --format %k\n");
        keys.lines().count() < 65
    });
}
