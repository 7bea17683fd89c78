//! Messages above Kafka's default limit of 1 MiB, such as pictures.

mod beside;

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use test_support::bridged::{OUT, Upstream};
use test_support::gateway::{Gateway, Setup, command_on, program};
use test_support::mqtt::{Client, Hello, Packet, SOON, publish};
use test_support::tunnel::Way;
use test_support::{assert_contains, picture, scratch, wait_until};

use crate::old_data::archive::unpack;

const OPEN: &str = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\nallow_anonymous = 'yes'\n";
const CEILING: &str = "[mqtt]\npacket_bytes_max = 8_000_000\n";

#[test]
fn a_retained_picture_survives_a_kill_and_the_topics_follow_a_higher_limit() {
    let old = unpack("gateway-0.5");
    let setup = Setup::on(&old.path().join("data")).listeners(OPEN);
    let (small, large) = (picture(1_900_000), picture(7_900_000));
    let gateway = setup.start();
    let mut camera = gateway.connect(&Hello::v5("camera"));
    camera.retain_acked("cam/door", &small);
    camera.send(&publish(5, "cam/door", &large, 1, true, 9)[..100]);
    let last = camera.until_closed(SOON).unwrap();
    assert_eq!(last, [Packet::Disconnect { reason: 0x95 }]);
    gateway.wait_for_line("mqtt.packet_bytes_max is 2000000", SOON);
    gateway.kill9();

    let gateway = setup.config(CEILING).start();
    let retained = || gateway.subscriber(&Hello::v3(""), "cam/#", 1).receive().1;
    assert!(retained() == small);
    gateway
        .connect(&Hello::v3("camera"))
        .retain_acked("cam/door", &large);
    assert!(retained() == large);
}

#[test]
fn a_limit_that_a_user_has_set_stays() {
    let gateway = Gateway::fresh();
    gateway.command("publish cam/door first");
    for limit in [1_048_588, 1_500_000] {
        gateway.command(&format!("topic set mqtt max.message.bytes={limit}"));
        let mut camera = gateway.connect(&Hello::v3(&limit.to_string()));
        camera.publish("cam/door", &picture(1_900_000), 1, false);
        assert_eq!(camera.until_closed(SOON).unwrap(), []);
        gateway.wait_for_line(&format!("max.message.bytes is {limit}"), SOON);
    }
}

#[test]
fn small_messages_at_qos_0_around_a_large_one_arrive_in_order() {
    let gateway = Gateway::fresh();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "cam", 0);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    // The message at QoS 1 makes the others wait, so that they enter the mailbox together.
    let sent = [(1, 1), (0, 2), (0, 1_900_000), (0, 3), (0, 4)];
    let packets = sent.map(|(qos, bytes)| publish(4, "cam", &picture(bytes), qos, false, 1));
    for _ in 0..5 {
        camera.send(&packets.concat());
        assert_eq!(sent.map(|_| viewer.receive().1.len()), sent.map(|it| it.1));
        camera.puback();
    }
}

#[test]
fn publish_and_import_follow_the_packet_limit() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    gateway.command("topic create plain");
    let complaint = |topic, bytes| {
        let mut command = program();
        command
            .args(["publish", topic, "-", "--data"])
            .arg(dir.path());
        let command = command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.stdout(Stdio::null()).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(&picture(bytes));
        String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap()
    };
    for topic in ["cam/door", "plain"] {
        assert_eq!(complaint(topic, 1_900_000), "");
        assert_contains(&complaint(topic, 2_500_000), "mqtt.packet_bytes_max");
    }
    let (other, file) = (Gateway::fresh(), dir.path().join("plain.jsonl"));
    std::fs::write(&file, gateway.command("export plain")).unwrap();
    other.command(&format!("import messages {}", file.display()));
    let exported = |it: &Gateway| it.command("export plain").len();
    assert!(exported(&other) > 1_900_000);
}

#[test]
fn an_upload_may_last_five_keep_alives() {
    let gateway = Gateway::fresh();
    let mut camera = gateway.connect(&Hello {
        keep_alive_s: 2,
        ..Hello::v3("camera")
    });
    for piece in publish(4, "cam", &picture(800_000), 1, false, 7).chunks(8000) {
        camera.send(piece);
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(camera.puback(), (7, 0));
}

#[test]
fn the_largest_picture_passes_websocket_the_bridge_and_the_archive() {
    let (upstream, usb) = (Setup::fresh().config(CEILING).start(), scratch());
    let (_relay, bridge) = Upstream::at(upstream.mqtt(), "5").relay();
    let archive = format!(
        "[[uplink]]\nname = 'usb'\nfolder = {:?}\ninterval_s = 1\n",
        usb.path()
    );
    let (laptop, file) = (scratch(), usb.path().join("edge-broker.toml"));
    std::fs::write(&file, &archive).unwrap();
    let on_laptop = |words: &[&str]| {
        command_on(
            laptop.path(),
            &[words, &["--config", file.to_str().unwrap()]].concat(),
        )
    };
    assert!(on_laptop(&["uplink", "init", "usb"]).status.success());
    let setup = Setup::fresh().config(&format!("{CEILING}{bridge}{OUT}{archive}"));
    let gateway = setup
        .listeners(&format!("{OPEN}{OPEN}websocket = true\n"))
        .start();
    let way = Way::to(gateway.listener("ws", 0)).websocket("");
    let mut browser = Client::connect(way.open(), &Hello::v5("browser"));
    browser.subscribe(&[("plant/#", 1)]);
    let mut cloud = upstream.subscriber(&Hello::v3("cloud"), "north/plant/#", 1);
    let sent = picture(7_900_000);
    browser.publish_acked("plant/count", &sent);
    assert!(browser.receive().1 == sent && cloud.receive().1 == sent);
    let stored = gateway.command("export mqtt").into_bytes();
    wait_until("the archive has it", SOON * 4, || {
        on_laptop(&["export", "mqtt", "--archive", "usb"]).stdout == stored
    });
}
