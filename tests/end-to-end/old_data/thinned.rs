//! The fixture of a gateway that has deleted history on a full filesystem, while commands in the
//! same topic waited for an absent client.

use std::path::Path;

use serde_json::json;
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::AGREED;
use test_support::mqtt::Hello;
use test_support::{load, scratch, tools, wait_until};

use super::archive::{after_a_boot, notes, save_notes};
use super::entries::{self, KILLED, STOPPED};

const CONFIG: &str = "[topics]\n\"retention.ms\" = -1\n\
    [mqtt]\nsession_expiry_s_max = 4_294_967_295\n\
    [storage]\nslice_bytes = \"1MiB\"\nbytes_max = \"1GiB\"\ncompression = \"none\"";

/// With this, a filesystem counts as full unless it has a terabyte free.
const SHORTAGE: &str = "free_bytes_min = \"1TiB\"";

const PICTURES: usize = 200;
/// The commands are spread evenly among the pictures.
const COMMANDS: [&str; 4] = ["open", "half", "close", "lock"];

fn setup(data: &Path) -> Setup {
    after_a_boot(data).config(CONFIG)
}

fn valve() -> Hello {
    Hello::v3("valve").persistent()
}

/// It repeats itself, so that the fixture stays small.
fn picture(number: usize) -> String {
    format!("{number} {}", load::value(0, 0, 100).repeat(400))
}

/// The MQTT topics and the payloads of all messages, in the order of their offsets.
fn messages() -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    for number in 0..PICTURES {
        let pictures_per_command = PICTURES / COMMANDS.len();
        if number % pictures_per_command == 0 {
            all.push(("valve", COMMANDS[number / pictures_per_command].to_owned()));
        }
        all.push(("camera", picture(number)));
    }
    all
}

pub fn write(folder: &Path) {
    let killed = folder.join(KILLED);
    let gateway = setup(&killed).start();
    gateway.subscriber(&valve(), "valve", 1).leave();
    let mut device = gateway.connect(&Hello::v3("device"));
    for (topic, payload) in messages() {
        device.publish_acked(topic, payload.as_bytes());
    }
    assert!(gateway.stop().0.success());

    let gateway = setup(&killed).config(SHORTAGE).start();
    wait_until("the oldest history is deleted", AGREED, || {
        gateway.log_now("mqtt").is_some_and(|log| log[0].offset > 0)
    });
    gateway.kill9();

    let stopped = folder.join(STOPPED);
    tools::copy_folder(&killed, &stopped);
    let gateway = setup(&stopped).start();
    save_notes(folder, &json!({ "start": gateway.log("mqtt")[0].offset }));
    assert!(gateway.stop().0.success());
    entries::save(&killed);
    entries::save(&stopped);
}

pub fn check(folder: &Path) {
    let start = notes(folder)["start"].as_u64().unwrap();
    for (name, place) in [(KILLED, "replayed"), (STOPPED, "checkpoint")] {
        let data = folder.join(name);
        entries::check(&data, place, &["thinned"]);
        let gateway = setup(&data).start();
        let kept = messages().into_iter().skip(start as usize);
        let is_rest = kept.map(|it| it.1).eq(gateway.values("mqtt"));
        assert!(is_rest, "{name}: the topic does not begin at {start}");
        gateway.expect_counted("storage_full", start);
        check_backup(&gateway);
        expect_commands(&gateway);
    }
}

/// A backup has only what the state says to keep, even if the slices still have more.
fn check_backup(gateway: &Gateway) {
    let folder = scratch();
    let file = folder.path().join("backup");
    let restored = folder.path().join("data");
    gateway.ask(&["backup", file.to_str().unwrap()]);
    ask_on(&restored, &["restore", file.to_str().unwrap()]);
    expect_commands(&setup(&restored).start());
}

fn expect_commands(gateway: &Gateway) {
    let mut valve = gateway.connect(&valve());
    for command in COMMANDS {
        valve.expect_message("valve", command.as_bytes(), false);
    }
}
