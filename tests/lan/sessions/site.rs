//! Ways to set up a site for these tests, and to ask it as a client does.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::device::{Device, Profile, text};
use crate::plant::{Plant, name};
use crate::relay::Relay;
use test_support::gateways::{AGREED, all_may_fail};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello, Packet, SOON, subscribe};
use test_support::{eventually, scratch_root, wait_until};

/// The delay of each packet between gateways that are far apart.
const DELAY: Duration = Duration::from_millis(20);

/// Settings for [`Plant::new`]. The leader sends the wills of a silent gateway after this time.
pub fn settings(will_after_s: u32) -> String {
    let log = "[log]\nrepeat_s = 0\nmodules = { mqtt = \"debug\" }\n";
    format!("[mqtt]\nwill_after_s = {will_after_s}\n{log}")
}

/// A site with 20 ms between its gateways, for as long as the relay lives.
pub fn far_apart(count: u8, settings: &str) -> (Plant, Relay) {
    let lan = Lan::new(count);
    let relay = Relay::start(&lan, count, DELAY);
    (Plant::on(lan, count, &(Relay::setting() + settings)), relay)
}

/// Waits until each gateway may fail, and the topic `mqtt` exists.
pub fn wait_until_ready(plant: &mut Plant) {
    for (_, gateway) in plant.running() {
        all_may_fail(gateway, plant.places.len());
    }
    flush(plant);
}

/// Waits until the site is whole and every log has all that any gateway has taken so far.
///
/// A gateway submits its messages in order, so a new one follows those in its spool.
pub fn flush(plant: &mut Plant) {
    plant.wait_until_whole();
    let (run, places) = (fastrand::u32(..), plant.places.clone());
    let start = |place: u8| {
        let profile = Profile {
            keeps_session: false,
            qos: 1,
            ..Profile::subscriber(&format!("flush-{run}-{place}"), "flush")
        };
        Device::start(plant, profile, place)
    };
    let devices: Vec<Device> = places.into_iter().map(start).collect();
    devices.iter().for_each(Device::wait_until_idle);
    for sender in &devices {
        let marker = &sender.profile.name;
        wait_until(&format!("all gateways deliver {marker}"), AGREED, || {
            // It is repeated, because a reader that had to reconnect has missed it.
            sender.publish("flush", marker);
            std::thread::sleep(Duration::from_millis(100));
            let has_it = |reader: &Device| reader.state().received().contains(marker);
            devices.iter().all(has_it)
        });
    }
}

/// The retained messages that a new subscriber gets at a gateway, by topic.
///
/// It stops reading when it has the `expected` number, or when no more arrive.
pub fn retained(plant: &Plant, place: u8, filter: &str, expected: usize) -> Retained {
    let mut client = eventually("a gateway accepts a client", AGREED, || {
        let dial = || Client::dial(Lan::door(place)).ok();
        let mut client = plant.lan.run_at(CLIENTS, dial)?;
        let answer = client.greet(&Hello::v3(&format!("reader-{}", fastrand::u64(..))));
        matches!(answer, Ok(Packet::Connack { code: 0, .. })).then_some(client)
    });
    client.send(&subscribe(4, 1, &[(filter, 0)]));
    let (mut found, mut timeout) = (Retained::new(), SOON);
    while found.len() < expected {
        match client.next(timeout) {
            Ok(Packet::Publish {
                topic,
                payload,
                retain: true,
                ..
            }) => _ = found.insert(topic, text(&payload)),
            Ok(_) => timeout = Duration::from_secs(2),
            Err(_) => break,
        }
    }
    client.disconnect();
    found
}

pub type Retained = BTreeMap<String, String>;

/// Writes the output of the gateways and the histories of the devices to a folder that stays.
pub fn save_evidence<'a>(plant: &Plant, devices: impl Iterator<Item = &'a Device>) -> PathBuf {
    let run = format!("sessions-{}-{}", plant.places.len(), plant.seed);
    let folder = scratch_root().join(run);
    fs::create_dir_all(&folder).unwrap();
    for place in &plant.places {
        let file = folder.join(name(*place) + ".log");
        fs::write(file, plant.said(*place).join("\n")).unwrap();
    }
    for device in devices {
        let file = folder.join(format!("{}.txt", device.profile.name));
        fs::write(file, device.state().history.whole()).unwrap();
    }
    folder
}
