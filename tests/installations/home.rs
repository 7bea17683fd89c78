//! The installation Home: one gateway with rules, InfluxDB and a bridge to Mosquitto.
//!
//! ```text
//! devices ◀──▶ gateway ──relay──▶ InfluxDB
//!                 ▲──────relay──▶ Mosquitto ◀──▶ phone
//! ```
//! [`setup`] follows the guide, [`devices`] publish all the time, [`flows`] come and go with their
//! commands and states, and [`house`] has the faults and the judgement. Each run has a network of
//! its own, where the usual ports are free.

mod devices;
mod flows;
mod house;
mod setup;

use std::sync::Arc;
use std::thread;

use test_support::lan::Lan;
use test_support::{assert_contains, needs_uptime, proved, seed, setting};

use self::house::{Fault, House};
use self::setup::PLACE;
use crate::guide::{Guide, assert_has_recipe, recipe};
use crate::machine::Machine;
use crate::owner::drawn;

const FILE: &str = "examples/home/home.toml";

fn live_through(faults: &[Fault]) -> usize {
    let mut house = House::new();
    for fault in faults {
        house.live_through(*fault);
    }
    house.finish()
}

#[test]
fn the_guide_also_works_after_getting_started() {
    let lan = Lan::new(1);
    lan.entrance(PLACE)();
    let mut gateway = Machine::new(&Arc::new(Guide::read("home")), &[]);
    gateway.run("edge-broker init --yes --name first; systemctl start edge-broker");
    gateway.follow("edge-broker.toml.old");
    gateway.follow("edge-broker init");
    assert_contains(&gateway.run("edge-broker status"), "\nhome ");
}

#[test]
fn the_files_have_the_recipes_of_the_manual() {
    let rule = |name: &str| recipe("docs/rules.md", "toml", &format!("name = \"{name}\""));
    for name in ["states", "climate", "oven", "fan", "watchdog"] {
        assert_has_recipe(FILE, &rule(name));
    }
    // The manual asks for this change beside the routes for Zigbee2MQTT.
    for name in ["leak", "hall", "button"] {
        let moved = rule(name).replace("\nwhere", "\nfrom = \"zigbee\"\nwhere");
        assert_has_recipe(FILE, &moved);
    }
    assert_has_recipe(FILE, &recipe("docs/concepts.md", "toml", "store_qos0"));
    assert_has_recipe(FILE, &recipe("docs/mqtt.md", "toml", "http = true"));
    for words in ["sudo chown", "backup.toml"] {
        let steps = recipe("docs/backup.md", "sh", words);
        assert_has_recipe("examples/home/README.md", &steps);
    }
}

#[test]
fn a_home_goes_through_each_fault_once() {
    needs_uptime!();
    let readings = live_through(&[
        Fault::EditedRule,
        Fault::PowerCut,
        Fault::Outage,
        Fault::CableOut,
        Fault::FullCard,
        Fault::ReadOnlyCard,
        Fault::Firmware { boards: 6 },
        Fault::NewCard,
    ]);
    proved!("the guide of Home works as printed, and {readings} readings outlive eight faults");
}

#[test]
fn homes_go_through_their_faults_in_drawn_orders() {
    needs_uptime!();
    let faults = [
        Fault::EditedRule,
        Fault::PowerCut,
        Fault::PowerCut,
        Fault::Outage,
        Fault::PowerCutInOutage,
        Fault::CableOut,
        Fault::FullCard,
        Fault::ReadOnlyCard,
        Fault::Firmware { boards: 50 },
        Fault::NewCard,
    ];
    let first = seed();
    let is_repeat = std::env::var_os("EDGE_SEED").is_some();
    let count = setting("EDGE_HOMES", if is_repeat { 1 } else { 5 });
    thread::scope(|scope| {
        for seed in first..first + count {
            let thread = thread::Builder::new().name(format!("EDGE_SEED={seed}"));
            let run = move || live_through(&drawn(seed, &faults));
            thread.spawn_scoped(scope, run).unwrap();
        }
    });
    proved!("{count} homes lose nothing in drawn orders of ten faults");
}
